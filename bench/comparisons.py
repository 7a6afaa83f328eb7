"""The tables that set LogMQ's rates against those of the fastest peer. One follows each `<!-- comparison: NAME -->`."""

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from bench import results
from bench.results import Figure

_TABLE = re.compile(r"(?P<mark><!-- comparison: (?P<name>.+) -->\n\n)(\|.*\n)+")


class Source(NamedTuple):
    """Where the results have a row of such a table."""

    title: str
    scenario: str
    row: str
    peers: tuple[str, ...]


class Comparison(NamedTuple):
    title: str
    ours: Figure
    peer: str
    theirs: Figure
    ratio: Figure


_DRAMATIQ = ("Dramatiq", "Dramatiq, 2 ms", "Dramatiq, synced")
_ASYNC = ("taskiq", "SAQ", "streaQ")
_REDIS = ("Redis",)
_SYNCED_REDIS = ("Redis, `always`",)
_CONFLUENT = ("confluent-kafka, json", "confluent-kafka, msgspec")
_KAFKA = ("Apache Kafka",)

TABLES = {
    "main": (
        Source("live typed tasks", "readme", "typed tasks on eight threads", _DRAMATIQ),
        Source("a backlog of tasks", "readme", "tasks on eight threads", _DRAMATIQ),
        Source("single sends", "readme", "`send`, one at a time", _REDIS),
        Source("bulk sends", "readme", "`send_many`, 1,000 at a time", _REDIS),
    ),
    "tasks": (
        Source("live typed tasks, processes", "orders", "typed tasks on two processes", ("Celery",)),
        Source("live typed tasks, async", "orders", "typed async tasks", _ASYNC),
        Source("a backlog, processes", "tasks", "tasks on two processes", ("Celery",)),
        Source("a backlog, async", "tasks", "async tasks", _ASYNC),
    ),
    "celery": (
        Source("Celery's `delay()`", "celery", "`delay()` per second, with a worker", _SYNCED_REDIS),
        Source("Celery's backlog", "celery", "tasks per second, from a backlog", _SYNCED_REDIS),
        Source("Celery's backlog, with results", "celery", "the same, with results", _SYNCED_REDIS),
        Source("Celery's `get()`, in turn", "celery", "`get()` per second, of tasks that have ended", _SYNCED_REDIS),
        Source("Celery's `state`", "celery", "`state` per second", _SYNCED_REDIS),
    ),
    "events": (
        Source("pipelined sends", "produce", "produce, pipelined", _REDIS),
        Source("bare jobs, 1 group", "steady", "jobs, 1 group", _REDIS),
        Source("bare jobs, 10 groups", "steady", "jobs, 10 groups", _REDIS),
        Source("`subscribe`, 1 group", "steady", "`subscribe`, 1 group", _REDIS),
        Source("`subscribe`, 10 groups", "steady", "`subscribe`, 10 groups", _REDIS),
        Source("sending JSON events", "json-events", "send, events per second", _CONFLUENT),
        Source("reading JSON events", "json-events", "read, events per second", _CONFLUENT),
    ),
    "kafka": (
        Source("Kafka's producer, 100 B", "kafka", "produce, 100 B", _KAFKA),
        Source("Kafka's producer, 1 KiB", "kafka", "produce, 1 KiB", _KAFKA),
        Source("Kafka's consumer, 100 B", "kafka", "consume, 100 B", _KAFKA),
        Source("Kafka's consumer, 1 KiB", "kafka", "consume, 1 KiB", _KAFKA),
    ),
}


def compare(source: Source, cells: Mapping[str, Figure]) -> Comparison:
    """LogMQ with its default options against the peer with the highest median.

    The speed of a machine drifts, so only rates of the same round are divided. A scenario that takes shorter turns
    within its rounds has stored the ratio itself.
    """
    peer = max((name for name in source.peers if name in cells), key=lambda name: cells[name]["median"])
    if "ratio" in cells:
        ratio = cells["ratio"]
    else:
        rounds = zip(cells["LogMQ"]["values"], cells[peer]["values"], strict=True)
        ratio = results.figure_of([ours / theirs for ours, theirs in rounds])

    library = peer.split(",")[0]  # without its setting
    return Comparison(source.title, cells["LogMQ"], library, cells[peer], ratio)


def stored(name: str) -> list[Comparison]:
    """The rows of one of `TABLES`, from the stored results."""
    sources = TABLES[name]
    figures = results.stored({source.scenario for source in sources})
    return [compare(source, figures[source.scenario][source.row]) for source in sources]


def charted() -> list[list[Comparison]]:
    return [stored(name) for name in TABLES]


def table(comparisons: Iterable[Comparison]) -> str:
    lines = ["| per second | LogMQ | fastest peer | its rate | ratio |\n", "|---|--:|---|--:|--:|\n"]
    for one in comparisons:
        ratio = f"{one.ratio['median']:.2f}x"
        if one.ratio["min"] != one.ratio["max"]:
            ratio += f" ({one.ratio['min']:.2f} to {one.ratio['max']:.2f})"
        ours = results.cell(one.ours, ranges=True)
        theirs = results.cell(one.theirs, ranges=True)
        lines.append(results.row_line([one.title, ours, one.peer, theirs, ratio]))
    return "".join(lines)


def with_current_tables(page: str) -> str:
    """The page, with its comparisons taken from the stored results."""
    return _TABLE.sub(lambda found: found["mark"] + table(stored(found["name"])), page)
