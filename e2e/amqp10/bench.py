"""Measures confirmed and consumed persistent messages of 1 KiB in a quorum queue on three replicas.

The cases take turns, after a warm-up. Clients connect to the primary or the queue's leader. Both brokers have their
default settings, which also limit the credit of an AMQP 1.0 sender.
"""

import argparse
import os
import signal
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import brokers

WARM_UP_SECONDS = 2
# For connecting, and for the messages that are in flight at the end.
GRACE_SECONDS = 60


@dataclass(frozen=True)
class Sample:
    rate: float
    # CPU time per message. That of the brokers is the sum of all three.
    brokers_us: float
    client_us: float


@dataclass(frozen=True)
class Case:
    broker: str
    protocol: str
    address: str
    pids: list[int]
    samples: list[Sample] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.broker}, AMQP {self.protocol}"

    def measure(self, seconds: float, window: int) -> Sample:
        command = [os.environ["BENCH_CLIENT"], self.protocol, self.address, f"{seconds}s", str(window)]
        before = self._cpu_seconds()
        count, elapsed = map(float, subprocess.check_output(command, timeout=seconds + GRACE_SECONDS).split())
        costs = [(end - start) * 1e6 / count for start, end in zip(before, self._cpu_seconds(), strict=True)]
        return Sample(count / elapsed, *costs)

    def _cpu_seconds(self) -> tuple[float, float]:
        """Of the brokers, and of the clients that have exited."""
        rows = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self.pids]
        ticks, own = sum(int(row[11]) + int(row[12]) for row in rows), os.times()
        return ticks / os.sysconf("SC_CLK_TCK"), own.children_user + own.children_system


def print_medians(case: Case, samples: list[Sample]) -> None:
    print(
        f"  {case!s:<26} {median(it.rate for it in samples):>8,.0f} messages/s   CPU per message: brokers "
        f"{median(it.brokers_us for it in samples):6.1f} µs, client {median(it.client_us for it in samples):6.1f} µs",
        flush=True,
    )


def print_ratios(case: Case, other: Case, goal: float) -> None:
    pairs = list(zip(case.samples, other.samples, strict=True))
    rates, cost = [a.rate / b.rate for a, b in pairs], median(a.brokers_us / b.brokers_us for a, b in pairs)
    print(
        f"{case} / {other}: throughput {median(rates):.2f} ({min(rates):.2f} to {max(rates):.2f}; goal {goal}), "
        f"brokers' CPU per message {cost:.2f}"
    )


def compare(cases: list[Case], rounds: int, seconds: float, window: int) -> None:
    for case in cases:
        case.measure(WARM_UP_SECONDS, window)
    for number in range(rounds):
        print(f"round {number + 1}")
        first = number % len(cases)
        for case in cases[first:] + cases[:first]:
            case.samples.append(case.measure(seconds, window))
            print_medians(case, case.samples[-1:])
    print(f"medians of {rounds} rounds of {seconds:g} s, with a window of {window}, on {os.cpu_count()} CPUs")
    for case in cases:
        print_medians(case, case.samples)


def main() -> None:
    # Unwinds the stack, which stops the brokers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument("--rounds", type=int, default=6, help="measurements of each case (default: 6)")
    parser.add_argument("--seconds", type=float, default=7, help="length of a measurement (default: 7)")
    parser.add_argument(
        "--window", type=int, default=1000, help="limit of unconfirmed messages, and credit or prefetch (default: 1000)"
    )
    arguments = parser.parse_args()
    if arguments.rounds < 1 or not arguments.seconds >= 0.1 or not 2 <= arguments.window <= 65535:
        parser.error("--rounds must be at least 1, --seconds at least 0.1, and --window from 2 to 65535")
    ours = brokers.Understudy()
    with brokers.RabbitMq(nodes=brokers.REPLICAS) as peer, ours:
        ours.await_in_sync()
        epoch, primary = ours.epoch, ours.primary_address()
        cases = [Case(ours.title, protocol, primary, list(ours.pids.values())) for protocol in ("1.0", "0-9-1")]
        nodes = [line.split() for line in peer.script("status", GRACE_SECONDS).splitlines()]
        # A quorum queue's first leader is the node that declares it.
        cases.append(Case(peer.title, "1.0", nodes[0][0], [int(pid) for _, pid in nodes]))
        compare(cases, arguments.rounds, arguments.seconds, arguments.window)
        ours.await_in_sync()
        if ours.epoch != epoch or ours.complaints():
            sys.exit(f"the results are invalid: the primary has changed, or errors were logged: {ours.complaints()}")
        print_ratios(cases[0], cases[1], 0.7)
        print_ratios(cases[0], cases[2], 5)


if __name__ == "__main__":
    main()
