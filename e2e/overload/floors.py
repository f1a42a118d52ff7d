"""Detects leaks. Use of a resource rises and falls with the load, so only a rise of its lowest value counts."""

from collections import defaultdict
from collections.abc import Mapping

PARTS = 4
# With fewer, a part would have no round that ends soon after a compaction.
MIN_ROUNDS = 3 * PARTS


class Floors:
    def __init__(self, allowed_rises: Mapping[str, float]) -> None:
        self._allowed_rises = allowed_rises
        self._rounds: dict[str, list[float]] = defaultdict(list)

    def note_round(self, lowest: Mapping[str, float]) -> None:
        for name in self._allowed_rises:
            self._rounds[name].append(lowest[name])

    def by_quarter(self) -> dict[str, list[float]]:
        """Empty while there are too few rounds."""
        return {
            name: [min(values[len(values) * n // PARTS : len(values) * (n + 1) // PARTS]) for n in range(PARTS)]
            for name, values in self._rounds.items()
            if len(values) >= MIN_ROUNDS
        }

    def problems(self) -> list[str]:
        """The first quarter fills caches and pools, so the last is compared with the second."""
        if not (quarters := self.by_quarter()):
            return [f"leaks can be judged only after {MIN_ROUNDS} rounds; raise --seconds"]
        return [
            f"the lowest value of {name} rose from {early:g} to {late:g}"
            for name, (_, early, _, late) in quarters.items()
            if late - early > self._allowed_rises[name]
        ]
