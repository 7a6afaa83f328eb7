"""The format of results, and the Markdown tables that are written from them.

    {"machine": {...}, "versions": {...}, "rounds": 3, "figures": {ROW: {COLUMN: FIGURE}}}

In a page, a table follows `<!-- results: NAME... -->`, or `<!-- results with ranges: NAME... -->`. Its first column and
its header choose the figures, and its other cells are written from the results of these scenarios.
"""

import json
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import median
from typing import Any, NotRequired, TypedDict

ROOT = Path(__file__).resolve().parents[1]
DIRECTORY = ROOT / "bench" / "results"
PAGES = (ROOT / "docs" / "reference" / "benchmarks.md", ROOT / "README.md", DIRECTORY / "README.md")

_TABLE = re.compile(r"(?P<mark><!-- results(?P<ranges> with ranges)?: (?P<names>.+) -->\n\n)(?P<table>(\|.*\n)+)")


class Figure(TypedDict):
    median: float
    min: float
    max: float
    values: NotRequired[list[float]]
    """The value of each round, in order. Some older results lack them."""


type Figures = dict[str, dict[str, Figure]]


def figure_of(values: list[float]) -> Figure:
    return {"median": median(values), "min": min(values), "max": max(values), "values": values}


def save(path: Path, results: dict[str, Any]) -> None:
    """Write JSON with each figure on one line."""
    text = json.dumps(results, indent=1, ensure_ascii=False)
    text = re.sub(r'\{\s+"median"[^}]*\}', lambda figure: " ".join(figure[0].split()), text)
    path.write_text(text + "\n", encoding="utf-8")


def stored(names: Iterable[str]) -> dict[str, Figures]:
    """The figures of those of these scenarios that have results."""
    paths = {name: DIRECTORY / f"{name}.json" for name in names}
    return {name: json.loads(path.read_bytes())["figures"] for name, path in paths.items() if path.exists()}


def columns(figures: Figures) -> list[str]:
    return list(dict.fromkeys(title for cells in figures.values() for title in cells))


def table(figures: Figures, header: Sequence[str], rows: Iterable[str], *, ranges: bool) -> str:
    """A Markdown table. Raises: KeyError: there is no such row or column."""
    titles = header[1:]
    if unknown := set(titles) - set(columns(figures)):
        raise KeyError(f"no results for the columns {sorted(unknown)}")

    lines = [row_line(header), "|---|" + "--:|" * len(titles) + "\n"]
    for row in rows:
        cells = [cell(figures[row].get(title), ranges=ranges) for title in titles]
        lines.append(row_line([row, *cells]))
    return "".join(lines)


def with_current_tables(page: str, directory: Path = DIRECTORY) -> str:
    """The page, with the cells of its marked tables taken from the stored results."""

    def rewrite(found: re.Match[str]) -> str:
        figures: Figures = {}
        for name in found["names"].split():
            figures |= json.loads((directory / f"{name}.json").read_bytes())["figures"]
        header, _, *body = map(_split, found["table"].splitlines())
        rows = [cells[0] for cells in body]
        return found["mark"] + table(figures, header, rows, ranges=bool(found["ranges"]))

    return _TABLE.sub(rewrite, page)


def _split(line: str) -> list[str]:
    return [text.strip() for text in line.split("|")[1:-1]]


def row_line(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


def cell(figure: Figure | None, *, ranges: bool) -> str:
    if figure is None:
        return ""
    if ranges and figure["min"] != figure["max"]:
        return f"{format_number(figure['median'])} ({format_number(figure['min'])} to {format_number(figure['max'])})"
    return format_number(figure["median"])


def format_number(value: float) -> str:
    """Counts are exact. Measured values have three significant digits."""
    if isinstance(value, float):
        value = float(f"{value:.3g}")
    return f"{value:,.12g}"
