"""Runs the tests in tests/jms. As a program, it compares Understudy's results with those of Artemis."""

import json
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

import brokers
from artemis import CACHE, Artemis
from lib import junit
from lib.junit import PASSED

DIFFERENCES = Path(__file__).with_name("jms-differences.toml")
CLASSPATH = ":".join(f"{CACHE}/transparent/{part}" for part in ("classes", "jms/*", "junit/*"))
# The optimising compiler costs these short runs more than it saves.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-classpath", CLASSPATH]
SUBJECTS = ["Acknowledgement", "Browser", "Destination", "Message", "Scheduling", "Selector", "Subscription"]

# The same back-off for both brokers; RetryFixture.java lists its delays. `delivery-limit` excludes the first attempt.
BACK_OFF_SETTINGS = {
    "redelivery-delay": 1000,
    "redelivery-delay-multiplier": 3,
    "max-redelivery-delay": 5000,
    "max-delivery-attempts": 5,
    "dead-letter-address": "DLQ",
}
BACK_OFF_POLICY = {
    # Like Artemis, "all" also delays a released message. Qpid JMS releases the message of a listener that throws.
    "delayed-retry-type": "all",
    "delayed-retry-min": 1000,
    "delayed-retry-multiplier": 3,
    "delayed-retry-max": 5000,
    "delivery-limit": 4,
    "dead-letter-exchange": "",
    "dead-letter-routing-key": "DLQ",
}
# Artemis needs no setting for groups.
GROUP_POLICY = {"ordering": "consumer"}
# By the prefix of the queue's name. Only one policy applies to a queue, so a later one has a higher priority.
POLICIES = {"grouped.": GROUP_POLICY, "retried.": BACK_OFF_POLICY, "retried.grouped.": BACK_OFF_POLICY | GROUP_POLICY}


class BackOffArtemis(Artemis):
    """Delays redeliveries from the queues whose names start with "retried."."""

    def _create_instance(self) -> None:
        super()._create_instance()
        values = "".join(f"<{name}>{value}</{name}>" for name, value in BACK_OFF_SETTINGS.items())
        setting, end = f'<address-setting match="retried.#">{values}</address-setting>', "</address-settings>"
        configuration = self.read("etc/broker.xml").replace(end, setting + end)
        (self._home / "instance/etc/broker.xml").write_text(configuration)


def set_policies(cluster: brokers.Understudy) -> None:
    for priority, (prefix, definition) in enumerate(POLICIES.items()):
        policy = [prefix.rstrip("."), f"^{re.escape(prefix)}", json.dumps(definition)]
        cluster.administer("policy", "set", *policy, "--apply-to=queues", f"--priority={priority}")


def run(address: str, subjects: Sequence[str]) -> tuple[dict[str, str], str]:
    """Returns the result of each test, and the stack traces."""
    classes = [f"{subject}Tests" for subject in subjects]
    with tempfile.TemporaryDirectory() as reports:
        command = [*JAVA, *junit.arguments(address, classes, reports)]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300)
        return junit.results(classes, reports, done.stdout), done.stdout


def surprises(broker: str, results: dict[str, str], subjects: Sequence[str] = ("",)) -> list[str]:
    """Returns unlisted failures, and listed ones of these subjects (default: all) that did not occur."""
    expected = dict.fromkeys(results, PASSED)
    for entry in tomllib.loads(DIFFERENCES.read_text())[broker]:
        if not all(entry.get(key) for key in ("tests", "failure", "reason")):
            sys.exit(f"{DIFFERENCES.name}: an entry needs `tests`, `failure` and `reason`: {entry}")
        expected |= {test: entry["failure"] for test in entry["tests"] if test.startswith(tuple(subjects))}
    return [
        f"{broker}: {test}: {results.get(test, 'no such test')} (should be: {result})"
        for test, result in expected.items()
        if results.get(test, "").removeprefix("java.lang.AssertionError: ") != result
    ]


def main() -> None:
    subjects = [*SUBJECTS, "Spring", "Migration", "Group", "BackOff"]
    with BackOffArtemis() as artemis:
        theirs, _ = run(artemis.addresses()[0], subjects)
    with brokers.Understudy() as cluster:
        cluster.await_in_sync()
        set_policies(cluster)
        ours, _ = run(cluster.brokers[0]["amqp"], subjects)
        problems = cluster.complaints()
    for title, results in (artemis.title, theirs), (cluster.title, ours):
        print(f"{title}: {list(results.values()).count(PASSED)} of {len(results)} passed")
    if problems := problems + surprises("artemis", theirs) + surprises("understudy", ours):
        sys.exit("\n".join(problems))
    print(f"{DIFFERENCES.name} explains every failure")


if __name__ == "__main__":
    main()
