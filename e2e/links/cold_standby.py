"""Measures the takeover of the local pair in docs/shared-store.md, from a kill to the next confirm."""

import contextlib
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import brokers
from lib.process import Process
from traffic import Consumer, Publisher, account

KILLS = 10
FREEZE_SECONDS = 10


def measure(directory: Path, stack: contextlib.ExitStack) -> None:
    with brokers.Understudy() as local:
        shutil.copytree(Path(local.brokers_directory, "tls"), directory / "tls")
    port = brokers.free_ports(range(3))  # type: ignore[no-untyped-call]
    amqp, grpc, http = (f"127.0.0.1:{port + offset}" for offset in range(3))
    flags = f"""--wait-for-store --name pair-0 --cluster pair --replicas 1 --min-in-sync 1 --peers pair-0={grpc}
        --data-dir data --lease local:lease --tls-dir tls --open-guest
        --amqp-listen {amqp} --grpc-listen {grpc} --http-listen {http}"""

    def start(name: str) -> Process:
        command = [str(brokers.binary("understudy-broker")), *flags.split()]
        return stack.enter_context(contextlib.closing(Process(command, directory / f"{name}.log", cwd=directory)))

    active = start("first")
    uri = f"amqp://guest:guest@{amqp}/%2F"
    publisher = Publisher(uri, "", "jobs", declares=True)
    publisher.await_more()
    waiting = start("second")
    active.send_signal(signal.SIGSTOP)
    time.sleep(1)
    confirmed = len(publisher.confirmed)
    time.sleep(FREEZE_SECONDS)
    assert len(publisher.confirmed) == confirmed, "a second writer has confirmed messages"

    takeovers = []
    for _ in range(KILLS):
        began = time.monotonic()
        active.kill()
        # One confirm may have been on its way.
        publisher.await_more(2)
        takeovers.append(time.monotonic() - began)
        active, waiting = waiting, active
        waiting.start()
        publisher.await_more()
    consumer = Consumer(uri, "jobs", Counter())
    print(f"takeover: median {statistics.median(takeovers):.2f} s, maximum {max(takeovers):.2f} s, {KILLS} kills")
    print(account(publisher, consumer.received))
    consumer.stop()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    with tempfile.TemporaryDirectory(prefix="understudy-pair-") as directory, contextlib.ExitStack() as stack:
        measure(Path(directory), stack)


if __name__ == "__main__":
    main()
