"""Injects faults while changing consumers work through the gateway on two queues with ordering keys and delayed retry.

No message may be lost, repeated without cause, early or out of order. First, controls without the ordering and without
the delay must show their defects. The next fault starts when all brokers are in sync and both queues make progress.
"""

import argparse
import contextlib
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from deployment import Deployment
from events import EVENTS, MOVES, Scene
from failure import Failure, wait_for
from key_ledger import DEFECTS, Ledger, Rules
from key_load import POLL_SECONDS, Load
from play import FAILURES
from workload import Workload

MODES = ("serial", "consumer")
KILLS = ("kill", "kill-before-commit", "kill-twice", "kill-all")
FAULTS = (*KILLS, "freeze", "lose-backups", "switchover", "restart", "resync")
# Longer than most failovers, so that a retry which a new primary forgets to delay is seen to be early.
MIN_DELAY_MS, MAX_DELAY_MS = 1500, 4000
TIMEOUT_SECONDS = 60
# Each queue completes this many messages between two faults.
PROGRESS_MESSAGES = 500
# The setting that each control disables, and the defects that both queues must then show.
CONTROLS = {"ordering": ("reordered", "overlapping"), "delayed-retry-type": ("early",)}
CONTROL_KEYS = 100
TOTALS = ("published", "acknowledged", "rejected", "abandoned", "failed unseen", "needless flags")


class Run:
    def __init__(self, deployment: Deployment, arguments: argparse.Namespace) -> None:
        self._deployment, self._cluster, self._arguments = deployment, deployment.cluster, arguments
        self._loads: list[Load] = []
        self._faults: Counter[str] = Counter()

    def play_control(self, disabled: str) -> None:
        def obstacle(load: Load) -> str | None:
            missing = [kind for kind in CONTROLS[disabled] if not load.ledger.defects[kind]]
            return f"the control {load.queue} has no defects of the kinds {missing}" if missing else None

        with self._loaded(CONTROL_KEYS, disabled):
            self._await(obstacle)
        for load in self._loads:
            print(f"control {load.queue}: {dict(load.ledger.defects)}", flush=True)
            self._cluster.write("DELETE", f"queues/%2F/{load.queue}")

    def play(self) -> None:
        try:
            with self._loaded(self._arguments.keys):
                self._inject_faults()
                self._drain()
        finally:
            self._report()
        self._await(self._leftovers)
        self._cluster.check_balances()
        if defects := {kind for load in self._loads for kind in load.ledger.defects}:
            raise Failure(f"messages were {', '.join(sorted(defects))}")
        if complaints := self._deployment.complaints():
            raise Failure("errors in the logs:\n" + "\n".join(complaints))

    @contextlib.contextmanager
    def _loaded(self, keys: int, disabled: str | None = None) -> Iterator[None]:
        self._loads = []
        with contextlib.ExitStack() as stack:
            for mode in MODES:
                queue, rules = (
                    f"{mode}-without-{disabled}" if disabled else mode,
                    Rules(mode, MIN_DELAY_MS, MAX_DELAY_MS),
                )
                arguments = {f"x-{key}": "disabled" if key == disabled else it for key, it in rules.settings().items()}
                self._cluster.write("PUT", f"queues/%2F/{queue}", {"durable": True, "arguments": arguments})
                load = Load(queue, Ledger(rules), self._cluster.client_port(), TIMEOUT_SECONDS, self._arguments.seed)
                self._loads.append(load)
                stack.callback(load.stop)
                load.start(keys, self._arguments.consumers)
            yield
        for load in self._loads:
            load.check()

    def _inject_faults(self) -> None:
        count, generator = self._arguments.faults, random.Random(self._arguments.seed)
        kinds = self._arguments.only or [*FAULTS, *(MOVES if self._arguments.group else ())]
        # Shuffled rounds, so that a short run has every kind.
        schedule = [fault for _ in range(count) for fault in generator.sample(kinds, len(kinds))][:count]
        # The load runs by itself, so the events have no commands to send.
        scene = Scene(Workload(self._deployment, [], self._arguments.seed), generator, lambda: None)
        self._await_progress()
        for number, fault in enumerate(schedule, 1):
            (EVENTS | MOVES)[fault][0](scene)
            self._faults[fault] += 1
            self._await_progress()
            defects = sum((load.ledger.defects for load in self._loads), Counter[str]())
            print(f"{number}/{count} {fault}" + (f"; defects so far: {dict(defects)}" if defects else ""), flush=True)

    def _await_progress(self) -> None:
        self._cluster.await_sets_in_sync()
        goals = {load: load.ledger.totals["acknowledged"] + PROGRESS_MESSAGES for load in self._loads}
        self._await(lambda it: f"{it.queue} is stalled" if it.ledger.totals["acknowledged"] < goals[it] else None)

    def _drain(self) -> None:
        """It may take as long as messages are completed."""
        for load in self._loads:
            load.stop_publishing()
        try:
            while left := {load: load.ledger.outstanding() for load in self._loads if load.ledger.outstanding()}:
                self._await(lambda it: f"{it.queue} is stalled" if it.ledger.outstanding() == left.get(it) else None)
        finally:
            for load in self._loads:
                load.ledger.note_end()

    def _leftovers(self, load: Load) -> str | None:
        """A lost acknowledgement leaves its message behind."""
        left = self._cluster.read(f"queues/%2F/{load.queue}")["messages"]
        return f"{load.queue} still has {left} messages" if left else None

    def _await(self, obstacle: Callable[[Load], str | None]) -> None:
        def first_obstacle() -> str | None:
            for load in self._loads:
                load.check()
            return next(filter(None, map(obstacle, self._loads)), None)

        wait_for(first_obstacle, TIMEOUT_SECONDS, POLL_SECONDS)

    def _report(self) -> None:
        print(f"\nfaults: {', '.join(f'{name} {times}' for name, times in sorted(self._faults.items()))}\n")
        rows: dict[str, list[object]] = {"": [load.queue for load in self._loads]}
        rows["keys"] = [len(load.ledger.keys_seen) for load in self._loads]
        rows["consumers"] = [len(load.endings) for load in self._loads]
        rows |= {name: [load.ledger.totals[name] for load in self._loads] for name in TOTALS}
        rows |= {name: [load.ledger.defects[name] for load in self._loads] for name in DEFECTS}
        for name, cells in rows.items():
            print(f"{name:<14}" + "".join(f"{cell:>10}" for cell in cells))
        for load in self._loads:
            for example in load.ledger.examples.values():
                print(example, flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run ordering", description=__doc__)
    parser.add_argument("--faults", type=int, default=9, help="number of faults (default: 9)")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="seed (default: random)")
    parser.add_argument("--keys", type=int, default=10_000, help="keys of each queue (default: 10000)")
    parser.add_argument("--consumers", type=int, default=20, help="consumers of each queue (default: 20)")
    parser.add_argument("--group", action="store_true", help="run two sets, and also move the virtual host")
    parser.add_argument("--only", action="append", choices=[*FAULTS, *MOVES], help="inject only this; repeatable")
    arguments = parser.parse_args()
    if min(arguments.faults, arguments.keys) < 1 or arguments.consumers < 2:
        parser.error("--faults and --keys must be at least 1, and --consumers at least 2")
    if not arguments.group and MOVES.keys() & set(arguments.only or ()):
        parser.error("a move needs --group")
    return arguments


def main() -> None:
    # Unwinds the stack, which stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    arguments, began = parse_arguments(), time.monotonic()
    directory = Path(tempfile.mkdtemp(prefix="understudy-ordering-"))
    print(f"seed {arguments.seed}", flush=True)
    try:
        with contextlib.ExitStack() as stack:
            program, sets = Path(os.environ["BIN_DIR"], "understudy-broker"), 2 if arguments.group else 1
            run = Run(Deployment(directory / "brokers", stack, True, sets, program, TIMEOUT_SECONDS), arguments)
            for disabled in CONTROLS:
                run.play_control(disabled)
            run.play()
    except FAILURES as error:
        sys.exit(f"\nFAILED {type(error).__name__}: {error}\nthe logs are in {directory}")
    # Killed brokers may not have exited yet.
    shutil.rmtree(directory, ignore_errors=True)
    print(f"\npassed: {arguments.faults} faults in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
