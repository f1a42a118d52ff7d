"""Accounts for the messages of one workload of one client. It does no I/O.

A workload numbers its messages from 0, and each message passes the workload's stages. The ledger is clean if every
stage saw every number once, in order, and never with the `redelivered` flag.
"""

from collections import Counter

STAGES = {
    "stream": ("confirmed", "received"),
    "rpc": ("called", "served", "answered"),
    "direct-rpc": ("called", "served", "answered"),
    "tx": ("taken", "committed", "received"),
}
DEFECTS = ("lost", "duplicated", "reordered", "redelivered", "uncommitted")


class Ledger:
    def __init__(self, workload: str) -> None:
        self._stages = STAGES[workload]
        self._seen: dict[str, set[int]] = {stage: set() for stage in self._stages}
        self._highest = dict.fromkeys(self._stages, -1)
        self._defects: Counter[str] = Counter()
        self._examples: dict[str, str] = {}
        self._completed_at: float | None = None
        self._longest_pause = 0.0

    def record(self, stage: str, number: int, redelivered: bool, now: float) -> None:
        """Raises KeyError for an unknown stage. A negative number marks a publish that was rolled back."""
        seen = self._seen[stage]
        if redelivered:
            self._defect("redelivered", stage, number)
        if number < 0:
            self._defect("uncommitted", stage, number)
            return
        if number in seen:
            self._defect("duplicated", stage, number)
            return
        if number < self._highest[stage]:
            self._defect("reordered", stage, number)
        seen.add(number)
        self._highest[stage] = max(self._highest[stage], number)
        if stage == self._stages[-1]:
            if self._completed_at is not None:
                self._longest_pause = max(self._longest_pause, now - self._completed_at)
            self._completed_at = now

    def started(self) -> int:
        """The number of messages that are known to exist."""
        return max(self._highest.values()) + 1

    def completed(self) -> int:
        return len(self._seen[self._stages[-1]])

    def is_balanced(self) -> bool:
        """Whether every message has passed every stage."""
        return all(len(seen) == self.started() for seen in self._seen.values())

    def take_longest_pause(self) -> float:
        """The longest time between two completed messages since the last call, in seconds."""
        pause, self._longest_pause = self._longest_pause, 0.0
        return pause

    def defects(self) -> Counter[str]:
        """Messages that are still in flight count as lost, so call this after the workload has stopped."""
        return self._defects + Counter(lost=len(self._missing()))

    def examples(self) -> list[str]:
        """Describes the first defect of each kind."""
        lost = [f"lost: message {number} was not {stage}" for number, stage in sorted(self._missing().items())[:1]]
        return lost + list(self._examples.values())

    def _missing(self) -> dict[int, str]:
        """Maps each incomplete message to the first stage that it missed."""
        numbers = set(range(self.started()))
        return {number: stage for stage in reversed(self._stages) for number in numbers - self._seen[stage]}

    def _defect(self, kind: str, stage: str, number: int) -> None:
        self._defects[kind] += 1
        self._examples.setdefault(kind, f"{kind}: message {number} when it was {stage}")
