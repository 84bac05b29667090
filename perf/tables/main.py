"""Measures the tables of docs/internals/benchmarks.md, and prints them as Markdown."""

import argparse
import signal
import sys
from pathlib import Path

from runs import ROOT, Failed, Runner
from tables import TABLES

LEGEND = """\
A ratio above 1 favours raftring, also for a latency. It is the median of the ratios within each of {} rounds, and their range is
in parentheses. Other figures are medians."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="perf/run.sh tables", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="TABLE", help=f"some of {', '.join(TABLES)}; the default is all")
    parser.add_argument("--rounds", type=int, default=5, help="interleaved rounds of each load (default: 5)")
    parser.add_argument("--results", type=Path, default=ROOT / "perf/results/tables", help="the directory for all runs")
    parser.add_argument("--profile", default="release", help=argparse.SUPPRESS)
    arguments = parser.parse_intermixed_args()
    for name in arguments.names:
        if name not in TABLES:
            parser.error(f"there is no table {name}: give some of {', '.join(TABLES)}")
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    return arguments


def main() -> int:
    """Goes on after a table has failed, and then returns 1."""
    arguments = parse_arguments()
    runner = Runner(arguments.profile, arguments.rounds, arguments.results.resolve())
    status = 0
    print(LEGEND.format(arguments.rounds), flush=True)
    for name in arguments.names or TABLES:
        try:
            print(f"\n## {name}\n\n{TABLES[name](runner)}", flush=True)
        except (Failed, OSError) as error:
            print(f"tables: {error}", file=sys.stderr)
            status = 1
    return status


def exit_at_signal(number: int, _frame: object) -> None:
    sys.exit(128 + number)


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    for stopping in [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]:
        signal.signal(stopping, exit_at_signal)
    sys.exit(main())
