"""Waits for the workloads of running client programs, and reports their ledgers."""

import time
from collections.abc import Callable

from ledger import DEFECTS
from program import Client

# Far above any failover, and below the heartbeat timeouts, so that a stall is reported as a stall.
TIMEOUT_SECONDS = 30
POLL_SECONDS = 0.02


class RunError(Exception):
    pass


class Workloads:
    def __init__(self, clients: list[Client]) -> None:
        self._clients = clients

    def drain(self) -> None:
        for client in self._clients:
            client.stop_producing()
        self._await("did not complete its messages", Client.is_drained)

    def await_progress(self) -> None:
        """Waits until every workload has completed a message beyond those that it has started so far."""
        started = {}
        for client in self._clients:
            with client.lock:
                started[client] = {workload: ledger.started() for workload, ledger in client.ledgers.items()}
        self._await("made no progress", lambda client, name: client.ledgers[name].completed() > started[client][name])

    def _await(self, complaint: str, condition: Callable[[Client, str], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            waiting = []
            for client in self._clients:
                if client.error():
                    raise RunError("a client failed")
                with client.lock:
                    waiting += [f"{client.name} {name}" for name in client.ledgers if not condition(client, name)]
            if not waiting:
                return
            if time.monotonic() > deadline:
                raise RunError(f"{complaint} in {TIMEOUT_SECONDS} s: {', '.join(waiting)}")
            time.sleep(POLL_SECONDS)

    def take_longest_pause(self) -> float:
        pauses = []
        for client in self._clients:
            with client.lock:
                pauses += [ledger.take_longest_pause() for ledger in client.ledgers.values()]
        return max(pauses)


def print_ledgers(clients: list[Client]) -> list[str]:
    """Prints the counts and returns the defects. The clients must have exited."""
    problems = []
    print(f"\n{'client':<11} {'workload':<11} {'completed':>9} " + " ".join(DEFECTS))
    for client in clients:
        for workload, ledger in client.ledgers.items():
            defects = ledger.defects()
            counts = " ".join(f"{defects[kind]:>{len(kind)}}" for kind in DEFECTS)
            note = f"  ({client.rollbacks} rollbacks)" if workload == "tx" else ""
            print(f"{client.name:<11} {workload:<11} {ledger.completed():>9} {counts}{note}")
            problems += [f"{client.name} {workload}: {example}" for example in ledger.examples()]
    return problems
