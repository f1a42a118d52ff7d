"""The applications of one run, the barrier between steps, and the registry of features.

Both runs make the same choices as long as they have seen the same. For that, a step must have only one correct
outcome: its operations use disjoint queues, and the next step starts only when the broker has nothing left to do.
"""

import random
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field
from typing import Protocol

from comparison import Observation, Streams, in_any_order
from deployment import Deployment
from failure import Failure, wait_for
from model import Queue

from client import Channel, Client, Consumer, Notebook

CLIENTS = 3
WORK_QUEUES = 3
BARRIER_QUEUE = "barrier"
# The feature that every seed has.
CORE = "core"


class Step:
    """Up to a few operations that are pipelined on one channel."""

    def __init__(self, workload: "Workload", generator: random.Random, may_have_event: bool) -> None:
        self.workload, self.random = workload, generator
        self.may_have_event = may_have_event
        self.channel = generator.choice(workload.channels())
        self.is_first, self.is_full = True, False
        self._claimed: set[Queue] = set()

    def claim(self, queues: Iterable[Queue | None]) -> bool:
        """Reserves queues for one operation, unless an earlier one uses them."""
        wanted = {reached for queue in queues if queue for reached in queue.reach()}
        if wanted & self._claimed:
            return False
        self._claimed |= wanted
        return True

    def claim_all(self) -> bool:
        """Makes the operation the step's only one, if it is the first."""
        self.is_full = self.is_first
        return self.is_full

    def pick_queue(self) -> Queue:
        """Returns a queue that the channel may use, preferring those that applications publish to."""
        queues = [it for it in self.workload.queues if it.owner in (None, self.channel.client.name)]
        return self.random.choices(queues, [1 if it.name.endswith(".dead") else 4 for it in queues])[0]


# Sends its commands and returns a description, or returns None and changes nothing if it is not possible now.
Action = Callable[[Step], str | None]
QueueOption = Callable[["Workload", Queue, random.Random], None]
SetUp = Callable[["Workload", random.Random], None]


@dataclass(frozen=True)
class Operation:
    action: Action
    weight: int
    # It waits for its own result, so no event can happen while it is in flight.
    blocking: bool
    # The previous release performs it correctly, so it may precede an upgrade.
    basic: bool


@dataclass
class Feature:
    queue_options: list[QueueOption] = field(default_factory=list)
    set_ups: list[SetUp] = field(default_factory=list)
    operations: list[Operation] = field(default_factory=list)


FEATURES: dict[str, Feature] = {}


def queue_option(feature: str) -> Callable[[QueueOption], None]:
    """Registers a function that may change each work queue before it is declared."""
    return FEATURES.setdefault(feature, Feature()).queue_options.append


def set_up(feature: str) -> Callable[[SetUp], None]:
    """Registers a function that runs after the work queues are declared."""
    return FEATURES.setdefault(feature, Feature()).set_ups.append


def operation(feature: str, weight: int, blocking: bool = False, basic: bool = False) -> Callable[[Action], None]:
    operations = FEATURES.setdefault(feature, Feature()).operations
    return lambda action: operations.append(Operation(action, weight, blocking, basic))


class Route(Protocol):
    """A path whose messages move in the background, and are therefore compared only at the end."""

    def reconnect(self) -> None: ...

    def follow_move(self) -> None: ...

    def note_arrivals(self) -> None: ...

    def rehearse(self, port: int) -> None: ...

    def finish(self) -> Streams: ...


class Companion(Protocol):
    """Applications with queues of their own, which take their steps at the same time."""

    def replenish(self) -> None: ...

    def send_step(self, may_have_event: bool) -> str | None: ...

    def await_rest(self) -> None: ...

    def observations(self) -> Streams: ...

    def leave(self, is_interrupted: bool) -> None: ...

    def check_contents(self, is_interrupted: bool) -> None: ...

    def disconnect(self) -> None: ...

    def finish(self) -> Streams: ...


class Workload:
    def __init__(self, deployment: Deployment, features: Collection[str], seed: int) -> None:
        self.deployment, self.features = deployment, features
        self.notebook = Notebook()
        self.clients: list[Client] = []
        self.queues: list[Queue] = []
        self.exchanges: dict[str, str] = {}
        self.bindings: list[tuple[str, Queue, str]] = []
        self.routes: list[Route] = []
        self.companions: list[Companion] = []
        # Further conditions of the barrier. Each returns what the broker still has to do, or None.
        self.obstacles: list[Callable[[], str | None]] = []
        self.depths: dict[str, int] = {}
        # The number of waiting retries in each queue that has any.
        self.delayed: dict[str, int] = {}
        # New connections bypass the gateway.
        self.is_direct = False
        # The plan has a move in this step, or at this end of an act.
        self.expects_move = False
        # That move cannot reach its pause until the step has decided an XA branch.
        self.delays_move = False
        self._features = {name: it for name, it in FEATURES.items() if name == CORE or name in features}
        self._names = self._connections = 0
        self._set_up(seed)

    def new_name(self, prefix: str) -> str:
        self._names += 1
        return f"{prefix}{self._names}"

    def port(self) -> int:
        cluster = self.deployment.cluster
        return cluster.primary_port() if self.is_direct else cluster.client_port()

    def channels(self) -> list[Channel]:
        return [channel for client in self.clients for channel in client.channels if channel.is_open]

    def has_lost_a_client(self) -> bool:
        return self._connections > sum(client.is_open for client in self.clients)

    def priority_queues_with_early_drops(self) -> list[str]:
        return [it.name for it in self.queues if it.may_have_dropped_unused and it.has("x-max-priority")]

    def has_ranked_clients(self) -> bool:
        """Whether consumer priorities decide between two connections in any queue."""
        ranked = [it for it in self.queues if not it.pooled and not it.has("x-single-active-consumer")]
        return any(len({channel.client.name for channel, _ in self.consumers(queue)}) > 1 for queue in ranked)

    def consumers(self, queue: Queue) -> list[tuple[Channel, Consumer]]:
        return [(channel, it) for channel in self.channels() for it in channel.consumers.values() if it.queue is queue]

    def work_queues(self) -> list[Queue]:
        return self.queues[:WORK_QUEUES]

    def retrying_queues(self) -> list[Queue]:
        return [queue for queue in self.queues if queue.has("x-delayed-retry-min")]

    def retry_now(self, queue: Queue) -> None:
        self.deployment.cluster.write("PUT", f"queues/%2F/{queue.name}/retry")

    def declare(self, *queues: Queue) -> None:
        with self.deployment.cluster.channel() as channel:
            for queue in queues:
                channel.call("queue.declare", queue=queue.name, durable=True, arguments=queue.arguments)
        self.queues += [queue for queue in queues if queue not in self.queues]

    def replenish(self, generator: random.Random) -> None:
        """Replaces the connections and channels that have ended."""
        self.clients = [client for client in self.clients if client.is_open]
        while len(self.clients) < CLIENTS:
            self._connect()
        for client in self.clients:
            if not any(channel.is_open for channel in client.channels):
                self.open_channel(client, generator)
        self.await_answers()
        for companion in self.companions:
            companion.replenish()

    def open_channel(self, client: Client, generator: random.Random) -> Channel:
        modes = ["confirm"] * 3 + ["plain"] + ["tx"] * ("transactions" in self.features)
        shared = generator.choice([0, 0, 0, 0, 2]) if "prefetch" in self.features else 0
        client.cork(False)
        return client.open_channel(generator.choice(modes), shared)

    def send_step(self, generator: random.Random, is_warm_up: bool, may_have_event: bool) -> str:
        """Draws and sends the operations of one step, and returns their description."""
        operations = [it for feature in self._features.values() for it in feature.operations]
        operations = [it for it in operations if (it.basic or not is_warm_up) and not (it.blocking and may_have_event)]
        weights = [it.weight for it in operations]
        done: list[str] = []
        while not done:
            step = Step(self, generator, may_have_event)
            step.channel.client.cork(True)
            for drawn in generator.choices(operations, weights, k=generator.choice([1, 4, 8])):
                if step.is_full or (drawn.blocking and not step.claim_all()):
                    break
                if description := drawn.action(step):
                    done.append(description)
                    step.is_first = False
            step.channel.client.cork(False)
        if not is_warm_up:
            done += filter(None, [companion.send_step(may_have_event) for companion in self.companions])
        return f"{step.channel.name} ({step.channel.mode}): {'; '.join(done)}"

    def await_answers(self) -> None:
        clients = [client for client in self.clients if client.is_open]
        for client in clients:
            client.request_sync()
        for client in clients:
            client.await_answers()

    def await_rest(self) -> None:
        """The barrier: waits until the broker agrees with the applications and can deliver nothing more."""
        for companion in self.companions:
            companion.await_rest()
        self.await_answers()
        wait_for(self._unrest, self.deployment.timeout)

    def observations(self) -> Streams:
        """What was seen since `begin_step`, and the queue depths at the last barrier."""
        others = {name: it for companion in self.companions for name, it in companion.observations().items()}
        depths: list[Observation] = [{name: ready} for name, ready in self.depths.items()]
        depths += [{f"waiting retries in {name}": count} for name, count in self.delayed.items()]
        return {**self.notebook.streams, **others, "depths": depths}

    def begin_step(self) -> None:
        self.notebook.step += 1
        self.notebook.streams.clear()

    def take_contents(self, interrupt: Callable[[], None] | None) -> Streams:
        """Consumes every message that is ready or unacknowledged, and ends all connections.

        With `interrupt`, that event ends the connections first. It must leave the same messages as if it had not.
        """
        # The original position of an unacknowledged message is not known without a requeue.
        unordered = {delivery.queue for channel in self.channels() for delivery in channel.unacknowledged()}
        self.notebook.consumed.clear()
        for companion in self.companions:
            companion.leave(interrupt is not None)
        if interrupt:
            cluster = self.deployment.cluster
            interrupt()
            for client in self.clients:
                client.await_end()
            if self.deployment.cluster is not cluster:
                for route in self.routes:
                    route.reconnect()
        else:
            self._leave()
        contents = self._end_delays()
        self._drain()
        for companion in self.companions:
            companion.check_contents(interrupt is not None)
        self.notebook.requests.clear()
        for queue in self.queues:
            stream = [it.seen for it in self.notebook.consumed if it.queue is queue]
            contents[f"contents of {queue.name}"] = in_any_order(stream) if queue in unordered else stream
        return contents

    def disconnect(self) -> None:
        for client in self.clients:
            client.abort()
        for companion in self.companions:
            companion.disconnect()

    def _set_up(self, seed: int) -> None:
        self.queues += [Queue(f"q{number}") for number in range(WORK_QUEUES)]
        # One generator for each feature, so that leaving out a feature does not change the others.
        generators = {name: random.Random(f"{seed} {name}") for name in self._features}
        for queue in self.work_queues():
            for name, feature in self._features.items():
                for option in feature.queue_options:
                    option(self, queue, generators[name])
        self.declare(*self.queues)
        self.deployment.cluster.write("PUT", f"queues/%2F/{BARRIER_QUEUE}", {"durable": True})
        for name, feature in self._features.items():
            for function in feature.set_ups:
                function(self, generators[name])

    def _connect(self) -> Client:
        self._connections += 1
        self.clients.append(Client(self.new_name("c"), self.port(), self.notebook, self.deployment.timeout))
        return self.clients[-1]

    def _leave(self) -> None:
        """Acknowledges everything and closes the connections, without causing a requeue."""
        self.await_answers()
        for channel in self.channels():
            for tag in channel.consumers:
                channel.send("basic.cancel", consumer_tag=tag)
        self.await_rest()
        for channel in self.channels():
            if channel.mode == "tx":
                channel.roll_back()
            if channel.held:
                channel.settle(max(channel.held), True, "ack")
            if channel.mode == "tx":
                channel.send("tx.commit")
        self.await_answers()
        for client in self.clients:
            if client.is_open:
                client.close()
                client.await_answers()

    def _end_delays(self) -> Streams:
        """Returns the number of retries that were waiting, which an interruption must not change."""
        queues, figures = self.retrying_queues(), self.deployment.cluster.queues()
        for queue in queues:
            self.retry_now(queue)
        return {"waiting retries": [{queue.name: figures[queue.name]["messages_delayed"]} for queue in queues]}

    def _drain(self) -> None:
        channel = self._connect().open_channel("plain")
        for queue in self.queues:
            if queue.auto_delete and not queue.owner:
                channel.send("queue.delete", queue=queue.name)
        self.queues = [queue for queue in self.queues if not queue.is_temporary()]
        for queue in self.queues:
            channel.consume(Consumer(queue.name, queue, no_ack=True))
        self.await_rest()
        if not channel.is_open:
            raise Failure(f"the queues cannot be drained: {self.notebook.streams[f'answers on {channel.name}'][-1]}")
        self._leave()
        self.await_rest()

    def _unrest(self) -> str | None:
        if reason := next(filter(None, (obstacle() for obstacle in self.obstacles)), None):
            return reason
        # Browsing waits until earlier changes are committed, which is when a length limit drops messages.
        before = self.deployment.cluster.queues()
        self.deployment.cluster.read(f"queues/%2F/{BARRIER_QUEUE}/messages")
        figures = self.deployment.cluster.queues()
        if any(before.get(queue.name) != figures.get(queue.name) for queue in self.queues):
            return "the queues keep changing"
        entries = self.notebook.entries
        self.await_answers()
        if self.notebook.entries != entries:
            return "messages keep arriving"
        owners = {None} | {client.name for client in self.clients if client.is_open}
        ended = [it for it in self.queues if it.auto_delete and it.had_consumer and not self.consumers(it)]
        self.queues = [queue for queue in self.queues if queue.owner in owners and queue not in ended]
        self.bindings = [binding for binding in self.bindings if binding[1] in self.queues]
        if left := {name for name in figures if name.startswith("temporary")} - {it.name for it in self.queues}:
            return f"these queues should be gone: {sorted(left)}"
        if missing := [queue.name for queue in self.queues if queue.name not in figures]:
            raise Failure(f"these queues have disappeared: {missing}")
        self.depths = {queue.name: figures[queue.name]["messages_ready"] for queue in self.queues}
        self.delayed = {name: count for name in self.depths if (count := figures[name]["messages_delayed"])}
        for queue in self.queues:
            queue.may_have_dropped_unused |= queue.limited and not queue.had_consumer and self.depths[queue.name] > 0
        return next(filter(None, (self._unrest_of(queue, figures[queue.name]) for queue in self.queues)), None)

    def _unrest_of(self, queue: Queue, figures: dict[str, int]) -> str | None:
        consumers = self.consumers(queue)
        held = sum(it.queue is queue for channel in self.channels() for it in channel.unacknowledged())
        if (figures["messages_unacknowledged"], figures["consumers"]) != (held, len(consumers)):
            return f"the broker reports {figures}, but {len(consumers)} consumers and {held} deliveries exist"
        if not figures["messages_ready"]:
            return None
        if queue.expiring:
            return f"the messages of {queue.name} have not expired"
        idle = {consumer.tag for channel, consumer in consumers if channel.has_room(consumer)}
        if idle and queue.has("x-single-active-consumer"):
            rows = self.deployment.cluster.read("consumers/%2F?columns=consumer_tag,active")
            idle &= {row["consumer_tag"] for row in rows if row["active"]}
        return f"{queue.name} has ready messages, but does not deliver to {sorted(idle)}" if idle else None
