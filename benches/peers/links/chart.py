"""Draws the useful against the offered load of a limited link, as SVG."""

import math

from figures import Results, median
from lab import System
from rows import LINK_LOADS
from scenarios.overload import USEFUL

WIDTH = 640
HEIGHT = 340
LEFT = 70
RIGHT = 610
TOP = 50
BOTTOM = 280
# The top of the vertical axis, in percent of the capacity.
USEFUL_MAX = 120
COLOURS = {System.SKIFF: "#0b6e99", System.ETCD: "#b5541c"}


def draw(results: dict[str, Results]) -> str:
    font = 'font-family="sans-serif" font-size="13"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" {font}>',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="white"/>',
        _text(LEFT, 25, "Puts that succeed within 1 s, in percent of the capacity", "start"),
        _text((LEFT + RIGHT) / 2, HEIGHT - 15, "Offered load, in percent of the capacity"),
    ]
    for useful in range(0, USEFUL_MAX + 1, 20):
        parts.append(f'<path d="M{LEFT} {_y(useful):.0f}H{RIGHT}" stroke="#ddd"/>')
        parts.append(_text(LEFT - 10, _y(useful) + 4, str(useful), "end"))
    for load in LINK_LOADS:
        parts.append(_text(_x(load), BOTTOM + 20, f"{load:,}"))
    for system, colour in COLOURS.items():
        values = [median(results[f"overload-link-{load}"][system][USEFUL]) for load in LINK_LOADS]
        points = [f"{_x(x):.0f},{_y(y):.0f}" for x, y in zip(LINK_LOADS, values, strict=True)]
        style = f'fill="none" stroke="{colour}" stroke-width="2.5"'
        parts.append(f'<polyline points="{" ".join(points)}" {style}/>')
        parts.append(_text(RIGHT, _y(values[-1]) - 10, system, "end", colour))
    return "\n".join([*parts, "</svg>", ""])


def _x(load: float) -> float:
    """The axis is logarithmic."""
    share = math.log(load / LINK_LOADS[0]) / math.log(LINK_LOADS[-1] / LINK_LOADS[0])
    return LEFT + share * (RIGHT - LEFT)


def _y(useful: float) -> float:
    return BOTTOM - useful / USEFUL_MAX * (BOTTOM - TOP)


def _text(x: float, y: float, text: str, anchor: str = "middle", colour: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{text}</text>'
