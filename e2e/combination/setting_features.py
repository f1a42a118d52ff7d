"""Settings that are stored in another form than they are written in."""

from weakref import WeakKeyDictionary

from failure import Failure
from workload import Step, Workload, operation

VHOST = "settings"
PATHS = (f"vhosts/{VHOST}?columns=protected_from_deletion", f"vhost-limits/{VHOST}", f"queues/{VHOST}?columns=policy")
# Each matches the queue only in PCRE syntax.
PATTERNS = (r"^[\w-.]+\<1\>$", r"^\Qa-b<1>\E$")
# The quotas that each run has set.
QUOTAS: WeakKeyDictionary[Workload, dict[str, int]] = WeakKeyDictionary()


def renew_quotas(workload: Workload) -> None:
    """Checks and changes the quotas of the virtual host that has the traffic. They are too generous to block it."""
    cluster, expected = workload.deployment.cluster, QUOTAS.setdefault(workload, {})
    found = {name: value for row in cluster.read("vhost-limits/%2F") for name, value in row["value"].items()}
    if found != expected:
        raise Failure(f"the quotas read back as {found} instead of {expected}")
    for name in ("max-memory", "max-stored-bytes"):
        expected[name] = expected.get(name, 1 << 40) + 1
        cluster.write("PUT", f"vhost-limits/%2F/{name}", {"value": expected[name]})


@operation("settings", 2, blocking=True)
def change_settings(step: Step) -> str | None:
    """First records what is left of the last change, which is the same with and without events."""
    cluster, notebook = step.workload.deployment.cluster, step.workload.notebook
    if VHOST in [vhost["name"] for vhost in cluster.read("vhosts?columns=name")]:
        for path in (*PATHS, f"policies/{VHOST}"):
            notebook.record("settings", {path: str(cluster.read(path))})
    renew_quotas(step.workload)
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
