"""An AMQP 1.0 application with destinations of its own, in the virtual host that the events hit and move."""

from collections.abc import Callable, Iterator
from random import Random

from amqp10_client import Connection
from amqp10_destination import Destination
from comparison import Streams
from failure import wait_for
from workload import Workload

COLOURS = ("red", "blue")
# This share of the steps without an event has operations.
BUSY_SHARE = 0.7
# Long enough to be pending when an interruption begins.
INTERRUPTED_DELAY_MS = 500

# Queues its first frames and yields a description, or ends at once if it is not possible now. An event may follow.
# The rest runs after the event, as soon as those frames are answered.
Action = Callable[["Application", Destination], Iterator[str]]


class Application:
    def __init__(self, workload: Workload, weights: dict[Action, int], generator: Random) -> None:
        self.random, self.deployment = generator, workload.deployment
        self._workload, self._weights = workload, weights
        self._streams: Streams = {}
        self._connection: Connection | None = None
        self._running: list[Iterator[str]] = []
        self._is_warm = False
        self._destinations = [Destination("amqp10.plain", False, False, self._streams)]
        if "amqp10-selectors" in workload.features:
            self._destinations.append(Destination("amqp10.selected", False, True, self._streams))
        for queue in self._destinations:
            arguments = generator.choice([{}, {"x-queue-type": "quorum", "x-delivery-limit": 1000}])
            body = {"durable": True, "arguments": arguments}
            self.deployment.cluster.write("PUT", f"queues/%2F/{queue.address}", body)
        if "amqp10-subscriptions" in workload.features:
            self._destinations.append(Destination("amqp10.topic", True, True, self._streams))

    def replenish(self) -> None:
        self._streams.clear()
        if self._is_warm and not self._connection:
            self._connect()

    def send_step(self, may_have_event: bool) -> str | None:
        """Starts one operation on each destination."""
        self._is_warm = True
        if not self._connection or (self.random.random() >= BUSY_SHARE and not may_have_event):
            return None
        done = [f"on {destination.address}: {self._start(destination)}" for destination in self._destinations]
        self._connection.flush()
        return "; ".join(done)

    def await_rest(self) -> None:
        if self._running:
            self._await_answers()
            while self._running:
                next(self._running.pop(), None)
            self._settle()

    def observations(self) -> Streams:
        return self._streams

    def leave(self, is_interrupted: bool) -> None:
        """Keeps the connection, so that it ends with unsettled deliveries, open transactions and a delayed message."""
        if "amqp10-delivery-delay" in self._workload.features:
            self._destinations[0].send(COLOURS[0], 16, INTERRUPTED_DELAY_MS if is_interrupted else 1)
            self._destinations[0].connection.await_answers()

    def check_contents(self, is_interrupted: bool) -> None:
        """Takes every message on a new connection. The model checks them and their order."""
        self._end(is_interrupted)
        self._connect()
        for destination in self._destinations:
            for source in destination.sources:
                destination.attach(source, source.colour).link.flow(len(source.ready) + 1)
        self._await_answers()
        for destination in self._destinations:
            for receiver in destination.receivers:
                for message in list(receiver.held):
                    destination.settle(receiver, message, "accepted")
        self._await_answers()
        self._end(is_interrupted=False)

    def disconnect(self) -> None:
        if self._connection:
            self._connection.abort()

    def finish(self) -> Streams:
        return {}

    def _connect(self) -> None:
        self._connection = Connection(self._workload.port(), self.deployment.timeout)
        for destination in self._destinations:
            destination.connect(self._connection)
        self._await_answers()

    def _end(self, is_interrupted: bool) -> None:
        assert self._connection, "an act is longer than the warm-up"
        (self._connection.await_end if is_interrupted else self._connection.close)()
        self._connection = None
        for destination in self._destinations:
            destination.forget_connection()
        # After an interruption, these auto-delete queues would stay for their grace period (docs/failover.md).
        for name in self.deployment.cluster.queues() if is_interrupted else []:
            if name.startswith("subscription.volatile."):
                self.deployment.cluster.write("DELETE", f"queues/%2F/{name}", tolerated=(404,))
        self._settle()

    def _start(self, destination: Destination) -> str:
        while True:
            running = self.random.choices(list(self._weights), list(self._weights.values()))[0](self, destination)
            if description := next(running, None):
                self._running.append(running)
                return description

    def _await_answers(self) -> None:
        if self._connection:
            for destination in self._destinations:
                self._connection.await_answers(destination.missing)

    def _settle(self) -> None:
        self._await_answers()
        wait_for(self._difference_from_broker, self.deployment.timeout)
        for destination in self._destinations:
            destination.check_delays_have_ended()

    def _difference_from_broker(self) -> str | None:
        queues = self.deployment.cluster.queues()
        for destination in self._destinations:
            prefix = "subscription." if destination.is_topic else destination.address
            rows = [row for name, row in queues.items() if name.startswith(prefix)]
            found = sorted((it["messages_ready"], it["messages_unacknowledged"], it["consumers"]) for it in rows)
            if found != destination.figures():
                return f"the broker reports {rows}, but (ready, unsettled, receivers) must be {destination.figures()}"
        return None
