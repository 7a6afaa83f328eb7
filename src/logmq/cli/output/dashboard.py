"""The screen of `logmq top`: samples of the broker's counters, the rates between two samples, and their tables."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec import UNSET

from logmq.cli.output.details import count_cell
from logmq.cli.output.terminal import Cell
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.listings import listed_groups, listed_topics, needing_http
from logmq.values.escaping import visible_line
from logmq.wire.http.broker import DESCRIBE_BROKER, SHOW_STATISTICS, StatisticsAnswer
from logmq.wire.http.groups import GroupLine
from logmq.wire.http.topics import TopicLine

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table

# -- samples and rates -------------------------------------------------------------------------------------------------


class Sample(NamedTuple):
    """The counters at one moment. Only users who may describe the cluster see the broker's counters."""

    at_s: float
    broker: StatisticsAnswer | None
    topics: Mapping[str, TopicLine]
    groups: Mapping[str, GroupLine]
    problems: Sequence[str] = ()


async def take_sample(link: HttpLink) -> Sample:
    """Read the broker's counters, topics and groups. Raises: NoListing, ServerError, CannotConnect, ConnectionLost."""
    try:
        with needing_http():
            broker = await link.call(SHOW_STATISTICS())
    except ServerError as error:
        if error.code != "NOT_AUTHORIZED":
            raise
        broker = None
    at_s = time.monotonic()
    topics = {topic.name: topic for topic in await listed_topics(link)}
    groups = {line.group: line for line in await listed_groups(link)}
    problems = () if broker is None else (await link.call(DESCRIBE_BROKER())).problems
    return Sample(at_s, broker, topics, groups, problems)


class BrokerRates(NamedTuple):
    """The broker's rates per second; in a cluster, those of the broker that was asked."""

    records_in: float
    bytes_in: float
    bytes_out: float
    requests: float
    errors: float


class TopicRates(NamedTuple):
    """A topic and its incoming rates per second. Messages of plain topics are not counted."""

    name: str
    messages_in: float | None
    bytes_in: float
    messages: int | None
    size_bytes: int
    messages_exact: bool = True


class GroupRates(NamedTuple):
    """A group's lag in messages and in bytes, and how much each grows in a second. None: it has no such topics."""

    name: str
    state: str
    members: int
    lag: int | None
    growth: float | None
    lag_bytes: int | None = None
    growth_bytes: float | None = None
    lag_exact: bool = True
    waiting: int | None = None
    """How many of its jobs wait for a key or a parent; None if it has no queues."""


class SampleRates(NamedTuple):
    """The rates between two samples."""

    broker: BrokerRates | None
    connections: int
    free_bytes: int
    topics: list[TopicRates]
    groups: list[GroupRates]
    problems: Sequence[str] = ()


def rates(before: Sample, now: Sample) -> SampleRates:
    """The rates between two samples. They are 0 for a new topic or group, and for a counter that was reset."""
    seconds = max(now.at_s - before.at_s, 1e-3)
    return SampleRates(
        _broker_rates(before.broker, now.broker, seconds),
        now.broker.connections["total"] if now.broker else 0,
        now.broker.disk_free_bytes if now.broker else -1,
        [_topic_rates(before.topics.get(topic.name, topic), topic, seconds) for topic in now.topics.values()],
        [_group_rates(before.groups.get(name, line), line, seconds) for name, line in now.groups.items()],
        now.problems,
    )


def _broker_rates(before: StatisticsAnswer | None, now: StatisticsAnswer | None, seconds: float) -> BrokerRates | None:
    if before is None or now is None:
        return None
    pairs = zip(_counters(before), _counters(now), strict=True)
    return BrokerRates(*[max(0, after - earlier) / seconds for earlier, after in pairs])


def _counters(broker: StatisticsAnswer) -> tuple[int, ...]:
    """The broker's counters, in the order of the fields of `BrokerRates`."""
    requests = sum(broker.requests.values())
    return broker.appended_records, broker.appended_bytes, broker.read_bytes, requests, broker.errors


def _topic_rates(before: TopicLine, now: TopicLine, seconds: float) -> TopicRates:
    messages_in = None
    if now.appended_records is not None and before.appended_records is not None:
        messages_in = max(0, now.appended_records - before.appended_records) / seconds
    bytes_in = max(0, now.appended_bytes - before.appended_bytes) / seconds
    return TopicRates(now.name, messages_in, bytes_in, now.record_count, now.size_bytes, now.record_count_exact)


def _group_rates(before: GroupLine, now: GroupLine, seconds: float) -> GroupRates:
    if now.jobs is not UNSET:  # jobs that are delayed or running are not behind
        growth = _growth((now.jobs if before.jobs is UNSET else before.jobs).ready, now.jobs.ready, seconds)
        return GroupRates(
            now.group,
            "Queue",
            now.jobs.worker_count,
            now.jobs.ready,
            growth,
            lag_exact=now.lag_records_exact,
            waiting=now.jobs.waiting,
        )
    lag, is_comparable = now.lag_records, before.lag_records_exact == now.lag_records_exact
    growth = _growth(before.lag_records, lag, seconds) if is_comparable else None
    growth_bytes = _growth(before.lag_bytes, now.lag_bytes, seconds)
    return GroupRates(
        now.group, now.state, now.member_count, lag, growth, now.lag_bytes, growth_bytes, now.lag_records_exact
    )


def _growth(before: int | None, now: int | None, seconds: float) -> float | None:
    return None if before is None or now is None else (now - before) / seconds


# -- drawing -----------------------------------------------------------------------------------------------------------

TOPIC_HEADERS = ("TOPIC", "IN/S", "BYTES/S", "MESSAGES", "SIZE")
GROUP_HEADERS = ("GROUP", "STATE", "MEMBERS", "LAG MSGS", "GROWTH/S", "LAG BYTES", "GROWTH/S")


class Order(NamedTuple):
    """A sort order for topics, selected by a key press. Groups are ordered by lag, unless it is by name."""

    name: str
    of_topic: Callable[[TopicRates], Any]


ORDERS = {
    "r": Order("rate", lambda topic: (-topic.bytes_in, -(topic.messages_in or 0), topic.name)),
    "m": Order("messages", lambda topic: (-(topic.messages or 0), topic.name)),
    "s": Order("size", lambda topic: (-topic.size_bytes, topic.name)),
    "n": Order("name", lambda topic: topic.name),
}


def topic_rows(rates: SampleRates, order: str) -> list[tuple[Cell, ...]]:
    """A row for each topic under `TOPIC_HEADERS`."""
    return [
        (
            one.name,
            _whole(one.messages_in),
            _whole(one.bytes_in),
            count_cell(one.messages, exact=one.messages_exact),
            one.size_bytes,
        )
        for one in sorted(rates.topics, key=ORDERS[order].of_topic)
    ]


def group_rows(rates: SampleRates, order: str) -> list[tuple[Cell, ...]]:
    """A row for each group under `GROUP_HEADERS`."""
    return list(map(_group_row, _ordered_groups(rates, order)))


def _ordered_groups(rates: SampleRates, order: str) -> Iterable[GroupRates]:
    groups = sorted(rates.groups, key=lambda group: group.name)
    return groups if order == "n" else _furthest_behind(groups)


def _group_row(group: GroupRates) -> tuple[Cell, ...]:
    lag, growth = count_cell(group.lag, exact=group.lag_exact), _whole(group.growth)
    return group.name, group.state, group.members, lag, growth, group.lag_bytes, _whole(group.growth_bytes)


def _furthest_behind(groups: Sequence[GroupRates]) -> Iterable[GroupRates]:
    """The groups with the largest lag in messages and in bytes take turns, because the two cannot be compared."""
    by_messages = sorted([one for one in groups if one.lag], key=lambda one: -(one.lag or 0))
    by_bytes = sorted([one for one in groups if one.lag_bytes], key=lambda one: -(one.lag_bytes or 0))
    behind = [one for pair in zip_longest(by_messages, by_bytes) for one in pair if one is not None]
    by_waiting = sorted([one for one in groups if one.waiting], key=lambda one: -(one.waiting or 0))
    return dict.fromkeys([*behind, *by_waiting, *groups])


def _whole(rate: float | None) -> int | None:
    return None if rate is None else round(rate)


def summary(rates: SampleRates) -> list[str]:
    """The broker's rates, in two lines of less than 80 characters, and then its problems."""
    broker = rates.broker
    if broker is None:
        return ["Broker-wide rates are hidden: they need the permission `describe cluster`."]
    disk = f"   disk free {_size(rates.free_bytes)}" if rates.free_bytes >= 0 else ""  # a cluster has none
    problems = [f"problem: {visible_line(problem)}" for problem in rates.problems]
    return [_traffic(broker), f"connections {rates.connections:,}{disk}", *problems]


def _traffic(broker: BrokerRates) -> str:
    return (
        f"in {broker.records_in:,.0f}/s, {_size(broker.bytes_in)}/s   out {_size(broker.bytes_out)}/s"
        f"   requests {broker.requests:,.0f}/s   errors {broker.errors:,.0f}/s"
    )


def _size(size: float) -> str:
    from rich.filesize import decimal  # noqa: PLC0415 - needed only on a terminal

    return ("-" if round(size) < 0 else "") + decimal(abs(round(size))).replace("bytes", "B").replace("byte", "B")


def picture(title: str, rates: SampleRates, order: str, height: int) -> RenderableType:
    """The whole screen, for a terminal with `height` lines."""
    from rich.console import Group  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    topics, groups = topic_rows(rates, order), group_rows(rates, order)
    group_headers: Sequence[str] = GROUP_HEADERS
    if any(one.waiting for one in rates.groups):
        group_headers = (*GROUP_HEADERS, "WAITING")
        groups = [(*_group_row(one), one.waiting) for one in _ordered_groups(rates, order)]

    head = [title, *summary(rates), ""]
    row_count = max(2, height - len(head) - 4)  # without both headers, the line between, and the keys
    group_count = min(len(groups), max(row_count // 3, row_count - len(topics)))
    keys = "   ".join([f"{key} {each.name}" for key, each in ORDERS.items()])
    return Group(
        *[Text(line, no_wrap=True, overflow="ellipsis") for line in head],
        _table(TOPIC_HEADERS, topics, row_count - group_count, sizes=(2, 4)),
        Text(),
        _table(group_headers, groups, group_count, sizes=(5, 6)),
        Text(f"sorted by {ORDERS[order].name}   {keys}   q quit", style="reverse"),
    )


def _table(headers: Sequence[str], rows: Sequence[Sequence[Cell]], count: int, sizes: Sequence[int] = ()) -> Table:
    """The first rows; the columns `sizes` are shown in units."""
    from rich.table import Table  # noqa: PLC0415

    table = Table(box=None, pad_edge=False, expand=True, header_style="bold")
    more = f" ({count:,} of {len(rows):,})" if count < len(rows) else ""
    table.add_column(headers[0] + more, ratio=1, no_wrap=True, overflow="ellipsis")
    for header in headers[1:]:
        table.add_column(
            header, justify="right", no_wrap=True, min_width=9 if len(headers) <= len(TOPIC_HEADERS) else 0
        )
    for row in rows[:count]:
        table.add_row(*[_shown(cell, in_units=index in sizes) for index, cell in enumerate(row)])
    return table


def _shown(cell: Cell, *, in_units: bool) -> Any:
    from rich.text import Text  # noqa: PLC0415

    if isinstance(cell, int):
        return _size(cell) if in_units else f"{cell:,}"
    return Text(visible_line(cell or "-"))
