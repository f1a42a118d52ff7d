"""Compares what the applications saw in one step of both runs, and lists the allowed differences.

A step's observations are grouped into streams, such as one consumer's deliveries. Order counts only within a stream.
An allowance applies only to the messages that were in transit during an event that can cause the difference.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

Observation = dict[str, object]
Streams = dict[str, list[Observation]]
# The key of the `Period` in which an event could affect an observed message. It is not compared.
IN_TRANSIT = "in transit"


class Period(NamedTuple):
    """Two readings of the monotonic clock."""

    start: float
    end: float

    def overlaps(self, other: "Period") -> bool:
        return self.start <= other.end and other.start <= self.end


class Cause(Enum):
    """What an event did that can justify a difference."""

    LINK_FAILURE = auto()
    # A broker of the applications' cluster stopped serving.
    BROKER_FAILURE = auto()
    INTERRUPTION = auto()
    # A broker failure, if a connection had ended before it.
    FAILURE_AFTER_CLOSE = auto()
    # A broker failure, for a priority queue with a limit that had held messages before its first consumer.
    FAILURE_AFTER_DROP = auto()


class Incident(NamedTuple):
    cause: Cause
    period: Period
    # The only priority queue that it can affect, if there is one.
    queue: str | None = None


# The names of the messages that an allowance applies to.
Affected = Collection[object]


@dataclass(frozen=True)
class Allowance:
    """After `cause`, streams whose name starts with `stream` need only be equal once `normalise` is applied."""

    reason: str
    cause: Cause
    stream: str
    normalise: Callable[[list[Observation], Affected], list[Observation]]


def in_any_order(stream: list[Observation]) -> list[Observation]:
    return sorted(stream, key=lambda observation: str(observation["message"]))


def with_affected_last(stream: list[Observation], affected: Affected) -> list[Observation]:
    others = [it for it in stream if it["message"] not in affected]
    return others + in_any_order([it for it in stream if it["message"] in affected])


def flagged(observation: Observation) -> Observation:
    it = observation | {"redelivered": True} if "redelivered" in observation else observation
    it = it | {"failures": 1} if it.get("failures") == 0 else it
    return it | {"count": 1} if it.get("quorum") and not it["count"] else it


def as_redelivered(stream: list[Observation], affected: Affected) -> list[Observation]:
    return [flagged(it) if it.get("message") in affected else it for it in stream]


def as_redelivered_by_priority_queues(stream: list[Observation], affected: Affected) -> list[Observation]:
    return [flagged(it) if it.get("priority queue") and it["message"] in affected else it for it in stream]


# Each entry needs a documented reason. A fault of the product does not belong here.
ALLOWANCES = (
    Allowance(
        "after a failure, a link's later messages may overtake earlier ones (docs/links.md)",
        Cause.LINK_FAILURE,
        "link",
        with_affected_last,
    ),
    Allowance(
        "an event that ends sessions may flag messages as redelivered, which in a quorum queue shows as a delivery "
        "count of at least 1 (docs/failover.md, docs/standby.md, docs/backup-files.md)",
        Cause.INTERRUPTION,
        "contents",
        as_redelivered,
    ),
    Allowance(
        "in a priority queue, a failover may flag messages that are older than one that an ended session has taken "
        "(docs/sessions.md)",
        Cause.FAILURE_AFTER_CLOSE,
        "",
        as_redelivered_by_priority_queues,
    ),
    Allowance(
        "in a priority queue, a failover may flag messages that are older than one that was dropped before any session "
        "used the queue (docs/sessions.md)",
        Cause.FAILURE_AFTER_DROP,
        "",
        as_redelivered_by_priority_queues,
    ),
    Allowance(
        "in a spread virtual host, a failure may flag the messages of a fragment that another set has pulled from, and "
        "an event that ends sessions may flag waiting ones (docs/fragmented-queues.md, docs/failover.md)",
        Cause.BROKER_FAILURE,
        "spread",
        as_redelivered,
    ),
    Allowance(
        "a failover may flag messages that a selector has skipped (docs/jms.md)",
        Cause.BROKER_FAILURE,
        "receiver amqp10.selected",
        as_redelivered,
    ),
)


@dataclass(frozen=True)
class Difference:
    stream: str
    position: int
    expected: Observation | None
    actual: Observation | None

    def may_be_late(self) -> bool:
        """Whether more time could remove the difference. Queue depths are a reading, not a history."""
        return self.actual is None or self.stream == "depths"

    def __str__(self) -> str:
        return (
            f"the runs differ in '{self.stream}', entry {self.position + 1}\n"
            f"  without events: {self.expected or 'nothing'}\n"
            f"  with events:    {self.actual or 'nothing'}"
        )


def affected_by(cause: Cause, incidents: list[Incident], stream: list[Observation]) -> Affected:
    return {
        it["message"]
        for kind, period, queue in incidents
        if kind is cause
        for it in stream
        if isinstance(in_transit := it.get(IN_TRANSIT), Period) and in_transit.overlaps(period)
        if queue in (None, it.get("priority queue"))
    }


def without_periods(stream: list[Observation]) -> list[Observation]:
    return [{key: value for key, value in it.items() if key != IN_TRANSIT} for it in stream]


def compare(expected: Streams, actual: Streams, incidents: list[Incident], used: Counter[str]) -> Difference | None:
    """Returns the first difference, preferring one that is final. Counts the allowances that were needed in `used`."""
    differences = []
    for name in sorted(expected.keys() | actual.keys()):
        left, right = without_periods(expected.get(name, [])), without_periods(actual.get(name, []))
        for allowance in ALLOWANCES:
            if left != right and name.startswith(allowance.stream):
                affected = affected_by(allowance.cause, incidents, actual.get(name, []))
                normalised = allowance.normalise(left, affected), allowance.normalise(right, affected)
                used[allowance.reason] += normalised != (left, right)
                left, right = normalised
        pairs = enumerate(itertools.zip_longest(left, right))
        differences += [Difference(name, position, a, b) for position, (a, b) in pairs if a != b][:1]
    return min(differences, key=lambda it: (it.may_be_late(), it.stream == "depths"), default=None)
