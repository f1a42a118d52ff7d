"""Injects faults into the primary while client programs run through the gateway, and reports what the clients saw.

Faults do not overlap: the next one starts after all brokers are in sync and every workload has made progress.
"""

import argparse
import contextlib
import random
import shutil
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path

import brokers
from program import COMMANDS, WORKLOADS, Client
from workloads import POLL_SECONDS, TIMEOUT_SECONDS, RunError, Workloads, print_ledgers

FAULTS = ("kill", "freeze", "switchover")
# The longest random delay before a fault, and before a frozen broker continues.
MAX_DELAY_SECONDS = 0.5


class Run:
    def __init__(self, cluster: brokers.Understudy, clients: list[Client], seed: int) -> None:
        self._cluster = cluster
        self._clients = clients
        self._workloads = Workloads(clients)
        self._random = random.Random(seed)
        self._pauses: dict[str, list[float]] = {fault: [] for fault in FAULTS}

    def inject_faults(self, count: int) -> None:
        self._cluster.await_in_sync()
        self._workloads.await_progress()
        # Shuffled rounds, so that a short run has every kind.
        schedule = [fault for _ in range(count) for fault in self._random.sample(FAULTS, len(FAULTS))][:count]
        for number, fault in enumerate(schedule, 1):
            time.sleep(self._random.uniform(0, MAX_DELAY_SECONDS))
            print(f"{number}/{count} {fault} of {self._cluster.primary}", flush=True)
            self._workloads.take_longest_pause()
            self._inject(fault)
            self._cluster.await_in_sync()
            self._workloads.await_progress()
            self._pauses[fault].append(self._workloads.take_longest_pause())

    def check_queues(self) -> None:
        """A lost acknowledgement leaves its message behind, and a session that did not end leaves its reply queue."""
        expected = {
            # One for each workload, and one more for the circulating messages.
            "understudy_queues": sum(len(client.ledgers) + ("tx" in client.ledgers) for client in self._clients),
            "understudy_messages_ready": 0,
            "understudy_messages_unacknowledged": 0,
        }
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            metrics = self._cluster.primary_metrics()
            found = {name: metrics.get(name) for name in expected}
            if found == expected:
                return
            if time.monotonic() > deadline:
                raise RunError(f"after the clients closed, the primary reports {found}, not {expected}")
            time.sleep(POLL_SECONDS)

    def print_pauses(self) -> None:
        print(f"\n{'fault':<11} {'count':>5} {'median pause':>13} {'longest pause':>14}")
        for fault, pauses in self._pauses.items():
            if pauses:
                median, longest = statistics.median(pauses) * 1000, max(pauses) * 1000
                print(f"{fault:<11} {len(pauses):>5} {median:>10.0f} ms {longest:>11.0f} ms")
        print("A fault's pause is the longest gap between two completed messages in any workload.")

    def _inject(self, fault: str) -> None:
        epoch = self._cluster.epoch
        if fault == "kill":
            self._cluster.kill_primary()
        elif fault == "switchover":
            self._cluster.switch_over()
        else:
            self._freeze(epoch)
        self._cluster.await_epoch_after(epoch)

    def _freeze(self, epoch: int) -> None:
        with self._cluster.frozen(self._cluster.primary):
            self._cluster.await_epoch_after(epoch)
            # Usually the clients must recover while the old primary is frozen. Otherwise it wakes during their resume.
            if self._random.random() < 0.75:
                self._workloads.await_progress()
                time.sleep(self._random.uniform(0, MAX_DELAY_SECONDS))


def play(cluster: brokers.Understudy, arguments: argparse.Namespace) -> list[str]:
    """Returns the problems found."""
    directory = cluster.home
    port, description = cluster.address("")
    print(f"seed {arguments.seed}; clients connect to 127.0.0.1:{port} ({description})", flush=True)
    problems, clients = [], []
    with contextlib.ExitStack() as stack:
        of_protocol = [name for name in COMMANDS if (name in WORKLOADS) == arguments.amqp10]
        for name in dict.fromkeys(arguments.client or of_protocol):
            clients.append(Client(name, port, directory))
            stack.callback(clients[-1].kill)
        run = Run(cluster, clients, arguments.seed)
        try:
            run.inject_faults(arguments.faults)
            Workloads(clients).drain()
            for client in clients:
                client.close(TIMEOUT_SECONDS)
            run.check_queues()
        except (RunError, brokers.BrokerError) as error:
            problems.append(f"{error}\n(the run ended early, so messages in flight count as lost)")
        errors = list(filter(None, map(Client.error, clients)))
    problems += errors + print_ledgers(clients) + cluster.complaints()
    run.print_pauses()
    print(f"\n{len(errors)} client errors")
    if problems:
        kept = Path(tempfile.mkdtemp(prefix="understudy-transparent-"))
        for log in [*directory.glob("*.log"), *directory.glob("*/*.log")]:
            shutil.copy(log, kept)
        print(f"the logs are in {kept}")
    return problems


def main() -> None:
    # Unwinds the stack, which stops the brokers and the clients.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended by SIGTERM"))
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("--faults", type=int, default=12, help="number of faults (default: 12)")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="seed of the fault schedule")
    parser.add_argument("--client", action="append", choices=COMMANDS, help="run only this client; repeatable")
    parser.add_argument("--amqp10", action="store_true", help="run the AMQP 1.0 clients; use `make amqp10`")
    parser.add_argument("--direct", action="store_true", help="connect to a broker, not the gateway; the run must fail")
    arguments = parser.parse_args()
    if arguments.faults < 1:
        parser.error("--faults must be at least 1")
    try:
        with brokers.Understudy(gateway=not arguments.direct) as cluster:
            problems = play(cluster, arguments)
    except brokers.BrokerError as error:
        sys.exit(str(error))
    for problem in problems:
        print(f"FAILED {problem}")
    print("failed" if problems else f"passed: {arguments.faults} faults")
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
