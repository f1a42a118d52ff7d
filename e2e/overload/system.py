"""Three brokers and a gateway, each in its own cgroup. Only exits and elections that the test announces are allowed."""

import contextlib
import http.client
import json
import math
import os
import re
import shlex
import shutil
import signal
import threading
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import brokers
import cgroups
import volumes
from connections import PASSWORD
from lib.process import await_that

ROUTES = ("primary", "backup", "gateway")
BROKERS, GATEWAY = ("dev-0", "dev-1", "dev-2"), "gateway"
SAMPLE_SECONDS = 0.5
ALARMS = ("understudy_memory_alarm", "understudy_disk_alarm")
ACCOUNT = ("understudy_memory_used_bytes", "understudy_memory_reserve_bytes")

# A process joins its cgroup before it starts, so that it detects the limit. The arguments get the values of a pod.
WRAPPER = """#!/bin/sh
name=gateway program=understudy-gateway
for argument; do
  shift
  case $argument in
    --name=*) name=${{argument#*=}} program=understudy-broker ;;
    --memory-sharers=*) argument=--memory-sharers=1 ;;
    --lease-duration-ms=*) argument=--lease-duration-ms=10000 ;;
  esac
  set -- "$@" "$argument"
done
case $name in
{joins}
  *) false ;;
esac && exec {launcher} {programs}/$program "$@"
"""

# The process reads the machine's memory from a file of the test. Lowering its cgroup's limit instead would kill it.
WITH_OWN_MEMINFO = """unshare --mount sh -c 'mount --bind "$0" /proc/meminfo && exec "$@"' {home}/$name.meminfo"""
SQUEEZED_BYTES = 4 << 20


class System(brokers.Understudy):
    def __init__(
        self, stack: contextlib.ExitStack, home: Path, limit: int, volume: int | None, may_squeeze: bool
    ) -> None:
        self._home, self._limit, wrapper = home, limit, home / "in-cgroup"
        super().__init__([f"--broker-bin={wrapper}"], home=home)
        self._groups = stack.enter_context(cgroups.limited([*BROKERS, GATEWAY], limit))
        joins = "\n".join(f"  {name}) echo $$ >{shlex.quote(str(it.procs))} ;;" for name, it in self._groups.items())
        launcher = WITH_OWN_MEMINFO.format(home=shlex.quote(str(home))) if may_squeeze else ""
        programs = shlex.quote(os.path.abspath(os.environ["BIN_DIR"]))
        wrapper.write_text(WRAPPER.format(joins=joins, launcher=launcher, programs=programs))
        wrapper.chmod(0o755)
        self.end_squeeze()

        for name in BROKERS:
            if volume:
                stack.enter_context(volumes.mounted(home / "brokers" / name, volume))

        self._problems: list[str] = []
        self._signalled: set[int] = set()
        self._restarted: Sequence[str] = ()
        self._expects_election = True
        stack.enter_context(self)
        self.await_in_sync()
        # The operator gives the buffers this share of the limit.
        gateway = brokers.Gateway(self.addresses(), home / "gateway.log", [f"--max-buffer-bytes={limit // 4}"], wrapper)
        self._gateway = stack.enter_context(contextlib.closing(gateway))
        self._addresses = {broker["name"]: broker for broker in self.brokers}
        self._addresses[GATEWAY] = {"amqp": gateway.address, "http": gateway.http_address}

        self._peak_bytes: dict[str, int] = defaultdict(int)
        self._recent_bytes: dict[str, int] = defaultdict(int)
        self._recent_sockets: dict[str, int] = defaultdict(int)
        self._peak_charged: dict[str, int] = defaultdict(int)
        self._ratios: dict[str, list[float]] = defaultdict(list)
        sampler = threading.Thread(target=self._sample, daemon=True)
        sampler.start()
        stack.callback(sampler.join)
        stack.callback(self.leaving.set)

    def hear(self, event: dict[str, Any]) -> None:
        if event["event"] == "started" and (ended := self.pids.get(event["name"])) is not None:
            if ended not in self._signalled:
                self._problems.append(f"{event['name']} exited by itself")
            # A later broker may get the same process ID.
            self._signalled.discard(ended)
        if event["event"] == "primary":
            if not self._expects_election:
                self._problems.append(f"a failover that the test did not cause: {event}")
            self._expects_election = False
        super().hear(event)

    def problems(self) -> list[str]:
        self.read_events()
        kills = [f"{name} was OOM-killed" for name, group in self._groups.items() if group.oom_kills()]
        kills += [
            f"{name} held {charged >> 20} MiB with its socket buffers"
            for name, charged in list(self._peak_charged.items())
            if charged > self._limit
        ]
        return kills + self._problems + ([] if self._groups[GATEWAY].pids() else ["the gateway exited by itself"])

    def complaints(self) -> list[str]:
        return super().complaints() + self._gateway.complaints()

    def process_of(self, route: str) -> str:
        """Like a Service, the backup route avoids a broker that may still be starting."""
        backup = min(BROKERS, key=lambda name: (name == self.primary, name in self._restarted))
        return {"primary": self.primary, "backup": backup, "gateway": GATEWAY}[route]

    def port(self, route: str) -> int:
        return brokers.port_of(self._addresses[self.process_of(route)]["amqp"])

    def add_tenant(self, name: str) -> None:
        self.administer("vhost", "add", name)
        self.administer("user", "add", name, PASSWORD)
        self.administer("permission", "set", name, ".*", ".*", ".*", "--vhost", name)

    def delete_tenant(self, name: str) -> None:
        self.administer("vhost", "delete", name, "--yes")
        self.administer("user", "delete", name)

    def add_queue(self, name: str, arguments: Mapping[str, object]) -> None:
        queue = {"vhost": "/", "name": name, "durable": True, "auto_delete": False, "arguments": arguments}
        (file := self._home / "queue.json").write_text(json.dumps({"queues": [queue]}))
        self.administer("definitions", "import", str(file))

    def queue_length(self, name: str) -> int:
        return int(json.loads(self.administer("queue", "show", name, "--json"))["messages"])

    def move_primary(self, name: str) -> None:
        self.read_events()
        if self.primary != name:
            self._expects_election = True
            self.administer("switchover", "--to", name)
            await_that(f"the switchover to {name}", lambda: self.problems() or self.primary == name)
            self.await_in_sync()

    def resources(self, name: str) -> dict[str, int]:
        """Of a running process. The disk is that of a broker with its own volume."""
        [pid] = self._groups[name].pids()
        used = {"memory MiB": self._memory(name, "RssAnon") >> 20, "descriptors": len(os.listdir(f"/proc/{pid}/fd"))}
        if name != GATEWAY:
            used["disk MiB"] = shutil.disk_usage(Path(self.brokers_directory, name)).used >> 20
        return {f"{name} {resource}": value for resource, value in used.items()}

    def inject(self, fault: str) -> None:
        """The supervisor starts the brokers again."""
        action, target = fault.split("-")
        if target == GATEWAY:
            self._gateway.kill()
            self._gateway.start()
            return
        self._restarted = BROKERS if target == "all" else [self.process_of(target)]
        self._expects_election = self.primary in self._restarted
        for name in self._restarted:
            self._signalled.add(self.pids[name])
            if action == "wipe":
                self.freeze(name)
                # The directory may be a mount point.
                for entry in Path(self.brokers_directory, name).iterdir():
                    shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
            self.kill(name, signal.SIGTERM if action == "restart" else signal.SIGKILL)

    def squeeze_backup(self) -> None:
        """The backup that serves no route finds less memory than it uses, and so raises the memory alarm."""
        [name] = set(BROKERS) - {self.primary, self.process_of("backup")}
        self._report_memory(name, SQUEEZED_BYTES)

    def end_squeeze(self) -> None:
        for name in self._groups:
            self._report_memory(name, self._limit)

    def _report_memory(self, name: str, size: int) -> None:
        (self._home / f"{name}.meminfo").write_text(f"MemTotal: {size >> 10} kB\n")

    def has_restarted(self) -> bool:
        return not self._expects_election and self._signalled.isdisjoint(self.pids.values())

    def has_no_alarm(self) -> bool:
        return all(metrics.get(alarm) == 0 for metrics in map(self._metrics, BROKERS) for alarm in ALARMS)

    def has_alarm(self, resource: str) -> bool:
        return any(self._metrics(name).get(f"understudy_{resource}_alarm") for name in BROKERS)

    def recent_peaks(self) -> str:
        """The highest resident memory + socket buffers that were sampled since the last call."""
        peaks, self._recent_bytes = self._recent_bytes, defaultdict(int)
        sockets, self._recent_sockets = self._recent_sockets, defaultdict(int)
        broker, gateway = (
            " + ".join(str(max(sizes[name] for name in names) >> 20) for sizes in (peaks, sockets))
            for names in (BROKERS, [GATEWAY])
        )
        return f"{broker} MiB in a broker, {gateway} in the gateway"

    def report(self) -> None:
        print("\nprocess  peak MiB: resident, anonymous + sockets  resident / (account + reserve): median, p95, peak")
        for name in self._groups:
            figures = (f"{percentile(self._ratios[name], share):.2f}" for share in (0.5, 0.95, 1))
            ratio = " ".join(figures) if self._ratios[name] else "not exported"
            print(f"{name:8} {self._peak_bytes[name] >> 20:18} {self._peak_charged[name] >> 20:20}  {ratio}")

    def _metrics(self, name: str) -> dict[str, float]:
        """Each metric's sum over its labels, or nothing if the process does not answer."""
        sums: dict[str, float] = defaultdict(float)
        connection = http.client.HTTPConnection(self._addresses[name]["http"], timeout=2)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
            for metric, labels, value in re.findall(
                r"^(understudy_(?:memory|disk)_\w+)(.*) (\S+)$", text, re.MULTILINE
            ):
                # Socket buffers are not resident memory.
                sums[metric] += 0 if "sockets" in labels else float(value)
        return sums

    def _memory(self, name: str, field: str) -> int:
        """Zero while the process is down."""
        for pid in self._groups[name].pids():
            with contextlib.suppress(OSError):
                if found := re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
                    return int(found[1]) << 10
        return 0

    def _sample(self) -> None:
        while not self.leaving.wait(SAMPLE_SECONDS):
            for name, group in self._groups.items():
                anonymous, sockets = group.unreclaimable_bytes()
                self._recent_sockets[name] = max(self._recent_sockets[name], sockets)
                self._peak_charged[name] = max(self._peak_charged[name], anonymous + sockets)
                self._peak_bytes[name] = max(self._peak_bytes[name], self._memory(name, "VmHWM"))
                # The lower of two readings keeps a change during the scrape from counting as an accounting error.
                before, metrics, after = self._memory(name, "VmRSS"), self._metrics(name), self._memory(name, "VmRSS")
                self._recent_bytes[name] = max(self._recent_bytes[name], before, after)
                if all(it in metrics for it in ACCOUNT) and (accounted := sum(metrics[it] for it in ACCOUNT)):
                    self._ratios[name].append(min(before, after) / accounted)


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[math.ceil(len(values) * share) - 1] if values else math.nan
