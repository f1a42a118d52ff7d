"""Runs rounds of misbehaving tenants beside a quiet one, with each broker and the gateway in a memory cgroup.

A round has one fault. Then its clients leave, all replicas must be in sync with what was accepted, and an administrator
deletes the virtual hosts, which must clear every alarm. The test fails on an OOM kill, an exit or failover that it did
not cause, an error in a log, or if the quiet tenant is blocked, is refused or loses a confirmed message.
Before each fault, a worker must drain a backlog through the gateway.

With small volumes, a further tenant fills them before each fault. A disk alarm blocks every tenant, so the quiet one
may then wait until the virtual hosts are deleted. The same holds with --memory-alarm, which raises that alarm in every
second round, starting with the first.

With --soak, the test also fails on a leak, or if a further load loses, repeats or reorders a message.
"""

import argparse
import contextlib
import itertools
import math
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import failure
from brokers import BrokerError
from fillers import FILLERS
from lib.process import WAIT_SECONDS, Failure, await_that
from misbehaviours import MISBEHAVIOURS
from quiet import QuietTenant
from soak import FAULTS as SOAK_FAULTS
from soak import Soak
from system import BROKERS, ROUTES, System
from tenant import Tenant
from worker import Worker

FAULTS = ("kill-primary", "kill-backup", "kill-gateway", "kill-all", "restart-primary", "wipe-backup")
FAILURES = (Failure, failure.Failure, BrokerError, subprocess.TimeoutExpired)
POLL_SECONDS = 0.05
MIN_LIMIT_MIB = 64
# Filling is set-up. Its speed depends on the CPU time that the other tenants leave.
FILL_SECONDS = 240
# Most of a round precedes its fault, so that the load has built up.
SHARE_BEFORE_FAULT = 0.7


class Run:
    def __init__(self, system: System, quiet: QuietTenant, soak: Soak | None, arguments: argparse.Namespace) -> None:
        self._system, self._quiet, self._soak, self._arguments = system, quiet, soak, arguments
        self._tenants: list[Tenant] = []
        self._worker = Worker(system)

    def play(self) -> None:
        arguments, began = self._arguments, time.monotonic()
        kinds, routes, faults, fillers = (
            shuffled(getattr(arguments, name), f"{arguments.seed} {name}")
            for name in ("only", "routes", "faults", "fillers")
        )
        self._await_service()
        for number in itertools.count():
            squeezes = arguments.memory_alarm and number % 2 == 0
            self._quiet.expects_memory_alarm = squeezes
            mix = {kind: next(routes) for kind in itertools.islice(kinds, arguments.mix)}
            if arguments.volume:
                mix[next(fillers)] = next(routes)
            if arguments.volume or squeezes:
                self._quiet.fault_ended_at = math.inf
            fault = next(faults, None)
            load = ", ".join(f"{kind} via {route}" for kind, route in mix.items()) or "no misbehaviour"
            load += "; memory alarm" if squeezes else ""
            print(f"{time.monotonic() - began:4.0f} s: {load}; {fault or 'no fault'}", flush=True)
            if self._soak:
                self._soak.begin_round(fault)
            self._overload(mix, fault, squeezes)
            self._system.await_in_sync()
            for name in mix:
                self._system.delete_tenant(name)
            self._await("the end of all alarms", self._system.has_no_alarm)
            if self._soak:
                self._soak.end_round(self._await)
            self._await_service()
            self._quiet.fault_ended_at = min(self._quiet.fault_ended_at, time.monotonic())
            latency = "" if has_alarms(arguments) else f"quiet p99 {self._quiet.recent_p99_ms():.0f} ms; "
            print(f"        {latency}up to {self._system.recent_peaks()}")
            if time.monotonic() - began >= arguments.seconds:
                return self._finish()

    def _overload(self, mix: dict[str, str], fault: str | None, squeezes: bool) -> None:
        seconds = min(self._arguments.round_seconds, self._arguments.seconds)
        self._worker.fill()
        try:
            for name, route in mix.items():
                self._system.add_tenant(name)
                # A gateway awaits the commit of each declaration, so thousands would take longer than the round.
                port = self._system.port("primary")
                self._tenants.append(Tenant(name, (MISBEHAVIOURS | FILLERS)[name], route, port, self._arguments.limit))
            for tenant in self._tenants:
                tenant.port.value = self._system.port(tenant.route)
                tenant.start()
            if self._arguments.volume:
                self._await("a disk alarm", lambda: self._system.has_alarm("disk"), FILL_SECONDS)
            else:
                self._await("load from every tenant", lambda: all(tenant.steps.value for tenant in self._tenants))
            if squeezes:
                self._system.squeeze_backup()
                self._await("a memory alarm", lambda: self._system.has_alarm("memory"))
            if self._arguments.volume or squeezes:
                return self._endure_alarm(seconds, fault)
            self._watch(seconds * SHARE_BEFORE_FAULT)
            self._worker.drain()
            if fault:
                self._inject(fault)
            self._watch(seconds * (1 - SHARE_BEFORE_FAULT))
            self._await_service()
        finally:
            self._system.end_squeeze()
            for tenant in self._tenants:
                tenant.stop()
                print(f"        {tenant.name}: {tenant.steps.value} steps, {tenant.refusals.value} refusals")
            self._tenants.clear()

    def _endure_alarm(self, seconds: float, fault: str | None) -> None:
        self._watch(seconds / 2)
        self._worker.drain()
        if fault:
            self._system.inject(fault)
            self._await(f"the restart after {fault}", self._system.has_restarted)
        self._watch(seconds / 2)

    def _inject(self, fault: str) -> None:
        # Otherwise the fault would excuse a stall that began before it.
        self._await_service()
        began, self._quiet.fault_ended_at = time.monotonic(), math.inf
        self._system.inject(fault)
        self._await(f"the restart after {fault}", self._system.has_restarted)
        self._await_service()
        self._quiet.fault_ended_at = time.monotonic()
        print(f"        recovered from {fault} in {time.monotonic() - began:.1f} s", flush=True)

    def _finish(self) -> None:
        if self._soak:
            self._soak.finish(self._await)
        # The session of a killed gateway holds its deliveries until it times out.
        self._await("the delivery of every confirmed message", lambda: not self._quiet.missing())
        self._quiet.stop()
        self._check()
        if errors := self._system.complaints():
            raise Failure("errors in the logs:\n" + "\n".join(errors[:20]))
        if not has_alarms(self._arguments) and not self._quiet.p99_ms() <= self._arguments.max_p99_ms:
            raise Failure(f"the quiet tenant's p99 is not within {self._arguments.max_p99_ms:g} ms")

    def _await_service(self) -> None:
        now = time.monotonic()
        self._await("a message of every quiet client", lambda: self._quiet.is_served_since(now))

    def _await(self, what: str, condition: Callable[[], bool], seconds: float = WAIT_SECONDS) -> None:
        def checked() -> bool:
            self._check()
            return condition()

        await_that(what, checked, POLL_SECONDS, seconds)

    def _watch(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._check()
            time.sleep(POLL_SECONDS)

    def problems(self) -> list[str]:
        return self._system.problems() + self._quiet.problems[:3]

    def _check(self) -> None:
        if problems := self.problems():
            raise Failure(problems[0])
        if self._soak:
            self._soak.check()
        for tenant in self._tenants:
            tenant.check()
            tenant.port.value = self._system.port(tenant.route)


def has_alarms(arguments: argparse.Namespace) -> bool:
    return bool(arguments.volume or arguments.memory_alarm)


def shuffled(names: Sequence[str], seed: str) -> Iterator[str]:
    """Every name comes once before any comes again."""
    generator = random.Random(seed)
    while names:
        yield from generator.sample(names, len(names))


def mebibytes(text: str) -> int:
    found = re.fullmatch(r"(\d+)(MiB|GiB|)", text)
    if not found or (size := int(found[1]) << (10 if found[2] == "GiB" else 0)) < MIN_LIMIT_MIB:
        raise argparse.ArgumentTypeError(f"give at least {MIN_LIMIT_MIB}MiB, such as 256MiB or 1GiB")
    return size


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("give at least 1")
    return int(text)


def add_choice(parser: argparse.ArgumentParser, flag: str, what: str, names: Sequence[str], optional: bool) -> None:
    choices = ", ".join(names) + ("; or none" if optional else "")

    def parse(text: str) -> list[str]:
        chosen = [] if optional and text == "none" else text.split(",")
        if not set(chosen) <= set(names):
            raise argparse.ArgumentTypeError(f"choose from {choices}")
        return chosen

    parser.add_argument(flag, type=parse, default=names, metavar="NAME,...", help=f"{what}: {choices} (default: all)")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--limit", type=mebibytes, default=256, help="memory of each process (default: 256MiB)")
    parser.add_argument("--volume", type=mebibytes, help="volume of each broker, which is filled (default: none)")
    parser.add_argument("--memory-alarm", action="store_true", help="raise it in every second round; needs root")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30), help="of the rounds (default: random)")
    parser.add_argument("--seconds", type=positive, default=120, help="start no round after this time (default: 120)")
    parser.add_argument("--round-seconds", type=positive, help="load in a round (default: 20 for each 256 MiB)")
    parser.add_argument("--mix", type=positive, default=2, help="misbehaviours in a round (default: 2)")
    parser.add_argument("--max-p99-ms", type=float, default=math.inf, help="fail above this latency (default: never)")
    parser.add_argument("--soak", action="store_true", help="add a steady load, and look for leaks; needs --volume")
    add_choice(parser, "--only", "misbehaviours", list(MISBEHAVIOURS), optional=True)
    add_choice(parser, "--fillers", "tenants that fill a --volume", list(FILLERS), optional=False)
    add_choice(parser, "--routes", "routes of the misbehaving clients", ROUTES, optional=False)
    add_choice(parser, "--faults", "faults", FAULTS, optional=True)
    arguments = parser.parse_args()
    if arguments.soak:
        arguments.faults = SOAK_FAULTS if arguments.faults is FAULTS else arguments.faults
        if not arguments.volume or not set(arguments.faults) <= set(SOAK_FAULTS):
            parser.error(f"--soak needs --volume, and allows only the faults {', '.join(SOAK_FAULTS)}")
    arguments.round_seconds = arguments.round_seconds or arguments.limit * 20 // 256
    return arguments


def find_failures(home: Path, arguments: argparse.Namespace) -> list[str]:
    with contextlib.ExitStack() as stack:
        volume = arguments.volume and arguments.volume << 20
        system = System(stack, home, arguments.limit << 20, volume, arguments.memory_alarm)
        stack.callback(system.report)
        quiet = QuietTenant(system)
        stack.callback(quiet.report, has_latencies=not has_alarms(arguments))
        stack.callback(quiet.stop)
        run = Run(system, quiet, Soak(stack, system, arguments.seed) if arguments.soak else None, arguments)
        try:
            run.play()
        except FAILURES as error:
            # The first symptom may have an OOM kill as its cause.
            return list(dict.fromkeys([*run.problems(), str(error)]))
    return []


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"seed {arguments.seed}, {arguments.limit} MiB for each process", flush=True)
    home = Path(tempfile.mkdtemp(prefix="understudy-overload-"))
    try:
        failures = find_failures(home, arguments)
    except FAILURES as error:
        failures = [str(error)]
    finally:
        # The stores can take gigabytes.
        for name in BROKERS:
            shutil.rmtree(home / "brokers" / name, ignore_errors=True)
    if failures:
        replay = shlex.join(["e2e/overload/run", *sys.argv[1:], f"--seed={arguments.seed}"])
        print("", *(f"FAILED: {it}" for it in failures), f"logs: {home}", f"replay: {replay}", sep="\n")
        return 1
    shutil.rmtree(home)
    print("\noverload: passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
