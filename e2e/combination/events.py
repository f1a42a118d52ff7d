"""The registries of lifecycle events.

An *event* happens around one step, and the applications must not notice it. It ends as soon as a primary is elected, so
later steps overlap the recovery. An *interruption* ends all connections, and must leave every message in its queue.
"""

import os
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random

import brokers
from comparison import Cause
from deployment import Cluster, Deployment
from failure import Failure, wait_for
from relay import Relay
from workload import Workload

# The longest random delay between a step's commands and a signal, which is about the time of a commit.
MAX_DELAY_SECONDS = 0.004
# The longest random delay after the request for a move, which is about the time that a move takes.
MAX_MOVE_DELAY_SECONDS = 0.03
MOVE_PATH = "understudy/group/vhosts/%2F/move"


@dataclass
class Scene:
    workload: Workload
    random: Random
    # Sends the step's commands. An event calls it exactly once.
    send: Callable[[], None]

    @property
    def deployment(self) -> Deployment:
        return self.workload.deployment

    @property
    def cluster(self) -> Cluster:
        return self.deployment.cluster

    def send_and_dawdle(self) -> None:
        """Varies how far the commands get. Every outcome must look the same to the applications."""
        self.send()
        time.sleep(self.random.uniform(0, MAX_DELAY_SECONDS))

    def replace_primary(self, how: signal.Signals, *others: str) -> None:
        epoch = self.cluster.epoch
        self.cluster.restart(how, self.cluster.primary, *others)
        self.cluster.await_epoch_after(epoch)

    def switch_over(self, successor: str) -> None:
        epoch = self.cluster.epoch
        self.cluster.administer("switchover", "--to", successor)
        self.cluster.await_epoch_after(epoch)

    def begin_move(self) -> str:
        """Sends the commands just before the move, at a random moment in it, or at its pause. Returns the target."""
        target = self.random.choice(self.cluster.other_sets())
        moment = self.random.choice(["before", "random", "random", "pause"])

        def obstacle() -> str | None:
            move = self.cluster.placement()["move"]
            return f"the move does not reach its pause: {move}" if move and move["phase"] == "copying" else None

        self.cluster.await_catalog()
        if moment == "before":
            self.send()
        self.cluster.write("POST", MOVE_PATH, {"to": target})
        if moment == "pause" and not self.workload.delays_move:
            wait_for(obstacle, self.cluster.timeout, 0.001)
        else:
            time.sleep(self.random.uniform(0, MAX_MOVE_DELAY_SECONDS))
        if moment != "before":
            self.send()
        return target

    def end_move(self, *owners: str) -> None:
        """Waits until no move is in progress and one of these sets owns the virtual host."""

        def obstacle() -> str | None:
            placement = self.cluster.placement()
            if placement["move"] or placement["set"] not in owners:
                return f"the move has not ended in {' or '.join(owners)}: {placement}"
            self.cluster.focus_on(placement["set"])
            return None

        wait_for(obstacle, self.cluster.timeout)
        for route in self.workload.routes:
            route.follow_move()


Event = Callable[[Scene], None]
# Called at the start of an act. The result is called at its end.
Interruption = Callable[[Workload], Callable[[], None]]
EVENTS: dict[str, tuple[Event, int]] = {}
# Events that need a group.
MOVES: dict[str, tuple[Event, int]] = {}
INTERRUPTIONS: dict[str, Interruption] = {}
# These events end direct connections, so they serve as interruptions in an act without the gateway.
ENDING_DIRECT_CONNECTIONS = ("kill", "switchover", "restart", "cancelled-promotion")


def causes_of(name: str) -> list[Cause]:
    """The differences that an event or interruption can justify."""
    if name in ("restore-drill", "bit-rot"):
        return []
    is_link_only = name in ("link-outage", "upstream-kill")
    return [Cause.LINK_FAILURE] if is_link_only else [Cause.LINK_FAILURE, Cause.BROKER_FAILURE]


def event(name: str, weight: int, registry: dict[str, tuple[Event, int]] = EVENTS) -> Callable[[Event], None]:
    """Events that take seconds have a low weight."""
    return lambda function: registry.update({name: (function, weight)})


def interruption(name: str) -> Callable[[Interruption], None]:
    return lambda function: INTERRUPTIONS.update({name: function})


@event("kill", 6)
def kill(scene: Scene) -> None:
    scene.send_and_dawdle()
    scene.replace_primary(signal.SIGKILL)


@event("kill-before-commit", 4)
def kill_before_commit(scene: Scene) -> None:
    """The backups are frozen, so the primary dies with commands that it has executed but not committed."""
    cluster, epoch = scene.cluster, scene.cluster.epoch
    with cluster.frozen(*cluster.backups()):
        scene.send_and_dawdle()
        cluster.restart(signal.SIGKILL, cluster.primary)
    cluster.await_epoch_after(epoch)


@event("kill-twice", 3)
def kill_twice(scene: Scene) -> None:
    """The successor dies while sessions resume."""
    scene.send_and_dawdle()
    scene.replace_primary(signal.SIGKILL)
    time.sleep(scene.random.uniform(0, 10 * MAX_DELAY_SECONDS))
    scene.replace_primary(signal.SIGKILL)


@event("kill-all", 2)
def kill_all(scene: Scene) -> None:
    scene.send_and_dawdle()
    scene.replace_primary(signal.SIGKILL, *scene.cluster.backups())


@event("freeze", 1)
def freeze(scene: Scene) -> None:
    cluster, epoch = scene.cluster, scene.cluster.epoch
    with cluster.frozen(cluster.primary):
        scene.send()
        cluster.await_epoch_after(epoch)
        # Otherwise the old primary wakes while the sessions resume.
        if scene.random.random() < 0.5:
            scene.workload.await_answers()


@event("lose-backups", 2)
def lose_backups(scene: Scene) -> None:
    """The cluster falls below its minimum of in-sync replicas until a backup has restarted."""
    scene.cluster.restart(signal.SIGKILL, *scene.cluster.backups())
    scene.send()


@event("freeze-backups", 1)
def freeze_backups(scene: Scene) -> None:
    """The commands arrive while the primary holds its confirms and blocks publishers."""
    cluster = scene.cluster

    def obstacle() -> str | None:
        return None if cluster.primary_metrics()["understudy_confirms_held"] else "confirms are not held"

    with cluster.frozen(*cluster.backups()):
        wait_for(obstacle, cluster.timeout, 0.05)
        scene.send_and_dawdle()


@event("switchover", 4)
def switchover(scene: Scene) -> None:
    scene.send()
    scene.switch_over(scene.random.choice(scene.cluster.backups()))


@event("restart", 3)
def restart(scene: Scene) -> None:
    scene.send_and_dawdle()
    scene.replace_primary(signal.SIGTERM)


@event("resync", 2)
def resync(scene: Scene) -> None:
    """A backup loses its disk, copies the data again, and becomes the primary."""
    cluster = scene.cluster
    name, stores = scene.random.choice(cluster.backups()), cluster.stores_in_sync()
    with cluster.frozen(name):
        Path(cluster.directory_of(name), name).rename(cluster.home / f"lost-{cluster.pids[name]}")
        cluster.restart(signal.SIGKILL, name)
    scene.send()
    wait_for(lambda: None if cluster.stores_in_sync() - stores else f"{name} has not resynced", cluster.timeout)
    cluster.await_in_sync()
    scene.switch_over(name)


@event("bit-rot", 2)
def bit_rot(scene: Scene) -> None:
    """The primary and a backup each get a flipped bit. Their scrubs find it, and they repair it while they serve."""
    cluster = scene.cluster
    cluster.await_in_sync()
    found = {name: cluster.damage(name)[0] for name in (cluster.primary, scene.random.choice(cluster.backups()))}
    for name in found:
        with cluster.frozen(name):
            flip_bit(Path(cluster.directory_of(name), name), scene.random)
    scene.send()

    def obstacle() -> str | None:
        now = {name: cluster.damage(name) for name in found}
        return None if all(now[it][0] > found[it] and not now[it][1] for it in found) else f"found and left: {now}"

    wait_for(obstacle, cluster.timeout, 0.05)


def flip_bit(store: Path, generator: Random) -> None:
    """In the first half of the largest segment, which is durable. The zeros at its end are preallocated."""
    sizes = {path: len(path.read_bytes().rstrip(b"\0")) for path in store.glob("*.seg")}
    segment = max(sizes, key=lambda path: sizes[path])
    with segment.open("r+b", buffering=0) as file:
        offset = generator.randrange(sizes[segment] // 2)
        byte = os.pread(file.fileno(), 1, offset)[0] ^ 1 << generator.randrange(8)
        os.pwrite(file.fileno(), bytes([byte]), offset)


@event("link-outage", 3)
def link_outage(scene: Scene) -> None:
    """Lasts through later steps and events, until one of them needs the upstream."""
    for relay in scene.deployment.upstream_relays():
        relay.cut()
    scene.send()


@event("upstream-kill", 1)
def kill_upstream(scene: Scene) -> None:
    scene.send()
    if scene.deployment.upstream_relays():
        upstream = scene.deployment.upstream()
        epoch = upstream.epoch
        upstream.restart(signal.SIGKILL, upstream.primary)
        upstream.await_epoch_after(epoch)
        upstream.await_in_sync()


@event("restore-drill", 1)
def restore_drill(scene: Scene) -> None:
    """A backup is restored beside the cluster. It must be complete, and using it must not affect the original."""
    deployment, name = scene.deployment, f"drill-{scene.workload.notebook.step}"
    copy = deployment.start(name, 1, False, "--restore", back_up(deployment, name)).await_serving()
    queues = [queue.name for queue in scene.workload.queues if not queue.is_temporary()]
    original, restored = (
        {
            name: (rows[name]["messages_ready"] + rows[name]["messages_unacknowledged"], rows[name]["messages_delayed"])
            for name in queues
        }
        for rows in (scene.cluster.queues(), copy.queues())
    )
    if original != restored:
        raise Failure(
            f"the cluster has the messages and waiting retries {original}, but its restored backup has {restored}"
        )
    for route in scene.workload.routes:
        route.rehearse(copy.primary_port())
    copy.crash()
    scene.send()


@event("cancelled-promotion", 1)
def cancelled_promotion(scene: Scene) -> None:
    """Sessions wait while the cluster is sealed, and then resume."""
    deployment = scene.deployment
    standby, relays = start_standby(deployment, f"standby-{scene.workload.notebook.step}")
    standby.await_following(scene.cluster.epoch)
    for relay in relays:
        relay.stall()
    scene.send()
    # On an unchanged primary, the first session to resume gets a ready message, whatever its rank (docs/sessions.md).
    if scene.workload.has_ranked_clients():
        scene.workload.await_rest()
    try:
        standby.administer("promote", "--source-dir", scene.cluster.focus_directory(), "--timeout", "1")
    except brokers.BrokerError as error:
        if "was cancelled" not in str(error):
            raise
    else:
        raise Failure("a standby was promoted although it could not receive the seal")
    for relay in relays:
        relay.cut()
    standby.crash()


@event("move", 8, MOVES)
def move(scene: Scene) -> None:
    scene.end_move(scene.begin_move())


@event("cancelled-move", 2, MOVES)
def cancelled_move(scene: Scene) -> None:
    """The cancellation races with the seal, so either set may own the virtual host afterwards."""
    target = scene.begin_move()
    scene.cluster.write("DELETE", MOVE_PATH, tolerated=(404, 409))
    scene.end_move(scene.cluster.focus, target)


@event("move-and-kill-source", 1, MOVES)
def move_and_kill_source(scene: Scene) -> None:
    target = scene.begin_move()
    scene.replace_primary(signal.SIGKILL)
    scene.end_move(target)


@event("move-and-kill-target", 1, MOVES)
def move_and_kill_target(scene: Scene) -> None:
    target = scene.begin_move()
    with scene.cluster.focused_on(target):
        scene.replace_primary(signal.SIGKILL)
    scene.end_move(target)


def upgrade(scene: Scene) -> None:
    """A rolling update to the build under test. The plan places it, because only basic operations may precede it."""
    cluster = scene.cluster
    scene.deployment.install(brokers.binary("understudy-broker"))
    for name in [*cluster.other_sets(), cluster.focus]:
        is_owner = name == cluster.focus
        with cluster.focused_on(name):
            for backup in cluster.backups():
                cluster.restart(signal.SIGTERM, backup)
                cluster.await_in_sync()
            if is_owner:
                scene.send_and_dawdle()
            scene.replace_primary(signal.SIGTERM)


def prepare_interruption(name: str, workload: Workload, generator: Random) -> Callable[[], None]:
    if name in INTERRUPTIONS:
        return INTERRUPTIONS[name](workload)

    def end_direct_connections() -> None:
        (EVENTS | MOVES)[name][0](Scene(workload, generator, lambda: None))
        for client in workload.clients:
            client.await_end(needs_reason=name in MOVES)

    return end_direct_connections


def back_up(deployment: Deployment, name: str) -> str:
    file = str(deployment.home / f"{name}.backup")
    deployment.cluster.administer("backup", "create", file)
    return file


def start_standby(deployment: Deployment, name: str) -> tuple[Cluster, list[Relay]]:
    source = deployment.cluster
    source.await_report("its standby ports", lambda: "source" in source.reports)
    ports = source.reports["source"]
    relays = [deployment.relay(brokers.port_of(address)) for address in ports["addresses"].split(",")]
    addresses = ",".join(relay.address for relay in relays)
    return deployment.start_main(name, "--replica-of", addresses, "--source-tls-dir", ports["tls_dir"]), relays


def move_to(deployment: Deployment, successor: Cluster) -> None:
    deployment.cluster = successor.await_serving()
    deployment.heal_network()
    successor.administer("link", "resume")


@interruption("promotion")
def promotion(workload: Workload) -> Callable[[], None]:
    deployment = workload.deployment
    standby, _ = start_standby(deployment, f"promoted-{workload.notebook.step}")

    def promote() -> None:
        standby.await_following(deployment.cluster.epoch)
        standby.administer("promote", "--source-dir", deployment.cluster.brokers_directory)
        deployment.cluster.crash()
        move_to(deployment, standby)

    return promote


@interruption("restore")
def restore(workload: Workload) -> Callable[[], None]:
    deployment, name = workload.deployment, f"restored-{workload.notebook.step}"

    def replace() -> None:
        # Messages that a link took from the upstream after the backup would be lost with the old cluster.
        for relay in deployment.upstream_relays():
            relay.cut()
        file = back_up(deployment, name)
        deployment.cluster.crash()
        move_to(deployment, deployment.start_main(name, "--restore", file))

    return replace


@interruption("power-failure")
def power_failure(workload: Workload) -> Callable[[], None]:
    deployment = workload.deployment

    def crash_and_start() -> None:
        deployment.cluster.crash()
        deployment.cluster = deployment.start_main(deployment.cluster.home.name).await_serving()

    return crash_and_start
