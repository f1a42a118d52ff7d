"""Measures the takeover of the local pair in docs/shared-store.md, from a kill to the next confirm."""

import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import brokers
from traffic import Consumer, Publisher, account

KILLS = 10
FREEZE_SECONDS = 10


def measure(directory: Path, processes: list[subprocess.Popen[bytes]]) -> None:
    with brokers.Understudy(lambda _, all_: all_[0]) as local:
        shutil.copytree(Path(local.brokers_directory, "tls"), directory / "tls")
    port = brokers.free_ports(range(3))  # type: ignore[no-untyped-call]
    amqp, grpc, http = (f"127.0.0.1:{port + offset}" for offset in range(3))
    flags = f"""--wait-for-store --name pair-0 --cluster pair --replicas 1 --min-in-sync 1 --peers pair-0={grpc}
        --data-dir data --lease local:lease --tls-dir tls --open-guest
        --amqp-listen {amqp} --grpc-listen {grpc} --http-listen {http}"""

    def start() -> None:
        command = [os.path.join(os.environ["BIN_DIR"], "understudy-broker"), *flags.split()]
        processes.append(subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    start()
    uri = f"amqp://guest:guest@{amqp}/%2F"
    publisher = Publisher(uri, "", "jobs", declares=True)
    publisher.await_more()
    start()
    processes[0].send_signal(signal.SIGSTOP)
    time.sleep(1)
    confirmed = len(publisher.confirmed)
    time.sleep(FREEZE_SECONDS)
    assert len(publisher.confirmed) == confirmed, "a second writer has confirmed messages"

    takeovers = []
    for _ in range(KILLS):
        began = time.monotonic()
        processes[-2].kill()
        processes[-2].wait()
        # One confirm may have been on its way.
        publisher.await_more(2)
        takeovers.append(time.monotonic() - began)
        start()
        publisher.await_more()
    consumer = Consumer(uri, "jobs", Counter())
    print(f"takeover: median {statistics.median(takeovers):.2f} s, maximum {max(takeovers):.2f} s, {KILLS} kills")
    print(account(publisher, consumer.received))
    consumer.stop()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped by SIGTERM"))
    processes: list[subprocess.Popen[bytes]] = []
    with tempfile.TemporaryDirectory(prefix="understudy-pair-") as directory:
        try:
            measure(Path(directory), processes)
        finally:
            for process in reversed(processes):
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()
