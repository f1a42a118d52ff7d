"""An `understudy dev` that may run a group.

The inherited methods that speak of "the primary" act on one set, the *focus*.
"""

import os
from collections.abc import Sequence
from typing import Any

import brokers

FIRST_SET = "set-0"
# The commands that take one set's directory instead of the group's.
SET_COMMANDS = ("status", "switchover")


class Group(brokers.Understudy):
    """With one set, this is an ordinary cluster, unless its directory or backup holds a group."""

    def __init__(self, sets: int, arguments: Sequence[str], gateway: bool) -> None:
        options = ["--management-port", "0", *(["--sets", str(sets)] if sets > 1 else [])]
        super().__init__(lambda _, all_brokers: all_brokers[0], [*options, *arguments], gateway)
        self.sets, self.focus = sets, FIRST_SET
        # The latest event of each kind that the supervisor has printed about the focus or the whole group.
        self.reports: dict[str, dict[str, Any]] = {}
        self._set_reports: dict[str, dict[str, dict[str, Any]]] = {}
        self._set_of: dict[str, str] = {}

    def hear(self, event: dict[str, Any]) -> None:
        name = event.get("set", FIRST_SET)
        if event["event"] == "started":
            self.pids[event["name"]], self._set_of[event["name"]] = event["pid"], name
        if event["event"] == "ready":
            self.reports["ready"], self.sets = event, len(self.set_names())
        else:
            self._set_reports.setdefault(name, {})[event["event"]] = event
        self.focus_on(self.focus)

    def focus_on(self, name: str) -> None:
        self.focus = name
        self.reports |= self._set_reports.get(name, {})
        if elected := self._set_reports.get(name, {}).get("primary"):
            self.primary, self.epoch = elected["name"], elected["epoch"]

    def set_names(self) -> list[str]:
        return sorted(set(self._set_of.values()))

    def set_of(self, broker: str) -> str:
        return self._set_of[broker]

    def members(self) -> list[str]:
        """The brokers of the focus."""
        return sorted(broker for broker, name in self._set_of.items() if name == self.focus)

    def directory_of(self, name: str) -> str:
        home = self.set_of(name)
        return self.brokers_directory if home == FIRST_SET else os.path.join(self.brokers_directory, "sets", home)

    def focus_directory(self) -> str:
        return self.directory_of(self.members()[0])

    def administer(self, *words: str) -> str:
        is_for_set = words[0] in SET_COMMANDS and self.focus != FIRST_SET
        return self.administer_at(self.focus_directory() if is_for_set else self.brokers_directory, *words)
