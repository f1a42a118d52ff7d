"""An AMQP 1.0 application that transfers messages between two queues in XA branches.

A model checks every delivery, the queues' depths and the list of prepared branches. The runs are not compared, because
an upgrade makes XA available at an unknown step.
"""

import itertools
from dataclasses import dataclass
from random import Random
from typing import Any

import proton  # type: ignore[import-not-found]
from amqp10_client import ACCEPTED, DECLARE, DISCHARGE, TRANSACTIONAL, Connection
from comparison import Streams
from failure import Failure, wait_for
from workload import Workload, set_up

QUEUES = ("xa.left", "xa.right")
SIZES = (16, 140_000, 16, 5000, 16, 16, 16, 5000, 16, 16)
# Each branch takes at most two messages, so some are always ready.
MAX_IN_DOUBT = 3
# This share of the steps without an event has an operation.
BUSY_SHARE = 0.25


@dataclass
class Message:
    name: str
    body: bytes
    # Its place in its queue, to which a rollback returns it.
    position: int = 0
    was_delivered: bool = False


@dataclass
class Branch:
    xid: str
    transaction: bytes
    source: str
    target: str
    taken: list[Message]
    sent: list[Message]


class Application:
    def __init__(self, workload: Workload, generator: Random) -> None:
        self._workload, self._deployment, self._random = workload, workload.deployment, generator
        self._numbers = itertools.count(1)
        self._ready: dict[str, list[Message]] = {queue: [] for queue in QUEUES}
        self._arrived: list[tuple[Any, Any]] = []
        self._open: Branch | None = None
        self._in_doubt: list[Branch] = []
        self._is_warm = self._is_connected = self._is_busy = False
        for queue in QUEUES:
            self._deployment.cluster.write("PUT", f"queues/%2F/{queue}", {"durable": True})

    def replenish(self) -> None:
        """Does the work of the next branch, because a step cannot wait for answers."""
        if not self._is_connected:
            if not self._is_warm:
                return
            self._connect()
            self._fill()
        self._open = self._open or self._transfer()
        if self._workload.expects_move:
            # The move meets either a commit in one phase, or the decision that it has to wait for.
            self._decide_all()
            if self._random.random() < 0.5:
                self._end_branch("prepare")
                self._check()
                self._workload.delays_move = True

    def send_step(self, may_have_event: bool) -> str | None:
        self._is_warm = True
        if not self._is_connected or (self._random.random() >= BUSY_SHARE and not may_have_event):
            return None
        if self._workload.expects_move:
            done = self._decide() if self._in_doubt else self._end_branch("commit-one-phase")
        elif self._random.random() < (len(self._in_doubt) / MAX_IN_DOUBT) ** 2:
            done = self._decide()
        else:
            done = self._end_branch(self._random.choices(["prepare", "commit-one-phase", "abort"], [5, 1, 1])[0])
        self._connection.flush()
        self._is_busy = True
        return f"XA: {done}, leaving {len(self._in_doubt)} in doubt"

    def await_rest(self) -> None:
        if self._is_busy:
            self._is_busy = self._workload.delays_move = False
            self._check()

    def observations(self) -> Streams:
        return {}

    def leave(self, is_interrupted: bool) -> None:
        """The connection ends with an open branch and, unless that would block a move, with prepared ones."""
        if not self._is_connected:
            return
        self._open = self._open or self._transfer()
        if self._workload.expects_move:
            self._decide_all()
        else:
            self._end_branch("prepare")
            self._check()
            self._open = self._transfer()

    def check_contents(self, is_interrupted: bool) -> None:
        """Recovers on a new connection, and takes every message."""
        if not self._is_connected:
            return
        (self._connection.await_end if is_interrupted else self._connection.close)()
        self._apply(self._take_open(), commit=False)
        self._connect()
        self._check()
        self._decide_all()
        for queue in QUEUES:
            self._receive(queue, len(self._ready[queue]), None)
        self._check()
        self._connection.close()
        self._is_connected = False

    def disconnect(self) -> None:
        if self._is_connected:
            self._connection.abort()

    def finish(self) -> Streams:
        return {}

    def _connect(self) -> None:
        self._connection, self._is_connected = Connection(self._workload.port(), self._deployment.timeout, "xa"), True
        session = self._connection.begin()
        self._coordinator, self._requests = session.sender("coordinator"), session.sender("requests")
        self._coordinator.target.type, self._requests.target.address = proton.Terminus.COORDINATOR, "/$xa"
        self._senders = {queue: session.sender(f"to {queue}") for queue in QUEUES}
        self._receivers = {queue: session.receiver(f"from {queue}") for queue in QUEUES}
        for queue in QUEUES:
            self._senders[queue].target.address = self._receivers[queue].source.address = f"/queues/{queue}"
            self._connection.receive(self._receivers[queue], None, lambda *arrival: self._arrived.append(arrival))
        for link in (self._coordinator, self._requests, *self._senders.values()):
            self._connection.attach(link)
        self._connection.await_answers()

    def _fill(self) -> None:
        self._enqueue(QUEUES[0], [self._send(QUEUES[0], self._random.randbytes(size), None) for size in SIZES])
        self._connection.await_answers()

    def _transfer(self) -> Branch:
        source = self._random.choice([queue for queue in QUEUES if self._ready[queue]])
        target = next(queue for queue in QUEUES if queue != source)
        declaration = self._connection.send(self._coordinator, proton.Message(proton.Described(DECLARE, [None])))
        self._connection.await_answers()
        transaction = declaration.remote.data[0]
        taken = self._receive(source, self._random.choice([1, 2]), transaction)
        sent = [self._send(target, message.body, transaction) for message in taken]
        self._connection.await_answers()
        return Branch(f"1:{next(self._numbers):04x}:", transaction, source, target, taken, sent)

    def _send(self, queue: str, body: bytes, transaction: bytes | None) -> Message:
        message = Message(f"m{next(self._numbers)}", body)
        encoded = proton.Message(body, id=message.name, durable=True, inferred=True)
        self._connection.send(self._senders[queue], encoded, transaction)
        return message

    def _receive(self, queue: str, most: int, transaction: bytes | None) -> list[Message]:
        expected, self._ready[queue] = self._ready[queue][:most], self._ready[queue][most:]
        self._arrived.clear()
        self._receivers[queue].flow(len(expected))
        self._connection.await_answers(lambda: f"messages of {queue}" if len(self._arrived) < len(expected) else None)
        for message, (delivery, arrived) in zip(expected, self._arrived, strict=True):
            if (arrived.id, arrived.body) != (message.name, message.body):
                raise Failure(f"{queue} delivered {arrived.id} instead of {message.name}, or changed its body")
            if message.was_delivered and arrived.first_acquirer:
                raise Failure(f"{queue} delivered {message.name} again without the redelivered flag")
            message.was_delivered = True
            if transaction:
                delivery.local.data = [transaction, ACCEPTED]
            delivery.update(TRANSACTIONAL if transaction else proton.Delivery.ACCEPTED)
            delivery.settle()
        return expected

    def _take_open(self) -> Branch:
        branch, self._open = self._open, None
        assert branch
        return branch

    def _end_branch(self, verb: str) -> str:
        branch, aborts = self._take_open(), verb == "abort"
        if not aborts:
            self._connection.send(self._requests, proton.Message(f"{verb} {branch.xid} 0"), branch.transaction)
        discharge = proton.Described(DISCHARGE, [branch.transaction, aborts])
        self._connection.send(self._coordinator, proton.Message(discharge))
        if verb == "prepare":
            self._in_doubt.append(branch)
        else:
            self._apply(branch, commit=not aborts)
        return f"{verb} {branch.xid}"

    def _decide(self) -> str:
        branch, commit = self._in_doubt.pop(self._random.randrange(len(self._in_doubt))), self._random.random() < 0.65
        request = f"{'commit' if commit else 'rollback'} {branch.xid}"
        self._connection.send(self._requests, proton.Message(request))
        self._apply(branch, commit)
        return request

    def _decide_all(self) -> None:
        while self._in_doubt:
            self._decide()
        self._check()

    def _apply(self, branch: Branch, commit: bool) -> None:
        if commit:
            self._enqueue(branch.target, branch.sent)
        else:
            self._ready[branch.source] = sorted(self._ready[branch.source] + branch.taken, key=lambda it: it.position)

    def _enqueue(self, queue: str, messages: list[Message]) -> None:
        for message in messages:
            message.position = next(self._numbers)
        self._ready[queue] += messages

    def _check(self) -> None:
        self._connection.await_answers()
        answer = self._connection.await_rejection(self._requests, proton.Message("recover"))
        expected = " ".join(["recovered", *(branch.xid for branch in self._in_doubt)])
        if (answer.name, answer.description) != ("understudy:xa:0", expected):
            raise Failure(f"the answer to recover is {answer} instead of '{expected}'")
        wait_for(self._difference_from_broker, self._deployment.timeout)

    def _difference_from_broker(self) -> str | None:
        rows = self._deployment.cluster.queues()
        for queue, ready in self._ready.items():
            held = sum(len(it.taken) for it in (self._open, *self._in_doubt) if it and it.source == queue)
            if (rows[queue]["messages_ready"], rows[queue]["messages_unacknowledged"]) != (len(ready), held):
                return f"the broker reports {rows[queue]}, but {len(ready)} must be ready and {held} in branches"
        return None


@set_up("xa")
def start_application(workload: Workload, generator: Random) -> None:
    workload.companions.append(Application(workload, generator))
