"""Applications whose queues have ordering keys and delayed retry.

A ledger checks every delivery. The runs are not compared, because the order between keys depends on the timing of
commits, and because an upgrade makes the settings available at an unknown step.
"""

import time
from random import Random

from comparison import Streams
from failure import Failure, wait_for
from key_clients import DEFAULT_KEY_HEADER, Publisher, Worker
from key_ledger import Ledger, Rules
from retry_features import LONG_DELAY_MS
from workload import Workload, set_up

KEYS = "abcde"
WORKERS = 3
# It ends by itself within a few steps or during an event.
SHORT_DELAY_MS = 200
# Above that of the policy that exempts these queues from the random ones.
POLICY_PRIORITY = 6
# This share of the steps without an event has operations.
BUSY_SHARE = 0.4


class Application:
    def __init__(self, workload: Workload, generator: Random, mode: str) -> None:
        self._workload, self._deployment, self._random = workload, workload.deployment, generator
        self._queue = f"wait.{mode}"
        delay_ms = generator.choice([SHORT_DELAY_MS, LONG_DELAY_MS])
        self._ledger = Ledger(Rules(mode, delay_ms, 3 * delay_ms))
        self._header = generator.choice([DEFAULT_KEY_HEADER, "customer"])
        self._publisher: Publisher | None = None
        self._workers: list[Worker] = []
        self._closing: list[Worker] = []
        # The worker that has had each key since the consumers last changed. None while they are changing.
        self._owners: dict[str, Worker] | None = None
        self._joined = 0
        self._is_declared = self._is_busy = False

    def replenish(self) -> None:
        if not self._is_declared:
            self._declare()
        if not self._publisher:
            self._begin()
        while len(self._workers) < WORKERS:
            self._connect()
        if self._random.random() < 0.05:
            self._retry_now()

    def send_step(self, may_have_event: bool) -> str | None:
        if not self._publisher or (self._random.random() >= BUSY_SHARE and not may_have_event):
            return None
        keys = self._random.choices(KEYS, k=self._random.choice([0, 2, 4]))
        for key in keys:
            self._publisher.publish(key)
        self._is_busy = True
        return f"{self._queue}: publish {keys}, {', '.join(filter(None, map(self._act, list(self._workers))))}"

    def await_rest(self) -> None:
        if not self._is_busy:
            return
        self._is_busy = False
        if self._publisher:
            self._publisher.await_confirms()
        while self._closing:
            self._closing[-1].await_answers()
            self._closing.pop().abort()
        self._read()
        wait_for(self._unrest, self._deployment.timeout)
        if self._owners is None:
            self._owners = {}

    def observations(self) -> Streams:
        return {}

    def leave(self, is_interrupted: bool) -> None:
        """An interruption meets held messages and waiting retries."""
        if not is_interrupted:
            for worker in self._workers:
                if worker.is_consuming:
                    worker.cancel()
                worker.await_answers()
                worker.close_and_wait()

    def check_contents(self, is_interrupted: bool) -> None:
        """Takes every message on a new connection. Waiting retries must block their keys until they are due."""
        if not self._publisher:
            return
        if is_interrupted:
            for peer in (self._publisher, *self._workers):
                peer.await_end()
            self._ledger.note_interruption()
        self.disconnect()
        self._publisher, self._workers, self._owners = None, [], None
        worker = self._connect()
        worker.subscribe(0)
        self._drain(worker)
        if self._ledger.rules.min_delay_ms == LONG_DELAY_MS:
            self._retry_now()
        wait_for(lambda: self._drain(worker), self._deployment.timeout)
        self._workers.pop().close_and_wait()

    def disconnect(self) -> None:
        for peer in filter(None, (self._publisher, *self._workers, *self._closing)):
            peer.abort()

    def finish(self) -> Streams:
        if not self._ledger.totals["acknowledged"]:
            raise Failure(f"{self._queue} has had no messages")
        return {}

    def _declare(self) -> None:
        cluster, settings = self._deployment.cluster, self._ledger.rules.settings()
        settings |= {} if self._header == DEFAULT_KEY_HEADER else {"ordering-key": self._header}
        arguments = {f"x-{name}": value for name, value in settings.items()} if self._random.random() < 0.5 else {}
        cluster.write("PUT", f"queues/%2F/{self._queue}", {"durable": True, "arguments": arguments})
        if not arguments:
            cluster.put_policy(self._queue, f"^{self._queue}$", POLICY_PRIORITY, settings)
        self._is_declared = True

    def _begin(self) -> None:
        """Even the first event meets held messages, a waiting retry, and messages behind both."""
        port, timeout = self._workload.port(), self._deployment.timeout
        self._publisher, worker = Publisher(self._queue, self._ledger, port, timeout, self._header), self._connect()
        for key in KEYS * 2:
            self._publisher.publish(key)
        worker.subscribe(0)
        self._is_busy = True
        self.await_rest()
        worker.requeue(min(worker.held), is_failure=True)
        self._is_busy = True

    def _connect(self) -> Worker:
        self._joined += 1
        name, port = f"{self._queue}.{self._joined}", self._workload.port()
        self._workers.append(Worker(name, self._queue, self._ledger, port, self._deployment.timeout))
        return self._workers[-1]

    def _retry_now(self) -> None:
        self._ledger.note_retry_now()
        self._deployment.cluster.write("PUT", f"queues/%2F/{self._queue}/retry")
        self._is_busy = True

    def _act(self, worker: Worker) -> str | None:
        """A worker without a prefetch limit subscribes, settles, cancels, and then may leave with its messages."""
        choice = self._random.random()
        if not worker.is_consuming and worker.held and choice < 0.5:
            self._workers.remove(worker)
            self._closing.append(worker)
            worker.close_channel()
            return f"{worker.name} closes"
        if choice > (0.92 if worker.is_consuming else 0.5):
            worker.cancel() if worker.is_consuming else worker.subscribe(0)
            self._owners = None
            return f"{worker.name} {'subscribes' if worker.is_consuming else 'cancels'}"
        done = []
        for tag in self._random.sample(list(worker.held), self._random.randint(0, len(worker.held))):
            outcome = self._random.choices(["acknowledges", "rejects", "returns"], [8, 1, 1])[0]
            done.append(f"{outcome} {worker.held[tag].key}{worker.held[tag].number}")
            worker.acknowledge(tag) if outcome == "acknowledges" else worker.requeue(tag, outcome == "rejects")
        return f"{worker.name} {' '.join(done)}" if done else None

    def _read(self) -> None:
        known = {entry for worker in self._workers for entry in worker.held.values()}
        for worker in self._workers:
            worker.request_sync()
        for worker in self._workers:
            worker.await_answers()
        if self._ledger.examples:
            raise Failure(f"in {self._queue}, " + "; ".join(self._ledger.examples.values()))
        if self._ledger.totals["needless flags"]:
            raise Failure(f"{self._queue} flagged a first delivery, although no session ended while it held messages")
        if self._ledger.rules.mode == "consumer" and self._owners is not None:
            for worker in self._workers:
                for key in {entry.key for entry in worker.held.values() if entry not in known}:
                    if (owner := self._owners.setdefault(key, worker)) is not worker:
                        raise Failure(f"key {key} moved from {owner.name} to {worker.name}, with the same consumers")

    def _unrest(self) -> str | None:
        self._read()
        keys = self._ledger.deliverable_keys(time.monotonic())
        if keys and any(worker.is_consuming for worker in self._workers):
            return f"{self._queue} does not deliver the keys {keys}"
        figures = self._deployment.cluster.read(f"queues/%2F/{self._queue}")
        expected = self._ledger.outstanding(), sum(len(worker.held) for worker in self._workers)
        if (found := (figures["messages"], figures["messages_unacknowledged"])) != expected:
            return f"{self._queue} reports {found} as all and unacknowledged messages, instead of {expected}"
        return None

    def _drain(self, worker: Worker) -> str | None:
        """Acknowledges all that can be delivered now, and says what is left."""
        while True:
            wait_for(self._unrest, self._deployment.timeout)
            if not worker.held:
                return f"{self._queue} keeps {left} messages" if (left := self._ledger.outstanding()) else None
            for tag in list(worker.held):
                worker.acknowledge(tag)


@set_up("ordering-keys")
def start_applications(workload: Workload, generator: Random) -> None:
    workload.companions += [Application(workload, Random(generator.random()), it) for it in ("serial", "consumer")]
