"""Positions in a topic, as on the command line, and the offsets that they stand for."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Literal, NamedTuple

from logmq.api.arguments.values import milliseconds
from logmq.api.kafka.cluster import ClusterClient, Layout
from logmq.api.kafka.requests import LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, Code, check
from logmq.client.address import Address
from logmq.client.records import offset_at
from logmq.errors import OffsetOutOfRange, UnknownPartition
from logmq.values.arguments import native

_LATEST = -1
_EARLIEST = -2
_ENDS = ("earliest", "latest")
_FORMS = '"earliest", "latest", an offset, -10 for the last ten messages, a datetime or a timedelta'


class Time(NamedTuple):
    """The first message at or after a time."""

    ms: int


type Offset = int | Literal["earliest", "latest"]
type Position = Offset | datetime | timedelta | Mapping[int, Offset]
type Parsed = Offset | Time | Mapping[int, Offset]


def parse(position: object, name: str, now_ms: int) -> Parsed:
    """Check a position that the program gave; an age counts from `now_ms`. Raises: TypeError, ValueError."""
    position = native(position)
    if isinstance(position, Mapping):
        position = {native(index): native(one) for index, one in position.items()}
    match position:
        case "earliest":
            return "earliest"
        case "latest":
            return "latest"
        case int() if not isinstance(position, bool):
            return position
        case datetime():
            return Time(max(0, milliseconds(position)))
        case timedelta() if position >= timedelta(0):
            return Time(max(0, now_ms - position // timedelta(milliseconds=1)))
        case timedelta():
            raise ValueError(f"{name} is an age, such as timedelta(minutes=15), and cannot be negative")
        case Mapping() if all(
            _is_offset(index) and (_is_offset(one) or one in _ENDS) for index, one in position.items()
        ):
            return position
        case Mapping():
            raise TypeError(f'{name} must map partitions to offsets, "earliest" or "latest"; not {position!r}')
        case str():
            raise ValueError(f"{name} must be {_FORMS}; not {position!r}")
    raise TypeError(f"{name} must be {_FORMS}; not {position!r}")


def _is_offset(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and value >= 0


class ReadRange(NamedTuple):
    """The first offset of each chosen partition, and the end that readers see, at one moment."""

    topic: str
    layout: Layout
    starts: Mapping[int, int]
    ends: Mapping[int, int]
    committed_only: bool = True


async def extent_of(
    cluster: ClusterClient, topic: str, partition: int | None, *, committed_only: bool = True
) -> ReadRange:
    """The start and end offsets of one partition, or of all. Raises: UnknownTopic, UnknownPartition, TimedOut."""
    layout = await cluster.retry(f"look up topic {topic}").run(partial(cluster.layout, topic))
    if partition is not None and partition >= len(layout.leaders):
        raise UnknownPartition(topic, partition, len(layout.leaders))
    partitions = range(len(layout.leaders)) if partition is None else [partition]
    starts = await _list_offsets(cluster, topic, partitions, _EARLIEST, committed_only)
    ends = await _list_offsets(cluster, topic, partitions, _LATEST, committed_only)
    return ReadRange(topic, layout, starts, ends, committed_only)


async def resolve(cluster: ClusterClient, extent: ReadRange, position: Parsed, *, exact: bool = True) -> dict[int, int]:
    """The offset of a position in each partition. Without `exact`, an offset beyond the extent means its nearer end.

    Raises: ValueError, OffsetOutOfRange, TimedOut.
    """
    if isinstance(position, str):
        return dict(extent.starts if position == "earliest" else extent.ends)
    if isinstance(position, Time):
        found = await _list_offsets(cluster, extent.topic, list(extent.ends), position.ms, extent.committed_only)
        return {index: found[index] if 0 <= found[index] < end else end for index, end in extent.ends.items()}
    if isinstance(position, Mapping):
        if max(position, default=0) >= len(extent.layout.leaders):
            raise UnknownPartition(extent.topic, max(position), len(extent.layout.leaders))
        default: Offset = "earliest" if exact else "latest"
        return {index: _within(extent, index, position.get(index, default), exact=exact) for index in extent.ends}
    if position < 0:
        return {index: await _last(cluster, extent.topic, index, position) for index in extent.ends}
    if len(extent.ends) > 1:
        count = len(extent.ends)
        raise ValueError(f"each of the {count} partitions of {extent.topic} has its own offsets: add partition=")
    return {index: _within(extent, index, position, exact=exact) for index in extent.ends}


def _within(extent: ReadRange, index: int, offset: Offset, *, exact: bool) -> int:
    start = extent.starts[index]
    end = extent.ends[index]
    if isinstance(offset, str):
        return start if offset == "earliest" else end
    if exact and not start <= offset <= end:
        raise OffsetOutOfRange(offset, start, end)
    return min(max(offset, start), end)


async def _last(cluster: ClusterClient, topic: str, partition: int, position: int) -> int:
    """The offset of the last so many messages, which only the broker can count."""

    async def attempt(timeout_s: float) -> int:
        async with cluster.http(timeout_s) as link:
            return await offset_at(link, topic, partition, str(position))

    return await cluster.retry(f"find the last messages of {topic}/{partition}").run(attempt)


async def ends_of_epoch(
    cluster: ClusterClient, topic: str, known: Layout, now: Layout | None, timeout_s: float
) -> dict[int, int] | None:
    """Up to which offset each partition of `known` is still as it was then (KIP-320). One attempt.

    That is 0 for a partition that the broker has lost, as in a restore. Returns None if the topic was deleted instead.
    `now` is None if the topic does not exist.
    """
    by_leader: dict[Address | None, list[dict[str, int]]] = {}
    for index in range(len(known.leaders)):
        leader = now.leader(topic, index) if now is not None and index < len(now.leaders) else None
        by_leader.setdefault(leader, []).append({"index": index, "epoch": known.epoch})
    found: list[Any] = []
    for leader, requested in by_leader.items():
        request = {"topics": [{"name": topic, "partitions": requested}]}
        if leader is None:
            _, answer = await cluster.ask_any(OFFSET_FOR_LEADER_EPOCH, request, timeout_s)
        else:
            answer = await cluster.links.ask(leader, OFFSET_FOR_LEADER_EPOCH, request, timeout_s)
        found += answer.topics[0].partitions
    # A topic that was deleted and created again has a higher id, and its broker remembers the epoch. A lower id is that
    # of an earlier topic, which a restore has brought back.
    may_be_deleted = now is None or now.id > known.id
    if may_be_deleted and any(one.code == Code.UNKNOWN_TOPIC_OR_PARTITION or one.epoch == known.epoch for one in found):
        return None
    for one in found:
        check(one.code, f"partition {topic}/{one.index}")
    return {one.index: max(0, one.offset) for one in found}


async def _list_offsets(
    cluster: ClusterClient, topic: str, partitions: Sequence[int], time_ms: int, committed_only: bool
) -> dict[int, int]:
    async def attempt(timeout_s: float) -> dict[int, int]:
        layout = await cluster.layout(topic, timeout_s)
        by_leader: dict[Address, list[dict[str, int]]] = {}
        for index in partitions:
            by_leader.setdefault(layout.leader(topic, index), []).append({"index": index, "time_ms": time_ms})
        found = {}
        for leader, requested in by_leader.items():
            request = {"committed_only": committed_only, "topics": [{"name": topic, "partitions": requested}]}
            for one in (await cluster.links.ask(leader, LIST_OFFSETS, request, timeout_s)).topics[0].partitions:
                check(one.code, f"partition {topic}/{one.index}")
                found[one.index] = one.offset
        return dict(sorted(found.items()))

    return await cluster.retry(f"look up offsets of {topic}").run(attempt)
