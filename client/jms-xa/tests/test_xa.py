"""Runs the Java tests directly and through the gateway, and the example."""

import subprocess
import tempfile
import unittest
from pathlib import Path

import brokers
from lib import junit

SUBJECTS = {"XaResourceTests", "XaReconnectTests", "XaPoolTests", "XaJoinTests", "XaAtomikosTests"}
cluster = brokers.Understudy(gateway=True)


def setUpModule():
    unittest.enterModuleContext(cluster)
    cluster.await_in_sync()
    cluster.set_policy("one", "^one-", '{"max-length": 1, "overflow": "reject-publish"}', 0, "queues", False)


class Xa(unittest.TestCase):
    def java(self, *arguments):
        # Narayana and Atomikos write their logs to the working directory.
        command = ["java", "-XX:TieredStopAtLevel=1", *arguments]
        done = subprocess.run(command, cwd=cluster.home, capture_output=True, text=True, timeout=120)
        self.assertEqual((done.returncode, cluster.complaints()), (0, []), done.stdout + done.stderr)
        return done.stdout.splitlines(), done.stderr

    def check(self, address, subjects=SUBJECTS):
        reports = self.enterContext(tempfile.TemporaryDirectory())
        _, errors = self.java(*junit.arguments(address, subjects, reports))
        self.assertEqual(set(junit.results(subjects, reports, errors).values()), {junit.PASSED})

    def test_during_an_alarm(self):
        # The executable counts as used memory, and its size depends on the build.
        status = Path(f"/proc/{cluster.pids[cluster.primary]}/status").read_text()
        watermark = int(status.split("RssFile:")[1].split()[0]) * 1024 + 48 * 2**20
        limit = f"--broker-arg=--memory-limit={watermark * 100 // 80}"
        with brokers.Understudy([limit], replicas=1, gateway=True) as small:
            self.check(small.gateway_address, {"XaAlarmTests"})
            logs = "".join(log.read_text() for log in small.home.rglob("*.log"))
            self.assertIn("is low on memory", logs)

    def test_example(self):
        example = Path(__file__).resolve().parents[1] / "examples/TwoPhaseCommit.java"
        lines, _ = self.java(example, f"amqp://{cluster.gateway_address}", "guest", "guest")
        self.assertEqual(lines, ["in doubt: 1", "before the commit: null", "after the commit: hello"])

    def test_on_the_primary(self):
        self.check(cluster.primary_address())

    def test_through_the_gateway(self):
        self.check(cluster.gateway_address)


if __name__ == "__main__":
    unittest.main()
