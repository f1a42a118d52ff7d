"""An application's channels. Methods only send; answers are recorded as they are read, in the order of the wire.

It uses the frame-level client of the behaviour tests, because client libraries hide that order and cannot pipeline.
"""

import socket
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from behaviours import amqp
from comparison import IN_TRANSIT, Observation, Streams
from failure import Failure
from model import Accounts, Delivery, Message, Queue

# That module has no type annotations.
wire: Any = amqp
WIRE_ERRORS = (amqp.Closed, amqp.Dropped, amqp.TimedOut)
REPLY_TO = "amq.rabbitmq.reply-to"


class Notebook:
    """What all channels of a run have seen."""

    def __init__(self) -> None:
        self.accounts = Accounts()
        self.step = 0
        self.streams: Streams = defaultdict(list)
        self.entries = 0
        # Deliveries that were acknowledged, explicitly or automatically.
        self.consumed: list[Delivery] = []
        # The reply address of each request that has been delivered.
        self.requests: dict[str, str] = {}

    def record(self, stream: str, observation: Observation) -> None:
        self.streams[stream].append(observation)
        self.entries += 1

    def note_removed(self, delivery: Delivery, rejected: bool = False) -> None:
        self.accounts.note_removed(delivery, rejected)
        if not rejected:
            self.consumed.append(delivery)


@dataclass
class Consumer:
    tag: str
    # None for direct replies.
    queue: Queue | None
    no_ack: bool
    prefetch: int = 0
    priority: int = 0


class Client:
    """One connection."""

    def __init__(self, name: str, port: int, notebook: Notebook, timeout: float, vhost: str = "/") -> None:
        self.name, self.notebook, self._timeout = name, notebook, timeout
        self.connection = wire.Connection(port, time.monotonic() + timeout, vhost=vhost)
        self.channels: list[Channel] = []
        self.is_open = True
        self._is_closing = False

    def open_channel(self, mode: str, shared_prefetch: int = 0) -> "Channel":
        self.channels.append(Channel(self, len(self.channels) + 1, mode, shared_prefetch))
        return self.channels[-1]

    def renew_deadline(self) -> None:
        self.connection.deadline = time.monotonic() + self._timeout

    def cork(self, corked: bool) -> None:
        """Commands that are sent while the socket is corked reach the broker together."""
        if self.is_open:
            self.renew_deadline()
            self.connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, corked)

    def close(self) -> None:
        self.connection.send("connection.close", code=200, text="bye")
        self._is_closing = True
        for channel in self.channels:
            channel.forget()

    def abort(self) -> None:
        self.connection.abort()
        self.is_open = False
        for channel in self.channels:
            channel.forget()

    def request_sync(self) -> None:
        self.renew_deadline()
        for channel in self.channels:
            channel.request_sync()

    def await_answers(self) -> None:
        self._read_until(lambda: not self._is_closing and not any(it.awaits_answer() for it in self.channels))

    def await_end(self, needs_reason: bool = False) -> None:
        """Reads until the broker ends the connection, which it must do with 320 if it gives a reason."""
        try:
            self._read_until(lambda: False)
        except amqp.Closed as end:
            if end.code != 320:
                raise
        except amqp.Dropped:
            if needs_reason:
                raise
        self.abort()

    def _read_until(self, is_done: Callable[[], bool]) -> None:
        self.renew_deadline()
        while self.is_open and not is_done():
            try:
                self.connection.pump()
            except amqp.TimedOut:
                waiting = [channel.name for channel in self.channels if channel.awaits_answer()] or [self.name]
                raise Failure(f"no answer for {', '.join(waiting)} in {self._timeout:g} s") from None
            self.connection.check()
            for channel in self.channels:
                channel.receive()
            # The other methods are connection.blocked and connection.unblocked, which depend on timing.
            if self.connection.inbox and self.connection.inbox.popleft().name == "connection.close-ok":
                self.abort()


class Channel:
    """`mode` is plain, confirm or tx."""

    def __init__(self, client: Client, number: int, mode: str, shared_prefetch: int) -> None:
        self.client, self.mode, self.shared_prefetch = client, mode, shared_prefetch
        self.name = f"{client.name}.{number}"
        self.is_open = True
        # It has sent a command that the broker must answer with a channel error.
        self.expects_error = False
        self.consumers: dict[str, Consumer] = {}
        # Deliveries that the application has not settled, by tag.
        self.held: dict[int, Delivery] = {}
        # The name in the latest queue.declare-ok.
        self.declared = ""
        self.uncommitted_publishes: list[Message] = []
        self._uncommitted_settlements: list[tuple[Delivery, str]] = []
        self._unconfirmed: dict[int, Message] = {}
        self._gets: list[tuple[Queue, bool]] = []
        self._published = self._last_tag = self._syncs = 0
        self._is_closing = self._is_used = False
        self._notebook = client.notebook
        self._wire = wire.Channel(client.connection, number)
        self.send("channel.open")
        if mode != "plain":
            self.send(f"{mode}.select")
        if shared_prefetch:
            self.send("basic.qos", prefetch_count=shared_prefetch, global_=True)

    def send(self, method: str, **arguments: object) -> None:
        self._is_used = True
        self._wire.send(method, **arguments)

    def publish(self, message: Message, exchange: str, key: str, mandatory: bool, **properties: object) -> None:
        self._is_used = True
        self._wire.publish(exchange, key, message.body(), mandatory, message_id=message.name, **properties)
        self._published += 1
        if self.mode == "confirm":
            self._unconfirmed[self._published] = message
        elif self.mode == "tx":
            self.uncommitted_publishes.append(message)

    def consume(self, consumer: Consumer) -> None:
        self.consumers[consumer.tag] = consumer
        if consumer.queue:
            consumer.queue.had_consumer = True
        if not self.shared_prefetch:
            self.send("basic.qos", prefetch_count=consumer.prefetch)
        self.send(
            "basic.consume",
            queue=consumer.queue.name if consumer.queue else REPLY_TO,
            consumer_tag=consumer.tag,
            no_ack=consumer.no_ack,
            arguments={"x-priority": consumer.priority} if consumer.priority else {},
        )

    def get(self, queue: Queue, no_ack: bool) -> None:
        self._gets.append((queue, no_ack))
        self.send("basic.get", queue=queue.name, no_ack=no_ack)

    def covered_by(self, tag: int, multiple: bool) -> list[Delivery]:
        return [it for it in self.held.values() if it.tag == tag or (multiple and it.tag < tag)]

    def settle(self, tag: int, multiple: bool, outcome: str) -> None:
        """`outcome` is ack, requeue, reject, or fail: a requeue of one message that delayed retry counts."""
        if outcome == "ack":
            self.send("basic.ack", delivery_tag=tag, multiple=multiple)
        elif outcome == "fail":
            self.send("basic.reject", delivery_tag=tag, requeue=True)
        else:
            self.send("basic.nack", delivery_tag=tag, multiple=multiple, requeue=outcome == "requeue")
        self._uncommitted_settlements += [(self.held.pop(it.tag), outcome) for it in self.covered_by(tag, multiple)]
        if self.mode != "tx":
            self._apply_settlements()

    def recover(self) -> None:
        self.send("basic.recover", requeue=True)
        self.held.clear()

    def roll_back(self) -> None:
        self.send("tx.rollback")
        self.held |= {delivery.tag: delivery for delivery, _ in self._uncommitted_settlements}
        self._discard_transaction()

    def close(self) -> None:
        self.send("channel.close", code=200, text="bye")
        self._is_closing = True

    def forget(self) -> None:
        self.is_open = self._is_closing = False
        self._discard_transaction()
        self.consumers.clear()
        self.held.clear()

    def unacknowledged(self) -> list[Delivery]:
        """The deliveries that the broker counts as unacknowledged."""
        return [*self.held.values(), *(delivery for delivery, _ in self._uncommitted_settlements)]

    def has_room(self, consumer: Consumer) -> bool:
        takers = [delivery.consumer for delivery in self.unacknowledged() if delivery.consumer]
        if self.shared_prefetch:
            return consumer.no_ack or len(takers) < self.shared_prefetch
        return consumer.no_ack or not consumer.prefetch or takers.count(consumer.tag) < consumer.prefetch

    def request_sync(self) -> None:
        """The answer follows the effects of earlier commands, and the deliveries that the broker has sent so far."""
        if self.is_open and not self._is_closing and (self._is_used or self.consumers):
            self._wire.send("exchange.declare", exchange="amq.direct", type="direct", passive=True)
            self._syncs += 1
            self._is_used = False

    def awaits_answer(self) -> bool:
        return self.is_open and bool(self._syncs or self._unconfirmed or self._is_closing)

    def receive(self) -> None:
        while self._wire.inbox:
            method = self._wire.inbox.popleft()
            if self.is_open:
                self._handle(method)
        if self._wire.closed and self.is_open:
            self._record("answers", {"method": "channel.close", "code": self._wire.closed.code})
            self.forget()
            # If both sides have sent a close, a close-ok still follows.
            self.client.connection.channels[self._wire.number] = self._wire

    def _handle(self, method: Any) -> None:
        if self.expects_error:
            raise Failure(f"{self.name} got {method.name} instead of a channel error")
        match method.name:
            case "exchange.declare-ok":
                self._syncs -= 1
                return
            case "basic.ack" | "basic.nack":
                return self._handle_confirm(method)
            case "basic.return":
                name = method.message.properties["message_id"]
                self._notebook.accounts.note_void(name, "returned")
                return self._record("returns", {"message": name, "code": method.code})
            case "basic.deliver":
                return self._handle_deliver(method)
            case "basic.get-ok":
                seen = self._accept(method, *self._gets.pop(0), None)
                return self._record("answers", seen | {"left": method.message_count})
            case "basic.get-empty":
                self._gets.pop(0)
            case "basic.cancel":
                del self.consumers[method.consumer_tag]
                return self._notebook.record(f"consumer {method.consumer_tag}", {"method": method.name})
            case "basic.cancel-ok":
                del self.consumers[method.consumer_tag]
            case "queue.declare-ok":
                self.declared = method.queue
            case "tx.commit-ok":
                for message in self.uncommitted_publishes:
                    self._notebook.accounts.note_confirmed(message.name)
                self.uncommitted_publishes.clear()
                self._apply_settlements()
            case "channel.close-ok":
                self.forget()
        counts = {name: value for name, value in vars(method).items() if name.endswith("_count")}
        self._record("answers", {"method": method.name, **counts})

    def _handle_confirm(self, method: Any) -> None:
        last = method.delivery_tag
        if last not in self._unconfirmed:
            raise Failure(f"{self.name} got {method.name} for publish {last}, which awaits no confirm")
        for number in [it for it in self._unconfirmed if it == last or (method.multiple and it < last)]:
            name = self._unconfirmed.pop(number).name
            self._notebook.record(f"confirm of {name}", {"method": method.name})
            if method.name == "basic.ack":
                self._notebook.accounts.note_confirmed(name)

    def _handle_deliver(self, method: Any) -> None:
        consumer = self.consumers.get(method.consumer_tag)
        if not consumer:
            raise Failure(f"{self.name} got a delivery for {method.consumer_tag}, which is not consuming")
        seen = self._accept(method, consumer.queue, consumer.no_ack, consumer.tag)
        if consumer.queue and consumer.queue.pooled:
            self._notebook.record(f"{seen['message']} from the pool of {consumer.queue.name}", seen)
        else:
            self._notebook.record(f"consumer {consumer.tag}", seen)

    def _accept(self, method: Any, queue: Queue | None, no_ack: bool, consumer: str | None) -> Observation:
        if method.delivery_tag != self._last_tag + 1:
            raise Failure(f"{self.name} got delivery tag {method.delivery_tag} after {self._last_tag}")
        self._last_tag = method.delivery_tag
        properties, headers = method.message.properties, method.message.headers or {}
        name = properties["message_id"]
        seen: Observation = {
            "message": name,
            "redelivered": method.redelivered,
            "count": headers.get("x-delivery-count", 0),
            "quorum": queue is not None and queue.arguments.get("x-queue-type") == "quorum",
            "priority queue": queue.name if queue is not None and queue.has("x-max-priority") else None,
            "deaths": [f"{it['reason']} in {it['queue']} x{it['count']}" for it in headers.get("x-death", [])],
            # A reply's routing key is random.
            "route": f"{method.exchange}/{method.routing_key}" if queue else "",
            "priority": properties.get("priority"),
        }
        delivery = Delivery(name, queue, seen, method.delivery_tag, consumer, self._notebook.step)
        self._notebook.accounts.note_delivered(delivery, method.message.body)
        seen[IN_TRANSIT] = self._notebook.accounts.lifetime(name)
        if "reply_to" in properties:
            self._notebook.requests[name] = properties["reply_to"]
        if no_ack:
            self._notebook.note_removed(delivery)
        else:
            self.held[delivery.tag] = delivery
        return seen

    def _apply_settlements(self) -> None:
        for delivery, outcome in self._uncommitted_settlements:
            if outcome in ("ack", "reject"):
                self._notebook.note_removed(delivery, rejected=outcome == "reject")
        self._uncommitted_settlements.clear()

    def _discard_transaction(self) -> None:
        for message in self.uncommitted_publishes:
            self._notebook.accounts.note_void(message.name, "not committed")
        self.uncommitted_publishes.clear()
        self._uncommitted_settlements.clear()

    def _record(self, stream: str, observation: Observation) -> None:
        self._notebook.record(f"{stream} on {self.name}", observation)
