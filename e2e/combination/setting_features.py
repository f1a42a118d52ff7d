"""Settings that are stored in another form than they are written in."""

from failure import Failure
from workload import Step, operation

VHOST = "settings"
PATHS = (f"vhosts/{VHOST}?columns=protected_from_deletion", f"vhost-limits/{VHOST}", f"queues/{VHOST}?columns=policy")
# Each matches the queue only in PCRE syntax.
PATTERNS = (r"^[\w-.]+\<1\>$", r"^\Qa-b<1>\E$")


@operation("settings", 2, blocking=True)
def change_settings(step: Step) -> str | None:
    """First records what is left of the last change, which is the same with and without events."""
    cluster, notebook = step.workload.deployment.cluster, step.workload.notebook
    if VHOST in [vhost["name"] for vhost in cluster.read("vhosts?columns=name")]:
        for path in (*PATHS, f"policies/{VHOST}"):
            notebook.record("settings", {path: str(cluster.read(path))})
    protected, limit = step.random.random() < 0.7, step.random.choice([-1, -1, 5])
    policy = {"pattern": step.random.choice(PATTERNS), "definition": {"max-length": 1}}
    cluster.write("PUT", f"vhosts/{VHOST}", {"protected_from_deletion": protected})
    cluster.write("PUT", f"vhost-limits/{VHOST}/max-queues", {"value": limit})
    cluster.write("PUT", f"queues/{VHOST}/a-b%3C1%3E", {"durable": True})
    cluster.write("PUT", f"policies/{VHOST}/p", policy)
    expected = [
        {"protected_from_deletion": protected},
        [{"vhost": VHOST, "value": {"max-queues": limit}}],
        [{"policy": "p"}],
    ]
    if (found := [cluster.read(path) for path in PATHS]) != expected:
        raise Failure(f"the settings read back as {found} instead of {expected}")
    return f"set protection {protected}, limit {limit} and pattern {policy['pattern']}"
