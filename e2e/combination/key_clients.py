"""The publisher and the consumers of a queue with ordering keys. They note all that they do and see in its ledger."""

import contextlib
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from failure import Failure
from key_ledger import Entry, Ledger

from client import wire

DEFAULT_KEY_HEADER = "x-group-id"


class Peer:
    """A connection with one channel. Methods only send, unless their name says that they wait or read."""

    def __init__(self, name: str, queue: str, ledger: Ledger, port: int, timeout: float) -> None:
        self.name, self._queue, self._ledger, self._timeout = name, queue, ledger, timeout
        self._connection = wire.Connection(port, time.monotonic() + timeout)
        self._channel = self._connection.channel()

    def await_end(self) -> None:
        self._renew_deadline()
        self._connection.await_dropped()
        self.abort()

    def abort(self) -> None:
        self._connection.abort()

    def _renew_deadline(self) -> None:
        self._connection.deadline = time.monotonic() + self._timeout

    def _send(self, method: str, **arguments: object) -> None:
        self._renew_deadline()
        self._channel.send(method, **arguments)


class Publisher(Peer):
    def __init__(self, queue: str, ledger: Ledger, port: int, timeout: float, header: str = DEFAULT_KEY_HEADER) -> None:
        super().__init__("the publisher", queue, ledger, port, timeout)
        self._header, self._published = header, 0
        self._unconfirmed: set[int] = set()
        self._channel.call("confirm.select")

    def publish(self, key: str) -> None:
        number = self._ledger.note_published(key, time.monotonic())
        self._renew_deadline()
        self._channel.publish("", self._queue, str(number), True, delivery_mode=2, headers={self._header: key})
        self._published += 1
        self._unconfirmed.add(self._published)

    def await_confirms(self) -> None:
        self._renew_deadline()
        while self._unconfirmed:
            answer = self._channel.next()
            if answer.name != "basic.ack" or (last := answer.delivery_tag) not in self._unconfirmed:
                raise Failure(f"the publisher of {self._queue} got {answer}")
            self._unconfirmed -= {it for it in self._unconfirmed if it <= last} if answer.multiple else {last}


class Worker(Peer):
    def __init__(self, name: str, queue: str, ledger: Ledger, port: int, timeout: float) -> None:
        super().__init__(name, queue, ledger, port, timeout)
        # By delivery tag.
        self.held: dict[int, Entry] = {}
        self.is_consuming = False
        self._prefetch = 0
        # For each outstanding request, what its answer proves.
        self._awaited: deque[Callable[[], None]] = deque()

    def subscribe(self, prefetch: int) -> None:
        self.is_consuming, self._prefetch = True, prefetch
        self._request("basic.qos", prefetch_count=prefetch)
        self._request("basic.consume", queue=self._queue, consumer_tag=self.name)

    def cancel(self) -> None:
        self.is_consuming = False
        self._request("basic.cancel", consumer_tag=self.name)

    def acknowledge(self, tag: int) -> None:
        self._ledger.note_acknowledged(self.held.pop(tag))
        self._send("basic.ack", delivery_tag=tag)

    def requeue(self, tag: int, is_failure: bool) -> None:
        entry = self.held.pop(tag)
        self._ledger.note_requeued(entry, "rejected" if is_failure else "returned", time.monotonic())
        self._send("basic.reject" if is_failure else "basic.nack", delivery_tag=tag, requeue=True)
        self.request_sync(lambda: self._ledger.note_requeue_read(entry, self.name))

    def request_sync(self, then: Callable[[], None] = lambda: None) -> None:
        """The answer follows the effects of earlier commands, and the deliveries that the broker has sent so far."""
        self._request("exchange.declare", then, exchange="amq.direct", type="direct", passive=True)

    def close_channel(self) -> None:
        """Only for a worker whose cancel has been answered, so that no delivery is in transit."""
        self._abandon()
        self._request("channel.close", code=200, text="bye")

    def drop_connection(self) -> None:
        """Also needs an answered cancel."""
        self._abandon()
        self.abort()

    def close_and_wait(self) -> None:
        """Closes the connection, and ignores the deliveries that are in transit. It needs a prefetch limit."""
        room = self._prefetch - len(self.held) if self.is_consuming else 0
        closure = self._ledger.note_closing(room, time.monotonic())
        self._abandon()
        self._renew_deadline()
        self._connection.close()
        closure.ended = time.monotonic()

    def await_answers(self) -> None:
        self._renew_deadline()
        try:
            while self._awaited:
                self._handle(self._channel.next())
        except wire.TimedOut:
            raise Failure(f"no answer for {self.name} in {self._timeout:g} s") from None

    def read_for(self, seconds: float) -> None:
        self._connection.deadline = time.monotonic() + seconds
        with contextlib.suppress(wire.TimedOut):
            while True:
                self._handle(self._channel.next())

    def _request(self, method: str, then: Callable[[], None] = lambda: None, **arguments: object) -> None:
        self._awaited.append(then)
        self._send(method, **arguments)

    def _abandon(self) -> None:
        while self.held:
            self._ledger.note_requeued(self.held.popitem()[1], "abandoned", time.monotonic())

    def _handle(self, method: Any) -> None:
        if method.name.endswith("-ok"):
            return self._awaited.popleft()()
        if method.name != "basic.deliver":
            raise Failure(f"{self.name} got {method}")
        number, failures = int(method.message.body), method.message.headers.get("x-delivery-count", 0)
        if entry := self._ledger.note_delivered(number, self.name, method.redelivered, failures, time.monotonic()):
            self.held[method.delivery_tag] = entry
        else:
            self._send("basic.ack", delivery_tag=method.delivery_tag)
