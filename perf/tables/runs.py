"""Runs the benchmarks, and reads their figures."""

import json
import os
import re
import statistics
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
OWN = "raftring"

Result = dict[str, Any]
Figure = Callable[[Result], float]


@dataclass(frozen=True)
class Spread:
    """The median of several rounds, with their minimum and maximum."""

    median: float
    low: float
    high: float

    @staticmethod
    def of(values: Sequence[float]) -> Spread:
        return Spread(statistics.median(values), min(values), max(values))

    def inverse(self) -> Spread:
        return Spread(1 / self.median, 1 / self.high, 1 / self.low)


class Comparison:
    """The results of one comparison of raftring-perf."""

    def __init__(self, reports: list[dict[str, Any]]) -> None:
        self.reports = reports

    def by_round(self, program: str, figure: Figure, load: str | None) -> dict[int, float]:
        return {
            report["round"]: figure(report["result"])
            for report in self.reports
            if report["run"]["program"] == program and load in (None, report["run"]["load"])
        }

    def median(self, program: str, figure: Figure, load: str | None = None) -> float:
        return statistics.median(self.by_round(program, figure, load).values())

    def ratio(self, baseline: str, figure: Figure, load: str | None = None) -> Spread | None:
        """Divides raftring's figure by the baseline's within each round. Returns `None` if the baseline has not run."""
        own = self.by_round(OWN, figure, load)
        other = self.by_round(baseline, figure, load)
        ratios = [own[number] / other[number] for number in own.keys() & other.keys()]
        return Spread.of(ratios) if ratios else None


# The figures of a program of raftring-engines, by title, row and column.
Printed = dict[str, dict[str, dict[str, Spread]]]

CELL = re.compile(r"([\d.]+)(?: x)?(?: \[([\d.]+)\.\.([\d.]+)\])?")


def read_printed(text: str) -> Printed:
    """Reads the tables that `benches/engines/src/table.rs` prints. Rows without figures are empty."""
    tables: Printed = {}
    for block in text.strip().split("\n\n")[1:]:
        title, *lines = block.splitlines()
        head, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
        tables[title] = {name: read_row(head[1:], cells) for name, *cells in rows}
    return tables


def read_row(columns: list[str], cells: list[str]) -> dict[str, Spread]:
    row = {}
    for column, cell in zip(columns, cells, strict=True):
        if found := CELL.match(cell):
            median, low, high = (float(number or found[1]) for number in found.groups())
            row[column] = Spread(median, low, high)
    return row


@dataclass(frozen=True)
class Runner:
    """Builds and runs the programs, and keeps their output in the directory `results`."""

    profile: str
    rounds: int
    results: Path

    def compare(self, name: str, baselines: Sequence[str], flags: str) -> Comparison:
        """Runs `perf/run.sh compare` with these flags."""
        directory = self.results / name
        command = [str(ROOT / "perf/run.sh"), *(["--lto"] if self.profile == "lto" else []), "compare"]
        command += [f"--rival={baseline}" for baseline in baselines]
        self.run(name, [*command, f"--rounds={self.rounds}", f"--results={directory}", *flags.split()])
        return Comparison(json.loads((directory / "comparison.json").read_text()))

    def engine(self, name: str, program: str, features: str, arguments: Sequence[str]) -> Printed:
        """Runs a program of the package raftring-engines."""
        command = ["cargo", "run", f"--profile={self.profile}", "--package=raftring-engines", f"--features={features}"]
        return read_printed(self.run(name, [*command, f"--bin={program}", "--", *arguments]))

    def run(self, name: str, command: list[str]) -> str:
        print(f"tables: measuring {name}", file=sys.stderr)
        self.results.mkdir(parents=True, exist_ok=True)
        file = self.results / f"{name}.txt"
        with file.open("w") as output, subprocess.Popen(command, cwd=ROOT, stdout=output) as program:
            try:
                status = program.wait()
            finally:
                # After a signal to this script, the program stops its own processes.
                program.terminate()
        if status != os.EX_OK:
            raise Failed(f"{name} has failed with status {status}: see the error above, and {file}")
        return file.read_text()


class Failed(Exception):
    """A benchmark has failed, or cannot run on this machine."""
