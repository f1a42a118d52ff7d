"""Measures the primary's CPU time for every read route, with some objects of each kind and with ten times as many."""

import argparse
import ctypes
import re
import resource
import time
from typing import Any
from urllib.parse import quote

from probed import FULL_ACCESS, HASH, Probed, routes

# The most that ten times the objects may cost.
LIST_GOAL, OBJECT_GOAL = 12, 2
# They have no object, or none that this benchmark creates.
SKIPPED = ("auth/", "health/checks/", "understudy/group", "understudy/transactions/{vhost}/{xid}")
# One object, but its figures are sums over all its queues.
SUMS = ("overview", "vhosts/{name}")
USER = "admin"
MEASURED_SECONDS, ROUNDS = 0.1, 5


def definitions(count: int) -> dict[str, Any]:
    """Kinds with a low limit get fewer."""
    names, few = [f"o{number}" for number in range(count)], [f"o{number}" for number in range(count // 20)]
    policy = {"definition": {"max-length": 1}}
    shovel = {"src-uri": "amqp://", "dest-uri": "amqp://", "dest-queue": "out"}
    return {
        "vhosts": [{"name": name, "limits": {"max-queues": 9}} for name in names],
        "users": [{"name": name, "password_hash": HASH, "limits": {"max-channels": 9}} for name in names],
        "permissions": [{"user": name, **FULL_ACCESS} for name in names],
        "topic_permissions": [{"user": name, "exchange": "o0", "write": "", "read": ""} for name in names],
        "policies": [{"name": name, "pattern": f"^{name}$", **policy} for name in few],
        "parameters": [{"component": "operator_policy", "name": it, "pattern": f"^{it}$", **policy} for it in few]
        + [{"component": "shovel", "name": name, "value": {**shovel, "src-queue": name}} for name in few],
        "global_parameters": [{"name": name, "value": 1} for name in few],
        "queues": [{"name": name} for name in names],
        "exchanges": [{"name": name, "type": "direct"} for name in names],
        "bindings": [
            {"source": name, "destination": name, "destination_type": "queue", "routing_key": "o0"} for name in names
        ],
    }


class Filled:
    """A broker with this many objects of each kind."""

    def __init__(self, cluster: Probed, count: int) -> None:
        self._cluster, self._clock = cluster, ctypes.c_int()
        ctypes.CDLL(None).clock_getcpuclockid(cluster.pids[cluster.primary], ctypes.byref(self._clock))
        cluster.add_tagged_user(USER, "administrator", by="guest")
        cluster.must(USER, "POST", "definitions", definitions(count))
        self._connections = [cluster.connect(USER, 3600) for _ in range(count // 10)]
        for number, connection in enumerate(self._connections):
            connection.channel().call("basic.consume", queue=f"o{number}")
        deadline = time.monotonic() + 60
        while [it["state"] for it in cluster.must(USER, "GET", "shovels")] != ["running"] * (count // 20):
            if time.monotonic() > deadline:
                raise RuntimeError("the shovels do not run")
            time.sleep(0.1)
        # This queue has no consumer or shovel, so the message stays in it.
        queue = f"o{count - 1}"
        message = {"properties": {}, "routing_key": queue, "payload": "text", "payload_encoding": "string"}
        cluster.must(USER, "POST", "exchanges/%2F/amq.default/publish", message)
        search = f"queues/%2F/{queue}/search?text=text"
        found = cluster.must(USER, "GET", search)["items"][0]
        delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}}
        cluster.must(USER, "PUT", "exchanges/%2F/later", delayed)
        self._paths = {
            "exchanges/{vhost}/{name}/delayed": "exchanges/%2F/later/delayed",
            "vhosts/{name}": "vhosts/%2F",
            "queues/{vhost}/{name}/search": search,
            "queues/{vhost}/{name}/message": f"queues/%2F/{queue}/message?id={found['id']}",
        }
        channel = cluster.must(USER, "GET", "channels")[0]
        self._values = {"vhost": "/", "kind": "q", "component": "shovel", "node": cluster.primary}
        self._values |= {"channel": channel["name"], "connection": channel["connection_details"]["name"]}

    def is_list(self, route: str) -> bool:
        """Fails unless the route answers successfully."""
        return isinstance(self._cluster.must(USER, "GET", self._path(route)), list)

    def cost_ms(self, route: str) -> float:
        """The CPU time per request in one round."""
        path, requests = self._path(route), 0
        before, began = time.clock_gettime(self._clock.value), time.monotonic()
        while time.monotonic() < began + MEASURED_SECONDS:
            self._cluster.send(USER, "GET", path)
            requests += 1
        return (time.clock_gettime(self._clock.value) - before) / requests * 1000

    def _path(self, route: str) -> str:
        given = self._paths.get(route, route)
        return re.sub(r"\{(\w+)\}", lambda found: quote(self._values.get(found[1], "o0"), safe=""), given)


def compare(few: Filled, many: Filled, route: str) -> bool:
    """Prints the least cost of some alternating rounds, and returns whether the route meets its goal."""
    is_list = any([few.is_list(route), many.is_list(route)])
    goal = LIST_GOAL if is_list or route.startswith("definitions") or route in SUMS else OBJECT_GOAL
    rounds = [(few.cost_ms(route), many.cost_ms(route)) for _ in range(ROUNDS)]
    small, large = min(it[0] for it in rounds), min(it[1] for it in rounds)
    ratio = large / small
    print(f"{route:56} {small:7.2f} {large:8.2f} {ratio:6.1f}{f'  above {goal}' * (ratio > goal)}", flush=True)
    return ratio <= goal


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=500, choices=range(20, 501), metavar="20..500")
    count = parser.parse_args().objects
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    reads = [route for method, route in routes() if method == "GET" and not route.startswith(SKIPPED)]
    small = Probed(1)
    with small:
        large = Probed(1)
        with large:
            few, many = Filled(small, count), Filled(large, 10 * count)
            print(f"{'route':56} {count:>7} {10 * count:>8}  ratio  (ms of CPU time per request)")
            met = sum(compare(few, many, route) for route in reads)
    print(f"{met} of {len(reads)} routes meet their goal")


if __name__ == "__main__":
    main()
