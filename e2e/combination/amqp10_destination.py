"""An AMQP 1.0 session that uses one queue or topic, with a model of the messages that must arrive.

AMQP 1.0 has no request whose answer follows all deliveries, so the barrier needs this model.
"""

import itertools
import time
from dataclasses import dataclass, field
from typing import Any

import proton  # type: ignore[import-not-found]
from amqp10_client import ACCEPTED, DECLARE, DISCHARGE, TRANSACTIONAL, Connection, set_capabilities
from comparison import IN_TRANSIT, Period, Streams
from failure import Failure

# Clocks are rounded to milliseconds when a delivery time becomes a delay, and again when that is stored.
CLOCK_ERROR_MS = 2
NOTE = proton.symbol("x-opt-note")


@dataclass(eq=False)
class Message:
    name: str
    colour: str
    body: bytes
    # Its place in its queues, to which a requeue returns it.
    position: int = 0
    created: float = field(default_factory=time.monotonic)


@dataclass(eq=False)
class Source:
    """A queue, or a subscription that may select a colour."""

    name: str
    colour: str | None = None
    is_shared: bool = True
    is_durable: bool = True
    ready: list[Message] = field(default_factory=list)
    # The annotation that each message has been given in this queue.
    notes: dict[Message, str] = field(default_factory=dict)

    def matching(self, colour: str | None) -> list[Message]:
        return sorted((it for it in self.ready if colour in (None, it.colour)), key=lambda it: it.position)


@dataclass(eq=False)
class Receiver:
    link: Any
    source: Source
    colour: str | None
    # Proton's delivery of each unsettled message.
    held: dict[Message, Any] = field(default_factory=dict)
    uncommitted: list[Message] = field(default_factory=list)


class Destination:
    def __init__(self, address: str, is_topic: bool, has_selectors: bool, streams: Streams) -> None:
        self.address, self.is_topic, self.has_selectors = address, is_topic, has_selectors
        self.sources = [] if is_topic else [Source(address)]
        self.receivers: list[Receiver] = []
        self._streams, self._numbers = streams, itertools.count(2)
        self._declaration: Any = None
        self._uncommitted: list[Message] = []
        self._last_due = 0

    def connect(self, connection: Connection) -> None:
        self.connection, self._session = connection, connection.begin()
        self._sender, self._coordinator = (self._session.sender(self.new_name(self.address)) for _ in range(2))
        self._sender.target.address = self.address
        set_capabilities(self._sender.target, "topic" if self.is_topic else "queue")
        self._coordinator.target.type = proton.Terminus.COORDINATOR
        connection.attach(self._sender)
        connection.attach(self._coordinator)

    def forget_connection(self) -> None:
        self._end_transaction(commit=False)
        for receiver in list(self.receivers):
            self._forget(receiver)

    def new_name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    def new_link(self, name: str) -> Any:
        link = self._session.receiver(name)
        link.source.address = self.address
        return link

    def receivers_of(self, source: Source) -> list[Receiver]:
        return [it for it in self.receivers if it.source is source]

    def transaction(self) -> bytes | None:
        return self._declaration.remote.data[0] if self._declaration else None

    def send(self, colour: str, size: int, delay_ms: int = 0) -> str:
        """A message without a delay joins the open transaction."""
        name, due = self.new_name("m"), delay_ms and int(time.time() * 1000) + delay_ms
        message = Message(name, colour, (name.encode() * size)[:size])
        encoded = proton.Message(message.body, id=name, durable=True, inferred=True, properties={"colour": colour})
        if due:
            encoded.annotations, self._last_due = {proton.symbol("x-opt-delivery-time"): due}, due
        transaction = None if due else self.transaction()
        self.connection.send(self._sender, encoded, transaction)
        (self._uncommitted.append if transaction else self._route)(message)
        return f"{name} ({colour}, {size} B)"

    def attach(self, source: Source, colour: str | None) -> Receiver:
        """Names and describes a subscription's link as Qpid JMS does."""
        suffix = self.new_name("|" if source.is_durable else "|volatile") if source.is_shared else ""
        link = self.new_link(source.name + suffix)
        if self.is_topic:
            set_capabilities(link.source, "topic", *["shared"] * source.is_shared)
        if self.is_topic and source.is_durable:
            link.source.durability, link.source.expiry_policy = proton.Terminus.DELIVERIES, proton.Terminus.EXPIRE_NEVER
            link.source.distribution_mode = proton.Terminus.DIST_MODE_COPY
        receiver = Receiver(link, source, colour)
        self.receivers.append(receiver)
        self.connection.receive(link, colour, lambda delivery, message: self._take(receiver, delivery, message))
        return receiver

    def detach(self, receiver: Receiver) -> None:
        self.connection.detach(receiver.link, closed=not (self.is_topic and receiver.source.is_durable))
        self._forget(receiver)

    def settle(self, receiver: Receiver, message: Message, outcome: str) -> None:
        """`outcome` is accepted, rejected, released or modified. An acceptance joins the open transaction."""
        delivery, state = receiver.held.pop(message), getattr(proton.Delivery, outcome.upper())
        if outcome == "accepted" and self.transaction():
            delivery.local.data, state = [self.transaction(), ACCEPTED], TRANSACTIONAL
            receiver.uncommitted.append(message)
        elif outcome in ("released", "modified"):
            delivery.local.failed = outcome == "modified"
            receiver.source.ready.append(message)
        delivery.update(state)
        delivery.settle()

    def annotate(self, receiver: Receiver, message: Message, note: str) -> None:
        """Takes effect when the message is settled as modified."""
        receiver.source.notes[message] = note
        receiver.held[message].local.annotations = {NOTE: note}

    def declare(self) -> None:
        self._declaration = self.connection.send(self._coordinator, proton.Message(proton.Described(DECLARE, [None])))

    def discharge(self, commit: bool) -> None:
        request = proton.Described(DISCHARGE, [self.transaction(), not commit])
        self.connection.send(self._coordinator, proton.Message(request))
        self._end_transaction(commit)

    def missing(self) -> str | None:
        """A delivery or the end of a drain that is still to come."""
        for receiver in self.receivers:
            link, waiting = receiver.link, receiver.source.matching(receiver.colour)
            if link.credit and (waiting or link.draining()):
                return f"{waiting[0].name if waiting else 'the end of the drain'} on {link.name}"
        return None

    def figures(self) -> list[tuple[int, int, int]]:
        """The ready messages, unsettled messages and receivers of each source."""
        sources = [(source.ready, self.receivers_of(source)) for source in self.sources]
        return sorted(
            (len(ready), sum(len(it.held) + len(it.uncommitted) for it in receivers), len(receivers))
            for ready, receivers in sources
        )

    def check_delays_have_ended(self) -> None:
        """Call this when the broker has queued every message."""
        if time.time() * 1000 < self._last_due - CLOCK_ERROR_MS:
            raise Failure(f"a message reached {self.address} before its delivery time")

    def _route(self, message: Message) -> None:
        message.position = next(self._numbers)
        for source in self.sources:
            if source.colour in (None, message.colour):
                source.ready.append(message)

    def _take(self, receiver: Receiver, delivery: Any, arrived: Any) -> None:
        link, waiting = receiver.link, receiver.source.matching(receiver.colour)
        if link.credit < 0:
            raise Failure(f"{link.name} got {arrived.id} without credit")
        if not waiting or (arrived.id, arrived.body) != (waiting[0].name, waiting[0].body):
            raise Failure(f"{link.name} got {arrived.id}, which is not the first of {[it.name for it in waiting]}")
        note, expected = (arrived.annotations or {}).get(NOTE), receiver.source.notes.get(waiting[0])
        if note != expected:
            raise Failure(f"{link.name} got {arrived.id} with the annotation {note} instead of {expected}")
        receiver.source.ready.remove(waiting[0])
        receiver.held[waiting[0]] = delivery
        seen = {"message": arrived.id, "redelivered": not arrived.first_acquirer, "failures": arrived.delivery_count}
        seen[IN_TRANSIT] = Period(waiting[0].created, time.monotonic())
        self._streams.setdefault(f"receiver {link.name}", []).append(seen)

    def _forget(self, receiver: Receiver) -> None:
        self.receivers.remove(receiver)
        receiver.source.ready += receiver.held
        if not receiver.source.is_durable and not self.receivers_of(receiver.source):
            self.sources.remove(receiver.source)

    def _end_transaction(self, commit: bool) -> None:
        for message in self._uncommitted if commit else []:
            self._route(message)
        for receiver in self.receivers:
            receiver.source.ready += [] if commit else receiver.uncommitted
            receiver.uncommitted.clear()
        self._declaration, self._uncommitted = None, []
