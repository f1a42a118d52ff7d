"""Random requests for every route: valid ones, damaged ones, and ones that are as expensive as their limits allow."""

import json
import random
import re
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, urlencode

from probed import HASH, routes

# A switchover would look like a failover.
SKIPPED = "understudy/switchover"

ATOMS = ["a", "b", ".", r"\w", r"\W", r"\.", "[ab]", r"[\w-.]", "[^a]", r"\b", "é", r"[\x{1}-\x{10FFFF}]", "^", "$"]
ODD_ATOMS = [r"\1", r"\g<1>", r"\g<0>", r"\<", "{client_id}", r"\Qa*\E", "[", ")", "\\", "(?i)", "(?u)", "(?x)", r"\K"]
GROUPS = ["(", "(", "(?:", "(?=", "(?!", "(?<=", "(?<!", "(?>", "(?i:", "(?(1)", "(?~"]
CLASS_PARTS = [r"[\s\S]", r"\w", r"\W", r"&&\w", r"~~\S", "[^a]", "[:^alpha:]", "é-ߐ"]
FLAGS = ["(?i)", "(?u)", "(?iu)", "(?x)( ?iu)", "(?i)(?=a)"]
REPEATS = ["", "", "", "*", "+", "?", "*?", "++", "{2}", "{0,20}", "{200}", "{1,999}", "{99999}"]


@dataclass
class Request:
    method: str
    path: str
    body: bytes
    content_type: str


class Requests:
    """Names come from a small set, so that requests meet each other's objects and the state stays bounded."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.routes = [route for route in routes() if route[1] != SKIPPED]
        costly = [route for route in self.routes if route[0] in ("PUT", "POST") or route[1] in ("queues", "vhosts")]
        self.routes += costly * 2 + [("PUT", "policies/{vhost}/{name}")] * 40

    def next(self) -> Request:
        method, route = self.random.choice(self.routes)
        path = re.sub(r"\{\*?(\w+)\}", lambda found: quote(self.placeholder(found[1]), safe=""), route)
        if method in ("GET", "DELETE"):
            return Request(method, f"{path}?{urlencode(self.query())[:20_000]}", b"", "application/json")
        text = json.dumps(self.damaged(self.body(route), 0.03))
        body = text.encode(self.random.choice(["utf-8"] * 8 + ["utf-8-sig", "utf-16"]))
        if self.chance(0.03):
            body = body[: self.random.randrange(len(body))]
        if self.chance(0.05):
            head = b'--cut\r\nContent-Disposition: form-data; name="file"\r\n\r\n'
            return Request(method, path, head + body + b"\r\n--cut--\r\n", "multipart/form-data; boundary=cut")
        return Request(method, path, body, "application/json")

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def name(self, among: int = 30) -> str:
        number = self.random.randrange(among)
        own = random.Random(number)
        return f"n{number}" if number % 3 else "".join(own.choices("aaab.-", k=own.choice([20, 60, 255])))

    def placeholder(self, kind: str) -> str:
        if self.chance(0.03):
            return self.random.choice(["x" * 300, "\r\n", "é\0", "amq.default", "..", "%"])
        choices = {
            "vhost": ["/"] * 9 + ["n1"],
            "kind": ["q", "e"],
            "limit": ["max-channels", "max-connections", "other"],
            "component": ["shovel", "federation-upstream", "operator_policy", "other"],
        }
        return self.random.choice(choices[kind]) if kind in choices else self.name()

    def pattern(self, depth: int = 3) -> str:
        def piece() -> str:
            if depth and self.chance(0.4):
                options = [self.pattern(depth - 1) for _ in range(self.random.choice([1, 1, 2]))]
                atom = self.random.choice(GROUPS) + "|".join(options) + ")"
            else:
                atom = self.random.choice(ODD_ATOMS if self.chance(0.05) else ATOMS)
            return atom + self.random.choice(REPEATS if self.chance(0.3) else REPEATS[:6])

        text = "".join(piece() for _ in range(self.random.randint(1, 3)))
        if depth < 3:
            return text
        if self.chance(0.05):
            inner = self.random.choice(CLASS_PARTS) * self.random.choice([1, 3, 500])
            text = f"{self.random.choice(FLAGS)}[a{inner}]" + "".join(self.random.sample(ATOMS, 2))
        # The suffix turns off the translation from PCRE.
        suffix = "(?x)#rust" if self.chance(0.2) else ""
        return text * self.random.choice([1] * 8 + [5, max(1, 4000 // len(text))]) + suffix

    def query(self) -> dict[str, Any]:
        options = {
            "name": self.pattern(),
            "use_regex": "true",
            "page": self.random.choice([1, 2, 2**63]),
            "sort": self.random.choice(["name", "message_stats", "arguments.big", "messages"]),
            "columns": ",".join(["name", "arguments.big"] * self.random.choice([1, 100])),
            "count": 500,
            "truncate": 16_000_000,
            "lengths_age": 2**62,
        }
        return {name: value for name, value in options.items() if self.chance(0.5)}

    def junk(self) -> Any:
        """Never a URI, so that no link leaves this machine."""
        size = self.random.choice([1, 1, 100, 10_000, 60_000])
        nested: Any = 1
        for _ in range(min(size, 200)):
            nested = [nested]
        values = [None, True, -1, 2**64, 1e308, "", "\x01" * size, [None] * size, [{"a": 0}] * (size // 2), nested]
        return self.random.choice(values)

    def damaged(self, value: Any, probability: float) -> Any:
        if isinstance(value, dict):
            return {name: self.damaged(inner, probability) for name, inner in value.items()}
        return self.junk() if self.chance(probability) else value

    def arguments(self) -> dict[str, Any]:
        return {"big": self.junk()} if self.chance(0.2) else {}

    def policy(self) -> dict[str, Any]:
        definition = {"max-length": 50, **({"ha-params": self.junk()} if self.chance(0.1) else {})}
        return {"pattern": self.pattern(), "priority": self.random.randrange(3), "definition": definition}

    def user(self) -> dict[str, Any]:
        costs = f"m={self.random.choice([8, 65536, 2**22])},t={self.random.choice([1, 2**31])},p=1"
        hashes = [HASH, f"$argon2id$v=19${costs}$c29tZXNhbHRzb21l${'A' * 43}"]
        return {"tags": "", **self.random.choice([{"password": "x"}, {"password_hash": self.random.choice(hashes)}])}

    def definitions(self) -> dict[str, Any]:
        count = self.random.choice([1, 10, 10, 3000])
        return self.random.choice(
            [
                {"queues": [{"name": self.name(3000)} for _ in range(count)]},
                {"queues": [{"name": self.name(), "arguments": self.arguments()} for _ in range(10)]},
                {"queues": [{"a": 0}] * (count * 100)},
                {"policies": [{"name": self.name(), **self.policy()} for _ in range(10)]},
                {"bindings": [self.binding() for _ in range(count)]},
            ]
        )

    def binding(self) -> dict[str, Any]:
        return {"source": "amq.topic", "destination": self.name(3000), "destination_type": "queue", "routing_key": "k"}

    def body(self, route: str) -> dict[str, Any]:
        subject, action = route.split("/")[0], route.split("/")[-1]
        if action == "publish":
            payload = "\x01" * self.random.choice([1] * 20 + [100_000, 1_500_000])
            return {"routing_key": self.name(), "payload": payload, "properties": {"headers": self.arguments()}}
        if action == "trace":
            return {"routing_key": self.name(), "headers": self.arguments()}
        if "definitions" in route:
            return self.definitions()
        if subject.endswith("policies"):
            return self.policy()
        if subject.endswith("permissions"):
            return {"exchange": "amq.topic", **{field: self.pattern() for field in ("configure", "write", "read")}}
        if subject == "users":
            return {**self.user(), "users": [self.name()]}
        if subject == "parameters":
            shovel = {"src-uri": "amqp://", "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out"}
            return {"value": self.random.choice([shovel, {"uri": "amqp://"}, self.policy()])}
        if action in ("get", "move", "redrive"):
            return {"count": 1000, "ackmode": "ack_requeue_true", "destination": self.name()}
        return {"arguments": self.arguments(), "durable": True, "value": 1000, "name": self.name()}
