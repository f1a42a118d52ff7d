"""Checks that the ledger detects each kind of defect."""

import unittest

from ledger import Ledger


def stream(received: list[int], redelivered: bool = False) -> Ledger:
    """Three confirmed messages, and these deliveries."""
    ledger = Ledger("stream")
    for number in range(3):
        ledger.record("confirmed", number, False, 0)
    for number in received:
        ledger.record("received", number, redelivered, 0)
    return ledger


class LedgerTest(unittest.TestCase):
    def test_defects(self) -> None:
        for received, defects in [
            ([0, 1, 2], {}),
            ([0, 2], {"lost": 1}),
            ([0, 1], {"lost": 1}),
            ([0, 1, 2, 3], {"lost": 1}),
            ([0, 1, 1, 2], {"duplicated": 1}),
            ([0, 2, 1], {"reordered": 1}),
            ([0, -1, 1, 2], {"uncommitted": 1}),
        ]:
            with self.subTest(received):
                self.assertEqual(stream(received).defects(), defects)
                self.assertEqual(stream(received).is_balanced(), "lost" not in defects)
                self.assertEqual(len(stream(received).examples()), len(defects))

    def test_redelivered_flag(self) -> None:
        self.assertEqual(stream([0, 1, 2], redelivered=True).defects(), {"redelivered": 3})

    def test_pause_is_measured_between_completions(self) -> None:
        ledger = Ledger("stream")
        ledger.record("received", 0, False, 10)
        ledger.record("confirmed", 1, False, 11)
        ledger.record("received", 1, False, 13)
        self.assertEqual(ledger.take_longest_pause(), 3)
        self.assertEqual(ledger.take_longest_pause(), 0)


if __name__ == "__main__":
    unittest.main()
