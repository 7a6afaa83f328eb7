"""The main tables of the page of benchmarks and the README, with those rows for which there are results."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench import results
from bench.results import Figures

SCENARIOS = ("orders", "moderate", "arguments", "job-status", "steady", "produce", "tasks")
DURATION_MAX_S = 1500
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
    "Dramatiq, 2 ms",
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
_PRODUCERS = ("`send`, one at a time", "`send_many`, 1,000 at a time", "produce, pipelined")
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
_PEERS = ("Redis", "Celery", "Dramatiq", "Dramatiq, 2 ms", "Dramatiq, synced", "taskiq", "SAQ", "streaQ")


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
    Table("a typed task at 100 a second, ms", _parts(_TASKS, "`enqueue`", "until the result", "processor time")),
    Table("processor time for an argument, µs", _ARGUMENTS),
    Table("processor time for `status()`, µs", _STATUSES),
    Table("messages per second", [*_LIVE, *_PRODUCERS, *_slow(*_JOBS, *_PRODUCERS)], is_rate=True),
    Table("latency at the fixed rate, ms", _parts([*_LIVE, *_slow(*_JOBS)], "median", "p99")),
    Table("processor time at the fixed rate, % of a core", _parts(_LIVE, "broker", "consumers")),
    Table("empty tasks per second", _TASKS, is_rate=True),
    Table("from enqueueing to the result, ms", _parts(_TASKS, "median")),
)

_COMPARED = {
    "typed tasks on eight threads": "live typed tasks",
    "tasks on eight threads": "a backlog of tasks",
    "`send`, one at a time": "single sends",
    "`send_many`, 1,000 at a time": "bulk sends",
}
"""The rows of the README: their titles in the results, and there."""


def comparison(measured: Mapping[str, Figures]) -> str:
    """The README's table, in which each row has LogMQ with its default options, the fastest peer, and their ratio."""
    figures = {row: cells for some in measured.values() for row, cells in some.items()}
    lines = ["| per second | LogMQ | fastest peer | its rate | ratio |\n", "|---|--:|---|--:|--:|\n"]
    for row, title in _COMPARED.items():
        if (cells := figures.get(row)) is None:
            continue
        peer_rate, peer = max((cells[name]["median"], name) for name in _PEERS if name in cells)
        ours, theirs = [results.cell(cells[name], ranges=False, rates=True) for name in ("LogMQ", peer)]
        ratio = cells["ratio"]["median"] if "ratio" in cells else cells["LogMQ"]["median"] / peer_rate
        shown_ratio = f"{ratio:.2f}x"
        if results.UNSTEADY in (ours, theirs):  # then LogMQ's worst round is set against the best round of any peer
            worst = cells["LogMQ"]["min"]
            best, peer = max((cells[name]["max"], name) for name in _PEERS if name in cells)
            ours, theirs = f"at least {results.format_number(worst)}", f"at most {results.format_number(best)}"
            shown_ratio = f"at least {worst / best:.2f}x"
        library = peer.split(",")[0]  # without its setting
        lines.append(results.row_line([title, ours, library, theirs, shown_ratio]))
    return "".join(lines)


def with_comparison(page: str) -> str:
    """The page, with the comparison of the stored results after its mark, if it has one."""
    return _COMPARISON_PLACE.sub(lambda _: comparison(results.stored(SCENARIOS)), page)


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
