"""Checks that the accounts detect each kind of defect."""

import unittest

from failure import Failure
from model import Accounts, Copies, Delivery, Queue


class AccountsTest(unittest.TestCase):
    def confirm(self, queue: Queue) -> None:
        self.accounts = Accounts()
        self.message = self.accounts.create(16, queue.reach())
        self.accounts.note_confirmed(self.message.name)

    def deliver(self, queue: Queue, redelivered: bool = False) -> Delivery:
        delivery = Delivery(self.message.name, queue, {"redelivered": redelivered})
        self.accounts.note_delivered(delivery, self.message.body())
        return delivery

    def test_a_confirmed_message_must_be_consumed_unless_its_queue_discards(self) -> None:
        self.confirm(Queue("q"))
        self.assertRaisesRegex(Failure, "lost", self.accounts.check_nothing_is_lost)
        self.confirm(Queue("q", limited=True))
        self.accounts.check_nothing_is_lost()

    def test_a_rejected_message_must_reach_its_target(self) -> None:
        target = Queue("q.dead")
        queue = Queue("q", target=target, limited=True)
        self.confirm(queue)
        self.accounts.note_removed(self.deliver(queue), rejected=True)
        self.assertRaisesRegex(Failure, "lost", self.accounts.check_nothing_is_lost)
        self.accounts.note_removed(self.deliver(target), rejected=False)
        self.accounts.check_nothing_is_lost()

    def test_repeated_deliveries(self) -> None:
        queue = Queue("q")
        self.confirm(queue)
        self.deliver(queue)
        self.assertRaisesRegex(Failure, "without the redelivered flag", self.deliver, queue)
        self.accounts.note_removed(self.deliver(queue, True), rejected=False)
        self.assertRaisesRegex(Failure, "after it was consumed", self.deliver, queue, True)

    def test_a_returned_message_must_not_arrive(self) -> None:
        self.confirm(Queue("q"))
        self.accounts.note_void(self.message.name, "returned")
        self.assertRaisesRegex(Failure, "was returned", self.deliver, Queue("q"))


class CopiesTest(unittest.TestCase):
    def setUp(self) -> None:
        self.copies = Copies()
        self.copies.expect("a", "q")
        self.copies.expect("b", "q")

    def arrive(self, messages: str, queue: str = "q") -> None:
        self.copies.check(Delivery(name, Queue(queue), {"redelivered": True}) for name in messages)

    def test_a_message_waits_until_it_arrives_in_any_order(self) -> None:
        self.arrive("b")
        self.assertEqual(self.copies.waiting("q"), ["a"])
        self.arrive("ba")
        self.assertEqual(self.copies.waiting("q"), [])

    def test_a_flag_does_not_excuse_a_duplicate(self) -> None:
        self.assertRaisesRegex(Failure, "more than once", self.arrive, "aba")

    def test_a_message_must_not_arrive_elsewhere_or_after_a_purge(self) -> None:
        self.assertRaisesRegex(Failure, "not routed", self.arrive, "a", "other")
        self.arrive("a")
        self.copies.discard("q")
        self.arrive("a")
        self.assertRaisesRegex(Failure, "discarded", self.arrive, "ab")
