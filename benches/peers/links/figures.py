"""The results of trials, and their table."""

import statistics
from dataclasses import dataclass

from lab import System

TABLE_HEADER = "| Row | Figure | Skiff | etcd | Ratio | Target |\n|---|---|---|---|---|---|"


@dataclass(frozen=True)
class Figure:
    name: str
    value: float
    # The most that Skiff may have in any trial. Only counts have a limit, because a time also
    # depends on the machine's other work.
    limit: float | None = None
    # The least that it may have.
    floor: float | None = None
    # The most that Skiff's median should be, by itself and divided by etcd's.
    target: float | None = None
    ratio_target: float | None = None

    def is_out_of_bounds(self) -> bool:
        is_too_high = self.limit is not None and self.value > self.limit
        return is_too_high or (self.floor is not None and self.value < self.floor)


# The figures of one row in all rounds, by system and name.
Results = dict[System, dict[str, list[Figure]]]


def table_line(row: str, skiff: list[Figure], etcd: list[Figure]) -> str:
    """Summarises one figure of a row over all rounds. `etcd` may be empty."""
    ratio = None
    if etcd and median(etcd) > 0:
        ratio = median(skiff) / median(etcd)
    ratio_text = "" if ratio is None else f"{ratio:.2f}"
    cells = [
        row,
        skiff[0].name,
        _summary(skiff),
        _summary(etcd),
        ratio_text,
        _verdict(skiff, ratio),
    ]
    return f"| {' | '.join(cells)} |"


def _verdict(skiff: list[Figure], ratio: float | None) -> str:
    first = skiff[0]
    if first.limit is not None:
        goal = _format(first.limit)
        is_missed = any(figure.is_out_of_bounds() for figure in skiff)
    elif first.floor is not None:
        goal = f"at least {_format(first.floor)}"
        is_missed = any(figure.is_out_of_bounds() for figure in skiff)
    elif first.target is not None:
        goal = _format(first.target)
        is_missed = median(skiff) > first.target
    elif first.ratio_target is not None and ratio is not None:
        goal = f"ratio {first.ratio_target}"
        is_missed = ratio > first.ratio_target
    else:
        return ""
    return f"{goal}: **missed**" if is_missed else goal


def median(figures: list[Figure]) -> float:
    return statistics.median(figure.value for figure in figures)


def _summary(figures: list[Figure]) -> str:
    if not figures:
        return ""
    middle = _format(median(figures))
    lowest = min(figure.value for figure in figures)
    highest = max(figure.value for figure in figures)
    if lowest == highest:
        return middle
    return f"{middle} [{_format(lowest)}-{_format(highest)}]"


def _format(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
