"""What the applications know about queues and messages, and the invariants that hold in either run.

This is not a model of the broker: the run without events says what is right.
"""

import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from comparison import Observation, Period
from failure import Failure

# Stands for the queue of a direct reply.
REPLY_QUEUE = "a reply queue"


@dataclass(eq=False)
class Queue:
    name: str
    arguments: dict[str, object] = field(default_factory=dict)
    # The queue that gets its dead letters.
    target: "Queue | None" = None
    # It has had a limit, from an argument or a policy.
    limited: bool = False
    # Its messages expire at once. It has no consumers, because they would race with the clock.
    expiring: bool = False
    # Its consumers are equal, so only their combined deliveries are compared.
    pooled: bool = False
    # The name of the connection that it is exclusive to.
    owner: str | None = None
    auto_delete: bool = False
    had_consumer: bool = False
    # It had a limit and held messages before its first consumer.
    may_have_dropped_unused: bool = False

    def has(self, argument: str) -> bool:
        return argument in self.arguments

    def is_temporary(self) -> bool:
        return self.auto_delete or self.owner is not None

    def reach(self) -> set["Queue"]:
        """This queue and those that its dead letters can reach."""
        return {self} | (self.target.reach() if self.target else set())

    def may_discard(self) -> bool:
        if self.expiring and self.target:
            return self.target.limited
        return self.is_temporary() or (self.limited and not self.target)

    def is_sensitive_to_timing(self) -> bool:
        """Whether it matters if a consumer takes one message before the next arrives."""
        return self.limited or self.has("x-max-priority") or self.has("x-message-deduplication")


@dataclass(eq=False)
class Message:
    name: str
    size: int
    # The queues that it may reach. Empty if the broker may drop it silently, for example as a duplicate.
    queues: set[Queue]
    created: float = field(default_factory=time.monotonic)

    def body(self) -> bytes:
        return (f"{self.name} ".encode() * self.size)[: self.size]


@dataclass(eq=False)
class Delivery:
    message: str
    # None for a direct reply.
    queue: Queue | None
    seen: Observation
    tag: int = 0
    # None for a get.
    consumer: str | None = None
    step: int = 0

    def copy(self) -> tuple[str, str]:
        """Identifies one copy of a message."""
        return self.message, self.queue.name if self.queue else REPLY_QUEUE


class Accounts:
    """Every confirmed message must be consumed, unless a queue may discard it, and no copy may be consumed twice."""

    def __init__(self) -> None:
        self._messages: dict[str, Message] = {}
        self._confirmed: set[str] = set()
        self._accounted: set[str] = set()
        self._void: dict[str, str] = {}
        self._delivered: set[tuple[str, str]] = set()
        self._removed: set[tuple[str, str]] = set()

    def create(self, size: int, queues: set[Queue]) -> Message:
        message = Message(f"m{len(self._messages):04}", size, queues)
        self._messages[message.name] = message
        return message

    def lifetime(self, name: str) -> Period:
        return Period(self._messages[name].created, time.monotonic())

    def note_confirmed(self, name: str) -> None:
        self._confirmed.add(name)

    def note_void(self, name: str, why: str) -> None:
        """The message was returned or rolled back, so it must never be delivered."""
        self._void[name] = why
        self._accounted.add(name)

    def note_purge(self, queue: Queue) -> None:
        self._accounted |= {name for name, message in self._messages.items() if queue in message.queues}

    def note_delivered(self, delivery: Delivery, body: bytes) -> None:
        name, queue = copy = delivery.copy()
        if name not in self._messages or body != self._messages[name].body():
            raise Failure(f"{name} arrived from {queue} with a body that was not published")
        if name in self._void:
            raise Failure(f"{name} was {self._void[name]}, but arrived from {queue}")
        if copy in self._removed:
            raise Failure(f"{name} arrived from {queue} again after it was consumed")
        if copy in self._delivered and not delivery.seen["redelivered"]:
            raise Failure(f"{name} arrived from {queue} again without the redelivered flag")
        self._delivered.add(copy)

    def note_removed(self, delivery: Delivery, rejected: bool) -> None:
        self._removed.add(delivery.copy())
        if not (rejected and delivery.queue and delivery.queue.target):
            self._accounted.add(delivery.message)

    def check_nothing_is_lost(self) -> None:
        """Call this when all queues are empty."""
        missing = [self._messages[name] for name in sorted(self._confirmed - self._accounted)]
        lost = [it.name for it in missing if it.queues and not any(queue.may_discard() for queue in it.queues)]
        if lost:
            raise Failure(f"confirmed messages are lost: {', '.join(lost)}")
        self._accounted |= self._confirmed


class Copies:
    """The oracle of a spread virtual host: each routed copy arrives exactly once, in any order and through any set."""

    def __init__(self) -> None:
        self._expected: set[tuple[str, str]] = set()
        self._arrived: set[tuple[str, str]] = set()

    def expect(self, message: str, queue: str) -> None:
        self._expected.add((message, queue))

    def waiting(self, queue: str) -> list[str]:
        return sorted(message for message, name in self._expected - self._arrived if name == queue)

    def discard(self, queue: str) -> None:
        """The queue was purged or deleted, so its waiting messages must never arrive."""
        self._expected -= {(message, queue) for message in self.waiting(queue)}

    def check(self, deliveries: Iterable[Delivery]) -> None:
        """Takes all deliveries so far."""
        times = Counter(delivery.copy() for delivery in deliveries)
        if repeated := sorted(copy for copy in times if times[copy] > 1):
            raise Failure(f"these messages arrived more than once: {repeated}")
        if unexpected := sorted(times.keys() - self._expected):
            raise Failure(f"these messages arrived although they were discarded or not routed there: {unexpected}")
        self._arrived = set(times)
