"""The brokers under test, each on a small volume, with the faults that the scenarios ask for."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import brokers
from amqp10.artemis import Artemis

# Queues whose names start with "limited." hold this many messages, and refuse more.
QUEUE_LIMIT = 50
VOLUME_MIB = 2048
# By default, both brokers raise their alarm when less than a tenth of the volume is free.
LOW_FREE_MIB = 150
# Below half of that, Understudy also blocks the connections that consume.
CRITICAL_FREE_MIB = 48
ALARM_SECONDS = 60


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

    title: str
    address: str
    volume: Volume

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

    def kill_primary(self) -> None:
        """Does not wait for the failover."""
        raise NotImplementedError

    def recover(self) -> list[str]:
        """Prepares for the next scenario, and returns the broker's own problems since the last call."""
        self.clear_alarm()
        return []


class UnderstudySystem(System):
    """Three replicas behind a gateway."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.volume = Volume(stack)
        cluster = brokers.Understudy(lambda _, replicas: replicas[0], gateway=True)
        with temporary_files_in(self.volume.path):
            self._cluster = stack.enter_context(cluster)
        cluster.await_in_sync()
        limit = f'{{"max-length": {QUEUE_LIMIT}, "overflow": "reject-publish"}}'
        cluster.administer("policy", "set", "limited", r"^limited\.", limit, "--apply-to", "queues")
        self.title, self.address = cluster.title, str(cluster.gateway_address)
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
    """One broker, so it has no failover."""

    # The log codes for a disk that is above its limit, and below it again.
    FULL, RESTORED = "AMQ222210", "AMQ222211"

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.volume = Volume(stack)
        self._broker = stack.enter_context(LimitedArtemis(options=["--no-autotune", f"--data={self.volume.path}/data"]))
        self.title, self.address = self._broker.title, self._broker.addresses()[0]

    def has_alarm(self) -> bool:
        log = self._broker.read("log/artemis.log")
        return log.rfind(self.FULL) > log.rfind(self.RESTORED)


@contextlib.contextmanager
def temporary_files_in(directory: Path) -> Iterator[None]:
    before, tempfile.tempdir = tempfile.tempdir, str(directory)
    try:
        yield
    finally:
        tempfile.tempdir = before


def await_condition(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + ALARM_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise brokers.BrokerError(f"waited {ALARM_SECONDS} s for {what}")
        time.sleep(0.1)
