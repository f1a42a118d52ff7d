import unittest

from floors import Floors


def problems(values: list[float]) -> list[str]:
    floors = Floors({"memory": 8})
    for value in values:
        floors.note_round({"memory": value})
    return floors.problems()


class FloorsTest(unittest.TestCase):
    def test_a_leak_below_larger_swings_is_found(self) -> None:
        values = [50.0 + number + number % 3 * 40 for number in range(24)]
        self.assertEqual(problems(values), ["the lowest value of memory rose from 56 to 68"])

    def test_warming_up_and_swings_are_no_leak(self) -> None:
        self.assertEqual(problems([10, 20, 30, 50, 90, 50, 50, 50, 90, 120, 58, 90]), [])

    def test_a_short_run_does_not_pass(self) -> None:
        for count in (0, 11):
            self.assertIn("only after 12 rounds", problems([50] * count)[0])
