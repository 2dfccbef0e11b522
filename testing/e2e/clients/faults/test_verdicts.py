# mypy: disallow-untyped-defs
"""The comparison with the original notices each kind of harm, and an exception covers only what it names."""

import unittest
from pathlib import Path
from unittest.mock import patch

import page
import verdicts
from books import Cell
from promises import (
    KILL,
    PARTITION,
    PAUSE,
    ROLLING_RESTART,
    SLOW_SYNCS_ONE_DEAD,
    UNDISTURBED_BY_RESTARTS,
)
from rows import all_rows, split
from verdicts import Exemption, Result, judge

QUORUM = Exemption("Q", {"errors": 50, "pause_seconds": 10}, "It needs a majority", (PARTITION,), ("Valkey",), ("queue",))


def cell(errors: int = 0, lost: int = 0, doubled: int = 0, pause: float = 0.1) -> Cell:
    return Cell(done=100, lost=lost, doubled=doubled, errors=errors, first_errors=[], pause_seconds=pause, has_resumed=True)


def row(server: str, column: str, measured: Cell, client: str = "redis-py") -> Result:
    return Result(client=client, job="queue", server=server, cells={column: measured}, broken_promises=[])


def failures(column: str, ours: Cell, theirs: Cell, original: str = "Valkey") -> list[str]:
    rows = [row("Althing", column, ours), row(original, column, theirs)]
    return [it.text for it in judge(rows[0], rows) if not it.exception]


@patch.object(verdicts, "EXCEPTIONS", (QUORUM,))
class Verdicts(unittest.TestCase):
    def test_any_harm_fails_if_the_original_does_none_of_its_kind(self) -> None:
        self.assertEqual(failures(KILL, cell(errors=2), cell()), ["Kill: 2 errors, and 0 on Valkey"])
        self.assertEqual(failures(KILL, cell(lost=1), cell(errors=9)), ["Kill: 1 lost, and 0 on Valkey"])
        self.assertEqual(failures(KILL, cell(doubled=1), cell(lost=9)), ["Kill: 1 doubled, and 0 on Valkey"])
        self.assertEqual(failures(KILL, cell(), cell(errors=1, lost=1, doubled=1, pause=30)), [])

    def test_a_count_may_be_twice_the_originals_plus_two(self) -> None:
        self.assertEqual(failures(KILL, cell(errors=52, lost=4), cell(errors=25, lost=1)), [])
        self.assertEqual(failures(KILL, cell(errors=53), cell(errors=25)), ["Kill: 53 errors, and 25 on Valkey"])
        self.assertEqual(failures(KILL, cell(lost=5), cell(lost=1)), ["Kill: 5 lost, and 1 on Valkey"])

    def test_a_sentinel_client_sees_no_error_in_a_rolling_restart(self) -> None:
        self.assertEqual(failures(ROLLING_RESTART, cell(errors=1), cell(errors=25)), ["Rolling restart: 1 errors"])
        self.assertLessEqual(set(UNDISTURBED_BY_RESTARTS), {it.client for it in all_rows(Path("consul"), Path("counters"))})

    def test_a_pause_may_be_twice_the_originals_plus_two_seconds(self) -> None:
        self.assertEqual(failures(PAUSE, cell(pause=8), cell(pause=3)), [])
        self.assertEqual(failures(PAUSE, cell(pause=8.1), cell(pause=3)), ["Pause: a pause of 8.1 s, and 3 on Valkey"])

    def test_an_exception_covers_only_its_column_original_job_harm_and_amount(self) -> None:
        self.assertEqual(failures(PARTITION, cell(errors=50, pause=10), cell()), [])
        self.assertEqual(len(failures(KILL, cell(errors=50), cell())), 1)
        self.assertEqual(len(failures(PARTITION, cell(errors=50), cell(), "etcd")), 1)
        self.assertEqual(len(failures(PARTITION, cell(lost=1), cell())), 1)
        self.assertEqual(len(failures(PARTITION, cell(errors=51), cell())), 1)
        self.assertEqual(len(failures(PARTITION, cell(pause=10.1), cell())), 1)
        lease = row("Althing", PARTITION, cell(errors=50))
        lease["job"] = "lease"
        self.assertFalse(QUORUM.covers(lease, "Valkey", PARTITION, "errors"))

    def test_a_promise_holds_even_if_the_original_does_worse(self) -> None:
        self.assertEqual(failures(PAUSE, cell(lost=1), cell(lost=5)), ["Pause: 1 lost"])

    def test_a_row_is_compared_with_the_same_client(self) -> None:
        rows = [row("Althing", KILL, cell(errors=1)), row("Valkey", KILL, cell(errors=1), client="ioredis"), row("Valkey", KILL, cell())]
        self.assertEqual([len(judge(it, rows)) for it in rows], [1, 0, 0])

    def test_a_client_without_an_original_gets_no_error_while_all_machines_are_up(self) -> None:
        for column, count in ((PAUSE, 1), (SLOW_SYNCS_ONE_DEAD, 0), (KILL, 0)):
            ours = row("Althing", column, cell(errors=1))
            self.assertEqual(len(judge(ours, [ours])), count, column)

    def test_the_table_marks_failures_and_exceptions(self) -> None:
        for ours, mark in ((cell(), "s |"), (cell(errors=1), "s (Q) |"), (cell(errors=1, lost=1), "s (**fails**) |")):
            lines = page.table([row("Althing", PARTITION, ours), row("Valkey", PARTITION, cell())], [PARTITION])
            self.assertTrue(lines[2].endswith(mark), lines[2])

    def test_a_repeated_column_replaces_only_its_own_cells_verdicts_and_run(self) -> None:
        results = page.Results(runs=[], rows=[])
        for date, column, errors in (("1", KILL, 1), ("2", PAUSE, 1), ("3", KILL, 0)):
            run = page.Run(date=date, versions=[], cores=2, load_average=0, clients=["redis-py"], columns=[column])
            results = page.merged(results, run, [row("Althing", column, cell(errors)), row("Valkey", column, cell())])
        self.assertEqual(results["rows"][0]["broken_promises"], ["Pause: 1 errors, and 0 on Valkey"])
        self.assertEqual([it["date"] for it in results["runs"]], ["2", "3"])

    def test_a_small_machine_runs_every_row_once_and_every_original_in_one_part(self) -> None:
        table = all_rows(Path("consul"), Path("counters"))
        self.assertEqual(len(split(table, 16)), 1)
        for cores in (1, 2, 4):
            parts = split(table, cores)
            self.assertGreater(len(parts), 1)
            self.assertCountEqual([it for part in parts for it in part], table)
            originals = [original for part in parts for original in {it.original for it in part}]
            self.assertCountEqual(originals, set(originals))


if __name__ == "__main__":
    unittest.main()
