"""The results of trials, and their table."""

import statistics
from dataclasses import dataclass

TABLE_HEADER = "| Row | Figure | Skiff | etcd | Ratio | Target |\n|---|---|---|---|---|---|"


@dataclass(frozen=True)
class Figure:
    name: str
    value: float
    # The most that Skiff may have in any trial. Only counts have a limit, because a time also
    # depends on the machine's other work.
    limit: float | None = None
    # The most that Skiff's median should be, by itself and divided by etcd's.
    target: float | None = None
    ratio_target: float | None = None

    def exceeds_limit(self) -> bool:
        return self.limit is not None and self.value > self.limit


def table_line(row: str, skiff: list[Figure], etcd: list[Figure]) -> str:
    """Summarises one figure of a row over all rounds. `etcd` may be empty."""
    ratio = None
    if etcd and _median(etcd) > 0:
        ratio = _median(skiff) / _median(etcd)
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
        is_missed = any(figure.exceeds_limit() for figure in skiff)
    elif first.target is not None:
        goal = _format(first.target)
        is_missed = _median(skiff) > first.target
    elif first.ratio_target is not None and ratio is not None:
        goal = f"ratio {first.ratio_target}"
        is_missed = ratio > first.ratio_target
    else:
        return ""
    return f"{goal}: **missed**" if is_missed else goal


def _median(figures: list[Figure]) -> float:
    return statistics.median(figure.value for figure in figures)


def _summary(figures: list[Figure]) -> str:
    if not figures:
        return ""
    median = _format(_median(figures))
    lowest = min(figure.value for figure in figures)
    highest = max(figure.value for figure in figures)
    if lowest == highest:
        return median
    return f"{median} [{_format(lowest)}-{_format(highest)}]"


def _format(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
