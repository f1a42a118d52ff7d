"""Runs pika, amqplib and Qpid JMS against a port on 127.0.0.1 while a cluster test disturbs the brokers.

For each line of input, it waits until every workload has made progress, and prints `ok` with the longest pause. At the
end of the input it checks the ledgers. If a client fails, it prints `disconnected` and exits with 1.
"""

import contextlib
import sys
import tempfile
from pathlib import Path

from program import Client
from workloads import TIMEOUT_SECONDS, RunError, Workloads, print_ledgers


def attend(clients: list[Client]) -> list[str]:
    """Returns the problems found."""
    workloads = Workloads(clients)
    try:
        for _ in sys.stdin:
            workloads.await_progress()
            print(f"ok, longest pause {workloads.take_longest_pause() * 1000:.0f} ms", flush=True)
        workloads.drain()
    except RunError as error:
        errors = list(filter(None, map(Client.error, clients)))
        print("disconnected" if errors else error, flush=True)
        return errors or [str(error)]
    for client in clients:
        client.close(TIMEOUT_SECONDS)
    with contextlib.redirect_stdout(sys.stderr):
        return [*filter(None, map(Client.error, clients)), *print_ledgers(clients)]


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        clients: list[Client] = []
        for name in ("pika", "amqplib", "qpid-jms"):
            clients.append(Client(name, int(sys.argv[1]), Path(directory)))
            stack.callback(clients[-1].kill)
        sys.exit("\n".join(attend(clients)) or 0)


if __name__ == "__main__":
    main()
