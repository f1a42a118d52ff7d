"""The base class of the tests in the `tools` suite, and functions that select fields from the API's answers."""

import time
import unittest
from collections.abc import Callable
from typing import Any

import amqp  # type: ignore[import-not-found]
from api import AMQP_PORT, HOST, Api

# RabbitMQ updates its statistics periodically.
STATISTICS_SECONDS = 20


def pick(item: dict[str, Any], *fields: str) -> list[Any]:
    """Returns the values of dotted field names, with None for a missing field."""
    values = []
    for field in fields:
        value: Any = item
        for key in field.split("."):
            value = value.get(key) if isinstance(value, dict) else None
        values.append(value)
    return values


def rows(items: list[dict[str, Any]], *fields: str) -> list[list[Any]]:
    return [pick(item, *fields) for item in items]


class ToolTest(unittest.TestCase):
    """Gives each test its own virtual host, a user of the same name with `tags`, and an AMQP channel."""

    tags = "administrator"
    maxDiff = None

    def setUp(self) -> None:
        self.vhost = f"{type(self).__name__}-{self._testMethodName}"
        admin = Api()
        admin.put(f"vhosts/{self.vhost}")
        self.addCleanup(admin.request, "DELETE", f"vhosts/{self.vhost}")
        admin.add_user(self.vhost, self.tags, self.vhost)
        self.addCleanup(admin.request, "DELETE", f"users/{self.vhost}")
        self.api = Api(self.vhost)
        self.channel = self.connect(self.vhost)

    def connect(self, vhost: str, confirm: bool = True) -> Any:
        connection = amqp.Connection(
            f"{HOST}:{AMQP_PORT}", self.vhost, self.vhost, virtual_host=vhost, confirm_publish=confirm
        )
        connection.connect()
        self.addCleanup(connection.close)
        return connection.channel()

    def uri(self, vhost: str) -> str:
        return f"amqp://{self.vhost}:{self.vhost}@{HOST}:{AMQP_PORT}/{vhost}"

    def fill(self, queue: str, ready: int, unacknowledged: int = 0, acknowledged: int = 0) -> None:
        """Declares a queue with that many messages in each state. Each body has four bytes."""
        self.channel.queue_declare(queue, durable=True, auto_delete=False)
        for _ in range(ready + unacknowledged + acknowledged):
            self.channel.basic_publish(amqp.Message(b"body"), routing_key=queue)
        for _ in range(acknowledged):
            self.channel.basic_ack(self.channel.basic_get(queue).delivery_tag)
        for _ in range(unacknowledged):
            self.assertIsNotNone(self.channel.basic_get(queue))

    def eventually(self, read: Callable[[], object], expected: object) -> None:
        deadline = time.monotonic() + STATISTICS_SECONDS
        while (found := read()) != expected and time.monotonic() < deadline:
            time.sleep(0.25)
        self.assertEqual(found, expected)
