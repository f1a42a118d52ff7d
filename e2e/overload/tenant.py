"""A misbehaving tenant: a process with one thread for each client. Clients reconnect until the process is killed."""

import multiprocessing
import os
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from connections import DISCONNECTS, REFUSALS, Endpoint
from lib.process import WAIT_SECONDS, Failure

# A client yields whenever it has added to the load.
Client = Callable[[Endpoint], Iterator[None]]
# Gets a channel for its declarations and the memory limit in MiB, and returns its clients.
Misbehaviour = Callable[[Any, int], list[Client]]

RECONNECT_SECONDS = 1
# Longer than any round: these clients wait for as long as they are blocked.
TIMEOUT_SECONDS = 86_400
# These errors mean that a client does not produce the load that it should, or that a broker has a defect.
UNEXPECTED = re.compile(r"closed: (40[34]|50[1-5]|54[01]) |amqp:(not-found|decode|invalid|unauthorized|.*framing)")
PROCESSES = multiprocessing.get_context("spawn")


class Tenant:
    def __init__(self, name: str, misbehaviour: Misbehaviour, route: str, port: int, limit_mib: int) -> None:
        """Returns after the declarations, which must succeed."""
        self.name, self.route = name, route
        self.port = PROCESSES.RawValue("i", port)
        self.steps, self.refusals = PROCESSES.RawValue("q"), PROCESSES.RawValue("q")
        pipe, other_end = PROCESSES.Pipe()
        process = PROCESSES.Process(target=self._run, args=(misbehaviour, limit_mib, other_end), daemon=True)
        process.start()
        self._pipe, self._process = pipe, process
        if not pipe.poll(WAIT_SECONDS):
            self.stop()
            raise Failure(f"{name} has not made its declarations in {WAIT_SECONDS} s")
        self.check()

    def start(self) -> None:
        self._pipe.send(None)

    def check(self) -> None:
        if not self._process.is_alive():
            raise Failure(f"the clients of {self.name} exited with status {self._process.exitcode}")
        if self._pipe.poll() and (error := self._pipe.recv()):
            raise Failure(f"a client of {self.name} failed:\n{error}")

    def stop(self) -> None:
        self._process.kill()
        self._process.join()

    def _run(self, misbehaviour: Misbehaviour, limit_mib: int, pipe: Any) -> None:
        lock = threading.Lock()

        def report(error: BaseException | None) -> None:
            with lock:
                pipe.send("".join(traceback.format_exception(error)))

        threading.excepthook = lambda thread: report(thread.exc_value)
        try:
            with Endpoint(self.port.value, self.name, WAIT_SECONDS).channel() as channel:
                clients = misbehaviour(channel, limit_mib)
                channel.connection.close()
            pipe.send(None)
            pipe.recv()
            # Real clients would not take their CPU time from the brokers.
            os.nice(5)
            # Each thread that waits for the interpreter wakes at this interval, and thousands would occupy a core.
            sys.setswitchinterval(1)
            for client in clients:
                threading.Thread(target=self._repeat, args=(client,), daemon=True).start()
        except Exception as error:
            report(error)
        # This returns if the test dies.
        pipe.poll(None)

    def _repeat(self, client: Client) -> None:
        while True:
            try:
                for _ in client(Endpoint(self.port.value, self.name, TIMEOUT_SECONDS)):
                    self.steps.value += 1
            except REFUSALS as error:
                if UNEXPECTED.search(str(error)):
                    raise
                self.refusals.value += 1
            except DISCONNECTS:
                pass
            time.sleep(RECONNECT_SECONDS)
