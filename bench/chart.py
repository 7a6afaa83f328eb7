"""The chart on the page of benchmarks: a bar for each ratio, which points left if LogMQ is slower than its peer.

It is written as plain SVG, so that the same results give the same bytes, and a test can tell that it is up to date.
"""

from collections.abc import Sequence
from html import escape
from math import log2

from bench.comparisons import Comparison
from bench.results import ROOT

PATH = ROOT / "docs" / "images" / "benchmarks.svg"

_NUMBER_WIDTH = 50
_LABEL_X = 16
_EQUAL_X = 560
"""Where a ratio of 1 is."""
_DOUBLING_WIDTH = 70
_TICKS = (0.25, 0.5, 1, 2, 4, 8)
_TOP = 52
_ROW_HEIGHT = 22
_GROUP_GAP = 12
_FASTER = "#2a6fb0"
_SLOWER = "#c8641b"


def draw(groups: Sequence[Sequence[Comparison]]) -> str:
    bars = []
    y = _TOP
    for group in groups:
        for comparison in group:
            bars += _bar(comparison, y)
            y += _ROW_HEIGHT
        y += _GROUP_GAP

    ratios = [comparison.ratio["median"] for group in groups for comparison in group]
    width = _x(max(*ratios, *_TICKS)) + _NUMBER_WIDTH
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {y}" width="{width}"'
        ' font-family="sans-serif" font-size="13" fill="#222">',
        f'<rect width="{width}" height="{y}" fill="white"/>',
        f'<text x="{_LABEL_X}" y="20" font-weight="bold">LogMQ\'s rate divided by the fastest peer\'s</text>',
        f'<text x="{_EQUAL_X - 10}" y="20" text-anchor="end" fill="{_SLOWER}">LogMQ is slower</text>',
        f'<text x="{_EQUAL_X + 10}" y="20" fill="{_FASTER}">LogMQ is faster</text>',
    ]
    for tick in _TICKS:
        colour = "#222" if tick == 1 else "#e4e4e4"
        lines.append(f'<path d="M{_x(tick)} {_TOP - 6}V{y - _GROUP_GAP}" stroke="{colour}"/>')
        lines.append(f'<text x="{_x(tick)}" y="{_TOP - 12}" text-anchor="middle" fill="#666">{tick}x</text>')
    return "\n".join([*lines, *bars, "</svg>\n"])


def _bar(comparison: Comparison, y: int) -> list[str]:
    ratio = comparison.ratio["median"]
    end_x = _x(ratio)
    if ratio >= 1:
        colour, anchor, number_x = _FASTER, "start", end_x + 5
    else:
        colour, anchor, number_x = _SLOWER, "end", end_x - 5

    title = escape(comparison.title.replace("`", ""), quote=False)
    return [
        f'<text x="{_LABEL_X}" y="{y + 13}">{title} <tspan fill="#666">against {comparison.peer}</tspan></text>',
        f'<path d="M{_EQUAL_X} {y + 8}H{end_x}" stroke="{colour}" stroke-width="14"/>',
        f'<text x="{number_x}" y="{y + 13}" text-anchor="{anchor}">{ratio:.2f}</text>',
    ]


def _x(ratio: float) -> int:
    """The scale is logarithmic, so that half as fast looks as far from equal as twice as fast."""
    return round(_EQUAL_X + _DOUBLING_WIDTH * log2(ratio))
