"""Each story breaks one rule of the ledger, or comes as close to that as is allowed."""

import unittest

from key_ledger import Entry, Ledger, Rules


class LedgerTest(unittest.TestCase):
    def begin(self, mode: str) -> Entry:
        """Messages 1 and 2 have the same key, and consumer `a` holds the first. A failure adds a second of delay."""
        self.ledger = Ledger(Rules(mode, 1000, 3000))
        for key in "kkl":
            self.ledger.note_published(key, 0)
        return self.deliver(1, "a")

    def deliver(self, number: int, consumer: str, failures: int = 0, now: float = 0) -> Entry:
        entry = self.ledger.note_delivered(number, consumer, failures > 0, failures, now)
        assert entry
        return entry

    def expect(self, *defects: str) -> None:
        self.assertEqual(sorted(self.ledger.defects), sorted(defects))

    def test_an_unacknowledged_message_is_lost(self) -> None:
        self.ledger_with_one_acknowledged().note_end()
        self.assertEqual(self.ledger.defects, {"lost": 2})

    def test_an_acknowledged_or_held_message_must_not_come_again(self) -> None:
        self.ledger_with_one_acknowledged()
        self.deliver(2, "a")
        for number in (1, 2):
            self.ledger.note_delivered(number, "b", True, 0, 0)
        self.assertEqual(self.ledger.defects, {"repeated": 2})

    def test_only_the_mode_consumer_lets_the_holder_prefetch(self) -> None:
        for mode, consumer, is_allowed in [("serial", "a", False), ("consumer", "a", True), ("consumer", "b", False)]:
            self.begin(mode)
            self.deliver(3, "b")
            self.deliver(2, consumer)
            self.expect(*[] if is_allowed else ["overlapping"])

    def test_a_message_overtakes_only_a_requeue_that_the_broker_may_not_have_read(self) -> None:
        for mode, is_read, is_allowed in [("serial", 0, False), ("consumer", 0, True), ("consumer", 1, False)]:
            entry = self.begin(mode)
            self.ledger.note_requeued(entry, "rejected", 0)
            if is_read:
                self.ledger.note_requeue_read(entry, "a")
            self.deliver(2, "a")
            self.expect(*[] if is_allowed else ["reordered"])

    def test_the_delay_grows_with_the_failures(self) -> None:
        for now, defects in [(2.999, ["early"]), (3, [])]:
            entry = self.begin("serial")
            self.ledger.note_requeued(entry, "rejected", 0)
            self.ledger.note_requeued(self.deliver(1, "b", 1, 1), "abandoned", 1)
            self.deliver(1, "a", 2, now)
            self.expect(*defects)

    def test_a_count_needs_a_cause_and_a_needless_flag_is_reported(self) -> None:
        self.begin("serial")
        self.deliver(3, "b", 1, 5)
        self.assertEqual(self.ledger.totals["needless flags"], 1)
        self.expect("miscounted")

    def test_a_requeued_message_needs_the_flag(self) -> None:
        entry = self.begin("serial")
        self.ledger.note_requeued(entry, "returned", 0)
        self.deliver(1, "b", 0, 1)
        self.expect("unflagged")

    def test_a_closing_channel_explains_only_as_many_failures_as_it_had_room_for(self) -> None:
        self.ledger_with_one_acknowledged().note_closing(1, 0).ended = 0.1
        self.deliver(2, "b", 1, 5)
        self.expect()
        self.deliver(3, "b", 1, 5)
        self.expect("miscounted")

    def test_a_failure_that_two_closures_explain_leaves_room_for_one_that_only_one_explains(self) -> None:
        self.ledger_with_one_acknowledged().note_closing(1, 0).ended = 0.1
        self.ledger.note_closing(1, 1).ended = 1.1
        later = self.ledger.note_published("m", 0.5)
        self.deliver(3, "b", 1, 5)
        self.deliver(later, "b", 1, 5)
        self.expect()

    def ledger_with_one_acknowledged(self) -> Ledger:
        entry = self.begin("serial")
        self.ledger.note_acknowledged(entry)
        return self.ledger
