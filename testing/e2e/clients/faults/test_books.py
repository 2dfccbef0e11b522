# mypy: disallow-untyped-defs
"""The audit notices each kind of loss and repetition."""

import unittest

from books import Cell, audit
from promises import ROLLING_RESTART, broken


def audited(*lines: str) -> Cell:
    """One line arrives each second. The faults end before the last line."""
    return audit([(at, line.split()) for at, line in enumerate(lines, 1)], 0, len(lines) - 0.5, len(lines))


class Audit(unittest.TestCase):
    def assert_books(self, lines: str, lost: int, doubled: int) -> None:
        cell = audited(*lines.split(","))
        self.assertEqual((cell["lost"], cell["doubled"]), (lost, doubled))

    def test_a_job_is_lost_once_a_later_one_has_arrived(self) -> None:
        self.assert_books("sent 1,sent 2,got 1,sent 3,got 3", lost=1, doubled=0)
        self.assert_books("sent 1,sent 2,sent 3,got 1", lost=0, doubled=0)

    def test_a_job_may_arrive_without_an_acknowledgement_but_only_once(self) -> None:
        self.assert_books("error timeout,got 1,sent 2,got 2,got 2", lost=0, doubled=1)

    def test_each_counter_rises_by_one(self) -> None:
        self.assert_books("counted a 1,counted b 1,counted a 2,counted b 2", lost=0, doubled=0)
        self.assert_books("counted a 1,counted a 3,counted a 2", lost=2, doubled=1)

    def test_an_unknown_increment_explains_one_step_of_its_own_counter_once(self) -> None:
        self.assert_books("counted a 1,unknown a,counted a 3,unknown a,counted a 4", lost=0, doubled=0)
        self.assert_books("counted a 1,unknown a,counted a 4", lost=0, doubled=1)
        self.assert_books("counted a 1,unknown b,counted a 3", lost=0, doubled=1)
        self.assert_books("counted a 1,unknown a,counted a 2,counted a 4", lost=0, doubled=1)
        self.assert_books("counted a 1,unknown a,counted a 1", lost=1, doubled=0)
        self.assertEqual(broken("ours", "carts", "Kill", audited("counted a 1", "error refused", "counted a 3")), ["Kill: 1 doubled"])

    def test_a_holder_must_not_work_after_its_successor_has_started(self) -> None:
        self.assert_books("holds a,holds a,holds b,holds c", lost=0, doubled=0)
        self.assert_books("holds a,holds b,holds a,holds b,holds a", lost=0, doubled=1)

    def test_a_lock_that_expires_is_lost(self) -> None:
        self.assert_books("holds a,lost a,holds b", lost=1, doubled=0)

    def test_one_stuck_counter_is_a_pause(self) -> None:
        cell = audited("counted a 1", "counted b 1", "error reset", "counted b 2", "counted b 3")
        self.assertEqual((cell["pause_seconds"], cell["has_resumed"], cell["errors"]), (4, False, 1))

    def test_one_stuck_server_is_a_pause(self) -> None:
        self.assertEqual(audited("got 1 a", "got 2 b", "got 3 a", "got 5 a", "got 4 b")["pause_seconds"], 3)

    def test_only_a_crash_excuses_a_repeat_and_nothing_excuses_a_lost_write(self) -> None:
        repeated, lost = audited("counted a 1", "counted a 3"), audited("counted a 1", "counted a 1")
        self.assertEqual(broken("kazoo", "counters", "Kill", repeated), [])
        self.assertEqual(broken("kazoo", "counters", ROLLING_RESTART, repeated), ["Rolling restart: 1 doubled"])
        self.assertEqual(broken("ours", "transactions", "Kill", repeated), ["Kill: 1 doubled"])
        self.assertEqual(broken("kazoo", "counters", "Freeze", lost), ["Freeze: 1 lost"])
        self.assertEqual(broken("dtmcli", "sagas", "Kill", audited("counted a 1", "error")), ["Kill: it has not resumed"])

    def test_in_an_ordinary_trouble_only_the_clients_own_timeout_excuses_a_repeat(self) -> None:
        self.assertEqual(broken("kazoo", "counters", "Pause", audited("counted a 1", "counted a 3")), ["Pause: 1 doubled"])
        self.assertEqual(broken("kazoo", "counters", "Pause", audited("counted a 1", "error timeout", "counted a 3")), [])
        self.assertEqual(broken("ours", "no reply", "Pause", audited("sent 1", "sent 2", "got 2")), ["Pause: 1 lost"])


if __name__ == "__main__":
    unittest.main()
