"""Shovels, federation and proxies. Each route ends in a queue of the applications' cluster, or in a proxy."""

import contextlib
import math
import time
from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any

from behaviours import amqp
from comparison import IN_TRANSIT, Period, Streams
from deployment import Cluster, Deployment
from failure import Failure, wait_for
from workload import Step, Workload, operation, set_up

from client import wire

NAMES = ("shovels", "federated-exchanges", "federated-queues", "proxies")
# Above the policies of other features.
POLICY_PRIORITY = 9
DEDUPLICATION = {"x-message-deduplication": True, "x-cache-size": 1000}


@dataclass
class LinkRoute:
    """Messages are published to `exchange` with `key`, and a slow consumer takes them from `sink`."""

    deployment: Deployment
    sink: str
    exchange: str
    key: str
    prefetch: int
    starts_upstream: bool = True
    deduplicates: bool = False
    # A policy of the sink's name makes it refuse messages when it is full. Refused messages are overtaken.
    refuses: bool = False
    # Any limit on the sink can change the order.
    is_ordered: bool = True
    is_bound: bool = True
    confirmed: list[str] = field(default_factory=list)
    received: list[str] = field(default_factory=list)
    _in_transit: dict[str, Period] = field(default_factory=dict)
    _channel: Any = None

    def reconnect(self) -> None:
        if self._channel:
            self._channel.connection.abort()
        self._channel = wire.Connection(self.deployment.cluster.client_port(), self._deadline()).channel()
        self._channel.call("basic.qos", prefetch_count=self.prefetch)
        self._channel.call("basic.consume", queue=self.sink)

    def follow_move(self) -> None:
        """The consumer is behind the gateway, so it continues."""

    def publish(self, generator: Random) -> str:
        fresh = [f"{len(self.confirmed) + number:04}" for number in range(generator.choice([1, 4, 20]))]
        repeats = self.confirmed[-generator.randint(1, 4) :] if self.deduplicates else []
        self._in_transit |= dict.fromkeys(fresh, Period(time.monotonic(), math.inf))
        with (self.deployment.upstream() if self.starts_upstream else self.deployment.cluster).channel() as channel:
            for name in repeats + fresh:
                headers = {"x-deduplication-header": name}
                channel.publish(self.exchange, self.key, name, True, delivery_mode=2, headers=headers)
            confirmed = 0
            while confirmed < len(repeats + fresh):
                answer = channel.next()
                if answer.name != "basic.ack":
                    raise Failure(f"a publish for {self.sink} was answered with {answer}")
                confirmed = answer.delivery_tag
        self.confirmed += fresh
        return f"publish {len(fresh)} messages and {len(repeats)} repeats for {self.sink}"

    def take(self) -> int:
        """Acknowledges the messages that have arrived, and returns their number."""
        self._channel.connection.deadline = self._deadline()
        self._channel.sync()
        deliveries = [self._channel.next() for _ in range(len(self._channel.inbox))]
        for delivery in deliveries:
            self.received.append(delivery.message.body.decode())
            self._channel.send("basic.ack", delivery_tag=delivery.delivery_tag)
        self._channel.sync()
        return len(deliveries)

    def note_arrivals(self) -> None:
        """If only the sink holds messages, no later event may repeat or reorder those published so far."""
        pending = {name: period for name, period in self._in_transit.items() if period.end == math.inf}
        if pending and not self._occupied_queues(with_local_sink=False):
            self._in_transit |= {name: Period(period.start, time.monotonic()) for name, period in pending.items()}

    def rehearse(self, port: int) -> None:
        """Empties the sink in a restored copy, which may refuse."""
        connection = wire.Connection(port, self._deadline())
        with contextlib.closing(connection.socket), contextlib.suppress(amqp.Closed):
            connection.channel().call("queue.purge", queue=self.sink)

    def finish(self) -> Streams:
        self.deployment.heal_network()
        if self.refuses:
            self.deployment.cluster.write("DELETE", f"policies/%2F/{self.sink}")
        wait_for(self._unfinished, self.deployment.timeout)
        repeated = sorted(name for name, times in Counter(self.received).items() if times > 1)
        if repeated and not self.deployment.cluster.gateway:
            raise Failure(f"{self.sink} got these messages twice without any failure: {repeated}")
        name = f"link {'with' if self.deduplicates else 'without'} deduplication to {self.sink}"
        received = self.received if self.is_ordered else sorted(self.received)
        return {name: [{"message": it, IN_TRANSIT: self._in_transit[it]} for it in received]}

    def _occupied_queues(self, with_local_sink: bool) -> list[dict[str, Any]]:
        local = self.deployment.cluster
        remote = [self.deployment.upstream()] if self.deployment.upstream_relays() else []
        # A message is in some queue at any time, but may move while the clusters are read.
        rows = [
            row
            for cluster in (local, *remote, local)
            for name, row in cluster.queues().items()
            if self.sink in name and (with_local_sink or cluster is not local or name != self.sink)
        ]
        return [row for row in rows if row["messages_ready"] or row["messages_unacknowledged"]]

    def _unfinished(self) -> str | None:
        while self.take():
            pass
        left = self._occupied_queues(with_local_sink=True)
        missing = set(self.confirmed) - set(self.received)
        if not missing and not left:
            return None
        problems = [link["problem"] for link in self.deployment.cluster.read("understudy/links") if link["problem"]]
        return (
            f"{self.sink} lacks {len(missing)} of {len(self.confirmed)} confirmed messages; "
            f"its queues with messages are {left}, and the links' problems are {problems}"
        )

    def _deadline(self) -> float:
        return time.monotonic() + self.deployment.timeout


class ProxyQueueRoute(LinkRoute):
    """The sink is at the upstream. Proxies need a direct connection, so it is read between events with gets."""

    def reconnect(self) -> None:
        pass

    def publish(self, generator: Random) -> str:
        self.deployment.heal_network()
        return super().publish(generator)

    def take(self) -> int:
        self.deployment.heal_network()
        with self.deployment.cluster.channel() as channel:
            for taken in range(self.prefetch):
                answer = channel.call("basic.get", queue=self.sink)
                if answer.name == "basic.get-empty":
                    return taken
                self.received.append(answer.message.body.decode())
                channel.send("basic.ack", delivery_tag=answer.delivery_tag)
                channel.call("queue.declare", queue=self.sink, passive=True)
        return self.prefetch


class FederatedExchangeRoute(LinkRoute):
    """Its link can be removed and set again. A removal lasts through later steps and events."""

    def reconnect(self) -> None:
        super().reconnect()
        # A restored or promoted cluster does not continue a removal (docs/links.md).
        if not self.is_bound and self.deployment.cluster.is_copy:
            self.set_link()
            self.remove_link()

    def follow_move(self) -> None:
        # Nor does the target of a move.
        if not self.is_bound:
            self.deployment.heal_network()
            self.set_link()
            self.remove_link()

    def set_link(self) -> None:
        cluster = self.deployment.cluster
        cluster.put_policy(self.sink, f"^{self.exchange}$", POLICY_PRIORITY, {"federation-upstream": self.sink})

        def obstacle() -> str | None:
            links = self._links()
            return None if [link["state"] for link in links] == ["running"] else f"the link is not running: {links}"

        wait_for(obstacle, self.deployment.timeout)
        self.is_bound = True

    def remove_link(self) -> None:
        self.deployment.cluster.write("DELETE", f"policies/%2F/{self.sink}")
        self.is_bound = False

    def await_removal(self) -> None:
        def obstacle() -> str | None:
            left: list[object] = [name for name in self.deployment.upstream().queues() if self.sink in name]
            left += self._links()
            return f"the removed link has left {left}" if left else None

        self.deployment.heal_network()
        wait_for(obstacle, self.deployment.timeout)

    def finish(self) -> Streams:
        if not self.is_bound:
            self.await_removal()
        return super().finish()

    def _links(self) -> list[dict[str, object]]:
        return [link for link in self.deployment.cluster.read("understudy/links") if link["name"] == self.exchange]


def declare(cluster: Cluster, queue: str, arguments: dict[str, Any] | None = None) -> None:
    with cluster.channel() as channel:
        channel.call("queue.declare", queue=queue, durable=True, arguments=arguments or {})


def declare_exchange(cluster: Cluster, name: str, queue: str = "", arguments: dict[str, Any] | None = None) -> None:
    with cluster.channel() as channel:
        channel.call("exchange.declare", exchange=name, type="direct", durable=True, arguments=arguments or {})
        if queue:
            channel.call("queue.bind", queue=queue, exchange=name, routing_key="key")


def set_upstream(workload: Workload, name: str, pattern: str, policy_key: str, generator: Random) -> None:
    deployment = workload.deployment
    value = {"uri": deployment.upstream_uri(), "prefetch-count": generator.choice([2, 10, 1000])}
    deployment.cluster.write("PUT", f"parameters/federation-upstream/%2F/{name}", {"value": value})
    deployment.cluster.put_policy(name, pattern, POLICY_PRIORITY, {policy_key: name})


def add(workload: Workload, route: LinkRoute) -> None:
    route.reconnect()
    workload.routes.append(route)


def pick_route(step: Step, sink: str) -> LinkRoute:
    return next(it for it in step.workload.routes if isinstance(it, LinkRoute) and it.sink == sink)


def add_traffic(feature: str, sink: str) -> None:
    @operation(feature, 2, blocking=True)
    def use(step: Step) -> str | None:
        route = pick_route(step, sink)
        if route.is_bound and step.random.random() < 0.7:
            return route.publish(step.random)
        route.take()
        return f"take from {sink}"


@set_up("shovels")
def set_up_shovels(workload: Workload, generator: Random) -> None:
    """One shovel within the cluster, or one to the upstream and another back."""
    deployment, sink = workload.deployment, "link.shovel"
    cluster = deployment.cluster
    route = LinkRoute(deployment, sink, "", f"{sink}.in", generator.choice([1, 5]), starts_upstream=False)
    source_options: list[dict[str, object]] = [
        {"x-queue-type": "quorum"},
        {"x-delivery-limit": generator.randrange(2)},
        {"x-consumer-timeout": 1000},
    ]
    chosen = [option for option in source_options if generator.random() < 0.6]
    declare(cluster, route.key, {name: value for option in chosen for name, value in option.items()})
    deduplication = generator.choice([None, "queue", "exchange"])
    route.deduplicates = deduplication is not None
    declare(cluster, sink, DEDUPLICATION if deduplication == "queue" else None)
    declare_exchange(cluster, sink, sink, DEDUPLICATION if deduplication == "exchange" else None)
    if generator.random() < 0.5:
        route.refuses, route.is_ordered = True, False
        cluster.put_policy(sink, f"^{sink}$", POLICY_PRIORITY, {"max-length": 3, "overflow": "reject-publish"})
    source = {"src-uri": "amqp://", "src-queue": route.key}
    destination = {"dest-uri": "amqp://", "dest-exchange": sink, "dest-exchange-key": "key"}
    shovels = [source | destination]
    if generator.random() < 0.5:
        uri, far = deployment.upstream_uri(), f"{sink}.far"
        declare(deployment.upstream(), far)
        shovels = [source | {"dest-uri": uri, "dest-queue": far}, {"src-uri": uri, "src-queue": far} | destination]
    for number, shovel in enumerate(shovels):
        value = {**shovel, "src-prefetch-count": generator.choice([2, 10, 1000])}
        cluster.write("PUT", f"parameters/shovel/%2F/{sink}.{number}", {"value": value})
    add(workload, route)


@set_up("federated-exchanges")
def set_up_federated_exchange(workload: Workload, generator: Random) -> None:
    deployment, sink = workload.deployment, "link.federated-exchange"
    declare_exchange(deployment.upstream(), f"{sink}.in")
    declare(deployment.cluster, sink)
    declare_exchange(deployment.cluster, f"{sink}.in", sink)
    set_upstream(workload, sink, f"^{sink}.in$", "federation-upstream", generator)
    route = FederatedExchangeRoute(deployment, sink, f"{sink}.in", "key", generator.choice([1, 5]))
    route.set_link()
    add(workload, route)


@operation("federated-exchanges", 1, blocking=True)
def change_federation(step: Step) -> str | None:
    route = next(it for it in step.workload.routes if isinstance(it, FederatedExchangeRoute))
    if route.is_bound:
        published = route.publish(step.random)
        route.remove_link()
        return f"{published}; remove its link"
    route.await_removal()
    route.set_link()
    return f"set the link of {route.sink} again"


@set_up("federated-queues")
def set_up_federated_queue(workload: Workload, generator: Random) -> None:
    deployment, sink = workload.deployment, "link.federated-queue"
    limits: list[dict[str, object]] = [{}, {"x-max-length": 5}, {"x-max-length": 5, "x-overflow": "reject-publish"}]
    limit = generator.choice(limits)
    declare(deployment.upstream(), sink)
    declare(deployment.cluster, sink, limit)
    set_upstream(workload, sink, f"^{sink}$", "federation-upstream", generator)
    add(workload, LinkRoute(deployment, sink, "", sink, generator.choice([3, 5]), is_ordered=not limit))


@set_up("proxies")
def set_up_proxies(workload: Workload, generator: Random) -> None:
    deployment, sink = workload.deployment, "link.bound-to-proxy"
    declare_exchange(deployment.upstream(), "far.exchange")
    declare(deployment.upstream(), "far.queue")
    declare(deployment.upstream(), "far.bound")
    declare(deployment.cluster, sink)
    set_upstream(workload, "far", r"^far\.", "proxy-upstream", generator)
    with deployment.cluster.channel() as channel:
        channel.call("queue.bind", queue=sink, exchange="far.exchange", routing_key="key")
    add(workload, LinkRoute(deployment, sink, "far.exchange", "key", generator.choice([1, 5]), is_ordered=False))
    add(workload, ProxyQueueRoute(deployment, "far.queue", "", "far.queue", 5, starts_upstream=False))
    declare_exchange(deployment.cluster, "link.to-proxy", "far.bound")
    add(workload, ProxyQueueRoute(deployment, "far.bound", "link.to-proxy", "key", 5, starts_upstream=False))


@operation("proxies", 2, blocking=True)
def change_proxy_binding(step: Step) -> str | None:
    route, deployment = pick_route(step, "link.bound-to-proxy"), step.workload.deployment
    done = [route.publish(step.random)] if route.is_bound and step.random.random() < 0.5 else []
    method = "queue.unbind" if route.is_bound else "queue.bind"
    deployment.heal_network()
    with deployment.cluster.channel() as channel:
        channel.call(method, queue=route.sink, exchange=route.exchange, routing_key=route.key)
    route.is_bound = not route.is_bound
    return "; ".join([*done, f"{method} {route.sink} {route.exchange}"])


add_traffic("shovels", "link.shovel")
add_traffic("federated-exchanges", "link.federated-exchange")
add_traffic("federated-queues", "link.federated-queue")
add_traffic("proxies", "link.bound-to-proxy")
add_traffic("proxies", "far.queue")
add_traffic("proxies", "far.bound")
