"""PostgreSQL and the application. Each can be killed, and started again with the same port and data."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import Any

import brokers
from lib.process import WAIT_SECONDS, Failure, Process


class Database(Process):
    """PostgreSQL from the distribution's package, with a temporary data directory."""

    def __init__(self, logs: Path) -> None:
        self._binaries = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        self._data = tempfile.TemporaryDirectory(prefix="understudy-postgres-")
        data, port = self._data.name, brokers.free_ports([0])  # type: ignore[no-untyped-call]
        self.url = f"postgresql://127.0.0.1:{port}/postgres?user=test&sslmode=disable"
        options: dict[str, Any] = {"cwd": data}
        if os.geteuid() == 0:
            # PostgreSQL does not run as root.
            shutil.chown(data, "postgres")
            options |= {"user": "postgres", "group": pwd.getpwnam("postgres").pw_gid, "extra_groups": []}
        create = [f"{self._binaries}/initdb", "--no-sync", "--no-locale", "--auth=trust", "--username=test", data]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, timeout=WAIT_SECONDS, **options)
        command = [f"{self._binaries}/postgres", "-D", data, "--listen-addresses=127.0.0.1", f"--port={port}"]
        command += ["--unix-socket-directories=", "--max-connections=200", "--max-prepared-transactions=200"]
        # A killed process loses no write. With this, a restart does not sync every file.
        command += ["--fsync=off"]
        super().__init__(command, logs / "database.log", "ready to accept connections", **options)

    def query(self, sql: str) -> list[str]:
        command = [f"{self._binaries}/psql", "-XqAt", self.url, "--command", sql]
        return subprocess.check_output(command, text=True, timeout=WAIT_SECONDS).splitlines()

    def kill(self) -> None:
        """Kills all its processes. The postmaster is stopped first, so that it starts no others."""
        self._process.send_signal(signal.SIGSTOP)
        self.await_that("a stop", lambda: brokers.is_stopped(self._process.pid))
        children = subprocess.check_output(["pgrep", "--parent", str(self._process.pid)], text=True).split()
        for child in children:
            os.kill(int(child), signal.SIGKILL)
        states = [Path(f"/proc/{child}/status") for child in children]
        self.await_that("the backends' end", lambda: all("State:\tZ" in state.read_text() for state in states))
        super().kill()

    def close(self) -> None:
        # Unlike SIGKILL, this frees the shared memory.
        self._process.send_signal(signal.SIGQUIT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(brokers.STOP_SECONDS)
        super().close()
        self._data.cleanup()


class Application(Process):
    """Runs java/TransferApplication.java, which describes the commands."""

    def __init__(self, database: Database, directory: Path) -> None:
        self._directory = directory
        self._traces: list[list[str]] = []
        command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "TransferApplication", f"jdbc:{database.url}"]
        pipe = subprocess.PIPE
        super().__init__(command, directory / "manager.log", cwd=directory, stdin=pipe, stdout=pipe)

    def start(self) -> None:
        super().start()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def kill(self) -> None:
        super().kill()
        self._reader.join()
        for trace in self._traces:
            if "finished" not in trace:
                trace += ["killed", "finished"]

    def submit(self, uri: str, command: str, pause: str = "never") -> list[str]:
        """Starts a job, and returns the growing list of its steps."""
        self._traces.append([])
        print(len(self._traces) - 1, uri, pause, command, file=self._process.stdin, flush=True)
        return self._traces[-1]

    def await_step(self, trace: list[str], step: str) -> None:
        """Waits for a job's pause, or for "finished"."""
        self.await_that(step, lambda: step in trace or "finished" in trace)
        if trace[-1] != step:
            raise Failure(f"a job did not stop at {step}: {trace}")

    def run(self, uri: str, command: str) -> list[str]:
        trace = self.submit(uri, command)
        self.await_step(trace, "finished")
        require_success(trace)
        return trace[:-1]

    def resume(self) -> None:
        print("resume", file=self._process.stdin, flush=True)

    def finish(self) -> None:
        self.resume()
        for trace in self._traces:
            self.await_step(trace, "finished")

    def decisions(self) -> list[Path]:
        """The files in Narayana's log: one for each decision to commit that it has not carried out."""
        # A kill before a file's first write leaves it empty, and Narayana then ignores it.
        return [path for path in self._directory.glob("**/AtomicAction/*") if path.stat().st_size]

    def _read(self) -> None:
        assert self._process.stdout
        with (self._directory / "steps.log").open("a", buffering=1) as log:
            for line in self._process.stdout:
                log.write(line)
                job, step = line.split()
                self._traces[int(job)].append(step)


def require_success(trace: list[str]) -> None:
    failures = {step for step in trace if step.startswith("failed")}
    if not any(step.startswith("begin=") for step in trace):
        # A recovery can take a branch that it has just committed for an orphan. The answer is then XAER_NOTA.
        failures -= {"failed-broker-rollback(-4)", "failed-database-rollback(-4)"}
    if failures:
        raise Failure(f"a job should have seen no error: {trace}")
