"""Decides whether each transfer has happened exactly once or not at all. It does no I/O."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

RESOURCES = ("broker", "database")


@dataclass(frozen=True)
class Transfer:
    """One global transaction. Another can take its request after a rollback."""

    id: str
    steps: list[str]

    def is_prepared(self, resource: str) -> bool:
        decided = {f"after-{resource}-commit", f"after-{resource}-rollback"}
        return f"after-{resource}-prepare" in self.steps and decided.isdisjoint(self.steps)

    def is_decided(self) -> bool:
        """Narayana logs its decision to commit before the first of these steps."""
        return not {"before-broker-commit", "before-database-commit", "committed"}.isdisjoint(self.steps)

    def may_be_decided(self) -> bool:
        return self.is_decided() or "killed" in self.steps and all(map(self.is_prepared, RESOURCES))


def transfers_in(traces: list[list[str]]) -> list[Transfer]:
    texts = (text for trace in traces for text in " ".join(trace).split("begin=")[1:])
    return [Transfer(words[0], words[1:]) for words in map(str.split, texts)]


@dataclass(frozen=True)
class Contents:
    requests: list[str]
    # Both are REQUEST:TRANSFER.
    rows: list[str]
    receipts: list[str]
    # RESOURCE=TRANSFER.
    branches: list[str]
    decisions: list[str]


def violations(published: list[str], transfers: list[Transfer], found: Contents) -> Iterator[tuple[str, list[str]]]:
    """Yields each broken rule with its cases."""
    rows, receipts = Counter(found.rows), Counter(found.receipts)
    requests = Counter(found.requests + [row.split(":")[0] for row in found.rows])
    applied = {entry.split(":")[1] for entry in rows + receipts}
    rules = {
        "row without a receipt": rows - receipts,
        "receipt without a row": receipts - rows,
        "lost request": Counter(published) - requests,
        "duplicated request": requests - Counter(published),
        "commit without effect": {it.id for it in transfers if it.is_decided()} - applied,
        "effect without a commit": applied - {it.id for it in transfers if it.may_be_decided()},
        "branch left in the broker": [it for it in found.branches if it.startswith("broker=")],
        "branch left in the database": [it for it in found.branches if it.startswith("database=")],
        "decision left in Narayana's log": found.decisions,
    }
    return ((rule, sorted(cases)) for rule, cases in rules.items() if cases)
