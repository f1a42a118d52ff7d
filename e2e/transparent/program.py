"""Runs one client program and enters its reports into ledgers.

Each program in clients/ takes a port on 127.0.0.1 and runs these workloads, or those that `WORKLOADS` lists for it:

- stream: publishes with confirms; consumes with a prefetch limit and manual acknowledgements. Every hundredth body is
  larger than a frame.
- rpc: calls a server, with an exclusive, server-named reply queue.
- direct-rpc: the same with direct reply-to and a no-ack consumer.
- tx: five messages circulate in a queue. A transaction acknowledges message N, publishes N + 5 to the same queue and N
  to an output queue. Every fourth transaction is first tried with -N and rolled back.

It prints `WORKLOAD STAGE NUMBER REDELIVERED` for each step, with the stages of ledger.py and `true` or `false`. After a
line on standard input, it starts no new messages and prints `WORKLOAD stopped 0 false` for each workload. At the end of
its input it closes its connections and exits with 0. On any error it exits with another status; it never reconnects.
"""

import contextlib
import os
import subprocess
import threading
import time
from pathlib import Path

from ledger import STAGES, Ledger

CACHE = Path(os.environ["UNDERSTUDY_CACHE"])
SOURCES = Path(__file__).parent / "clients"
COMMANDS = {
    "pika": [f"{CACHE}/clients/python/bin/python", f"{SOURCES}/pika_client.py"],
    "amqplib": ["node", f"{SOURCES}/amqplib.js"],
    "amqp091-go": [f"{CACHE}/transparent/amqp091-go"],
    "java": ["java", "-classpath", f"{CACHE}/transparent/classes:{CACHE}/transparent/lib/*", "JavaClient"],
    "qpid-jms": ["java", "-classpath", f"{CACHE}/transparent/classes:{CACHE}/transparent/jms/*", "JmsClient"],
    "proton": ["/usr/bin/python3", f"{SOURCES}/proton_client.py"],
    "rhea": ["node", f"{SOURCES}/rhea_client.js"],
    "go-amqp": [f"{CACHE}/transparent/go-amqp"],
}
# The AMQP 1.0 clients, which e2e/amqp10/run builds.
WORKLOADS = {
    "qpid-jms": ("stream", "rpc", "tx"),
    "proton": ("stream", "rpc"),
    "rhea": ("stream", "rpc"),
    "go-amqp": ("stream", "rpc"),
}


class Client:
    """Hold `lock` while reading `ledgers`."""

    def __init__(self, name: str, port: int, directory: Path) -> None:
        self.name = name
        self.lock = threading.Lock()
        self.ledgers = {workload: Ledger(workload) for workload in WORKLOADS.get(name, STAGES)}
        self.rollbacks = 0
        self._stopped: set[str] = set()
        self._closing = False
        self._bad_line: str | None = None
        self._log = directory / f"{name}.log"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [*COMMANDS[name], str(port)],
                env={**os.environ, "NODE_PATH": f"{CACHE}/clients/node/node_modules"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def stop_producing(self) -> None:
        assert self._process.stdin
        # `error` reports a program that has exited.
        with contextlib.suppress(BrokenPipeError):
            os.write(self._process.stdin.fileno(), b"stop\n")

    def is_drained(self, workload: str) -> bool:
        return workload in self._stopped and self.ledgers[workload].is_balanced()

    def close(self, timeout: float) -> None:
        """Lets the program close its connections, and kills it if that takes longer than `timeout` seconds."""
        assert self._process.stdin
        self._closing = self._process.poll() is None
        self._process.stdin.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(timeout)
        self.kill()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join()

    def error(self) -> str | None:
        if self._bad_line is not None:
            return f"{self.name} printed an invalid line: {self._bad_line!r}"
        status = self._process.poll()
        if status is None or (status == 0 and self._closing):
            return None
        return f"{self.name} exited with status {status}:\n{self._log.read_text(errors='replace')[-1500:].rstrip()}"

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            now = time.monotonic()
            try:
                workload, stage, number, redelivered = line.split()
                with self.lock:
                    self._record(workload, stage, int(number), {"true": True, "false": False}[redelivered], now)
            except (KeyError, ValueError):
                self._bad_line = line

    def _record(self, workload: str, stage: str, number: int, redelivered: bool, now: float) -> None:
        if stage == "stopped":
            self._stopped.add(workload)
        elif stage == "rolled-back":
            self.rollbacks += 1
        else:
            self.ledgers[workload].record(stage, number, redelivered, now)
