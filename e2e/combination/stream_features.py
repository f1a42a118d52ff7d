"""An application that writes and reads streams. Every delivery is checked against a list of what it has published."""

import itertools
import time
from dataclasses import dataclass, field
from random import Random
from typing import Any

from comparison import Streams
from failure import Failure, wait_for
from workload import Workload, set_up

from client import wire

# Both get every message, and the second has a size limit.
WHOLE, LIMITED = "stream.whole", "stream.limited"
LIMIT_BYTES = 8000
# A few messages fill a chunk.
CHUNK_BYTES = 1000
# More than a message's properties and framing take.
OVERHEAD_BYTES = 300
OFFSET = "x-stream-offset"
RED, BLUE = "red", "blue"
MAX_PREFETCH = 65535
# This share of the steps without an event has operations.
BUSY_SHARE = 0.5

# The filter value and the body at each offset.
Log = list[tuple[str, bytes]]


@dataclass
class Reader:
    """Successive consumers with the same filter, each on a new channel. With a name, the broker stores its offset."""

    log: Log
    name: str | None = None
    colour: str | None = None
    channel: Any = None
    # The offset that the broker must have stored when the last consumer ended.
    stored: int | None = None
    # The offset of each unacknowledged delivery, by tag.
    held: dict[int, int] = field(default_factory=dict)
    _next: int = 0
    _prefetch: int = 0
    _answer: str | None = None

    def subscribe(self, connection: Any, start: str | int, prefetch: int, stream: str = WHOLE) -> str:
        positions = {"first": 0, "1h": 0, "last": max(0, len(self.log) - 1), "next": len(self.log)}
        self._next = positions[start] if isinstance(start, str) else start
        if self.name:
            self._next = self.stored = self._next if self.stored is None else self.stored
        self._prefetch, self._answer, self.held = prefetch, "basic.consume-ok", {}
        arguments = {OFFSET: start, "x-stream-offset-name": self.name, "x-stream-filter": self.colour}
        self.channel = wire.Channel(connection, max(connection.channels) + 1)
        self.channel.send("channel.open")
        self.channel.send("basic.qos", prefetch_count=prefetch)
        self.channel.send(
            "basic.consume", queue=stream, arguments={k: v for k, v in arguments.items() if v is not None}
        )
        return f"subscribes at {start} with prefetch {prefetch}, expecting {self._next}"

    def acknowledge(self, tag: int, multiple: bool) -> str:
        self.channel.send("basic.ack", delivery_tag=tag, multiple=multiple)
        offsets = [self.held.pop(it) for it in list(self.held) if it == tag or (multiple and it < tag)]
        return f"acknowledges {offsets}"

    def close(self) -> str:
        self.channel.send("channel.close", code=200, text="bye")
        self.stored, self._answer = self.acknowledged(), "channel.close-ok"
        return f"closes at {self.stored}"

    def acknowledged(self) -> int:
        """The end of the acknowledged prefix."""
        return min(self.held.values(), default=self._next)

    def await_rest(self) -> None:
        answer, self._answer = self._answer, None
        if answer:
            self.channel.expect(answer)
        if answer == "channel.close-ok":
            self.channel = None
        if not self.channel:
            return
        for offset in self._matching(self._next)[: self._prefetch - len(self.held)]:
            self._receive([offset])
        if extra := [it for it in self.channel.inbox if it.name in ("basic.deliver", "basic.cancel")]:
            raise Failure(f"{self} got {extra[0]}, but expected nothing")

    def read_all(self, connection: Any, latest_start: int, stream: str = WHOLE) -> int:
        """Reads from the stored or first offset to the end. Returns the offset at which it started."""
        self.subscribe(connection, "first", MAX_PREFETCH, stream)
        latest = self._matching(latest_start)[0]
        first = self._receive([it for it in self._matching(self._next) if it <= latest])
        self.await_rest()
        self.acknowledge(max(self.held), True)
        self.close()
        self.await_rest()
        return first

    def _matching(self, start: int) -> list[int]:
        return [it for it in range(start, len(self.log)) if self.colour in (None, self.log[it][0])]

    def _receive(self, allowed: list[int]) -> int:
        try:
            delivery = self.channel.expect("basic.deliver")
        except wire.TimedOut:
            raise Failure(f"{self} got nothing, but expected an offset in {allowed}") from None
        offset: int = delivery.message.headers[OFFSET]
        if offset not in allowed or delivery.message.body != self.log[offset][1] or delivery.redelivered:
            raise Failure(f"{self} got {delivery}, but expected the message at an offset in {allowed}")
        self.held[delivery.delivery_tag], self._next = offset, offset + 1
        return offset

    def __str__(self) -> str:
        return f"the {'named' if self.name else 'unnamed'} stream reader of {self.colour or 'all'}"


class Application:
    def __init__(self, workload: Workload, generator: Random) -> None:
        self._workload, self._deployment, self._random = workload, workload.deployment, generator
        self._log: Log = []
        self._readers = [Reader(self._log, *it) for it in ((None, None), (None, RED), ("all", None), ("red", RED))]
        self._connection: Any = None
        self._publisher: Any = None
        self._published = 0
        self._unconfirmed: set[int] = set()
        self._is_warm = False
        self._declare()

    def replenish(self) -> None:
        if self._is_warm and not self._connection:
            self._connect()

    def send_step(self, may_have_event: bool) -> str | None:
        self._is_warm = True
        if not self._connection or (self._random.random() >= BUSY_SHARE and not may_have_event):
            return None
        self._renew_deadline()
        count = self._random.choice([0, 0, 1, 4, 12])
        done = [f"{reader} {self._operate(reader, count > 0)}" for reader in self._readers]
        for size in self._random.choices([16, 200, 3000, 140_000], [60, 30, 4, 1], k=count):
            self._publish(self._random.choice([RED, BLUE]), size)
        return "; ".join([*done, f"the streams grow by {count} to {len(self._log)}"])

    def await_rest(self) -> None:
        if not self._connection:
            return
        self._renew_deadline()
        while self._unconfirmed:
            confirm = self._publisher.next()
            if confirm.name != "basic.ack" or confirm.delivery_tag not in self._unconfirmed:
                raise Failure(f"the streams' publisher got {confirm} while it awaited {self._unconfirmed}")
            self._unconfirmed -= set(range(1 if confirm.multiple else confirm.delivery_tag, confirm.delivery_tag + 1))
        for reader in self._readers:
            reader.await_rest()

    def observations(self) -> Streams:
        return {}

    def leave(self, is_interrupted: bool) -> None:
        if not is_interrupted:
            self._renew_deadline()
            self._connection.close()
            for reader in self._readers:
                reader.stored = reader.acknowledged()

    def check_contents(self, is_interrupted: bool) -> None:
        """After an interruption, a stored offset may lack the acknowledgements of a consumer that was still running."""
        self.disconnect()
        self._connect()
        # Shows the next offset, and gives every reader something to read.
        self._publish(RED, 16)
        self.await_rest()
        for reader in self._readers:
            reader.read_all(self._connection, reader.acknowledged() if reader.name else 0)
        wait_for(self._excess, self._deployment.timeout)
        self._renew_deadline()
        Reader(self._log).read_all(self._connection, self._start_of_last(LIMIT_BYTES, OVERHEAD_BYTES), LIMITED)
        self._connection.close()
        self.disconnect()

    def disconnect(self) -> None:
        if self._connection:
            self._connection.abort()
        self._connection = None
        for reader in self._readers:
            reader.channel = None

    def finish(self) -> Streams:
        return {}

    def _declare(self) -> None:
        arguments = {"x-queue-type": "stream", "x-stream-max-segment-size-bytes": CHUNK_BYTES}
        with self._deployment.cluster.channel() as channel:
            for name, limit in ((WHOLE, {}), (LIMITED, {"x-max-length-bytes": LIMIT_BYTES})):
                channel.call("queue.declare", queue=name, durable=True, arguments=arguments | limit)

    def _connect(self) -> None:
        self._connection = wire.Connection(self._workload.port(), time.monotonic() + self._deployment.timeout)
        self._publisher, self._published = self._connection.channel(), 0
        self._publisher.call("confirm.select")

    def _renew_deadline(self) -> None:
        self._connection.deadline = time.monotonic() + self._deployment.timeout

    def _publish(self, colour: str, size: int) -> None:
        body = f"{len(self._log)} ".encode() + self._random.randbytes(size)
        self._publisher.publish("", WHOLE, body, headers={"x-stream-filter-value": colour, "CC": [LIMITED]})
        self._log.append((colour, body))
        self._published += 1
        self._unconfirmed.add(self._published)

    def _operate(self, reader: Reader, is_growing: bool) -> str:
        generator = self._random
        if not reader.channel:
            starts: list[str | int] = ["first", "1h", generator.randint(0, len(self._log))]
            # These would race with the publishes of the same step.
            starts += [] if is_growing else ["last", "next"] * 3
            return reader.subscribe(self._connection, generator.choice(starts), generator.choice([1, 5, 40]))
        if generator.random() < 0.2:
            return reader.close()
        if reader.held and generator.random() < 0.8:
            return reader.acknowledge(generator.choice(list(reader.held)), generator.random() < 0.6)
        return "waits"

    def _start_of_last(self, size: int, overhead: int) -> int:
        """The first offset of the longest suffix that fits into `size` bytes, with `overhead` for each message."""
        totals = itertools.accumulate(len(body) + overhead for _, body in reversed(self._log))
        return len(self._log) - sum(total <= size for total in totals)

    def _excess(self) -> str | None:
        """Retention removes whole chunks, so one chunk may remain beyond the limit."""
        first = len(self._log) - self._deployment.cluster.queues()[LIMITED]["messages_ready"]
        excess = sum(len(body) for _, body in self._log[first : self._start_of_last(LIMIT_BYTES, 0)][:-1])
        return f"{LIMITED} starts at {first}, {excess} bytes beyond its limit" if excess > CHUNK_BYTES else None


@set_up("streams")
def start_application(workload: Workload, generator: Random) -> None:
    workload.companions.append(Application(workload, generator))
