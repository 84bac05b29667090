"""Tests of the reading and the writing of figures: `python3 -m unittest discover --start-directory perf/tables`."""

import unittest
from typing import Any

from markdown import number, ratio, speed_up, table
from runs import Comparison, Spread, read_printed
from tables import P50, cells

PRINTED = """\
Figures are the median [min..max] of 2 rounds.

in_memory::2 followers, 64 clients
|                      | thousand writes/s           | p50, us |
| raftring             | 1536 [511..1561]            | 7.25    |
| tonic                | -                           | -       |
| raftring / plain TCP | 1.45 x [1.35..1.55] unclear | 0.50 x  |
"""


def run(program: str, round_number: int, p50: float, load: str = "rtt") -> dict[str, Any]:
    return {"run": {"program": program, "load": load}, "round": round_number, "result": {"p50_us": p50}}


class Tables(unittest.TestCase):
    def test_the_tables_of_engines_are_read_with_and_without_ranges(self) -> None:
        rows = read_printed(PRINTED)["in_memory::2 followers, 64 clients"]
        self.assertEqual(rows["raftring"], {"thousand writes/s": Spread(1536, 511, 1561), "p50, us": Spread(7.25, 7.25, 7.25)})
        self.assertEqual(rows["raftring / plain TCP"]["thousand writes/s"], Spread(1.45, 1.35, 1.55))
        self.assertEqual(rows["tonic"], {})

    def test_ratios_pair_the_runs_of_one_round_and_one_load(self) -> None:
        own = [run("raftring", 1, 10), run("raftring", 2, 100), run("raftring", 3, 40), run("raftring", 1, 1, "push")]
        runs = Comparison([*own, run("tcp", 3, 160), run("tcp", 1, 20)])
        self.assertEqual(cells(runs, ["tcp", "absent"], P50, "rtt"), ["40.0", "2.67 (2.00–4.00)", "not measured"])

    def test_a_shorter_time_is_a_speed_up(self) -> None:
        self.assertEqual(speed_up(Spread(0.5, 0.25, 2)), "2.00 (0.50–4.00)")
        self.assertEqual(ratio(Spread(0.5, 0.25, 2)), "0.50 (0.25–2.00)")

    def test_numbers_have_three_digits(self) -> None:
        self.assertEqual([number(it) for it in [0.456, 9.996, 12.34, 177_432]], ["0.46", "10.0", "12.3", "177,000"])

    def test_a_table_has_a_separator_below_its_head(self) -> None:
        self.assertEqual(table(["a", "b"], [["1", "2"]]), "| a | b |\n|---|---|\n| 1 | 2 |")
