"""Random requests that browse, search, download, delete and add the messages of one queue and one stream."""

import base64
import gzip
import json
from random import Random
from typing import Any
from urllib.parse import urlencode

from fuzz_requests import Request
from probed import Probed

# Each queue has the name of its type. `Requests` never uses these names, so it does not delete the queues.
QUEUES = ["classic", "stream"]
ACTIONS = ["messages", "search", "message", "delete-messages", "publish"]
EDGES = [0, -1, 2**32, 2**63, 2**64 - 1, 2**64]
TEXTS = ["a", "a", "k=a", "=", "é", "İ", "\0", "a" * 1023 + "b", "a" * 1025]
COMPRESSED = gzip.compress(b"a" * (32 << 20))
PAYLOADS = [b"", b"a" * 100_000, '{"é":["İ"]}'.encode(), b"[" * 50_000, b"\xff\xc3", COMPRESSED, COMPRESSED[:99]]
PUBLISH = "exchanges/%2F/amq.default/publish"


def message(queue: str, payload: bytes) -> dict[str, Any]:
    properties = {"message_id": "a", "headers": {"k": "a"}}
    encoded = base64.b64encode(payload).decode()
    return {"routing_key": queue, "payload": encoded, "payload_encoding": "base64", "properties": properties}


class MessageRequests:
    def __init__(self, cluster: Probed, user: str) -> None:
        """Fills the queues, and fails unless each kind of request can pass the API's validation."""
        self._numberings: dict[str, str] = {}
        self._ids: dict[str, list[Any]] = {}
        for queue in QUEUES:
            arguments = {"x-queue-type": queue, "x-max-length-bytes": 4 << 20}
            cluster.must(user, "PUT", f"queues/%2F/{queue}", {"durable": True, "arguments": arguments})
            for payload in PAYLOADS * 3:
                cluster.must(user, "POST", PUBLISH, message(queue, payload))
            found = cluster.must(user, "GET", f"queues/%2F/{queue}/search?text=a&in=id")
            self._numberings[queue], self._ids[queue] = found["numbering"], [item["id"] for item in found["items"]]
        random = Random(0)
        for action in ACTIONS:
            requests = (self._request(random, action) for _ in range(20))
            if not any(cluster.send(user, it.method, it.path, it.body)[0] == 200 for it in requests):
                raise RuntimeError(f"the API refuses every generated request for {action}")

    def next(self, random: Random) -> Request:
        return self._request(random, random.choice(ACTIONS))

    def _request(self, random: Random, action: str) -> Request:
        queue = random.choice(QUEUES)
        path, numbers = f"queues/%2F/{queue}/{action}", self._ids[queue] + EDGES
        numbering = random.choice([self._numberings[queue]] * 9 + ["é"])
        if action == "publish":
            body = message(queue, random.choice(PAYLOADS))
            return Request("POST", PUBLISH, json.dumps(body).encode(), "application/json")
        if action == "delete-messages":
            body = {"ids": [random.choice(numbers)] * random.choice([0, 1, 1, 4096, 4097]), "numbering": numbering}
            return Request("POST", path, json.dumps(body).encode(), "application/json")
        optional = {
            "in": random.choice(["id", "header", "body"]),
            "cursor": f"{random.choice(numbers)}.{random.choice(numbers)}.{numbering}",
            "count": 500,
            "truncate": random.choice([0, 3, 16_000_000]),
            "decode": "true",
            "from": random.choice([1, 99, *EDGES]),
            random.choice(["after", "offset", "time_ms"]): random.choice(numbers),
        }
        query = {"text": random.choice(TEXTS), "id": random.choice(numbers), "numbering": numbering}
        query |= {name: value for name, value in optional.items() if random.random() < 0.5}
        return Request("GET", f"{path}?{urlencode(query)}", b"", "application/json")
