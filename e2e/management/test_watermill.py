"""Watermill with its default durable configurations. `watermill/main.go` nacks the first delivery of every message."""

import json
import os
import subprocess

from tool_case import ToolTest, pick, rows

MESSAGES = 20


class Watermill(ToolTest):
    def check(self, configuration: str, queues: list[str]) -> None:
        """Runs two subscribers, and expects every message to be nacked once and then acked in each of `queues`."""
        command = [os.environ["WATERMILL"], self.uri(self.vhost), configuration, str(MESSAGES), "billing", "shipping"]
        program = self.enterContext(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(program.kill)
        assert program.stdout

        # The program exits if it waits too long for a delivery, so these reads end.
        lines = [program.stdout.readline() for _ in range(2 * MESSAGES * len(queues))]
        deliveries = [json.loads(line) for line in lines if line]
        expected = [
            [queue, f"uuid-{number}", str(number), f"order {number}", acked]
            for queue in queues
            for number in range(MESSAGES)
            for acked in (False, True)
        ]
        self.assertEqual(len(deliveries), len(expected), "deliveries")
        self.assertCountEqual(rows(deliveries, "queue", "uuid", "number", "payload", "acked"), expected)

        fields = ("name", "durable", "messages", "message_stats.redeliver", "message_stats.ack")
        drained = [[queue, True, 0, MESSAGES, MESSAGES] for queue in queues]
        self.eventually(lambda: rows(self.api.get(f"queues/{self.vhost}"), *fields), drained)
        # Watermill's Close hangs if the broker closes the socket right after connection.close-ok.
        further_deliveries, _ = program.communicate(timeout=10)
        self.assertEqual((program.returncode, further_deliveries), (0, ""))

    def test_durable_queue(self) -> None:
        self.check("queue", ["orders"])

    def test_durable_pubsub(self) -> None:
        self.check("pubsub", ["orders_billing", "orders_shipping"])
        self.assertEqual(pick(self.api.get(f"exchanges/{self.vhost}/orders"), "type", "durable"), ["fanout", True])
