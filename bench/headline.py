"""The main tables of the page of benchmarks and the README, with those rows for which there are results."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench import results
from bench.results import Figures

SCENARIOS = ("orders", "arguments", "job-status", "steady", "produce", "tasks")
DURATION_MAX_S = 900
"""For all of them. No round begins that would end later."""

_PLACE = re.compile(r"(?<=<!-- headline -->\n\n).*?(?=<!-- end of the headline -->)", re.DOTALL)
_COMPARISON_PLACE = re.compile(r"(?<=<!-- results of rates against peers -->\n\n)(\|.*\n)+")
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
    "Dramatiq, synced",
    "taskiq",
    "SAQ",
    "streaQ",
    "encode",
    "Celery's serializer",
    "ratio",
    "decode",
    "client",
    "broker",
    "both",
)
_JOBS = ("jobs, 1 group", "jobs, 10 groups")
_LIVE = (*_JOBS, "`subscribe`, 1 group", "`subscribe`, 10 groups")
_PRODUCERS = ("produce, pipelined", "`send`, one at a time")
_TASKS = ("tasks on two processes", "tasks on eight threads", "async tasks")
_TYPED = [f"typed {row}" for row in _TASKS]
_ARGUMENTS = (
    "five dicts",
    "five dataclasses",
    "the order",
    "the order with 87 kB",
    "the order with a `model_validator`",
)
_STATUSES = (
    "a ready job",
    "a ready job, awaited",
    "a ready job, over HTTP",
    "a job with a result",
    "the same by its uuid",
    "the same over HTTP",
)
_PEERS = ("Redis", "Celery", "Dramatiq", "taskiq", "SAQ", "streaQ", "PgQueuer", "Procrastinate")


def _slow(*rows: str) -> list[str]:
    return [f"slow disk: {row}" for row in rows]


def _parts(rows: Sequence[str], *parts: str) -> list[str]:
    return [f"{row}: {part}" for row in rows for part in parts]


class Table(NamedTuple):
    title: str
    rows: Sequence[str]
    is_rate: bool = False


PAGE = (
    Table("typed tasks per second", _TYPED, is_rate=True),
    Table("processor time for a typed task, µs", _parts(_TYPED, "producers", "server", "worker")),
    Table("processor time for an argument, µs", _ARGUMENTS),
    Table("processor time for `status()`, µs", _STATUSES),
    Table("messages per second", [*_LIVE, *_PRODUCERS, *_slow(*_JOBS, *_PRODUCERS)], is_rate=True),
    Table("latency at the fixed rate, ms", _parts([*_LIVE, *_slow(*_JOBS)], "median", "p99")),
    Table("processor time at the fixed rate, % of a core", _parts(_LIVE, "broker", "consumers")),
    Table("empty tasks per second", _TASKS, is_rate=True),
    Table("from enqueueing to the result, ms", _parts(_TASKS, "median")),
)

_COMPARED = {
    **{row: row for row in _TYPED},
    "async tasks": "empty async tasks from a backlog",
    "on PostgreSQL": "the same on PostgreSQL",
    "jobs, 1 group": "bare jobs, one group",
    "jobs, 10 groups": "bare jobs, ten groups",
    "in batches": "the same in batches of up to 500",
    "produce, pipelined": "messages, pipelined",
    "`send`, one at a time": "messages, one at a time",
}
"""The rows of the README: their titles in the results, and there."""


def comparison(measured: Mapping[str, Figures]) -> str:
    """The README's table, in which each row has LogMQ with its default options, the fastest peer, and their ratio."""
    figures = {row: cells for some in measured.values() for row, cells in some.items()}
    if "postgresql" in measured:  # its rows are the contenders
        figures["on PostgreSQL"] = {name: cells["jobs a second"] for name, cells in measured["postgresql"].items()}
    if "with batches" in (ten := figures.get("jobs, 10 groups", {})):
        figures["in batches"] = {**ten, "LogMQ": ten["with batches"]}

    lines = ["| per second | LogMQ | fastest peer | its rate | ratio |\n", "|---|--:|---|--:|--:|\n"]
    for row, title in _COMPARED.items():
        if (cells := figures.get(row)) is None:
            continue
        peer_rate, peer = max((cells[name]["median"], name) for name in _PEERS if name in cells)
        ours, theirs = [results.cell(cells[name], ranges=False, rates=True) for name in ("LogMQ", peer)]
        ratio = (
            results.UNSTEADY if results.UNSTEADY in (ours, theirs) else f"{cells['LogMQ']['median'] / peer_rate:.2f}x"
        )
        lines.append(results.row_line([title, ours, peer, theirs, ratio]))
    return "".join(lines)


def with_comparison(page: str) -> str:
    """The page, with the comparison of the stored results after its mark, if it has one."""
    return _COMPARISON_PLACE.sub(lambda _: comparison(results.stored([*SCENARIOS, "postgresql"])), page)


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
