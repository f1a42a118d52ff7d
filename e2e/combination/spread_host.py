"""Two applications in a spread virtual host, each on its own set. In the run without events, the host is ordinary.

Order and the choice among consumers are undefined there, so deliveries are compared message by message. `Copies` knows
which must arrive, which tells the barrier when the pulls between fragments have ended.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random

from comparison import Observation, Streams
from deployment import Deployment
from failure import wait_for
from model import REPLY_QUEUE, Copies, Delivery, Queue

from client import Channel, Client, Consumer, Notebook

VHOST = "spread"
# An auto-delete queue whose last consumer leaves just before a failover stays this long (docs/fragmented-queues.md).
AUTO_DELETE_GRACE_SECONDS = 60
EXCHANGE = "amq.fanout"
SIDES = 2
# Pulls take time, so only this share of the steps without an event has an operation.
BUSY_SHARE = 0.35

# Sends its first commands and yields a description, or ends at once if it is not possible now. An event may follow.
# The rest runs after the event, as soon as those commands are answered.
Action = Callable[["SpreadHost", Channel], Iterator[str]]


@dataclass(frozen=True)
class Operation:
    action: Action
    weight: int


class SpreadHost:
    def __init__(self, deployment: Deployment, operations: list[Operation], generator: Random) -> None:
        self.random, self.notebook, self.copies = generator, Notebook(), Copies()
        self.queues = [Queue(f"work{number}", pooled=True) for number in range(2)]
        self.bound = [self.queues[0]]
        # The channel that has sent each unanswered request.
        self.requesters: dict[str, Channel] = {}
        # What server-named queues are called in the comparison.
        self.labels: dict[str, str] = {}
        self._deployment, self._operations = deployment, operations
        self._sides: dict[int, Channel] = {}
        self._running: Iterator[str] | None = None
        self._names = 0
        # The auto-delete queues that have lost their last consumer, and may still exist.
        self._abandoned: set[str] = set()
        cluster = deployment.cluster
        cluster.write("PUT", f"vhosts/{VHOST}", {})
        if cluster.sets > 1:
            cluster.write("POST", f"understudy/group/vhosts/{VHOST}/spread")
        for name in ("barrier", *(queue.name for queue in self.queues)):
            cluster.write("PUT", f"queues/{VHOST}/{name}", {"durable": True})
        cluster.write("POST", f"bindings/{VHOST}/e/{EXCHANGE}/q/{self.bound[0].name}", {})

    def new_name(self, prefix: str) -> str:
        self._names += 1
        return f"{prefix}{self._names}"

    def channels(self) -> list[Channel]:
        return [channel for _, channel in sorted(self._sides.items()) if channel.is_open]

    def opposite(self, channel: Channel) -> Channel:
        return next(it for it in self.channels() if it is not channel)

    def consumers(self, queue: Queue) -> list[Consumer]:
        return [it for channel in self.channels() for it in channel.consumers.values() if it.queue is queue]

    def remove(self, queue: Queue) -> None:
        self.copies.discard(queue.name)
        self.queues.remove(queue)
        self.bound = [it for it in self.bound if it is not queue]

    def replenish(self) -> None:
        for side in range(SIDES):
            if side not in self._sides or not self._sides[side].is_open:
                self._connect(side)
        self.notebook.streams.clear()

    def send_step(self, may_have_event: bool) -> str | None:
        if self.random.random() >= BUSY_SHARE and not may_have_event:
            return None
        self._renew_deadlines()
        self._acknowledge(lambda _: True)
        while True:
            operation = self.random.choices(self._operations, [it.weight for it in self._operations])[0]
            channel = self.random.choice(self.channels())
            self._running = operation.action(self, channel)
            if description := next(self._running, None):
                return f"in {VHOST}, {channel.name}: {description}"

    def await_rest(self) -> None:
        if self._running:
            self._await_answers()
            next(self._running, None)
            self._running = None
            self._settle()

    def observations(self) -> Streams:
        streams = self.notebook.streams
        return {f"{VHOST}: {self._label(name)}": [self._comparable(it) for it in streams[name]] for name in streams}

    def leave(self, is_interrupted: bool) -> None:
        """Ends the connections. Messages stay in queues without consumers, and must survive an interruption."""
        self._renew_deadlines()
        self._acknowledge(lambda _: True)
        self._await_answers()
        for channel in self.channels():
            channel.client.close()
            channel.client.await_answers()
        self._settle()

    def check_contents(self, is_interrupted: bool) -> None:
        """Later steps and `finish` take the messages."""

    def disconnect(self) -> None:
        for channel in self._sides.values():
            channel.client.abort()

    def finish(self) -> Streams:
        """One set takes the messages that are left in all fragments."""
        self.replenish()
        self._renew_deadlines()
        for queue in self.queues:
            self.channels()[0].consume(Consumer(self.new_name("k"), queue, no_ack=True))
        self._settle()
        return self.observations()

    def _connect(self, side: int) -> None:
        """The gateway takes the sets in turn, so this connects again until it reaches the set of that side."""
        cluster, name = self._deployment.cluster, self.new_name("s")

        def sets() -> list[str]:
            return [row["set"] for row in cluster.read(f"vhosts/{VHOST}/connections?columns=set")]

        def obstacle() -> str | None:
            client = Client(name, cluster.client_port(), self.notebook, cluster.timeout, VHOST)
            self._sides[side] = client.open_channel("confirm")
            client.request_sync()
            client.await_answers()
            if cluster.sets == 1:
                return None
            wanted = sorted(cluster.set_names()[it] for it, channel in self._sides.items() if channel.is_open)
            wait_for(lambda: None if len(sets()) == len(wanted) else f"{VHOST} is used in {sets()}", cluster.timeout)
            if sorted(sets()) == wanted:
                return None
            client.close()
            client.await_answers()
            return f"the gateway takes no connection to {cluster.set_names()[side]}"

        wait_for(obstacle, cluster.timeout)

    def _renew_deadlines(self) -> None:
        """A write needs time left, also after idle steps or an auto-delete queue's grace period."""
        for channel in self.channels():
            channel.client.renew_deadline()

    def _acknowledge(self, is_due: Callable[[Consumer], bool]) -> None:
        for channel in self.channels():
            for delivery in list(channel.held.values()):
                consumer = channel.consumers.get(delivery.consumer or "")
                if not consumer or is_due(consumer):
                    channel.settle(delivery.tag, False, "ack")

    def _await_answers(self) -> None:
        clients = [channel.client for channel in self._sides.values() if channel.client.is_open]
        for client in clients:
            client.request_sync()
        for client in clients:
            client.await_answers()

    def _held(self) -> list[Delivery]:
        return [delivery for channel in self.channels() for delivery in channel.held.values()]

    def _settle(self) -> None:
        wait_for(self._unrest, self._deployment.timeout, 0.01)
        if self._abandoned:
            wait_for(self._undeleted, self._deployment.timeout + AUTO_DELETE_GRACE_SECONDS, 0.01)
            self._abandoned.clear()

    def _undeleted(self) -> str | None:
        left = self._abandoned & set(self._deployment.cluster.queues(VHOST))
        return f"in {VHOST}, the auto-delete queues {sorted(left)} remain without consumers" if left else None

    def _unrest(self) -> str | None:
        self._await_answers()
        # The other consumers keep their deliveries until the next operation, and so through events.
        self._acknowledge(lambda consumer: consumer.prefetch > 0)
        self.copies.check([*self.notebook.consumed, *self._held()])
        owners = {None} | {channel.client.name for channel in self.channels()}
        for queue in list(self.queues):
            if queue.owner not in owners:
                self.remove(queue)
            elif queue.auto_delete and queue.had_consumer and not self.consumers(queue):
                self.remove(queue)
                self._abandoned.add(queue.name)
        for name in (REPLY_QUEUE, *(queue.name for queue in self.queues if self.consumers(queue))):
            if waiting := self.copies.waiting(name):
                return f"in {VHOST}, {name} has not delivered {waiting}"
        return self._difference_from_brokers()

    def _difference_from_brokers(self) -> str | None:
        """The management API must show the sums of one broker."""
        cluster = self._deployment.cluster
        # Browsing waits until earlier changes are committed in every set.
        cluster.read(f"queues/{VHOST}/barrier/messages")
        found = {
            name: (row["messages_ready"], row["messages_unacknowledged"], row["consumers"])
            for name, row in cluster.queues(VHOST).items()
            if name != "barrier" and name not in self._abandoned
        }
        expected = {
            queue.name: (
                len(self.copies.waiting(queue.name)),
                sum(delivery.queue is queue for delivery in self._held()),
                len(self.consumers(queue)),
            )
            for queue in self.queues
        }
        if found == expected:
            return None
        return f"in {VHOST}, the ready and unacknowledged messages and consumers are {found} instead of {expected}"

    def _label(self, text: str) -> str:
        for name, label in self.labels.items():
            text = text.replace(name, label)
        return text

    def _comparable(self, observation: Observation) -> Observation:
        """The counts in answers are those of the local fragment."""
        kept = {name: value for name, value in observation.items() if not name.endswith("_count")}
        return kept | ({"route": self._label(str(kept["route"]))} if "route" in kept else {})
