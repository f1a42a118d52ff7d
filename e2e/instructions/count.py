"""Counts the user-space instructions that three brokers execute per confirmed and consumed message.

The brokers run under Callgrind. The client sends one batch in one write and waits for all of its confirms and
deliveries. What idle brokers execute in the same time is subtracted, so the count depends little on the speed of the
machine or its disk. It fails if a count exceeds its budget.

Only the core and journal threads count. They do all the work for a message, while the others' periodic work is several
times as much under Callgrind, and varies. Each count is the lowest of several samples.
"""

import argparse
import os
import platform
import shlex
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from behaviours import amqp
from brokers import Understudy

# That module has no type annotations.
wire: Any = amqp

TIMEOUT_SECONDS = 600
IDLE_SECONDS = 0.5
SAMPLES = 6
# The budgets are for this architecture.
MACHINE = "x86_64"
BROKER_ARGUMENTS = ["--io-threads=0"]
# A function of each thread that counts.
COUNTED_THREADS = ("CoreThread::spawn", "Journal::append")

# Callgrind slows the brokers about fifty times, which must not cause a failover. The supervisor passes the timeouts.
WRAPPER = """#!/bin/sh
previous=
for argument; do
  shift
  case $previous in --backup-timeout-ms | --lease-duration-ms | --stall-timeout-ms) argument=30000 ;; esac
  set -- "$@" "$argument"
  previous=$argument
done
exec {command} "$@"
"""


@dataclass(frozen=True)
class Workload:
    name: str
    body_bytes: int
    batch: int
    # In each sample.
    batches: int
    # Instructions per message on all brokers together: about 15 % more than the count.
    budget: int


WORKLOADS = [
    Workload("1 KiB, batches of 50", 1024, 50, 20, 52_000),
    Workload("32 B, batches of 400", 32, 400, 5, 26_500),
    Workload("1 KiB, one at a time", 1024, 1, 100, 225_000),
]


class Counter:
    """Runs each broker under Callgrind, and reads its counts."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.dumps = directory, 0
        self.taken_at = time.monotonic()
        self.wrapper = directory / "understudy-broker"
        broker = Path(os.environ["BIN_DIR"]).resolve() / "understudy-broker"
        options = ["--quiet", "--tool=callgrind", "--separate-threads=yes", f"--callgrind-out-file={directory}/%p"]
        command = ["valgrind", *options, str(broker)]
        self.wrapper.write_text(WRAPPER.format(command=shlex.join(command)))
        self.wrapper.chmod(0o755)

    def take(self, pids: dict[str, int]) -> tuple[dict[str, int], float]:
        """Each broker's instructions since the last call, and the seconds since then."""
        self.dumps += 1
        for pid in pids.values():
            subprocess.run(["vgdb", f"--pid={pid}", "dump"], check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
        before, self.taken_at = self.taken_at, time.monotonic()
        return {name: self.total(pid) for name, pid in pids.items()}, self.taken_at - before

    def total(self, pid: int) -> int:
        """The instructions of a broker's counted threads in the last dump."""
        dumps = [path.read_text() for path in self.directory.glob(f"{pid}.{self.dumps}-*")]
        if not any(COUNTED_THREADS[0] in dump for dump in dumps):
            sys.exit(f"no thread of broker {pid} runs {COUNTED_THREADS[0]}; update COUNTED_THREADS")
        counted = (dump for dump in dumps if any(function in dump for function in COUNTED_THREADS))
        return sum(int(dump.rsplit("\ntotals:", 1)[1].split()[0]) for dump in counted)


def exchange(channel: Any, workload: Workload, batches: int) -> None:
    """Publishes, consumes and acknowledges the batches."""
    publish = wire.encode_method("basic.publish", exchange="", routing_key="work", mandatory=False, immediate=False)
    message = b"".join(
        [
            wire.frame(wire.METHOD, channel.number, publish),
            wire.frame(wire.HEADER, channel.number, wire.encode_header(workload.body_bytes, {"delivery_mode": 2})),
            wire.frame(wire.BODY, channel.number, b"." * workload.body_bytes),
        ]
    )
    acks = b""
    for _ in range(batches):
        channel.connection.send_raw(acks + message * workload.batch)
        tags = [channel.expect("basic.deliver").delivery_tag for _ in range(workload.batch)]
        # With one publisher and one consumer on a channel, a delivery tag is also the publish's number.
        while channel.expect("basic.ack").delivery_tag < tags[-1]:
            pass
        methods = (wire.encode_method("basic.ack", delivery_tag=tag, multiple=False) for tag in tags)
        acks = b"".join(wire.frame(wire.METHOD, channel.number, method) for method in methods)
    channel.connection.send_raw(acks)


def idle_rates(cluster: Understudy, counter: Counter) -> dict[str, float]:
    """Each broker's instructions per second without clients."""
    counter.take(cluster.pids)
    samples = []
    for _ in range(SAMPLES):
        time.sleep(IDLE_SECONDS)
        samples.append(counter.take(cluster.pids))
    return {name: min(counts[name] / seconds for counts, seconds in samples) for name in cluster.pids}


def measure(cluster: Understudy, counter: Counter, workload: Workload, idle: dict[str, float]) -> tuple[int, int]:
    """The instructions per message on the primary, and on both backups together."""
    connection = wire.Connection(cluster.primary_port(), time.monotonic() + TIMEOUT_SECONDS)
    channel = connection.channel()
    channel.call("queue.declare", queue="work", durable=True)
    channel.call("confirm.select")
    channel.call("basic.consume", queue="work")
    exchange(channel, workload, 2)
    counter.take(cluster.pids)
    samples = []
    for _ in range(SAMPLES):
        exchange(channel, workload, workload.batches)
        busy, seconds = counter.take(cluster.pids)
        samples.append({name: busy[name] - round(idle[name] * seconds) for name in busy})
    counts = min(samples, key=lambda sample: sum(sample.values()))
    connection.close()
    primary, messages = counts.pop(cluster.primary), workload.batch * workload.batches
    return primary // messages, sum(counts.values()) // messages


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    exceeded = []
    with tempfile.TemporaryDirectory(prefix="understudy-instructions-") as directory:
        counter = Counter(Path(directory))
        # With all replicas required, none that Callgrind has stalled leaves the in-sync set.
        arguments = ["--min-in-sync=3", f"--broker-bin={counter.wrapper}"]
        arguments += [f"--broker-arg={it}" for it in BROKER_ARGUMENTS]
        with Understudy(arguments) as cluster:
            print(f"{'instructions per message':24} {'primary':>9} {'backups':>9} {'total':>9} {'budget':>9}")
            idle = idle_rates(cluster, counter)
            for workload in WORKLOADS:
                primary, backups = measure(cluster, counter, workload, idle)
                print(f"{workload.name:24} {primary:9,} {backups:9,} {primary + backups:9,} {workload.budget:9,}")
                if primary + backups > workload.budget:
                    exceeded.append(workload.name)
    if platform.machine() != MACHINE:
        print(f"the budgets apply only to {MACHINE}")
    elif exceeded:
        sys.exit(f"over budget: {'; '.join(exceeded)}. Remove the new cost, or raise the budget and explain why")


if __name__ == "__main__":
    main()
