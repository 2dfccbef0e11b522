# mypy: disallow-untyped-defs
"""The soak's two judges, on made-up curves and answers."""

import math
import random
import unittest
from collections.abc import Callable

from levels import SAMPLE_SECONDS, judge
from tally import Tally, WrongAnswer

HOUR = 3600


def outcome(resource: str, shape: Callable[[int], float], sampled_until: int = HOUR) -> str:
    noise = random.Random(1)
    return judge(resource, [(at, shape(at) + noise.uniform(-2, 2)) for at in range(0, sampled_until, SAMPLE_SECONDS)], HOUR).outcome


class Levels(unittest.TestCase):
    def test_a_cache_that_fills_is_level(self) -> None:
        self.assertEqual(outcome("memory_mib", lambda at: 100 - 70 * math.exp(-at / 400)), "level")

    def test_a_log_that_is_truncated_is_level(self) -> None:
        self.assertEqual(outcome("disk_mib", lambda at: 40 + at % 290 / 10), "level")

    def test_a_late_spike_is_level(self) -> None:
        self.assertEqual(outcome("threads", lambda at: 300 if 3300 < at < 3400 else 30), "level")

    def test_a_slow_leak_grows(self) -> None:
        for resource, hourly in {"memory_mib": 20, "archive_mib": 40, "descriptors": 30, "threads": 12, "series": 100}.items():
            curve = [(float(at), 100 + hourly * at / HOUR) for at in range(0, HOUR, SAMPLE_SECONDS)]
            self.assertEqual(judge(resource, curve, HOUR).outcome, "grows", resource)

    def test_truncations_do_not_hide_a_leak(self) -> None:
        self.assertEqual(outcome("disk_mib", lambda at: 40 + at % 290 / 10 + at / 120), "grows")

    def test_a_thread_left_by_each_fault_grows(self) -> None:
        self.assertEqual(outcome("threads", lambda at: 30 + at // 200), "grows")

    def test_a_leak_that_begins_late_grows(self) -> None:
        self.assertEqual(outcome("memory_mib", lambda at: 100 + max(0, at - 2400) / 60), "grows")

    def test_a_curve_that_ends_early_is_not_level(self) -> None:
        self.assertEqual(outcome("memory_mib", lambda _: 100, sampled_until=3000), "too few samples")


class Tallies(unittest.TestCase):
    def test_a_lost_increment_is_found_despite_unanswered_ones(self) -> None:
        self.assertRaises(WrongAnswer, Tally(attempts=9, confirmed=5).increment, lambda: 5)

    def test_a_doubled_increment_is_found(self) -> None:
        self.assertRaises(WrongAnswer, Tally(attempts=5, confirmed=5).increment, lambda: 7)

    def test_an_unanswered_increment_may_count_and_must_then_stay(self) -> None:
        tally = Tally(attempts=6, confirmed=5)
        tally.increment(lambda: 7)
        self.assertRaises(WrongAnswer, tally.observe, 6)


if __name__ == "__main__":
    unittest.main()
