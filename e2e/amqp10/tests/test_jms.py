"""Qpid JMS by each route to the primary and during a failover, and the examples in the manual."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import brokers
import jms
from artemis import CACHE
from lib import junit

ROOT = Path(__file__).resolve().parents[3]
cluster = brokers.Understudy(gateway=True)


def setUpModule():
    unittest.enterModuleContext(cluster)
    cluster.await_in_sync()


class Jms(unittest.TestCase):
    def tearDown(self):
        self.assertEqual(cluster.complaints(), [])

    def check(self, address, subjects):
        results, traces = jms.run(address, subjects)
        self.assertFalse(jms.surprises("understudy", results, subjects), traces)

    def test_on_the_primary(self):
        """`make jms-comparison` runs every subject without the gateway."""
        address = cluster.primary_address()
        self.check(address, ["Acknowledgement", "Browser", "Subscription"])

    def test_through_a_backup(self):
        address = cluster.address_of(cluster.backups()[0])
        self.check(address, ["Acknowledgement", "Destination"])

    def test_through_the_gateway(self):
        self.check(cluster.gateway_address, jms.SUBJECTS)

    def test_through_the_gateway_while_the_primary_is_killed(self):
        classes, reports = ["FailoverTests"], self.enterContext(tempfile.TemporaryDirectory())
        command, epoch = [*jms.JAVA, *junit.arguments(cluster.gateway_address, classes, reports)], cluster.epoch
        client = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(client.kill)
        self.assertEqual(client.stdout.readline(), "ready\n")
        cluster.kill_primary()
        output, _ = client.communicate(timeout=120)
        self.assertEqual(list(junit.results(classes, reports, output).values()), [junit.PASSED], output)
        cluster.await_epoch_after(epoch)


class Examples(unittest.TestCase):
    """Runs the code blocks of the page, with only the port changed."""

    def check(self, language, name, command, directory=None, **environment):
        page = (ROOT / "docs/amqp-1-0-examples.md").read_text()
        [code] = re.findall(rf"^```{language}\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
        self.assertEqual((code.count("127.0.0.1"), code.count("5672")), (1, 1))
        file = Path(self.enterContext(tempfile.TemporaryDirectory()), name)
        file.write_text(code.replace("5672", cluster.brokers[0]["amqp"].split(":")[1]))
        done = subprocess.run(
            [*command, file], cwd=directory, env=os.environ | environment, capture_output=True, text=True, timeout=120
        )
        # The examples share a queue, so a message that one leaves behind fails the next.
        self.assertEqual((done.returncode, done.stdout.lower()), (0, f"hello from {language}\n"), done.stderr)

    def test_go(self):
        self.check("go", "hello.go", ["go", "run"], ROOT / "e2e/clients/go", GOTOOLCHAIN="local", GOFLAGS="")

    def test_java(self):
        self.check("java", "Hello.java", jms.JAVA)

    def test_javascript(self):
        self.check("javascript", "hello.js", ["node"], NODE_PATH=f"{CACHE}/clients/node/node_modules")

    def test_python(self):
        self.check("python", "hello.py", ["/usr/bin/python3"])


if __name__ == "__main__":
    unittest.main()
