"""Checks that the comparison reports each kind of difference, and allows only the listed ones."""

import unittest
from collections import Counter

from comparison import IN_TRANSIT, Cause, Incident, Observation, Period, Streams, compare

PLAIN_LINK, DEDUPLICATING_LINK = "link without deduplication to a", "link with deduplication to a"
BEFORE, EVENT, AFTER = Period(0, 1), Period(2, 3), Period(4, 5)


def messages(names: str, period: Period = EVENT, /, **details: object) -> list[Observation]:
    defaults: Observation = {"redelivered": False, "count": 0, "quorum": False, IN_TRANSIT: period}
    return [defaults | {"message": name} | details for name in names]


def differs_at(stream: str, expected: list[Observation], actual: list[Observation], *causes: Cause) -> int | None:
    incidents = [Incident(cause, EVENT) for cause in causes]
    difference = compare({stream: expected}, {stream: actual}, incidents, Counter())
    return difference.position if difference else None


class ComparisonTest(unittest.TestCase):
    def test_no_cause_excuses_a_consumer(self) -> None:
        for actual, position in [
            (messages("abc"), None),
            (messages("ac"), 1),
            (messages("ab"), 2),
            (messages("abcc"), 3),
            (messages("bac"), 0),
            (messages("abc", redelivered=True), 0),
            (messages("abc", count=1), 0),
        ]:
            with self.subTest(actual):
                self.assertEqual(differs_at("consumer k1", messages("abc"), actual, *Cause), position)

    def test_a_stream_may_not_exist_in_one_run_only(self) -> None:
        streams: Streams = {"consumer k1": messages("a")}
        self.assertIsNotNone(compare(streams, {}, [], Counter()))
        self.assertIsNotNone(compare({}, streams, [], Counter()))

    def test_links_never_repeat_and_reorder_only_after_a_failure(self) -> None:
        for stream, actual, causes, position in [
            (PLAIN_LINK, "abab", [], 2),
            (PLAIN_LINK, "ba", [Cause.INTERRUPTION], 0),
            (PLAIN_LINK, "abb", [Cause.LINK_FAILURE], 2),
            (PLAIN_LINK, "ba", [Cause.LINK_FAILURE], None),
            (PLAIN_LINK, "aa", [Cause.LINK_FAILURE], 0),
            (DEDUPLICATING_LINK, "ba", [Cause.LINK_FAILURE], None),
            (DEDUPLICATING_LINK, "abb", [Cause.LINK_FAILURE], 2),
        ]:
            with self.subTest((stream, actual, causes)):
                self.assertEqual(differs_at(stream, messages("ab"), messages(actual), *causes), position)

    def test_a_link_failure_does_not_excuse_earlier_or_later_messages(self) -> None:
        for before, during, after, position in [
            ("ab", "dc", "ef", None),
            ("aab", "cd", "ef", 1),
            ("ba", "cd", "ef", 0),
            ("ab", "cd", "eef", 3),
            ("ab", "cd", "fe", 2),
        ]:
            with self.subTest((before, during, after)):
                actual = messages(before, BEFORE) + messages(during) + messages(after, AFTER)
                self.assertEqual(differs_at(PLAIN_LINK, messages("abcdef"), actual, *Cause), position)

    def test_only_messages_that_existed_during_the_event_may_be_flagged(self) -> None:
        ranked: dict[str, object] = {"priority queue": True}
        for stream, details in [
            ("contents of q0", {}),
            ("spread: consumer k1", {}),
            ("receiver amqp10.selected", {}),
            ("consumer k1", ranked),
        ]:
            for period, position in [(Period(BEFORE.start, AFTER.end), None), (AFTER, 0)]:
                with self.subTest((stream, period)):
                    expected, actual = messages("a", **details), messages("a", period, redelivered=True, **details)
                    self.assertEqual(differs_at(stream, expected, actual, *Cause), position)

    def test_an_interruption_may_flag_messages_but_not_count_or_lose_them(self) -> None:
        for expected, actual, position in [
            (messages("ab"), messages("ab", redelivered=True), None),
            (messages("ab", quorum=True), messages("ab", quorum=True, count=1), None),
            (messages("ab", quorum=True, count=1), messages("ab", quorum=True, count=2), 0),
            (messages("ab"), messages("ab", count=1), 0),
            (messages("ab"), messages("ba"), 0),
            (messages("ab"), messages("a"), 1),
        ]:
            with self.subTest(actual):
                self.assertEqual(differs_at("contents of q0", expected, actual, Cause.INTERRUPTION), position)

    def test_a_priority_queue_may_flag_messages_only_after_a_close_or_an_early_drop(self) -> None:
        ranked: dict[str, object] = {"priority queue": True}
        for count, cause, position in [
            (0, Cause.FAILURE_AFTER_CLOSE, None),
            (0, Cause.FAILURE_AFTER_DROP, None),
            (0, Cause.BROKER_FAILURE, 0),
            (0, Cause.LINK_FAILURE, 0),
            (1, Cause.FAILURE_AFTER_CLOSE, 0),
        ]:
            with self.subTest((count, cause)):
                actual = messages("a", redelivered=True, count=count, **ranked)
                self.assertEqual(differs_at("consumer k1", messages("a", **ranked), actual, cause), position)

    def test_an_early_drop_excuses_only_its_own_queue(self) -> None:
        incidents = [Incident(Cause.FAILURE_AFTER_DROP, EVENT, "q0")]
        for queue, is_allowed in [("q0", True), ("q1", False)]:
            with self.subTest(queue):
                ranked: dict[str, object] = {"priority queue": queue}
                expected, actual = messages("a", **ranked), messages("a", redelivered=True, **ranked)
                difference = compare({"consumer k1": expected}, {"consumer k1": actual}, incidents, Counter())
                self.assertEqual(difference is None, is_allowed)

    def test_only_needed_allowances_are_counted(self) -> None:
        used: Counter[str] = Counter()
        for actual, total in [("ab", 0), ("ba", 1)]:
            incidents = [Incident(Cause.LINK_FAILURE, EVENT)]
            compare({PLAIN_LINK: messages("ab")}, {PLAIN_LINK: messages(actual)}, incidents, used)
            self.assertEqual(used.total(), total)

    def test_a_wrong_entry_is_reported_before_one_that_may_be_late(self) -> None:
        expected: Streams = {"consumer k1": messages("a"), "consumer k2": messages("b")}
        for actual, stream, may_be_late in [("b", "consumer k1", True), ("c", "consumer k2", False)]:
            difference = compare(expected, {"consumer k2": messages(actual)}, [], Counter())
            self.assertEqual(difference and (difference.stream, difference.may_be_late()), (stream, may_be_late))
