"""Installs and runs one ActiveMQ Artemis broker. Like those in brokers.py, it is a context manager."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import brokers

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("UNDERSTUDY_CACHE", Path.home() / ".cache/understudy"))
START_SECONDS = 120
# The log code of "Server is now active".
ACTIVE = "AMQ221007"


class Artemis:
    """Has the defaults of `artemis create`, the user guest with the password guest, and one port on loopback."""

    title = "Artemis"

    def __init__(
        self, port: int | None = None, options: Sequence[str] = ("--no-autotune",), ready: str = ACTIVE
    ) -> None:
        """`options` are for `artemis create`. A start waits for the log code `ready`."""
        self._port, self._options, self._ready = port or 0, options, ready

    def __enter__(self) -> "Artemis":
        with contextlib.ExitStack() as stack:
            self._home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="understudy-artemis-")))
            self._install()
            self._create_instance()
            self.start()
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        with self._cleanup:
            self.kill()

    def addresses(self) -> list[str]:
        return [f"127.0.0.1:{self._port}"]

    def read(self, path: str) -> str:
        """Returns a file of the instance, such as etc/broker.xml."""
        return (self._home / "instance" / path).read_text(errors="replace")

    def start(self) -> None:
        """Waits until the broker serves. After `kill`, it has the same port and data."""
        log = self._home / "output.log"
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                [self._home / "instance/bin/artemis", "run"], stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        deadline = time.monotonic() + START_SECONDS
        try:
            while self._ready not in (text := log.read_text(errors="replace")):
                if self._process.poll() is not None or time.monotonic() > deadline:
                    raise brokers.BrokerError(f"Artemis did not start:\n{text[-2000:]}")
                time.sleep(0.1)
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def _install(self) -> None:
        subprocess.run([HERE.parent / "transparent/install", HERE / "artemis-pom.xml", "artemis"], check=True)
        [archive] = (CACHE / "transparent/artemis").glob("*.tar.gz")
        subprocess.run(["tar", "-xf", archive, "-C", self._home, "--strip-components=1", "--exclude=*.war"], check=True)
        self.title = f"Artemis {archive.name.split('-')[2]}"

    def _create_instance(self) -> None:
        self._port = self._port or brokers.free_ports([0])  # type: ignore[no-untyped-call]
        options = ["--silent", "--user=guest", "--password=guest", "--require-login", "--no-web", *self._options]
        # The default acceptor serves every protocol. The others have fixed ports.
        options += ["--host=127.0.0.1", f"--default-port={self._port}"]
        options += [f"--no-{protocol}-acceptor" for protocol in ("amqp", "hornetq", "mqtt", "stomp")]
        command = [str(self._home / "bin/artemis"), "create", str(self._home / "instance"), *options]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=START_SECONDS)
