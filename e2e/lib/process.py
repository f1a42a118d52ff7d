"""A single process that logs to a file. It can be killed, and started again with the same arguments."""

import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

WAIT_SECONDS = 60


class Failure(Exception):
    pass


def await_that(
    what: str, condition: Callable[[], object], interval: float = 0.01, seconds: float = WAIT_SECONDS
) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"waited {seconds} s for {what}")
        time.sleep(interval)


class Process:
    def __init__(self, command: Sequence[str], log: Path, ready: str = "", **options: Any) -> None:
        """A start waits for the text `ready` in the log. `options` are those of Popen."""
        self._command, self._log, self._ready, self._options = command, log, ready, options
        self.start()

    def start(self) -> None:
        with self._log.open("ab") as log:
            offset = log.tell()
            self._process = subprocess.Popen(self._command, stderr=log, text=True, **self._options)
        try:
            self.await_that("a start", lambda: self._ready.encode() in self._log.read_bytes()[offset:])
        except BaseException:
            self.close()
            raise

    def await_that(self, what: str, condition: Callable[[], object]) -> None:
        await_that(f"{what} ({self._log.stem})", lambda: self._process.poll() is not None or condition(), 0.002)
        if self._process.returncode is not None:
            raise Failure(f"{self._log.stem} exited:\n{self._log.read_text(errors='replace')[-2000:]}")

    def send_signal(self, how: signal.Signals) -> None:
        self._process.send_signal(how)

    def exit_status(self, seconds: float) -> int:
        """Waits for the exit."""
        return self._process.wait(seconds)

    def kill(self) -> None:
        self._process.kill()
        if (status := self._process.wait()) != -signal.SIGKILL:
            raise Failure(f"{self._log.stem} had exited with status {status} before the kill")

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
