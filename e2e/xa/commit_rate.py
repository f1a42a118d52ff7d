"""Compares two-phase commits per second on two Understudy replicas and on a replicated pair of Artemis.

Each client has its own connection to the primary, and its own queue. A transaction receives one persistent message of
1 KiB, sends one, and is prepared and committed, without a transaction manager. Needs an idle machine.
"""

import argparse
import contextlib
import os
import re
import select
import signal
import subprocess
import sys
from statistics import median

import brokers
from amqp10.artemis import Artemis

CLIENTS = (1, 50)
# For connecting, and for the transactions that are running at the end.
GRACE_SECONDS = 60
# The log code of "Backup server is synchronized with primary server".
SYNCHRONIZED = "AMQ221024"


class Side:
    """A JVM with java/CommitRate.java, which stays warm between measurements."""

    def __init__(self, stack: contextlib.ExitStack, title: str, uri: str) -> None:
        self.title = title
        command = ["java", "-XX:+UseSerialGC", "-Dslf4j.internal.verbosity=ERROR", "CommitRate", uri]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.enter_context(self._process)
        stack.callback(self._process.kill)

    def measure(self, label: str, clients: int, seconds: float) -> float:
        print(clients, round(seconds * 1000), file=self._process.stdin, flush=True)
        assert self._process.stdout
        readable, _, _ = select.select([self._process.stdout], [], [], seconds + GRACE_SECONDS)
        if not readable or not (line := self._process.stdout.readline()):
            sys.exit(f"the clients of {self.title} have failed or hung")
        commits, elapsed, cpu = map(float, line.split())
        rate, cost = commits / elapsed, cpu * 1e6 / commits
        print(
            f"{label:<9}{self.title:<15}{clients:>3} clients{rate:>8,.0f} commits/s, clients' CPU {cost:>6,.0f} µs each"
        )
        return rate


def start_pair(stack: contextlib.ExitStack, extra: list[str]) -> list[Artemis]:
    """`artemis create` tunes each journal to the disk. The static list replaces discovery by multicast."""
    port = brokers.free_ports([0, 1])  # type: ignore[no-untyped-call]
    options = ["--replicated", "--clustered", "--cluster-user=pair", "--cluster-password=pair", *extra]
    peer = "--static-cluster=tcp://127.0.0.1:{}".format
    primary = stack.enter_context(Artemis(port, [*options, peer(port + 1)]))
    backup = stack.enter_context(Artemis(port + 1, [*options, peer(port), "--backup"], SYNCHRONIZED))
    settings = re.findall(r"<(journal-(?:type|datasync|buffer-timeout))>(\w+)", primary.read("etc/broker.xml"))
    print(f"{primary.title}:", ", ".join(map(" ".join, settings)))
    return [primary, backup]


def warnings_of(pair: list[Artemis]) -> set[str]:
    return {line for it in pair for line in re.findall(r".* (?:WARN|ERROR) .*", it.read("log/artemis.log"))}


def compare(sides: list[Side], options: argparse.Namespace) -> list[str]:
    rates: dict[tuple[Side, int], list[float]] = {(side, clients): [] for clients in CLIENTS for side in sides}
    for side in sides:
        # With many clients, the JIT compilers would get little CPU time.
        side.measure("warm-up", 4, options.warm_up * 0.8)
        side.measure("warm-up", max(CLIENTS), options.warm_up * 0.2)
    for number in range(options.rounds):
        for side, clients in reversed(rates) if number % 2 else rates:
            rates[side, clients].append(side.measure(f"round {number + 1}", clients, options.seconds))
    summary = [f"medians of {options.rounds} rounds of {options.seconds:g} s on {os.cpu_count()} CPUs, in commits/s"]
    for clients in CLIENTS:
        ratios = [ours / theirs for ours, theirs in zip(*(rates[side, clients] for side in sides), strict=True)]
        medians = ", ".join(f"{side.title} {median(rates[side, clients]):,.0f}" for side in sides)
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        summary.append(f"{clients:>3} clients: {medians}, ratio {median(ratios):.2f} ({spread}; goal 2)")
    return summary


def main() -> None:
    # Unwinds the stack, which stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    parser = argparse.ArgumentParser(prog="run bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=6, help="measurements of each case (default: 6)")
    parser.add_argument("--seconds", type=float, default=3, help="length of a measurement (default: 3)")
    parser.add_argument("--warm-up", type=float, default=30, help="seconds for each broker (default: 30)")
    parser.add_argument("--artemis", action="append", default=[], help="an option of `artemis create`: --artemis=--nio")
    options = parser.parse_args()
    if not all(value >= 1 for value in (options.rounds, options.seconds, options.warm_up)):
        parser.error("--rounds, --seconds and --warm-up must be at least 1")
    ours = brokers.Understudy(replicas=2)
    with ours, contextlib.ExitStack() as stack:
        pair = start_pair(stack, options.artemis)
        ours.await_in_sync()
        epoch, primary = ours.epoch, ours.primary_address()
        earlier = warnings_of(pair)
        uris = {ours.title: f"amqp://{primary}", pair[0].title: f"tcp://{pair[0].addresses()[0]}"}
        summary = compare([Side(stack, title, uri) for title, uri in uris.items()], options)
        ours.await_in_sync()
        # Artemis warns and continues alone if it loses its backup.
        if (logged := [*ours.complaints(), *warnings_of(pair) - earlier]) or ours.epoch != epoch:
            sys.exit(f"the results are invalid: the primary has changed, or problems were logged: {logged}")
        print("\n".join(summary))


if __name__ == "__main__":
    main()
