"""The launcher of all Python suites: `understudy dev`, a separate gateway, and RabbitMQ as the oracle.

Both brokers are context managers. They use free ports on loopback and a temporary directory, and leave no process behind.
"""

import contextlib
import json
import os
import queue
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self

from lib.process import Process

HERE = os.path.dirname(os.path.abspath(__file__))
RABBITMQ_CLUSTER = os.path.join(HERE, "..", "bench", "rabbitmq-cluster")

REPLICAS = 3
START_SECONDS = 60
RABBITMQ_START_SECONDS = 300
# For a change by the command line; RabbitMQ's starts a virtual machine.
ADMINISTRATION_SECONDS = 30
# What a process gets from SIGTERM to SIGKILL.
STOP_SECONDS = 15
# The script uses ports after the first one: for the nodes' own traffic, and for epmd.
RABBITMQ_PORTS = (0, 10, 20)
FIRST_SET = "set-0"
# The commands that take one set's directory instead of the group's.
SET_COMMANDS = ("status", "switchover")


class BrokerError(Exception):
    pass


class Understudy:
    """A cluster or a group under one `understudy dev`, the supervisor, which gets `arguments`.

    In a group, the methods that speak of "the primary" act on one set, the *focus*. With one set, this is an ordinary
    cluster, unless its directory or backup holds a group.

    A suite gets the address of the broker that `choose` picks, or with `gateway` the gateway's. `first_port` fixes the
    port of the gateway, or else of the first broker. With `kill_every`, the primary is killed at that interval in seconds.
    The files in `home` outlive the processes.
    """

    name = "ours"
    title = "Understudy"
    # The limit of a wait for a report, in seconds.
    timeout: float = ADMINISTRATION_SECONDS

    def __init__(
        self,
        arguments: Sequence[str] = (),
        *,
        replicas: int = REPLICAS,
        sets: int = 1,
        gateway: bool = False,
        choose: Callable[[str, list[Any]], Any] = lambda _, brokers: brokers[0],
        first_port: int = 0,
        management_port: int = 0,
        kill_every: float | None = None,
        home: Path | None = None,
    ) -> None:
        self.arguments = [f"--replicas={replicas}", f"--management-port={management_port}", *arguments]
        self.arguments += ["--amqp-port=0", f"--gateway-port={first_port}"] if gateway else [f"--amqp-port={first_port}"]
        self.arguments += [f"--sets={sets}"] if sets > 1 else []
        self.replicas, self.sets, self.gateway, self.choose = replicas, sets, gateway, choose
        self.kill_every, self.kills, self.killer, self.killer_error = kill_every, 0, None, None
        self.leaving = threading.Event()
        # Administration commands bypass the gateway, so they must not overlap a periodic kill.
        self.steady = threading.RLock()
        self.brokers: list[dict[str, Any]] = []
        self.pids: dict[str, int] = {}
        self.focus, self.primary, self.epoch = FIRST_SET, "", 0
        self.gateway_address = self.management_address = ""
        # The latest event of each kind that the supervisor has printed about the focus.
        self.reports: dict[str, dict[str, Any]] = {}
        self._set_reports: dict[str, dict[str, dict[str, Any]]] = {}
        self._set_of: dict[str, str] = {}
        self._frozen: dict[str, int] = {}
        self._lasting_home = home

    def __enter__(self) -> Self:
        self.launch()
        try:
            self.await_ready()
        except BaseException:
            self.__exit__()
            raise
        if self.kill_every:
            self.killer = threading.Thread(target=self.kill_periodically, daemon=True)
            self.killer.start()
        return self

    def launch(self) -> None:
        """Starts the supervisor without waiting for it."""
        self.home = self._lasting_home or Path(tempfile.mkdtemp(prefix="understudy-suite-"))
        self.brokers_directory, self.log = str(self.home / "brokers"), self.home / "supervisor.log"
        self.prepare_home()
        with self.log.open("ab") as log:
            command = [binary("understudy"), "dev", "--json", "--dir", self.brokers_directory, *self.arguments]
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, start_new_session=True)
        self._inbox = lines_of(self._process)

    def prepare_home(self) -> None:
        """A subclass may add files for the supervisor to find."""
        self.home.mkdir(exist_ok=True)

    def await_ready(self) -> None:
        self.await_report("that it is ready", lambda: bool(self.brokers), START_SECONDS)

    def await_epoch_after(self, epoch: int) -> None:
        self.await_report(f"a primary after epoch {epoch}", lambda: self.epoch > epoch)

    def await_report(self, what: str, has_come: Callable[[], bool], seconds: float | None = None) -> None:
        """Reads the supervisor's events only until the condition holds."""
        seconds = seconds or self.timeout
        deadline = time.monotonic() + seconds
        while not has_come():
            try:
                self._read_event(max(0, deadline - time.monotonic()))
            except queue.Empty:
                raise self._error(f"has not reported {what} in {seconds:g} s") from None

    def read_events(self) -> None:
        """Updates the primary and the process IDs from what the supervisor has reported."""
        while not self._inbox.empty():
            self._read_event(None)

    def _read_event(self, seconds: float | None) -> None:
        if (line := self._inbox.get(timeout=seconds)) is None:
            raise self._error("has exited")
        self.hear(json.loads(line))

    def _error(self, what: str) -> BrokerError:
        return BrokerError(f"`understudy dev` in {self.home} {what}\n{self.log.read_text(errors='replace')[-2000:]}")

    def hear(self, event: dict[str, Any]) -> None:
        name = event.get("set", FIRST_SET)
        match event["event"]:
            case "started":
                self.pids[event["name"]], self._set_of[event["name"]] = event["pid"], name
            case "ready":
                self.brokers, self.sets = event["brokers"], len(self.set_names())
                self.gateway_address, self.management_address = event.get("gateway", ""), event["management"]
            case kind:
                self._set_reports.setdefault(name, {})[kind] = event
                self.focus_on(self.focus)

    def focus_on(self, name: str) -> None:
        self.focus = name
        self.reports |= self._set_reports.get(name, {})
        if elected := self._set_reports.get(name, {}).get("primary"):
            self.primary, self.epoch = elected["name"], elected["epoch"]

    def set_names(self) -> list[str]:
        return sorted(set(self._set_of.values()))

    def members(self) -> list[str]:
        """The brokers of the focus."""
        return sorted(broker for broker, name in self._set_of.items() if name == self.focus)

    def backups(self) -> list[str]:
        return [name for name in self.members() if name != self.primary]

    def directory_of(self, name: str) -> str:
        """The directory with this broker's data, log and Lease."""
        return self._directory_of_set(self._set_of[name])

    def focus_directory(self) -> str:
        return self._directory_of_set(self.focus)

    def _directory_of_set(self, name: str) -> str:
        return self.brokers_directory if name == FIRST_SET else os.path.join(self.brokers_directory, "sets", name)

    def address_of(self, name: str, protocol: str = "amqp") -> str:
        """`protocol` is amqp, amqps or http."""
        return next(broker[protocol] for broker in self.brokers if broker["name"] == name)

    def primary_address(self) -> str:
        return self.address_of(self.primary)

    def primary_port(self) -> int:
        return port_of(self.primary_address())

    def await_in_sync(self) -> None:
        """Waits until the latest primary is serving and all brokers are in sync with it. A resync may take as long
        as it makes progress."""
        deadline, most_copied = time.monotonic() + START_SECONDS, 0
        while True:
            status = json.loads(self.administer("status", "--json"))
            roles = sorted(replica["role"] for replica in status["replicas"] if replica["inSync"])
            if (status["epoch"] or 0) >= self.epoch and roles == ["backup"] * (self.replicas - 1) + ["primary"]:
                self.await_epoch_after(status["epoch"] - 1)
                return
            copied = sum(replica["catchUp"]["messagesDone"] for replica in status["replicas"] if replica["catchUp"])
            if copied > most_copied:
                deadline, most_copied = time.monotonic() + START_SECONDS, copied
            if time.monotonic() > deadline:
                raise BrokerError(f"the brokers are not in sync after {START_SECONDS} s: {status}")
            time.sleep(0.1)

    def primary_metrics(self) -> dict[str, float]:
        return self.metrics(self.primary)

    def metrics(self, name: str) -> dict[str, float]:
        with open_url(f"http://{self.address_of(name, 'http')}/metrics") as response:
            samples = [line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line and line[0] != "#"]
        return {name: float(value) for name, value in samples}

    def kill_periodically(self) -> None:
        """Runs in its own thread. A kill is delayed until the brokers have recovered from the previous one."""
        due = time.monotonic() + self.kill_every / 2
        try:
            while not self.leaving.wait(max(0, due - time.monotonic())):
                with self.steady:
                    self.await_in_sync()
                    due, epoch = time.monotonic() + self.kill_every, self.epoch
                    self.kill_primary()
                    self.kills += 1
                    self.await_epoch_after(epoch)
                    self.await_in_sync()
        except Exception as error:
            self.killer_error = error

    def stop_killing(self) -> None:
        """Raises BrokerError if a kill failed, or if the brokers did not recover from one."""
        self.leaving.set()
        if self.killer:
            self.killer.join()
        if self.killer_error:
            raise BrokerError(f"the periodic kills stopped after {self.kills}: {self.killer_error!r}")

    def kill(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        """The supervisor starts the broker again, which this does not wait for."""
        os.kill(self.pids[name], how)
        self._frozen.pop(name, None)

    def kill_primary(self) -> str:
        """Kills the broker that was last elected, and returns its name."""
        self.read_events()
        self.kill(self.primary)
        return self.primary

    def restart(self, how: signal.Signals, *names: str) -> None:
        """Signals these brokers, and waits until the supervisor has started them again."""
        old = {name: self.pids[name] for name in names}
        for name in names:
            self.kill(name, how)
        self.await_report(f"the start of {names}", lambda: all(self.pids[name] != old[name] for name in names))

    def freeze(self, name: str) -> None:
        """Returns when all its threads have stopped."""
        pid = self.pids[name]
        os.kill(pid, signal.SIGSTOP)
        self._frozen[name] = pid
        deadline = time.monotonic() + ADMINISTRATION_SECONDS
        while not is_stopped(pid):
            if time.monotonic() > deadline:
                raise BrokerError(f"process {pid} did not stop in {ADMINISTRATION_SECONDS} s")
            time.sleep(0.001)

    @contextlib.contextmanager
    def frozen(self, *names: str) -> Iterator[None]:
        """Afterwards, all frozen brokers continue, except those that the test has killed."""
        try:
            for name in names:
                self.freeze(name)
            yield
        finally:
            while self._frozen:
                os.kill(self._frozen.popitem()[1], signal.SIGCONT)

    def crash(self) -> None:
        """Kills the brokers, the gateway and the supervisor, which is stopped first so that it restarts nothing."""
        if self._process.poll() is not None:
            return
        self._process.send_signal(signal.SIGSTOP)
        with contextlib.suppress(BrokerError):
            self.read_events()
        for pid in self.pids.values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._process.kill()
        self._process.wait()

    def switch_over(self) -> None:
        """Moves the primary to a backup, and waits until the supervisor has reported the new one."""
        old = self.primary
        self.administer("switchover")
        self.await_report("a new primary after the switchover", lambda: self.primary != old)

    def complaints(self) -> list[str]:
        """Errors and panics in the brokers' logs, and in the gateway's, which is the supervisor's."""
        names = [broker["name"] for broker in self.brokers]
        found = [line for name in names for line in errors_in(Path(self.directory_of(name), f"{name}.log"))]
        return found + (errors_in(self.log) if self.gateway else [])

    def addresses(self) -> list[str]:
        """All of them, the one for a suite first."""
        first = self.choose("", self.brokers)
        return [broker["amqp"] for broker in sorted(self.brokers, key=lambda broker: broker is not first)]

    def address(self, suite: str) -> tuple[int, str]:
        """The port for a suite, and in words which one it is."""
        if self.gateway:
            return port_of(self.gateway_address), "the gateway"
        broker = self.choose(suite, self.brokers)
        return port_of(broker["amqp"]), f"{broker['name']}, {broker['role']}"

    def add_user(self, name, password):
        self.administer("user", "add", name, password)

    def set_password(self, name, password):
        self.administer("user", "password", name, password)

    def delete_user(self, name):
        self.administer("user", "delete", name)

    def set_permission(self, user, configure, write, read):
        self.administer("permission", "set", user, configure, write, read)

    def add_vhost(self, name, user):
        """One where a user may do everything."""
        self.administer("vhost", "add", name)
        self.administer("permission", "set", user, ".*", ".*", ".*", "--vhost", name)

    def delete_vhost(self, name):
        self.administer("vhost", "delete", name)

    def set_policy(self, name, pattern, definition, priority, apply_to, operator):
        """`definition`: JSON."""
        options = ["--priority", str(priority), "--apply-to", apply_to, *(["--operator"] if operator else [])]
        self.administer("policy", "set", name, pattern, definition, *options, "--yes")

    def clear_policy(self, name, operator):
        self.administer("policy", "clear", name, *(["--operator"] if operator else []), "--yes")

    def set_topic_permission(self, user, exchange, write, read):
        self.administer("permission", "set", user, write, read, "--topic", exchange)

    def administer(self, *words: str) -> str:
        directory = self.focus_directory() if words[0] in SET_COMMANDS else self.brokers_directory
        command = [binary("understudy"), *words, "--dir", directory]
        with self.steady:
            done = subprocess.run(command, capture_output=True, text=True, timeout=ADMINISTRATION_SECONDS)
        if done.returncode != 0:
            raise BrokerError(f"{words}:\n{done.stderr}")
        return done.stdout

    def __exit__(self, *_: object) -> None:
        self.leaving.set()
        # The supervisor, asked to stop, stops its brokers in good order; they end with it in any case.
        terminate(self._process)
        if not self._lasting_home:
            shutil.rmtree(self.home)


class Gateway(Process):
    """A gateway in its own process, which a test can kill. With `tls`, its address accepts only TLS."""

    def __init__(
        self, brokers: Sequence[str], log: Path, arguments: Sequence[str], program: Path | None = None, tls: bool = False
    ) -> None:
        port = free_ports([0, 1])
        self.address, self.http_address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        command = [str(program or binary("understudy-gateway")), f"--brokers={','.join(brokers)}", *arguments]
        command += ["--no-plain", f"--tls-listen={self.address}"] if tls else [f"--listen={self.address}"]
        super().__init__([*command, f"--http-listen={self.http_address}"], log, self.address)

    def await_ready(self) -> None:
        """A start waits only until it listens."""

        def is_ready() -> bool:
            with contextlib.suppress(OSError), open_url(f"http://{self.http_address}/readyz"):
                return True
            return False

        self.await_that("readiness", is_ready)

    def complaints(self) -> list[str]:
        return errors_in(self._log)


class RabbitMq:
    """Nodes with RabbitMQ's defaults, and `settings`, lines of rabbitmq.conf. Once started, `title` includes its version."""

    name = "oracle"
    title = "RabbitMQ"

    def __init__(self, settings="", first_port: int | None = None, nodes: int = 1, plugins: str = ""):
        self.settings = settings
        self._nodes, self._plugins = nodes, plugins
        self.first_port = first_port

    def __enter__(self):
        # Separate from `up`, whose output is captured, so that the user sees the installer's progress.
        if subprocess.run([RABBITMQ_CLUSTER, "install"], stdin=subprocess.DEVNULL).returncode != 0:
            raise BrokerError("RabbitMQ is not installed; see the error above")
        self.directory = tempfile.mkdtemp(prefix="understudy-oracle-")
        self.port = self.first_port or free_ports([port + node for port in RABBITMQ_PORTS for node in range(self._nodes)])
        self.environment = {
            **os.environ,
            **({"RABBITMQ_CLUSTER_PLUGINS": self._plugins} if self._plugins else {}),
            "RABBITMQ_CLUSTER_DIR": self.directory,
            "RABBITMQ_CLUSTER_PORT": str(self.port),
            "RABBITMQ_CLUSTER_NODES": str(self._nodes),
            "RABBITMQ_CLUSTER_SETTINGS": self.settings,
        }
        try:
            self.script("up", RABBITMQ_START_SECONDS)
            self.title = "RabbitMQ " + self.script("version", ADMINISTRATION_SECONDS).split()[-1]
        except BaseException:
            self.__exit__()
            raise
        return self

    def script(self, command: str, limit: float) -> str:
        # A session of its own: an interrupt from the keyboard is for this process, which then calls `down`.
        # Not into a pipe, which the node would inherit and hold open.
        log = self.directory + ".log"
        with open(log, "wb") as output:
            process = subprocess.Popen(
                [RABBITMQ_CLUSTER, command],
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            status = process.wait(timeout=limit)
        finally:
            if process.poll() is None:
                end_group(process)
            with open(log, errors="replace") as output:
                said = output.read()[-2000:]
            os.unlink(log)
        if status != 0:
            raise BrokerError(f"rabbitmq-cluster {command}:\n{said}")
        return said

    def address(self, _suite):
        return self.port, "one node"

    def addresses(self):
        return [f"127.0.0.1:{self.port}"]

    def complaints(self):
        return []

    def add_user(self, name, password):
        self.administer("add_user", name, password)

    def set_password(self, name, password):
        self.administer("change_password", name, password)

    def delete_user(self, name):
        self.administer("delete_user", name)

    def set_permission(self, user, configure, write, read):
        self.administer("set_permissions", user, configure, write, read)

    def add_vhost(self, name, user):
        self.administer("add_vhost", name)
        self.administer("set_permissions", "-p", name, user, ".*", ".*", ".*")

    def delete_vhost(self, name):
        self.administer("delete_vhost", name)

    def set_policy(self, name, pattern, definition, priority, apply_to, operator):
        command = "set_operator_policy" if operator else "set_policy"
        self.administer(command, "--priority", str(priority), "--apply-to", apply_to, name, pattern, definition)

    def clear_policy(self, name, operator):
        self.administer("clear_operator_policy" if operator else "clear_policy", name)

    def set_topic_permission(self, user, exchange, write, read):
        self.administer("set_topic_permissions", user, exchange, write, read)

    def administer(self, *words: str) -> None:
        command = [RABBITMQ_CLUSTER, "ctl", f"127.0.0.1:{self.port}", *words]
        done = subprocess.run(
            command, env=self.environment, capture_output=True, text=True, timeout=ADMINISTRATION_SECONDS
        )
        if done.returncode != 0:
            raise BrokerError(f"{words}:\n{done.stdout}{done.stderr}")

    def __exit__(self, *_):
        self.script("down", RABBITMQ_START_SECONDS)


def binary(name: str) -> Path:
    return Path(os.environ["BIN_DIR"], name)


def port_of(address: str) -> int:
    return int(address.rsplit(":", 1)[1])


def open_url(url: str) -> Any:
    """Ignores the environment's proxy."""
    return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=ADMINISTRATION_SECONDS)


def errors_in(log: Path) -> list[str]:
    with log.open(errors="replace") as lines:
        return [f"{log.stem}: {line.rstrip()}" for line in lines if " ERROR " in line or "panicked at" in line]


def lines_of(process: subprocess.Popen[str]) -> queue.Queue[str | None]:
    """Its output, and then None. A thread reads to the end, so that the process never waits for a reader."""
    inbox: queue.Queue[str | None] = queue.Queue()

    def read() -> None:
        for line in process.stdout:
            inbox.put(line)
        inbox.put(None)

    threading.Thread(target=read, daemon=True).start()
    return inbox


def free_ports(offsets):
    """A port of which those at all offsets are free. Two runs at once begin to look at different places."""
    lowest, highest, stride = 20000, 30000, 25
    for step in range(0, highest - lowest, stride):
        first = lowest + (os.getpid() * 100 + step) % (highest - lowest)
        probes = []
        try:
            for offset in offsets:
                probes.append(socket.create_server(("127.0.0.1", first + offset)))
            return first
        except OSError:
            continue
        finally:
            for probe in probes:
                probe.close()
    raise BrokerError(f"no free ports between {lowest} and {highest}")


def is_stopped(pid: int) -> bool:
    try:
        return all("State:\tT" in path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status"))
    except (FileNotFoundError, ProcessLookupError):
        # A thread has just exited.
        return False


def terminate(process: subprocess.Popen[str]) -> None:
    """Like `end_group`, after the process has had time to stop in good order."""
    process.terminate()
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(timeout=STOP_SECONDS)
    end_group(process)


def end_group(process):
    """Ends a process that leads a session, with all that it started."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass  # Nobody of it is left.
    process.wait()
