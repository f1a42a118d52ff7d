"""A local cluster whose management API is called directly, and whose CPU time is read from /proc."""

import base64
import hashlib
import http.client
import json
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from behaviours import amqp
from brokers import Understudy

# That module has no type annotations.
wire: Any = amqp

PASSWORD = "secret"
# RabbitMQ's cheap hash, so that logins do not dominate the measurements.
HASH = base64.b64encode(b"salt" + hashlib.sha256(b"salt" + PASSWORD.encode()).digest()).decode()
FULL_ACCESS = {"configure": ".*", "write": ".*", "read": ".*"}
# Longer than the API's own timeout.
TIMEOUT_SECONDS = 90
ROUTES = Path(__file__).parents[2] / "broker/tests/it/management/access.txt"


def routes() -> list[tuple[str, str]]:
    """The method and the path below /api/ of every route."""
    lines = [line.split(":")[0].split(" /api/") for line in ROUTES.read_text().splitlines()]
    return [(method, path) for method, path in lines]


class Probed(Understudy):
    def __init__(self, replicas: int, arguments: Sequence[str] = ()) -> None:
        super().__init__(["--broker-arg=--login-failure-delay-ms=0", *arguments], replicas=replicas)

    def send(
        self, user: str, method: str, path: str, body: bytes = b"", content_type: str = "application/json"
    ) -> tuple[int, bytes]:
        login = f"{user}:{user if user == 'guest' else PASSWORD}".encode()
        headers = {"Authorization": "Basic " + base64.b64encode(login).decode(), "Content-Type": content_type}
        connection = http.client.HTTPConnection(self.management_address, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, "/api/" + path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def must(self, user: str, method: str, path: str, body: object = None) -> Any:
        status, answer = self.send(user, method, path, b"" if body is None else json.dumps(body).encode())
        if status >= 300:
            raise RuntimeError(f"{method} {path}: {status} {answer[:500]!r}")
        return json.loads(answer or "null")

    def add_tagged_user(self, name: str, tags: str, by: str) -> None:
        self.must(by, "PUT", f"users/{name}", {"password_hash": HASH, "tags": tags})
        self.must(by, "PUT", f"permissions/%2F/{name}", FULL_ACCESS)

    def connect(self, user: str, seconds: float) -> Any:
        """An AMQP connection to the primary that may be used for this long."""
        return wire.Connection(self.primary_port(), time.monotonic() + seconds, user=user, password=PASSWORD)

    def threads(self, name: str | None = None) -> list[Path]:
        """The primary's threads, or those of one name."""
        threads = Path(f"/proc/{self.pids[self.primary]}/task").iterdir()
        return [thread for thread in threads if name is None or (thread / "comm").read_text().strip() == name]

    def peak_memory_mib(self) -> int:
        """The largest resident memory that any broker has had."""
        reports = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids.values()]
        return max(int(status.split("VmHWM:")[1].split()[0]) for status in reports) >> 10


def cpu_seconds(thread: Path) -> float:
    return int((thread / "schedstat").read_text().split()[0]) / 1e9
