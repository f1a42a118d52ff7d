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
SKIPPED = ("auth/", "health/checks/", "understudy/group")
# One object, but its figures are sums over all its queues.
SUMS = ("overview", "vhosts/{name}")
USER = "admin"
MEASURED_SECONDS, ROUNDS = 0.1, 3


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


def cost_ms(cluster: Probed, path: str) -> tuple[float, bool]:
    """The least CPU time per request of a few rounds, and whether the answer is a list."""
    clock = ctypes.c_int()
    ctypes.CDLL(None).clock_getcpuclockid(cluster.pids[cluster.primary], ctypes.byref(clock))
    is_list, costs = isinstance(cluster.must(USER, "GET", path), list), []
    for _ in range(ROUNDS):
        before, began, requests = time.clock_gettime(clock.value), time.monotonic(), 0
        while time.monotonic() < began + MEASURED_SECONDS:
            cluster.send(USER, "GET", path)
            requests += 1
        costs.append((time.clock_gettime(clock.value) - before) / requests * 1000)
    return min(costs), is_list


def measure(count: int) -> dict[str, tuple[float, bool]]:
    cluster = Probed(1)
    with cluster:
        cluster.add_tagged_user(USER, "administrator", by="guest")
        cluster.must(USER, "POST", "definitions", definitions(count))
        connections = [cluster.connect(USER, 3600) for _ in range(count // 10)]
        for number, connection in enumerate(connections):
            connection.channel().call("basic.consume", queue=f"o{number}")
        deadline = time.monotonic() + 60
        while [it["state"] for it in cluster.must(USER, "GET", "shovels")] != ["running"] * (count // 20):
            if time.monotonic() > deadline:
                raise RuntimeError("the shovels do not run")
            time.sleep(0.1)
        channel = cluster.must(USER, "GET", "channels")[0]
        values = {"vhost": "/", "kind": "q", "component": "shovel", "node": cluster.primary}
        values |= {"channel": channel["name"], "connection": channel["connection_details"]["name"]}
        costs = {}
        for method, route in routes():
            if method == "GET" and not route.startswith(SKIPPED):
                given = "vhosts/{vhost}" if route == "vhosts/{name}" else route
                path = re.sub(r"\{(\w+)\}", lambda found: quote(values.get(found[1], "o0"), safe=""), given)
                costs[route] = cost_ms(cluster, path)
        return costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=500, choices=range(20, 501), metavar="20..500")
    count = parser.parse_args().objects
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    few, many, missed = measure(count), measure(10 * count), 0
    print(f"{'route':56} {count:>7} {10 * count:>8}  ratio  (ms of CPU time per request)")
    for route, (small, is_list) in few.items():
        ratio = many[route][0] / small
        goal = LIST_GOAL if is_list or route.startswith("definitions") or route in SUMS else OBJECT_GOAL
        missed += ratio > goal
        print(f"{route:56} {small:7.2f} {many[route][0]:8.2f} {ratio:6.1f}{f'  above {goal}' * (ratio > goal)}")
    print(f"{len(few) - missed} of {len(few)} routes meet their goal")


if __name__ == "__main__":
    main()
