"""Accounts for every message of one queue with ordering keys and delayed retry. It does no I/O and reads no clock.

Clients note a command before they send it, and a delivery after they have read it. So a slow client can hide a defect,
but cannot cause one. Threads may share a ledger.
"""

import math
import threading
from collections import Counter
from dataclasses import dataclass, field

DEFECTS = ("lost", "repeated", "early", "reordered", "overlapping", "unflagged", "miscounted")


@dataclass(frozen=True)
class Rules:
    # `serial` or `consumer`.
    mode: str
    min_delay_ms: int
    max_delay_ms: int

    def settings(self) -> dict[str, object]:
        """As policy keys. The delivery limit is never reached, but makes deliveries carry their count."""
        delays = {"delayed-retry-min": self.min_delay_ms, "delayed-retry-max": self.max_delay_ms}
        return {"ordering": self.mode, "delayed-retry-type": "all", **delays, "delivery-limit": 1000}

    def delay_seconds(self, failures: int) -> float:
        return min(self.min_delay_ms * max(failures, 1), self.max_delay_ms) / 1000


@dataclass(eq=False)
class Entry:
    """A message that has not been acknowledged."""

    key: str
    number: int
    # The time of its publish or its latest requeue.
    queued_at: float
    due: float = -math.inf
    failures: int = 0
    # Its next delivery's redelivered flag. None if both values are correct.
    flag: bool | None = False
    holder: str | None = None
    # This consumer has sent a requeue that the broker may not have read yet.
    requeued_by: str | None = None


@dataclass(eq=False)
class Closure:
    """A channel that closes while it consumes. Up to `room` deliveries fail without being seen."""

    room: int
    began: float
    ended: float = math.inf
    # For each failure that it explains, all closures that could.
    explained: list[list["Closure"]] = field(default_factory=list)


def assign_failure(fitting: list[Closure], visited: set[Closure]) -> bool:
    """Finds room in one of these closures, if necessary by moving an earlier failure to another."""
    for closure in fitting:
        if closure not in visited:
            visited.add(closure)
            if len(closure.explained) == closure.room:
                moved = next((it for it in closure.explained if assign_failure(it, visited)), None)
                if moved is None:
                    continue
                closure.explained.remove(moved)
            closure.explained.append(fitting)
            return True
    return False


class Ledger:
    def __init__(self, rules: Rules) -> None:
        self.rules = rules
        self.totals: Counter[str] = Counter()
        self.defects: Counter[str] = Counter()
        # The first defect of each kind.
        self.examples: dict[str, str] = {}
        self.keys_seen: set[str] = set()
        self._entries: dict[int, Entry] = {}
        # Oldest first.
        self._by_key: dict[str, list[Entry]] = {}
        self._closures: list[Closure] = []
        self._lock = threading.Lock()

    def outstanding(self) -> int:
        return len(self._entries)

    def deliverable_keys(self, now: float) -> list[str]:
        """The keys with messages of which none is held or waits for its retry."""
        with self._lock:
            return [key for key, line in self._by_key.items() if all(not it.holder and it.due < now for it in line)]

    def note_published(self, key: str, now: float) -> int:
        """Returns the message's number."""
        with self._lock:
            self.totals["published"] += 1
            entry = Entry(key, self.totals["published"], now)
            self._entries[entry.number] = entry
            self._by_key.setdefault(key, []).append(entry)
            return entry.number

    def note_delivered(self, number: int, consumer: str, flag: bool, failures: int, now: float) -> Entry | None:
        """Returns None if no such message is waiting."""
        with self._lock:
            entry = self._entries.get(number)
            if not entry or entry.holder:
                self._defect("repeated", f"{consumer} got message {number}, which is {entry or 'acknowledged'}")
                return None
            while entry.failures < failures and self._explain_unseen_failure(entry, now):
                self.totals["failed unseen"] += 1
            for kind, detail in self._judge(entry, consumer, flag, failures, now).items():
                self._defect(kind, f"{consumer} got {entry} {detail}")
            # A failover may flag messages that are older than one which an ended session held (docs/sessions.md).
            self.totals["needless flags"] += flag and entry.flag is False
            entry.holder, entry.requeued_by, entry.failures = consumer, None, failures
            self.keys_seen.add(entry.key)
            return entry

    def note_acknowledged(self, entry: Entry) -> None:
        with self._lock:
            self.totals["acknowledged"] += 1
            del self._entries[entry.number]
            self._by_key[entry.key].remove(entry)
            if not self._by_key[entry.key]:
                del self._by_key[entry.key]

    def note_requeued(self, entry: Entry, how: str, now: float) -> None:
        """`how` is rejected, returned or abandoned. Only a return is not a failure."""
        with self._lock:
            self.totals[how] += 1
            entry.failures += how != "returned"
            entry.holder, entry.requeued_by, entry.flag = None, entry.holder, True
            entry.queued_at, entry.due = now, now + self.rules.delay_seconds(entry.failures)

    def note_requeue_read(self, entry: Entry, consumer: str) -> None:
        """The broker has answered a later command, so nothing may overtake the message any more."""
        with self._lock:
            if entry.requeued_by == consumer:
                entry.requeued_by = None

    def note_closing(self, room: int, now: float) -> Closure:
        """The caller sets its end."""
        with self._lock:
            self._closures.append(Closure(room, now))
            return self._closures[-1]

    def note_retry_now(self) -> None:
        with self._lock:
            for entry in self._entries.values():
                entry.due = -math.inf

    def note_interruption(self) -> None:
        """All sessions have ended. That may flag any message, but is not a failure and changes no delay."""
        with self._lock:
            for entry in self._entries.values():
                entry.flag = True if entry.holder or entry.flag else None
                entry.holder = entry.requeued_by = None

    def note_end(self) -> None:
        with self._lock:
            for entry in self._entries.values():
                self._defect("lost", f"{entry} was never completed")

    def _judge(self, entry: Entry, consumer: str, flag: bool, failures: int, now: float) -> dict[str, str]:
        line, found = self._by_key[entry.key], {}
        # In the mode `consumer`, a key's holder may prefetch its further messages.
        allowed = {consumer} if self.rules.mode == "consumer" else set()
        if held := [it for it in line if it.holder and it.holder not in allowed]:
            found["overlapping"] = f"during {held[0]}"
        if passed := [it for it in line[: line.index(entry)] if not it.holder and it.requeued_by not in allowed]:
            found["reordered"] = f"before {passed[0]}"
        if now < entry.due:
            found["early"] = f"{(entry.due - now) * 1000:.1f} ms early"
        if entry.flag and not flag:
            found["unflagged"] = "without the redelivered flag"
        if failures != entry.failures:
            found["miscounted"] = f"with the delivery count {failures}"
        return found

    def _explain_unseen_failure(self, entry: Entry, now: float) -> bool:
        """Uses up the room of a channel that closed while the message was queued, and at least its delay ago."""
        latest = now - self.rules.delay_seconds(entry.failures + 1)
        fitting = [it for it in self._closures if it.room and it.began <= latest and it.ended >= entry.queued_at]
        # The latest closures are the likeliest causes, which keeps the search short.
        is_explained = assign_failure(fitting[::-1], set())
        if is_explained:
            entry.failures, entry.flag = entry.failures + 1, True
        return is_explained

    def _defect(self, kind: str, example: str) -> None:
        self.defects[kind] += 1
        self.examples.setdefault(kind, f"{kind}: {example}")
