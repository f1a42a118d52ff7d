"""What a soak adds to the rounds: a load with an exact ledger, and two processes that live long enough to show a leak.

The load is that of `make ordering`. It runs through the gateway, and must notice no fault.
"""

import contextlib
import math
import time
from collections.abc import Callable

from floors import Floors
from key_ledger import Ledger, Rules
from key_load import Load
from lib.process import Failure
from system import BROKERS, GATEWAY, System

# These spare the gateway, and the survivor if the role is placed first.
FAULTS = ("kill-primary", "kill-backup", "restart-primary", "wipe-backup")
SURVIVOR, OTHER = BROKERS[:2]
MODES = ("serial", "consumer")
MIN_DELAY_MS, MAX_DELAY_MS = 1500, 4000
KEYS, CONSUMERS = 1000, 5
# A disk alarm blocks the publishers for most of a round.
TIMEOUT_SECONDS = 300
PROGRESS_MESSAGES = 200
CALM_SAMPLES, SAMPLE_SECONDS = 20, 0.5
# About the differences between quarters without a leak. Disk space is freed in whole segments.
ALLOWED_RISES = {
    f"{SURVIVOR} memory MiB": 8,
    f"{SURVIVOR} descriptors": 8,
    f"{SURVIVOR} disk MiB": 32,
    f"{GATEWAY} memory MiB": 4,
    f"{GATEWAY} descriptors": 8,
}

Await = Callable[[str, Callable[[], bool]], None]


class Soak:
    def __init__(self, stack: contextlib.ExitStack, system: System, seed: int) -> None:
        self._system, self._floors = system, Floors(ALLOWED_RISES)
        self._loads: list[Load] = []
        stack.callback(self._report)
        for mode in MODES:
            rules = Rules(mode, MIN_DELAY_MS, MAX_DELAY_MS)
            system.add_queue(mode, {f"x-{key}": value for key, value in rules.settings().items()})
            load = Load(mode, Ledger(rules), system.port(GATEWAY), TIMEOUT_SECONDS, seed)
            self._loads.append(load)
            stack.callback(load.stop)
            load.start(KEYS, CONSUMERS)

    def check(self) -> None:
        for load in self._loads:
            load.check()
            if load.ledger.examples:
                raise Failure(f"in the queue {load.queue}: {'; '.join(load.ledger.examples.values())}")

    def begin_round(self, fault: str | None) -> None:
        self._system.move_primary(OTHER if fault and fault.endswith("primary") else SURVIVOR)

    def end_round(self, await_that: Await) -> None:
        """Measures in the same state every time: the survivor is the primary, and only the steady load runs."""
        self._system.move_primary(SURVIVOR)
        goals = {load: load.ledger.totals["acknowledged"] + PROGRESS_MESSAGES for load in self._loads}
        await_that("progress of the load", lambda: all(it.ledger.totals["acknowledged"] >= goals[it] for it in goals))
        lowest = dict.fromkeys(ALLOWED_RISES, math.inf)
        for _ in range(CALM_SAMPLES):
            time.sleep(SAMPLE_SECONDS)
            used = self._system.resources(SURVIVOR) | self._system.resources(GATEWAY)
            lowest = {name: min(value, used[name]) for name, value in lowest.items()}
        self._floors.note_round(lowest)
        print("        at rest:", ", ".join(f"{name} {value:g}" for name, value in lowest.items()), flush=True)

    def finish(self, await_that: Await) -> None:
        for load in self._loads:
            load.stop_publishing()
        await_that("the completion of every message", lambda: not any(it.ledger.outstanding() for it in self._loads))
        # A lost acknowledgement would leave its message behind.
        await_that("empty queues", lambda: not any(map(self._system.queue_length, MODES)))
        if problems := self._floors.problems():
            raise Failure("; ".join(problems))

    def _report(self) -> None:
        print()
        for load in self._loads:
            totals = ", ".join(f"{count} {name}" for name, count in load.ledger.totals.items())
            print(f"{load.queue}: {totals}; {load.ledger.defects.total()} defects")
        for name, quarters in self._floors.by_quarter().items():
            print(f"lowest {name} in each quarter: {', '.join(f'{it:g}' for it in quarters)}")
