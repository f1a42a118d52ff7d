"""Three brokers, a gateway, PostgreSQL and the application: starting transfers, killing, and reading the results."""

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import brokers
from audit import RESOURCES, Contents, transfers_in, violations
from behaviours import amqp
from lib.process import WAIT_SECONDS, Failure, await_that
from processes import Application, Database, require_success

# With "primary-direct", the application connects to the primary, and otherwise to the gateway.
VICTIMS = ("primary", "primary-direct", "gateway", "database", "manager")
IN_DOUBT = "understudy_xa_branches_in_doubt"


class System:
    def __init__(self, stack: contextlib.ExitStack, directory: Path) -> None:
        self._cluster = stack.enter_context(brokers.Understudy(home=directory))
        # Each kill makes the test wait for this timeout.
        gateway = brokers.Gateway(self._cluster.addresses(), directory / "gateway.log", ["--session-timeout-ms=2000"])
        self._gateway = stack.enter_context(contextlib.closing(gateway))
        self._database = stack.enter_context(contextlib.closing(Database(directory)))
        self.application = stack.enter_context(contextlib.closing(Application(self._database, directory)))
        self._processes = {"gateway": self._gateway, "database": self._database, "manager": self.application}
        self._numbers = itertools.count()
        self.totals: Counter[str] = Counter()
        # Both since the last audit.
        self._published: list[str] = []
        self._traces: list[list[str]] = []
        self._cluster.await_in_sync()
        # No key, which would hide a duplicate.
        self._database.query("create table transfers (entry text)")
        with self._channel() as channel:
            for queue in "requests", "receipts":
                channel.call("queue.declare", queue=queue, durable=True)

    def uri(self, victim: str = "", prefetch: int = 0) -> str:
        address = self._cluster.primary_address() if victim == "primary-direct" else self._gateway.address
        return f"amqp://{address}?jms.prefetchPolicy.all={prefetch}"

    def publish(self, count: int) -> None:
        requests = [str(next(self._numbers)) for _ in range(count)]
        with self._channel() as channel:
            channel.call("tx.select")
            for request in requests:
                channel.publish("", "requests", request, delivery_mode=2, headers={"entry": request})
            channel.call("tx.commit")
        self._published += requests

    def transfer(self, uri: str, plan: str, pause: str = "never") -> list[str]:
        """`plan` names the first resource, and then the ending of each transfer."""
        self._traces.append(self.application.submit(uri, f"transfer {plan}", pause))
        return self._traces[-1]

    def pause_at(self, steps: Sequence[tuple[str, str]], victim: str = "") -> list[list[str]]:
        """Takes one transfer to each plan's step, and checks that both resources are in the state that this implies."""
        self.publish(len(steps))
        traces = [self.transfer(self.uri(victim), plan, step) for plan, step in steps]
        for trace, (_, step) in zip(traces, steps, strict=True):
            self.application.await_step(trace, step)
            require_success(trace)
        self.check_paused()
        return traces

    def check_paused(self) -> None:
        transfers = transfers_in(self._traces)
        prepared = sorted(f"{name}={it.id}" for it in transfers for name in RESOURCES if it.is_prepared(name))
        expected = (prepared, *(sum(f"after-{name}-commit" in it.steps for it in transfers) for name in RESOURCES))
        with self._channel() as channel:
            receipts = channel.call("queue.declare", queue="receipts", passive=True).message_count
        found = (self._branches(), receipts, len(self._database.query("table transfers")))
        if found != expected:
            raise Failure(f"branches, receipts and rows are {found}, but the steps imply {expected}")

    def withholding_answers(self) -> contextlib.AbstractContextManager[None]:
        """Freezes the backups, so that the primary carries out requests but cannot answer them."""
        self._cluster.read_events()
        return self._cluster.frozen(*self._cluster.backups())

    def metric(self, name: str) -> float:
        return self._cluster.primary_metrics()[name]

    def kill(self, victim: str) -> None:
        self._killed_epoch = self._cluster.epoch
        if victim in self._processes:
            self._processes[victim].kill()
        else:
            self._cluster.kill_primary()
        self.totals["kills"] += 1

    def restart(self, victim: str) -> None:
        if victim in self._processes:
            self._processes[victim].start()
        else:
            self._cluster.await_epoch_after(self._killed_epoch)
        self._cluster.await_in_sync()

    def settle(self) -> None:
        """Lets all jobs end, and waits until both resources have dropped the connections of killed processes."""
        self.application.finish()
        await_that("the sessions' end", lambda: self.metric("understudy_sessions") == 0)
        backends = "select pid from pg_stat_activity where backend_type = 'client backend' and pid != pg_backend_pid()"
        await_that("the backends' end", lambda: not self._database.query(backends))

    def recover(self) -> None:
        self.settle()
        self.totals.update(self.application.run(self.uri(), "recover"))

    def audit(self) -> dict[str, list[str]]:
        """Empties the table and the queues, and returns the violations."""
        branches, decisions = self._branches(), [path.name for path in self.application.decisions()]
        # Both resources are also asked without XA.
        branches += self._database.query("select 'database=' || gid from pg_prepared_xacts")
        self.settle()
        branches += ["broker=counted by the metric"] * int(self.metric(IN_DOUBT))
        rows = self._database.query("delete from transfers returning entry")
        found = Contents(self._drain("requests"), rows, self._drain("receipts"), branches, decisions)
        transfers, published = transfers_in(self._traces), self._published
        self._traces, self._published = [], []
        self.totals.update(transfers=len(transfers), committed=len(rows))
        return dict(violations(published, transfers, found))

    def verify(self) -> None:
        self.recover()
        if broken := self.audit():
            raise Failure(f"after recovery: {broken}")
        # A message that is neither ready nor in a branch escapes the audit.
        await_that("empty queues", lambda: self.metric("rabbitmq_queue_messages") == 0)
        if errors := self._cluster.complaints() + self._gateway.complaints():
            raise Failure("errors in the logs:\n" + "\n".join(errors))

    def _branches(self) -> list[str]:
        return sorted(self.application.run(self.uri(), "list"))

    def _drain(self, queue: str) -> list[str]:
        entries = []
        with self._channel() as channel:
            while (answer := channel.call("basic.get", queue=queue, no_ack=True)).name == "basic.get-ok":
                entries.append(answer.message.headers["entry"])
        return entries

    @contextlib.contextmanager
    def _channel(self) -> Iterator[Any]:
        port, deadline = self._cluster.primary_port(), time.monotonic() + WAIT_SECONDS
        connection: Any = amqp.Connection(port, deadline)  # type: ignore[no-untyped-call]
        yield connection.channel()
        connection.close()
