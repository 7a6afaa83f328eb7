"""The main tables of the page of benchmarks, with those rows for which there are results."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench import results
from bench.results import Figures

SCENARIOS = ("steady", "produce", "tasks")
DURATION_MAX_S = 600
"""For all of them. No round begins that would end later."""

_PLACE = re.compile(r"(?<=<!-- headline -->\n\n).*?(?=<!-- end of the headline -->)", re.DOTALL)
_COLUMNS = (
    "LogMQ",
    "with `prefetch`",
    "with batches",
    "`auto`",
    "LogMQ, slow disk",
    "`auto`, slow disk",
    "Redis",
    "Celery",
    "Dramatiq",
    "taskiq",
    "SAQ",
    "streaQ",
)
_JOBS = ("jobs, 1 group", "jobs, 10 groups")
_LIVE = (*_JOBS, "`subscribe`, 1 group", "`subscribe`, 10 groups")
_PRODUCERS = ("produce, pipelined", "`send`, one at a time")
_TASKS = ("tasks on two processes", "tasks on eight threads", "async tasks")


def _slow(*rows: str) -> list[str]:
    return [f"slow disk: {row}" for row in rows]


def _parts(rows: Sequence[str], *parts: str) -> list[str]:
    return [f"{row}: {part}" for row in rows for part in parts]


class Table(NamedTuple):
    title: str
    rows: Sequence[str]
    is_rate: bool = False


PAGE = (
    Table("messages per second", [*_LIVE, *_PRODUCERS, *_slow(*_JOBS, *_PRODUCERS)], is_rate=True),
    Table("latency at the fixed rate, ms", _parts([*_LIVE, *_slow(*_JOBS)], "median", "p99")),
    Table("processor time at the fixed rate, % of a core", _parts(_LIVE, "broker", "consumers")),
    Table("tasks per second", _TASKS, is_rate=True),
    Table("from enqueueing to the result, ms", _parts(_TASKS, "median")),
)


def for_page(measured: Mapping[str, Figures]) -> str:
    """The tables of the page, given the figures by scenario."""
    return "".join(_markdown(table, measured, ranges=table.is_rate) for table in PAGE)


def with_tables(page: str, measured: Mapping[str, Figures]) -> str:
    """The page, with the tables between its two marks, if it has them."""
    return _PLACE.sub(lambda _: for_page(measured), page)


def _markdown(table: Table, measured: Mapping[str, Figures], *, ranges: bool) -> str:
    figures = {row: cells for some in measured.values() for row, cells in some.items()}
    rows = [row for row in table.rows if row in figures]
    if not rows:
        return ""

    names = " ".join(name for name, some in measured.items() if not some.keys().isdisjoint(rows))
    columns = [title for title in _COLUMNS if any(title in figures[row] for row in rows)]
    mark = f"<!-- results{' of rates' if table.is_rate else ''}{' with ranges' if ranges else ''}: {names} -->"
    return f"{mark}\n\n{results.table(figures, [table.title, *columns], rows, ranges=ranges, rates=table.is_rate)}\n"
