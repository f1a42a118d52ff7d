"""Continuous load on a queue with ordering keys: a thread keeps up a backlog, and others run changing consumers."""

import itertools
import threading
import time
import traceback
from collections.abc import Callable
from random import Random

from failure import Failure
from key_clients import Publisher, Worker
from key_ledger import Ledger

FAILURE_SHARE = 0.01
# A key's messages come in bursts, so that they compete for consumers.
BURSTS = (1, 2, 3, 4)
# With a little more than the average burst for each key, nearly all keys are in the queue at once.
BACKLOG_PER_KEY = 3
BURSTS_PER_CONFIRM = 50
PREFETCHES = (1, 5, 20)
MAX_WORK_SECONDS = 0.03
MAX_LIFE_SECONDS = 10
POLL_SECONDS = 0.05


class Load:
    def __init__(self, queue: str, ledger: Ledger, port: int, timeout: float, seed: int) -> None:
        self.queue, self.ledger = queue, ledger
        # How each consumer has left.
        self.endings: list[str] = []
        self._port, self._timeout, self._seed = port, timeout, seed
        self._stops_publishing, self._stops_consuming = threading.Event(), threading.Event()
        self._threads: list[threading.Thread] = []
        self._errors: list[str] = []

    def start(self, keys: int, consumers: int) -> None:
        self._spawn("publisher", lambda _, generator: self._publish(keys, generator))
        for number in range(consumers):
            self._spawn(f"consumer {number}", self._consume)

    def check(self) -> None:
        if self._errors:
            raise Failure(self._errors[0])

    def stop_publishing(self) -> None:
        self._stops_publishing.set()
        self._threads[0].join()

    def stop(self) -> None:
        self._stops_publishing.set()
        self._stops_consuming.set()
        for thread in self._threads:
            thread.join()

    def _spawn(self, role: str, work: Callable[[str, Random], None]) -> None:
        name = f"{self.queue} {role}"

        def run() -> None:
            try:
                work(name, Random(f"{self._seed} {name}"))
            except Exception:
                self._errors.append(f"{name} failed:\n{traceback.format_exc()}")

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()

    def _publish(self, keys: int, generator: Random) -> None:
        publisher = Publisher(self.queue, self.ledger, self._port, self._timeout)
        order = itertools.cycle(generator.sample(range(keys), keys))
        while not self._stops_publishing.is_set():
            if self.ledger.outstanding() >= keys * BACKLOG_PER_KEY:
                self._stops_publishing.wait(POLL_SECONDS)
                continue
            for key in itertools.islice(order, BURSTS_PER_CONFIRM):
                for _ in range(generator.choice(BURSTS)):
                    publisher.publish(f"key-{key}")
            publisher.await_confirms()
        publisher.abort()

    def _consume(self, name: str, generator: Random) -> None:
        for life in itertools.count(1):
            worker = Worker(f"{name}.{life}", self.queue, self.ledger, self._port, self._timeout)
            worker.subscribe(generator.choice(PREFETCHES))
            worker.await_answers()
            end = time.monotonic() + generator.uniform(0, MAX_LIFE_SECONDS)
            while time.monotonic() < end and not self._stops_consuming.is_set():
                self._work(worker, generator)
            self._leave(worker, generator)
            if self._stops_consuming.is_set():
                return

    def _work(self, worker: Worker, generator: Random) -> None:
        """Holds the oldest delivery for a while, and then settles it."""
        tag = next(iter(worker.held), None)
        worker.read_for(generator.uniform(0, MAX_WORK_SECONDS))
        if tag and generator.random() < FAILURE_SHARE:
            worker.requeue(tag, is_failure=True)
        elif tag:
            worker.acknowledge(tag)

    def _leave(self, worker: Worker, generator: Random) -> None:
        ending = generator.choice(["finished", "closed", "dropped"])
        if ending != "closed":
            worker.cancel()
            worker.await_answers()
        while ending == "finished" and worker.held:
            self._work(worker, generator)
        worker.drop_connection() if ending == "dropped" else worker.close_and_wait()
        self.endings.append(ending)
