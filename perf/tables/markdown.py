"""Writes figures and tables as Markdown."""

from collections.abc import Iterable

from runs import Spread


def number(value: float) -> str:
    """Rounds to three significant digits, or to two decimals."""
    rounded = float(f"{value:.3g}")
    decimals = (rounded < 100) + (rounded < 10)
    return f"{rounded:,.{decimals}f}"


def ratio(spread: Spread | None) -> str:
    if spread is None:
        return "not measured"
    return f"{number(spread.median)} ({number(spread.low)}–{number(spread.high)})"


def speed_up(spread: Spread | None) -> str:
    """Writes a ratio of times, so that a number above 1 favours raftring."""
    return ratio(spread and spread.inverse())


def table(head: list[str], rows: Iterable[list[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in [head, *rows]]
    lines.insert(1, "|---" * len(head) + "|")
    return "\n".join(lines)
