"""Links and proxies between a local cluster and one RabbitMQ node. Each scenario prints its figures."""

import contextlib
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any

import brokers
import pika
from traffic import PERSISTENT, Consumer, Publisher, account, channel, ready, wait_until

RATE_MESSAGES = 100_000
RATE_ROUNDS = 3


class Pair:
    def __init__(self, ours: Any, rabbit: Any) -> None:
        self.ours, self.rabbit = ours, rabbit
        self.here, self.there = (f"amqp://guest:guest@{it.addresses()[0]}/%2F" for it in (ours, rabbit))
        self.all_here = [f"amqp://guest:guest@{address}/%2F" for address in ours.addresses()]

    def declare(self, queue: str, *uris: str) -> None:
        for uri in uris or (self.here, self.there):
            with channel(uri) as opened:
                opened.queue_declare(queue, durable=True)

    def set(self, component: str, name: str, value: dict[str, Any]) -> None:
        self.ours.administer("parameter", "set", component, name, json.dumps(value))

    def shovel(self, name: str, source: str, from_queue: str, destination: str, to_queue: str) -> None:
        value = {"src-uri": source, "src-queue": from_queue, "dest-uri": destination, "dest-queue": to_queue}
        self.set("shovel", name, value)

    def link(self, name: str) -> dict[str, Any]:
        links = json.loads(self.ours.administer("link", "list", "--json"))
        return next((link for link in links if link["name"] == name), {})

    def await_running(self, name: str) -> None:
        wait_until(f"link {name} runs", lambda: self.link(name).get("state") == "running")

    def await_problem(self, name: str, text: str) -> None:
        wait_until(f"link {name} reports: {text}", lambda: text in str(self.link(name).get("problem")))

    def clear(self, component: str, name: str) -> None:
        self.ours.administer("parameter", "clear", component, name)

    def kill_each_end(self, publisher: Publisher) -> None:
        publisher.await_more()
        for _ in range(2):
            epoch = self.ours.epoch
            self.ours.kill_primary()
            self.ours.await_epoch_after(epoch)
            self.ours.await_in_sync()
            publisher.await_more()
        for command in ("kill", "start"):
            arguments = [brokers.RABBITMQ_CLUSTER, command, self.rabbit.addresses()[0]]
            quiet = subprocess.DEVNULL
            subprocess.run(arguments, env=self.rabbit.environment, stdout=quiet, stderr=quiet, check=True)
        publisher.await_more()

    @contextlib.contextmanager
    def without_links(self) -> Iterator[None]:
        """A sealed cluster runs no links."""
        self.ours.administer("seal", "--yes")
        yield
        self.ours.administer("unseal", "--yes")


def shovels(pair: Pair) -> str:
    """To RabbitMQ and back, while either end is killed."""
    pair.declare("out", pair.here)
    pair.declare("back", pair.here)
    pair.shovel("out", "amqp://", "out", pair.there, "far")
    pair.shovel("back", pair.there, "far", "amqp://", "back")
    received: Counter[int] = Counter()
    publisher, consumer = Publisher(pair.here, "", "out"), Consumer(pair.here, "back", received)
    pair.kill_each_end(publisher)
    figures = account(publisher, received)
    consumer.stop()
    for name in ("out", "back"):
        pair.clear("shovel", name)
    return figures


def streams(pair: Pair) -> str:
    """From a local stream to one at RabbitMQ and back to a queue, while either end is killed."""
    for uri in (pair.here, pair.there):
        with channel(uri) as opened:
            opened.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    pair.declare("replayed", pair.here)
    pair.shovel("log", "amqp://", "log", pair.there, "log")
    back = {"src-uri": pair.there, "src-queue": "log", "dest-uri": "amqp://", "dest-queue": "replayed"}
    pair.set("shovel", "replay", {**back, "src-consumer-args": {"x-stream-offset": "next"}})
    pair.await_problem("replay", "would skip messages")
    publisher, consumer = Publisher(pair.here, "", "log"), Consumer(pair.here, "replayed", Counter())
    publisher.await_more()
    pair.set("shovel", "replay", back)
    pair.kill_each_end(publisher)
    figures = account(publisher, consumer.received)
    # A new primary may repeat the last second, which can include the first message. RabbitMQ's restart does not.
    assert consumer.received[min(consumer.received)] <= 3, figures
    consumer.stop()
    pair.clear("shovel", "log")
    with channel(pair.there) as opened:
        opened.queue_delete("log")
    pair.await_problem("replay", "it was a stream")
    pair.clear("shovel", "replay")
    return figures


def recreated(pair: Pair) -> str:
    """A shovel continues in RabbitMQ's stream, and notices one that was declared again while it did not run."""
    names = {protocol: f"again-{protocol}" for protocol in ("amqp091", "amqp10")}

    def publish(numbers: range) -> None:
        with channel(pair.there) as opened:
            opened.queue_declare("again", durable=True, arguments={"x-queue-type": "stream"})
            opened.confirm_delivery()
            for number in numbers:
                opened.basic_publish("", "again", b"%d" % number, PERSISTENT)

    def stored(offset: int) -> set[bytes]:
        """The shovels that have logged this offset. No listing shows it, and it trails by up to a second."""
        command = ["grep", "-rahoE", f'"definition":[0-9]+[^}}]*"offset":{offset},', pair.ours.brokers_directory]
        return set(subprocess.run(command, capture_output=True, check=False).stdout.split())

    def expect(numbers: range, offset: int) -> None:
        wait_until(f"both shovels have stored offset {offset}", lambda: len(stored(offset)) == len(names))
        for name in names.values():
            with channel(pair.here) as opened:
                found = [opened.basic_get(name, auto_ack=True)[2] for _ in range(ready(pair.here, name))]
            assert found == [b"%d" % number for number in numbers], (name, found)

    publish(range(10))
    for protocol, name in names.items():
        pair.declare(name, pair.here)
        source = {"src-address": "/queues/again"} if protocol == "amqp10" else {"src-queue": "again"}
        ends = {"src-protocol": protocol, "src-uri": pair.there, "dest-uri": "amqp://", "dest-queue": name}
        pair.set("shovel", name, {**source, **ends})
    expect(range(10), 10)
    with pair.without_links():
        publish(range(10, 15))
    expect(range(10, 15), 15)
    # Up to the old offset, the first new stream has the same messages, the second others, and the third too few.
    for numbers in (range(20), range(100, 130), range(200, 203)):
        with pair.without_links():
            # A stream's age is compared in whole seconds, so the next one must begin.
            time.sleep(1 - time.time() % 1)
            with channel(pair.there) as opened:
                opened.queue_delete("again")
            publish(numbers)
        expect(numbers, len(numbers))
    for name in names.values():
        pair.clear("shovel", name)
    return "nothing repeated after a pause, and nothing skipped in 3 new streams, over 2 protocols"


def sources(pair: Pair) -> str:
    """Each of RabbitMQ's queue types is read from its first message, over both protocols."""

    def check(kind: str, protocol: str) -> None:
        name = f"{kind}-{protocol}"
        pair.declare(name, pair.here)
        with channel(pair.there) as opened:
            opened.queue_declare(name, durable=True, arguments={"x-queue-type": kind})
            opened.confirm_delivery()
            for _ in range(3):
                opened.basic_publish("", name, b"m", PERSISTENT)
        source = {"src-address": f"/queues/{name}"} if protocol == "amqp10" else {"src-queue": name}
        ends = {"src-protocol": protocol, "src-uri": pair.there, "dest-uri": "amqp://", "dest-queue": name}
        # Without a reconnect delay, any failure stops the shovel.
        pair.set("shovel", name, {**source, **ends, "reconnect-delay": 0})
        wait_until(f"{name} has arrived", lambda: ready(pair.here, name) == 3)
        pair.await_running(name)
        pair.clear("shovel", name)

    for kind in ("classic", "quorum", "stream"):
        for protocol in ("amqp091", "amqp10"):
            check(kind, protocol)
    return "3 queue types over 2 protocols"


def offsets(pair: Pair) -> str:
    """An ordinary queue is not taken for a stream because its messages have the offsets of one."""
    arguments = {"x-queue-type": "quorum", "x-delivery-limit": 0}

    def publish(name: str) -> None:
        with channel(pair.there) as opened:
            opened.queue_declare(name, durable=True, arguments=arguments)
            opened.confirm_delivery()
            for offset in range(3):
                opened.basic_publish("", name, b"m", pika.BasicProperties(headers={"x-stream-offset": offset}))

    def check(protocol: str) -> None:
        name = f"offsets-{protocol}"
        pair.declare(name, pair.here)
        publish(name)
        source = {"src-address": f"/queues/{name}"} if protocol == "amqp10" else {"src-queue": name}
        ends = {"src-protocol": protocol, "src-uri": pair.there, "dest-uri": "amqp://", "dest-queue": name}
        pair.set("shovel", name, {**source, **ends})
        wait_until(f"{name} has arrived", lambda: ready(pair.here, name) == 3)
        with pair.without_links():
            publish(name)
        wait_until(f"{name} has arrived again", lambda: ready(pair.here, name) == 6)
        pair.clear("shovel", name)

    for protocol in ("amqp091", "amqp10"):
        check(protocol)
    return "nothing lost over 2 protocols"


def federation(pair: Pair) -> str:
    """Each broker federates an exchange and a queue from the other, while either end is killed."""
    pair.set("federation-upstream", "rabbit", {"uri": pair.there})
    upstream = json.dumps({"uri": pair.all_here, "reconnect-delay": 1})
    pair.rabbit.administer("set_parameter", "federation-upstream", "understudy", upstream)
    sides = ((pair.ours, pair.here, "rabbit"), (pair.rabbit, pair.there, "understudy"))
    for broker, uri, other in sides:
        with channel(uri) as opened:
            opened.exchange_declare("fed.events", "topic", durable=True)
            for queue in ("fed.to-ours", "fed.to-oracle", "events"):
                opened.queue_declare(queue, durable=True)
            opened.queue_bind("events", "fed.events", broker.name)
        broker.set_policy("fed", r"^fed\.", json.dumps({"federation-upstream": other}), 0, "all", False)
    pair.await_running("fed.events")

    def is_bound() -> bool:
        bindings = json.loads(pair.ours.administer("binding", "list", "--json"))
        return any(it["source"] == "fed.events" and it["routing_key"] == "oracle" for it in bindings)

    wait_until("RabbitMQ has bound its link", is_bound)

    flows = []
    for name, source, destination in (("ours", pair.there, pair.here), ("oracle", pair.here, pair.there)):
        for exchange, key, queue in (("fed.events", name, "events"), ("", f"fed.to-{name}", f"fed.to-{name}")):
            received: Counter[int] = Counter()
            title = f"{'exchange' if exchange else 'queue'} to {'Understudy' if name == 'ours' else 'RabbitMQ'}"
            flows.append((title, Publisher(source, exchange, key), Consumer(destination, queue, received)))
    pair.kill_each_end(flows[0][1])
    for _, publisher, _ in flows:
        publisher.stop()
    figures = [f"{title}: {account(publisher, consumer.received)}" for title, publisher, consumer in flows]
    for _, _, consumer in flows:
        consumer.stop()
    pair.rabbit.administer("clear_parameter", "federation-upstream", "understudy")
    pair.clear("federation-upstream", "rabbit")
    return "\n    ".join(figures)


def proxies(pair: Pair) -> str:
    """An application uses RabbitMQ's queue and exchange through Understudy, while either end is killed."""
    pair.set("federation-upstream", "legacy", {"uri": pair.there})
    pair.ours.set_policy("proxy", r"^legacy\.", json.dumps({"proxy-upstream": "legacy"}), 0, "all", False)
    with channel(pair.here) as opened:
        opened.exchange_declare("legacy.events", "fanout", durable=True)
        for queue in ("legacy.jobs", "local-copy"):
            opened.queue_declare(queue, durable=True)
            opened.queue_bind(queue, "legacy.events")
    assert ready(pair.there, "legacy.jobs") == 0
    publisher = Publisher(pair.here, "legacy.events", "")
    consumers = [Consumer(pair.here, queue, Counter()) for queue in ("legacy.jobs", "local-copy")]
    pair.kill_each_end(publisher)
    figures = [f"{consumer.queue}: {account(publisher, consumer.received)}" for consumer in consumers]
    for consumer in consumers:
        consumer.stop()
    pair.ours.clear_policy("proxy", False)
    pair.clear("federation-upstream", "legacy")
    return "\n    ".join(figures)


def migration(pair: Pair) -> str:
    """The steps of docs/migration.md, in both directions and under load."""
    with channel(pair.there) as opened:
        opened.exchange_declare("shop", "direct", durable=True)
        opened.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
        opened.queue_bind("orders", "shop", "order")
    received: Counter[int] = Counter()
    publisher, consumer = Publisher(pair.there, "shop", "order"), Consumer(pair.there, "orders", received)
    publisher.await_more()
    file = os.path.join(pair.ours.home, "definitions.json")
    pair.rabbit.administer("export_definitions", file)
    pair.ours.administer("definitions", "import", file, "--stop-links")

    for old, new, source, destination in (
        (pair.there, pair.here, pair.there, "amqp://"),
        (pair.here, pair.there, "amqp://", pair.there),
    ):
        previous, consumer = consumer, Consumer(new, "orders", received)
        pair.shovel("orders", source, "orders", destination, "orders")
        pair.await_running("orders")
        previous.stop()
        publisher.await_more()
        assert pair.link("orders")["forwarded"] > 0
        publisher.uri = new
        publisher.await_more()

        def is_drained(uri: str = old) -> bool:
            return ready(uri, "orders") == 0 and pair.link("orders")["unacknowledged"] == 0

        wait_until("the old queue is empty", is_drained)
        pair.clear("shovel", "orders")
        publisher.await_more()
    figures = account(publisher, received)
    consumer.stop()
    return figures


def export(pair: Pair) -> str:
    """RabbitMQ imports an export that has a password which was set here, an operator policy and a proxy."""
    pair.declare("exported", pair.here)
    pair.ours.administer("user", "add", "exported", "secret")
    pair.ours.administer("permission", "set", "exported", ".*", ".*", ".*")
    pair.ours.administer("policy", "set", "exported", "^exported$", '{"max-length": 5}', "--operator")
    pair.set("federation-upstream", "exported", {"uri": pair.there})
    pair.ours.administer("policy", "set", "exported", "^exported-proxy$", '{"proxy-upstream": "exported"}')
    file = os.path.join(pair.ours.home, "exported.json")
    pair.ours.administer("definitions", "export", file, "--for-rabbitmq")
    pair.rabbit.administer("import_definitions", file)
    pair.rabbit.set_password("exported", "again")
    assert ready(pair.there.replace("guest:guest", "exported:again"), "exported") == 0
    return "RabbitMQ has the user and the queue"


def rate(pair: Pair) -> str:
    """Both brokers' shovels move the same backlog of persistent 1 KiB messages, with their default settings."""

    def fill(uri: str) -> None:
        with channel(uri) as opened:
            for _ in range(RATE_MESSAGES):
                opened.basic_publish("", "rate", b"x" * 1024, PERSISTENT)
        wait_until("the backlog is queued", lambda: ready(uri, "rate") == RATE_MESSAGES)

    def move(by_ours: bool, source: str, destination: str) -> float:
        own = pair.here if by_ours else pair.there
        uris = ["amqp://" if uri == own else uri for uri in (source, destination)]
        value = {"src-uri": uris[0], "src-queue": "rate", "dest-uri": uris[1], "dest-queue": "rate"}
        start, stop = (
            (["parameter", "set"], ["parameter", "clear"]) if by_ours else (["set_parameter"], ["clear_parameter"])
        )
        broker = pair.ours if by_ours else pair.rabbit
        with channel(destination) as opened:

            def arrived() -> int:
                return int(opened.queue_declare("rate", passive=True).method.message_count or 0)

            broker.administer(*start, "shovel", "rate", json.dumps(value))
            began, before = time.monotonic(), arrived()
            wait_until("the backlog has moved", lambda: arrived() >= RATE_MESSAGES)
            seconds = time.monotonic() - began
        broker.administer(*stop, "shovel", "rate")
        with channel(source) as opened:
            opened.queue_purge("rate")
        return (RATE_MESSAGES - before) / seconds

    pair.declare("rate")
    fill(pair.there)
    directions = {"from RabbitMQ": (pair.there, pair.here), "to RabbitMQ": (pair.here, pair.there)}
    rates: dict[tuple[str, bool], list[float]] = {}
    for by_ours in (True, False) * RATE_ROUNDS:
        for title, (source, destination) in directions.items():
            rates.setdefault((title, by_ours), []).append(move(by_ours, source, destination))
    medians = {key: statistics.median(values) for key, values in rates.items()}
    return "\n    ".join(
        f"{title}: {medians[title, True]:.0f} msg/s, RabbitMQ's shovel {medians[title, False]:.0f} msg/s, "
        f"ratio {medians[title, True] / medians[title, False]:.2f}"
        for title in directions
    )


def main() -> None:
    # Unwinding stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    functions = (migration, shovels, streams, recreated, sources, offsets, federation, proxies, export, rate)
    scenarios = {it.__name__: it for it in functions}
    names = sys.argv[1:] or [name for name in scenarios if name != "rate"]
    if not set(names) <= set(scenarios):
        sys.exit(f"the scenarios are: {', '.join(scenarios)}")
    os.environ["RABBITMQ_CLUSTER_PLUGINS"] = "rabbitmq_shovel,rabbitmq_federation"
    with brokers.Understudy() as ours, brokers.RabbitMq() as rabbit:
        pair = Pair(ours, rabbit)
        for name in names:
            try:
                print(f"{name}:\n    {scenarios[name](pair)}", flush=True)
            except Exception:
                print(f"{name} failed; the links:\n{pair.ours.administer('link', 'list')}", file=sys.stderr)
                raise


if __name__ == "__main__":
    main()
