"""The brokers under test, each on a small volume, with the faults that the scenarios ask for."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import brokers
from amqp10.artemis import ACTIVE, Artemis

# Queues whose names start with "limited." hold this many messages, and refuse more.
QUEUE_LIMIT = 50
VOLUME_MIB = 2048
# By default, both brokers raise their alarm when less than a tenth of the volume is free.
LOW_FREE_MIB = 150
# Below half of that, Understudy also blocks the connections that consume.
CRITICAL_FREE_MIB = 48
ALARM_SECONDS = 60
# Atomikos needs about 40 s on two busy cores to pile up the 300 orders that raise the memory alarm.
BACKLOG_SECONDS = 180
# With the largest budget that the watermark allows, message bodies raise the alarm before the broker evicts them.
MEMORY_LIMIT = 256 << 20
MEMORY_BUDGET = MEMORY_LIMIT * 35 // 100 - 1
MEMORY_FLAGS = [f"--memory-limit={MEMORY_LIMIT}", "--memory-watermark=35", f"--memory-budget={MEMORY_BUDGET}"]
QUOTA = "16Mi"


class Volume:
    """A tmpfs that a ballast file can fill."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="understudy-volume-")))
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={VOLUME_MIB}m", "none", self.path], check=True)
        stack.callback(lambda: subprocess.run(["umount", "--lazy", self.path], check=True))
        self._ballast = self.path / "ballast"

    def crowd(self, free_mib: int) -> None:
        status = os.statvfs(self.path)
        surplus = status.f_bavail * status.f_frsize - (free_mib << 20)
        if surplus > 0:
            with self._ballast.open("ab") as ballast:
                os.posix_fallocate(ballast.fileno(), ballast.tell(), surplus)

    def make_room(self) -> None:
        self._ballast.unlink(missing_ok=True)


class System:
    """A running broker. Its methods return once their effect is visible."""

    # The scenarios that it serves, and whether it serves more than one case.
    scenarios: tuple[str, ...]
    is_reusable = True
    title: str
    # HOST:PORT, or two of them with a comma.
    address: str
    volume: Volume

    def __init__(self, stack: contextlib.ExitStack) -> None:
        raise NotImplementedError

    def raise_alarm(self) -> None:
        self.volume.crowd(LOW_FREE_MIB)
        await_condition("the disk alarm", self.has_alarm)

    def end_alarm(self) -> None:
        if not self.has_alarm():
            raise brokers.BrokerError("the disk alarm has ended too early")
        self.clear_alarm()

    def clear_alarm(self) -> None:
        self.volume.make_room()
        await_condition("the end of the disk alarm", lambda: not self.has_alarm())

    def has_alarm(self) -> bool:
        raise NotImplementedError

    def is_blocked_by_backlog(self) -> bool:
        raise NotImplementedError

    def await_block(self) -> None:
        await_condition("the backlog to block the publishers", self.is_blocked_by_backlog, BACKLOG_SECONDS)

    def require_block(self) -> None:
        if not self.is_blocked_by_backlog():
            raise brokers.BrokerError("the block has ended without a consumer")

    def kill_primary(self) -> None:
        """Does not wait for the failover."""
        raise NotImplementedError

    def recover(self) -> list[str]:
        """Prepares for the next scenario, and returns the broker's own problems since the last call."""
        self.clear_alarm()
        return []


class UnderstudySystem(System):
    """Three replicas behind a gateway."""

    scenarios: tuple[str, ...] = ("backlog", "full", "alarm", "failover")

    def __init__(self, stack: contextlib.ExitStack, flags: Sequence[str] = ()) -> None:
        self.volume = Volume(stack)
        arguments = [f"--broker-arg={flag}" for flag in flags]
        self._cluster = cluster = stack.enter_context(
            brokers.Understudy(arguments, gateway=True, home=self.volume.path)
        )
        cluster.await_in_sync()
        limit = f'{{"max-length": {QUEUE_LIMIT}, "overflow": "reject-publish"}}'
        cluster.administer("policy", "set", "limited", r"^limited\.", limit, "--apply-to", "queues")
        self.title, self.address = cluster.title, cluster.gateway_address
        self._killed_epoch = 0
        self._reported: set[str] = set()

    def has_alarm(self) -> bool:
        metrics = self._cluster.primary_metrics()
        return metrics["understudy_disk_alarm"] == metrics["understudy_publishers_blocked"] == 1

    def raise_alarm(self) -> None:
        # In two steps, because the brokers themselves take some space as the volume fills.
        super().raise_alarm()
        self.volume.crowd(CRITICAL_FREE_MIB)
        await_condition("free space below half the watermark", self._is_critical)

    def _is_critical(self) -> bool:
        metrics = self._cluster.primary_metrics()
        return metrics["understudy_disk_free_bytes"] < metrics["understudy_disk_free_watermark_bytes"] / 2

    def clear_alarm(self) -> None:
        super().clear_alarm()
        # The alarm of a backup can last longer.
        await_condition(
            "the end of the block", lambda: not self._cluster.primary_metrics()["understudy_publishers_blocked"]
        )

    def kill_primary(self) -> None:
        self._cluster.kill_primary()
        self._killed_epoch = self._cluster.epoch

    def recover(self) -> list[str]:
        self._cluster.await_epoch_after(self._killed_epoch)
        self.volume.make_room()
        self._cluster.await_in_sync()
        complaints = [line for line in self._cluster.complaints() if line not in self._reported]
        self._reported.update(complaints)
        return super().recover() + complaints


class SmallMemorySystem(UnderstudySystem):
    """Its alarm depends on resident memory, so each case gets new processes."""

    scenarios = ("memory",)
    is_reusable = False

    def __init__(self, stack: contextlib.ExitStack) -> None:
        super().__init__(stack, MEMORY_FLAGS)
        if self._cluster.primary_metrics()["understudy_publishers_blocked"]:
            raise brokers.BrokerError("publishers are blocked without a backlog")

    def is_blocked_by_backlog(self) -> bool:
        metrics = self._cluster.primary_metrics()
        return metrics["understudy_memory_alarm"] == metrics["understudy_publishers_blocked"] == 1


class QuotaSystem(UnderstudySystem):
    """Blocks publishers until consumers have reduced the backlog. A case must not inherit another's messages."""

    scenarios = ("quota",)
    is_reusable = False

    def __init__(self, stack: contextlib.ExitStack) -> None:
        super().__init__(stack)
        self._cluster.administer("limit", "set", "--vhost", "/", "max-stored-bytes", QUOTA)

    def is_blocked_by_backlog(self) -> bool:
        return self._cluster.primary_metrics()["understudy_publishers_blocked"] == 1


class LimitedArtemis(Artemis):
    """Has the equivalent of Understudy's policy."""

    def _create_instance(self) -> None:
        super()._create_instance()
        limit = f"<max-size-messages>{QUEUE_LIMIT}</max-size-messages><address-full-policy>FAIL</address-full-policy>"
        # By default, an order whose receipt has been refused ten times would go to the dead-letter queue.
        limit += "<max-delivery-attempts>-1</max-delivery-attempts>"
        setting = f'<address-setting match="limited.#">{limit}</address-setting>'
        configuration = self.read("etc/broker.xml").replace("</address-settings>", f"{setting}</address-settings>")
        (self._home / "instance/etc/broker.xml").write_text(configuration)


class ArtemisSystem(System):
    """One broker."""

    scenarios = ("backlog", "full", "alarm")

    # The log codes for a disk that is above its limit, and below it again.
    FULL, RESTORED = "AMQ222210", "AMQ222211"

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.volume = Volume(stack)
        self._broker = stack.enter_context(LimitedArtemis(options=["--no-autotune", f"--data={self.volume.path}/data"]))
        self.title, self.address = self._broker.title, self._broker.addresses()[0]

    def has_alarm(self) -> bool:
        log = self._broker.read("log/artemis.log")
        return log.rfind(self.FULL) > log.rfind(self.RESTORED)


class ArtemisBackup(Artemis):
    """Once active, it also listens on its primary's port, like a virtual IP address. SmallRye takes one address."""

    # The log code of "Backup server is synchronized with primary server".
    SYNCHRONIZED = "AMQ221024"

    def __init__(self, port: int, options: Sequence[str], primary_port: int) -> None:
        super().__init__(port, [*options, "--backup"], self.SYNCHRONIZED)
        self._primary_port = primary_port

    def _create_instance(self) -> None:
        super()._create_instance()
        acceptor = f'<acceptor name="primary">tcp://127.0.0.1:{self._primary_port}</acceptor>'
        configuration = self.read("etc/broker.xml").replace("</acceptors>", f"{acceptor}</acceptors>")
        (self._home / "instance/etc/broker.xml").write_text(configuration)

    def is_active(self) -> bool:
        return ACTIVE in self.read("log/artemis.log")


class ArtemisPairSystem(System):
    """A primary and a replicating backup. Static connectors replace discovery by multicast."""

    scenarios = ("failover",)
    is_reusable = False

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.volume = Volume(stack)
        port = brokers.free_ports([0, 1])  # type: ignore[no-untyped-call]

        def options(name: str, peer_port: int) -> list[str]:
            cluster = ["--replicated", "--clustered", "--cluster-user=pair", "--cluster-password=pair"]
            peer = f"--static-cluster=tcp://127.0.0.1:{peer_port}"
            return [*cluster, peer, "--no-autotune", f"--data={self.volume.path}/{name}"]

        self._primary = stack.enter_context(Artemis(port, options("primary", port + 1)))
        self._backup = ArtemisBackup(port + 1, options("backup", port), port)
        stack.enter_context(self._backup)
        self.title = self._primary.title
        self.address = ",".join(self._primary.addresses() + self._backup.addresses())

    def kill_primary(self) -> None:
        if self._backup.is_active():
            raise brokers.BrokerError("the backup was active before the kill")
        self._primary.kill()

    def recover(self) -> list[str]:
        await_condition("the backup to become active", self._backup.is_active)
        return []


def await_condition(what: str, condition: Callable[[], bool], seconds: int = ALARM_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise brokers.BrokerError(f"waited {seconds} s for {what}")
        time.sleep(0.1)
