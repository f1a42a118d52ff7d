"""One run of a plan. The run without events records what it sees, and the run with events compares as it goes."""

import contextlib
import copy
import http.client
import json
import math
import os
import subprocess
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

import brokers
from comparison import Cause, Difference, Incident, Period, Streams, compare, flagged
from deployment import Deployment
from events import EVENTS, MOVES, Scene, causes_of, prepare_interruption, upgrade
from failure import Failure
from plan import UPGRADE, WARM_UP_STEPS, Act, Plan
from workload import Workload

from client import WIRE_ERRORS

FAILURES = (Failure, brokers.BrokerError, OSError, http.client.HTTPException, subprocess.TimeoutExpired, *WIRE_ERRORS)
Transcript = list[Streams]


@dataclass(frozen=True)
class Settings:
    timeout: float
    # The directory of the release that an upgrade starts from.
    released: Path
    ignores_flags: bool


class Run:
    def __init__(self, plan: Plan, settings: Settings, reference: "Run | None") -> None:
        self.name = "without-events" if reference is None else "with-events"
        self.position = "the set-up"
        self.transcript: Transcript = []
        # The cluster version at the start.
        self.version = 0
        # The events that have happened and the allowances that were needed.
        self.events: Counter[str] = Counter()
        self.allowances: Counter[str] = Counter()
        self._plan, self._settings, self._reference = plan, settings, reference
        self._incidents: list[Incident] = []
        self._began = time.monotonic()
        self._journal: TextIO
        self._workload: Workload

    def play(self, directory: Path) -> None:
        has_events = self._reference is not None
        upgrades = has_events and UPGRADE in self._plan.events.values()
        program = (self._settings.released if upgrades else Path(os.environ["BIN_DIR"])) / "understudy-broker"
        with contextlib.ExitStack() as stack:
            self._journal = stack.enter_context((directory / f"{self.name}.txt").open("w"))
            sets = self._plan.sets if has_events else 1
            # The default depends on the machine.
            io_threads = self._plan.seed % 2 * 2
            home, timeout = directory / self.name, self._settings.timeout
            deployment = Deployment(home, stack, has_events, sets, program, timeout, io_threads)
            self.version = deployment.cluster.status()["cluster_version"]
            self._workload = Workload(deployment, self._plan.features, self._plan.seed)
            stack.callback(self._workload.disconnect)
            for queue in self._workload.queues:
                self._note(f"queue {queue.name} {queue.arguments}")
            self._check(self._workload.observations())
            for act in self._plan.acts:
                self._play_act(act)
            self._begin("the end, when links deliver their remaining messages")
            for route in self._workload.routes:
                self._check(route.finish())
            for companion in self._workload.companions:
                self._check(companion.finish())
            deployment.cluster.check_balances()
            if complaints := deployment.complaints():
                raise Failure("errors in the logs:\n" + "\n".join(complaints))

    def _play_act(self, act: Act) -> None:
        workload = self._workload
        name = act.interruption if self._reference is not None else None
        interrupt = prepare_interruption(name, workload, self._plan.generator(name)) if name else None
        workload.is_direct = act.is_direct
        for number in act.steps:
            self._play_step(number)
        workload.deployment.cluster.check_balances()
        self._begin(f"the contents after step {act.steps[-1]}" + (f" and a {name}" if name else ""))
        workload.begin_step()
        workload.expects_move = act.interruption in MOVES
        if name:
            self._prepare_event(name, Cause.INTERRUPTION)
        self._check(workload.take_contents(interrupt))
        self._end_event()
        workload.notebook.accounts.check_nothing_is_lost()

    def _play_step(self, number: int) -> None:
        plan, workload = self._plan, self._workload
        name = plan.events.get(number) if self._reference is not None else None
        generator = plan.generator(number)
        self.position = f"step {number}" + (f" with the event {name}" if name else "")
        workload.begin_step()
        workload.expects_move = plan.events.get(number) in MOVES
        workload.replenish(generator)

        def send() -> None:
            description = workload.send_step(generator, number <= WARM_UP_STEPS, number in plan.events)
            self._begin(f"{self.position}, {description}")

        if name:
            self._prepare_event(name)
            happen = upgrade if name == UPGRADE else (EVENTS | MOVES)[name][0]
            happen(Scene(workload, plan.generator(f"event {number}"), send))
        else:
            # This step's barrier commits the links' acknowledgements before the next event.
            for route in workload.routes:
                route.note_arrivals()
            send()
        if name == UPGRADE and (plan.sets > 1 or workload.retrying_queues()) and self._reference:
            # Moves, spread virtual hosts and delayed retry have today's guarantees only at today's cluster version.
            workload.deployment.cluster.await_version(self._reference.version)
        workload.await_rest()
        # The barrier cannot see direct replies, or dead letters that are being read from disk.
        deadline = time.monotonic() + self._settings.timeout
        while self._may_be_late(workload.observations()) and time.monotonic() < deadline:
            workload.await_rest()
        self._check(workload.observations())
        self._end_event()

    def _prepare_event(self, name: str, *more_causes: Cause) -> None:
        self._note(f"event {name}")
        self._workload.deployment.cluster.await_sets_in_sync()
        causes = [*causes_of(name), *more_causes]
        if Cause.BROKER_FAILURE in causes and self._workload.has_lost_a_client():
            causes.append(Cause.FAILURE_AFTER_CLOSE)
        period = Period(time.monotonic(), math.inf)
        self._incidents += [Incident(cause, period) for cause in causes]
        if Cause.BROKER_FAILURE in causes:
            queues = self._workload.priority_queues_with_early_drops()
            self._incidents += [Incident(Cause.FAILURE_AFTER_DROP, period, queue) for queue in queues]
        self.events[name] += 1

    def _end_event(self) -> None:
        now = time.monotonic()
        self._incidents = [
            Incident(cause, Period(start, min(end, now)), queue) for cause, (start, end), queue in self._incidents
        ]

    def _may_be_late(self, seen: Streams) -> bool:
        difference = self._compare(seen, Counter())
        return difference is not None and difference.may_be_late()

    def _check(self, seen: Streams) -> None:
        self._journal.writelines(f"    {name}: {json.dumps(seen[name])}\n" for name in sorted(seen))
        if difference := self._compare(seen, self.allowances):
            raise Failure(str(difference))
        self.transcript.append(copy.deepcopy(seen))

    def _compare(self, seen: Streams, used: Counter[str]) -> Difference | None:
        if self._reference is None:
            return None
        runs = [self._reference.transcript[len(self.transcript)], seen]
        if self._settings.ignores_flags:
            runs = [{name: list(map(flagged, stream)) for name, stream in streams.items()} for streams in runs]
        return compare(runs[0], runs[1], self._incidents, used)

    def _begin(self, position: str) -> None:
        self.position = position
        self._note(position)

    def _note(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:7.3f} {text}", file=self._journal, flush=True)
