"""The processes of one run: the cluster that the applications use, and the others that features and events need."""

import base64
import contextlib
import http.client
import json
import time
import urllib.parse
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any

import brokers
from failure import Failure, wait_for
from relay import Relay

from client import wire

AUTHORIZATION = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}


class Cluster(brokers.Understudy):
    """What the applications and events need of a cluster, mostly through the management API.

    In a group, the focus is the set that owns the applications' virtual host.
    """

    def __init__(self, home: Path, replicas: int, gateway: bool, arguments: list[str], timeout: float) -> None:
        super().__init__(arguments, replicas=replicas, gateway=gateway, home=home)
        self.timeout = timeout
        self.is_copy = "--restore" in arguments or "--replica-of" in arguments
        self._reader: http.client.HTTPConnection | None = None
        self.launch()

    def await_serving(self) -> "Cluster":
        self.await_ready()
        if self.sets > 1:
            self.focus_on(self.placement()["set"])
        return self

    def placement(self) -> Any:
        """The group's entry for the applications' virtual host."""
        return next(it for it in self.read("understudy/group")["vhosts"] if it["name"] == "/")

    def other_sets(self) -> list[str]:
        return [name for name in self.set_names() if name != self.focus]

    @contextlib.contextmanager
    def focused_on(self, name: str) -> Iterator[None]:
        owner = self.focus
        self.focus_on(name)
        try:
            yield
        finally:
            self.focus_on(owner)

    def status(self) -> Any:
        return self.read("understudy/cluster" + (f"?set={self.focus}" if self.sets > 1 else ""))

    def await_sets_in_sync(self) -> None:
        for name in self.set_names():
            with self.focused_on(name):
                self.await_in_sync()

    def await_version(self, version: int) -> None:
        def obstacle() -> str | None:
            return None if self.status()["cluster_version"] >= version else f"{self.focus} is below version {version}"

        for name in self.set_names():
            with self.focused_on(name):
                wait_for(obstacle, self.timeout, 0.02)

    def await_catalog(self) -> None:
        """A change to the catalog is answered without a set that the first set cannot reach (docs/groups.md)."""

        def obstacle() -> str | None:
            sets = self.read("understudy/group")["sets"]
            return None if all(it["reachable"] for it in sets) else f"the first set cannot reach all sets: {sets}"

        if self.sets > 1:
            wait_for(obstacle, self.timeout, 0.02)

    def await_in_sync(self) -> None:
        """Asks the primary, which also knows whether each member of the in-sync set is connected."""

        def obstacle() -> str | None:
            status = self.status()
            ready = [it for it in status["replicas"] if it["in_sync"] and it["role"] in ("primary", "backup")]
            if status["epoch"] < self.epoch or len(ready) < self.replicas:
                return f"the brokers are not in sync: {status['replicas']}"
            self.await_epoch_after(status["epoch"] - 1)
            return None

        wait_for(obstacle, self.timeout, 0.02)

    def stores_in_sync(self) -> set[str]:
        """The Lease's in-sync set. Unlike a status, it tells a replica's new disk from its old one."""
        return set(json.loads(Path(self.focus_directory(), "lease", "lease.json").read_text())["in_sync"])

    def damage(self, name: str) -> tuple[int, int]:
        """How many damaged files the broker has found, and how many of them remain."""
        samples = self.metrics(name)
        return int(samples["understudy_damage_found_total"]), int(samples["understudy_damaged_files"])

    def client_port(self) -> int:
        return brokers.port_of(self.gateway_address) if self.gateway else self.primary_port()

    def await_following(self, epoch: int) -> None:
        """Waits until this standby follows its source's primary of that epoch."""

        def obstacle() -> str | None:
            standby = json.loads(self.administer("status", "--json"))["standby"]
            follows = not standby["problem"] and int(standby["position"].split(":")[0]) >= epoch
            return None if follows else f"the standby does not follow epoch {epoch}: {standby}"

        self.await_report("a complete copy", lambda: "standby" in self.reports)
        wait_for(obstacle, self.timeout)

    @contextlib.contextmanager
    def channel(self) -> Iterator[Any]:
        """A channel with confirms, on a short-lived direct connection."""
        connection = wire.Connection(self.primary_port(), time.monotonic() + self.timeout)
        with contextlib.closing(connection.socket):
            channel = connection.channel()
            channel.call("confirm.select")
            yield channel
            connection.close()

    def read(self, path: str, tolerated: Collection[int] = ()) -> Any:
        """A GET of the management API. It is repeated if the broker that held the connection has gone."""
        answers = []

        def obstacle() -> str | None:
            self._reader = self._reader or self._connect()
            try:
                answers.append(self._request(self._reader, "GET", path, None, tolerated))
            except (ConnectionError, http.client.HTTPException) as error:
                self._reader.close()
                return f"GET {path} fails with {error!r}"
            return None

        wait_for(obstacle, self.timeout)
        return json.loads(answers[0])

    def write(self, method: str, path: str, body: object = None, tolerated: Collection[int] = ()) -> None:
        self.await_catalog()
        with contextlib.closing(self._connect()) as connection:
            self._request(connection, method, path, None if body is None else json.dumps(body), tolerated)

    def put_policy(self, name: str, pattern: str, priority: int, definition: dict[str, object]) -> None:
        self.write("PUT", f"policies/%2F/{name}", {"pattern": pattern, "priority": priority, "definition": definition})

    def queues(self, vhost: str = "%2F") -> dict[str, dict[str, int]]:
        columns = "name,messages_ready,messages_unacknowledged,messages_delayed,consumers"
        return {row["name"]: {"messages_delayed": 0} | row for row in self.read(f"queues/{vhost}?columns={columns}")}

    def check_balances(self) -> None:
        """Every message that a queue has had is in it or has left for a reason."""
        for row in self.read("queues?columns=vhost,name"):
            path = "/".join(urllib.parse.quote(row[field], safe="") for field in ("vhost", "name"))
            queue = self.read(f"queues/{path}?columns=message_balance", [404])
            # A queue may have been deleted since the listing.
            if "error" not in queue:
                balance = queue["message_balance"]
                left = sum(count for reasons in balance["left"].values() for count in reasons.values())
                if balance["inherited"] + balance["entered"] != balance["held"] + left:
                    raise Failure(f"the messages of queue {row['name']} do not balance: {balance}")

    def _connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.management_address, timeout=self.timeout)

    def _request(
        self,
        connection: http.client.HTTPConnection,
        method: str,
        path: str,
        body: str | None,
        tolerated: Collection[int] = (),
    ) -> bytes:
        connection.request(method, f"/api/{path}", body, AUTHORIZATION)
        response = connection.getresponse()
        answer = response.read()
        if response.status >= 300 and response.status not in tolerated:
            error = http.client.HTTPException if response.status == 503 else Failure
            raise error(f"{method} {path} was answered with {response.status}: {answer.decode()}")
        return answer


class Deployment:
    """The run without events has one broker and direct connections. The other has the gateway, and three brokers
    in each set.
    """

    def __init__(
        self,
        home: Path,
        stack: contextlib.ExitStack,
        replicated: bool,
        sets: int,
        program: Path,
        timeout: float,
        io_threads: int | None = None,
    ) -> None:
        self._io_threads = io_threads
        self.home, self.timeout, self._stack, self._replicated = home, timeout, stack, replicated
        self._clusters: list[Cluster] = []
        self._upstream: tuple[Cluster, Relay] | None = None
        home.mkdir()
        self._program = home / "understudy-broker"
        self.install(program)
        self.cluster = self.start_main("home", *(["--sets", str(sets)] if sets > 1 else [])).await_serving()

    def install(self, program: Path) -> None:
        """Brokers of the applications' cluster run this executable from their next start."""
        replacement = self._program.with_suffix(".new")
        replacement.symlink_to(program.resolve())
        replacement.replace(self._program)

    def start(self, name: str, replicas: int = 1, gateway: bool = False, *arguments: str) -> Cluster:
        cluster = Cluster(self.home / name, replicas, gateway, list(arguments), self.timeout)
        self._stack.callback(cluster.crash)
        self._clusters.append(cluster)
        return cluster

    def start_main(self, name: str, *arguments: str) -> Cluster:
        """Starts a cluster that can serve the applications."""
        replicas = brokers.REPLICAS if self._replicated else 1
        # With the default lag, a replica without data would replay these short logs instead of copying a snapshot.
        options = ["--standby-port", "0", "--broker-arg=--resume-records=20"] if self._replicated else []
        options += ["--broker-arg=--scrub-interval-ms=1000"] if self._replicated else []
        options += [] if self._io_threads is None else [f"--broker-arg=--io-threads={self._io_threads}"]
        # A standby is upgraded before its source (docs/standby.md).
        options += [] if "--replica-of" in arguments else ["--broker-bin", str(self._program)]
        return self.start(name, replicas, self._replicated, *options, *arguments)

    def relay(self, port: int) -> Relay:
        return self._stack.enter_context(contextlib.closing(Relay(port)))

    def upstream(self) -> Cluster:
        """The far end of links and proxies, which is started on first use."""
        if not self._upstream:
            cluster = self.start("upstream").await_serving()
            self._upstream = cluster, self.relay(cluster.primary_port())
        return self._upstream[0]

    def upstream_uri(self) -> str:
        self.upstream()
        return f"amqp://guest:guest@{self.upstream_relays()[0].address}"

    def upstream_relays(self) -> list[Relay]:
        return [self._upstream[1]] if self._upstream else []

    def heal_network(self) -> None:
        for relay in self.upstream_relays():
            relay.heal()

    def complaints(self) -> list[str]:
        return [f"{it.home.name}/{line}" for it in self._clusters for line in it.complaints()]
