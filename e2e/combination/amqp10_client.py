"""An AMQP 1.0 connection on Proton's protocol engine. Methods only queue frames, so events can meet them in flight."""

import contextlib
import socket
from collections.abc import Callable
from typing import Any

import proton  # type: ignore[import-not-found]
from failure import Failure

DECLARE, DISCHARGE, DECLARED, TRANSACTIONAL = map(proton.ulong, range(0x31, 0x35))
ACCEPTED = proton.Described(proton.ulong(0x24), [])
SELECTOR = proton.symbol("apache.org:selector-filter:string")


def set_capabilities(terminus: Any, *names: str) -> None:
    terminus.capabilities.put_object(proton.Array(proton.UNDESCRIBED, proton.Data.SYMBOL, *map(proton.symbol, names)))


class Connection:
    """It fails on any outcome but acceptance, and on any detach that it has not asked for or allowed."""

    def __init__(self, port: int, timeout: float, container: str = "combination") -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self._engine, self._transport, self._events = proton.Connection(), proton.Transport(), proton.Collector()
        self._engine.container = container
        self._engine.collect(self._events)
        self._transport.sasl().allowed_mechs("ANONYMOUS")
        self._transport.bind(self._engine)
        self._engine.open()
        # The answer that each link or delivery waits for.
        self._awaited: dict[Any, str] = {}
        self._handlers: dict[Any, Callable[[Any, Any], None]] = {}
        self._detachable: set[Any] = set()
        self._to_be_rejected: Any = None

    def begin(self) -> Any:
        session = self._engine.session()
        session.open()
        return session

    def attach(self, link: Any) -> None:
        link.open()
        self._awaited[link] = f"the attach of {link.name}"

    def receive(self, link: Any, colour: str | None, handler: Callable[[Any, Any], None]) -> None:
        """Attaches a receiver that selects a colour. The handler gets each delivery and its message."""
        if colour:
            selector = proton.Described(SELECTOR, f"colour = '{colour}'")
            link.source.filter.put_dict({proton.symbol("jms-selector"): selector})
        self._handlers[link] = handler
        self.attach(link)

    def allow_detach(self, link: Any) -> None:
        self._detachable.add(link)

    def detach(self, link: Any, closed: bool = True) -> None:
        (link.close if closed else link.detach)()
        self.allow_detach(link)
        self._awaited[link] = f"the detach of {link.name}"

    def send(self, link: Any, message: Any, transaction: bytes | None = None) -> Any:
        delivery = link.send(message)
        if transaction:
            delivery.local.data = [transaction]
            delivery.update(TRANSACTIONAL)
        self._awaited[delivery] = f"the outcome of {message.id or message.body}"
        return delivery

    def await_rejection(self, link: Any, message: Any) -> Any:
        """Sends a request whose answer is the error of a rejection."""
        self._to_be_rejected = self.send(link, message)
        self.await_answers()
        return self._to_be_rejected.remote.condition

    def flush(self) -> None:
        while (size := self._transport.pending()) > 0:
            self._socket.sendall(self._transport.peek(size))
            self._transport.pop(size)

    def await_answers(self, missing: Callable[[], str | None] = lambda: None) -> None:
        """Also waits until `missing` names nothing more."""
        self.flush()
        while awaited := next(iter(self._awaited.values()), None) or missing():
            if not self._read(awaited):
                reason = self._engine.remote_condition or self._transport.condition
                raise Failure(f"the AMQP 1.0 connection ended before {awaited}: {reason}")
            while event := self._events.peek():
                self._handle(event)
                self._events.pop()
            self.flush()

    def await_end(self) -> None:
        with contextlib.suppress(ConnectionError):
            while self._read("the end of its connection"):
                pass
        if (reason := self._engine.remote_condition) and reason.name != "amqp:connection:forced":
            raise Failure(f"the AMQP 1.0 connection was closed with {reason}")
        self.abort()

    def close(self) -> None:
        self._engine.close()
        self.flush()
        self.await_end()

    def abort(self) -> None:
        self._socket.close()

    def _read(self, awaited: str) -> bool:
        """Returns whether the connection is still open."""
        try:
            data = self._socket.recv(self._transport.capacity())
        except TimeoutError:
            raise Failure(f"the AMQP 1.0 client timed out waiting for {awaited}") from None
        self._transport.push(data)
        return bool(data) and not (self._engine.state & proton.Endpoint.REMOTE_CLOSED or self._transport.condition)

    def _handle(self, event: Any) -> None:
        kind, link = event.type, event.link
        if kind == proton.Event.LINK_REMOTE_OPEN:
            # A refusal has no terminus, and its detach follows.
            if (link.remote_target if link.is_sender else link.remote_source).type != proton.Terminus.UNSPECIFIED:
                del self._awaited[link]
        elif kind in (proton.Event.LINK_REMOTE_CLOSE, proton.Event.LINK_REMOTE_DETACH):
            if link not in self._detachable or (self._awaited.pop(link, "") != "" and link.remote_condition):
                raise Failure(f"the link {link.name} was detached with {link.remote_condition}")
        elif kind == proton.Event.SESSION_REMOTE_CLOSE:
            raise Failure(f"a session was ended with {event.session.remote_condition}")
        elif kind == proton.Event.DELIVERY and link.is_sender:
            self._handle_outcome(event.delivery)
        elif kind == proton.Event.DELIVERY:
            while (delivery := link.current) and not delivery.partial:
                message = proton.Message()
                message.decode(link.recv(delivery.pending))
                link.advance()
                self._handlers[link](delivery, message)

    def _handle_outcome(self, delivery: Any) -> None:
        awaited, state = self._awaited.pop(delivery), delivery.remote_state
        if state == TRANSACTIONAL:
            state = delivery.remote.data[1].descriptor
        allowed = [proton.Delivery.REJECTED] if delivery == self._to_be_rejected else [ACCEPTED.descriptor, DECLARED]
        if state not in allowed:
            raise Failure(f"{awaited} is {state}: {delivery.remote.condition}")
        delivery.settle()
