"""The quiet tenant: one client for each protocol and route, which publishes numbered messages and consumes them."""

import contextlib
import re
import threading
import time
from collections.abc import Callable, Iterator

from connections import DISCONNECTS, REFUSALS, Endpoint, Refused, body_of, sections
from lib.process import Failure
from system import ROUTES, System, percentile

TENANT = "quiet"
PAUSE_SECONDS = 0.1
# A client that waits this long for a login or a message counts as blocked.
TIMEOUT_SECONDS = 10
# The last message of a connection is large, and over AMQP 0-9-1 in a transaction.
MESSAGES_PER_LOGIN = 40
SMALL_BYTES, LARGE_BYTES = 1000, 1_000_000
SHUTDOWN = re.compile(r"closed: 320 |amqp:connection:forced")

# Publishes a body and waits for its confirm; receives and acknowledges a body.
Link = tuple[Callable[[bytes], None], Callable[[], bytes]]


@contextlib.contextmanager
def amqp091(endpoint: Endpoint, queue: str, on_blocked: Callable[[str], None]) -> Iterator[Link]:
    def publish(body: bytes) -> None:
        connection.deadline = time.monotonic() + TIMEOUT_SECONDS
        try:
            if len(body) == LARGE_BYTES:
                transaction = connection.channel()
                transaction.call("tx.select")
                transaction.publish("", queue, body, delivery_mode=2)
                transaction.call("tx.commit")
            else:
                channel.publish("", queue, body, delivery_mode=2)
                if channel.expect("basic.ack", "basic.nack").name == "basic.nack":
                    raise Refused("basic.nack")
        finally:
            while connection.inbox:
                if (notice := connection.inbox.popleft()).name == "connection.blocked":
                    on_blocked(notice.reason)

    def receive() -> bytes:
        delivery = channel.expect("basic.deliver")
        channel.send("basic.ack", delivery_tag=delivery.delivery_tag)
        return bytes(delivery.message.body)

    with endpoint.channel() as channel:
        connection = channel.connection
        channel.call("queue.declare", queue=queue, durable=True)
        channel.call("confirm.select")
        channel.call("basic.consume", queue=queue)
        yield publish, receive
        connection.close()


@contextlib.contextmanager
def amqp10(endpoint: Endpoint, queue: str, _on_blocked: Callable[[str], None]) -> Iterator[Link]:
    with endpoint.session() as session:
        session.attach_sender(queue)
        session.attach_receiver(queue)
        yield lambda body: session.publish(sections(body)), lambda: body_of(b"".join(session.receive()))
        session.close()


PROTOCOLS = {"0-9-1": amqp091, "1.0": amqp10}


def numbered(number: int, size: int) -> bytes:
    return b"%010d" % number * (size // 10)


class Probe:
    def __init__(self, tenant: "QuietTenant", protocol: str, route: str) -> None:
        self.name, self._tenant, self._protocol, self._route = f"{protocol}-{route}", tenant, protocol, route
        self.confirmed: set[int] = set()
        self.received: set[int] = set()
        self.repeats = 0
        # Seconds from a small publish to both its confirm and its delivery, outside faults.
        self.latencies: list[float] = []
        # When the latest message that has arrived was published.
        self.served_at = self._began_at = 0.0
        self._sizes: list[int] = []
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self) -> None:
        while not self._tenant.stopping.wait(PAUSE_SECONDS):
            try:
                self._use_connection()
            except Exception as error:
                is_outage = isinstance(error, DISCONNECTS) or (
                    isinstance(error, REFUSALS) and SHUTDOWN.search(str(error))
                )
                if not (is_outage and self._met_fault()):
                    self._complain(f"failed after {time.monotonic() - self._began_at:.1f} s: {error!r}")

    def _use_connection(self) -> None:
        self._began_at = time.monotonic()
        endpoint = Endpoint(self._tenant.system.port(self._route), TENANT, TIMEOUT_SECONDS)
        with PROTOCOLS[self._protocol](endpoint, self.name, self._on_blocked) as (publish, receive):
            for size in [SMALL_BYTES] * (MESSAGES_PER_LOGIN - 1) + [LARGE_BYTES]:
                if self._tenant.stopping.wait(PAUSE_SECONDS):
                    return
                number, self._began_at = len(self._sizes), time.monotonic()
                self._sizes.append(size)
                publish(numbered(number, size))
                self.confirmed.add(number)
                while number not in self.received:
                    self._account(receive())
                if size == SMALL_BYTES and not self._met_fault():
                    self.latencies.append(time.monotonic() - self._began_at)
                self.served_at = self._began_at

    def _account(self, body: bytes) -> None:
        number = int(body[:10])
        if body != numbered(number, self._sizes[number]):
            raise Failure(f"message {number} has changed")
        self.repeats += number in self.received
        self.received.add(number)

    def _on_blocked(self, reason: str) -> None:
        # A fault may leave too few replicas in sync.
        if ("memory" in reason and not self._tenant.expects_memory_alarm) or not self._met_fault():
            self._complain(f"was blocked: {reason}")

    def _met_fault(self) -> bool:
        return self._began_at < self._tenant.fault_ended_at

    def _complain(self, problem: str) -> None:
        self._tenant.problems.append(f"the quiet client {self.name} {problem}")


class QuietTenant:
    def __init__(self, system: System) -> None:
        self.system, self.stopping = system, threading.Event()
        self.problems: list[str] = []
        # Infinite during a fault.
        self.fault_ended_at = 0.0
        self.expects_memory_alarm = False
        self._probes = [Probe(self, protocol, route) for protocol in PROTOCOLS for route in ROUTES]
        self._reported = [0] * len(self._probes)
        system.add_tenant(TENANT)
        for probe in self._probes:
            probe.thread.start()

    def is_served_since(self, moment: float) -> bool:
        return all(probe.served_at > moment for probe in self._probes)

    def missing(self) -> dict[str, set[int]]:
        """The confirmed messages that have not been delivered."""
        return {probe.name: numbers for probe in self._probes if (numbers := probe.confirmed - probe.received)}

    def stop(self) -> None:
        self.stopping.set()
        for probe in self._probes:
            probe.thread.join()

    def p99_ms(self) -> float:
        return percentile([seconds for probe in self._probes for seconds in probe.latencies], 0.99) * 1000

    def recent_p99_ms(self) -> float:
        """Of the messages since the last call."""
        starts, self._reported = self._reported, [len(probe.latencies) for probe in self._probes]
        recent = (probe.latencies[start:] for probe, start in zip(self._probes, starts, strict=True))
        return percentile([seconds for some in recent for seconds in some], 0.99) * 1000

    def report(self, has_latencies: bool) -> None:
        """An alarm blocks every tenant, so a run that raises one measures no latency."""
        heading = "\nquiet client   confirmed  undelivered  repeated"
        print(heading + ("  median ms  p99 ms  max ms" if has_latencies else ""))
        for it in self._probes:
            counts = f"{len(it.confirmed):9} {len(it.confirmed - it.received):12} {it.repeats:9}"
            median, p99, longest = (percentile(it.latencies, share) * 1000 for share in (0.5, 0.99, 1))
            print(f"{it.name:14} {counts}" + (f" {median:10.1f} {p99:7.1f} {longest:7.1f}" if has_latencies else ""))
        if has_latencies:
            print(f"p99 of the quiet tenant: {self.p99_ms():.1f} ms")
