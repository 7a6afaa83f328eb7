"""A subscriber's position in the partitions of a topic: where a stream starts, and how event ids encode it.

    41              the offset of the last record sent, if the stream follows one partition
    0=41,1=-1,2=7   the same for each partition, if it follows several
    41@31064400     either of them, with the epoch in which it was sent

A stream resumes after the position in an id. -1 is before the first record. A partition that is missing from an id was
added later. With an epoch, the broker can tell whether it has lost some of the records before that position.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from logmq.errors import OffsetOutOfRange
from logmq.limits import LIVE_PARTITIONS_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import InvalidInput, RequestProblem
from logmq.protocols.http.records.offsets import resolve_offset
from logmq.storage.prefetching import look_up_all

_EPOCH = re.compile(r"(.*)@([0-9]{1,10})")
_ONE = re.compile(r"-1|[0-9]{1,19}")
_OF_SEVERAL = re.compile(r"[0-9]{1,9}=(?:-1|[0-9]{1,19})(?:,[0-9]{1,9}=(?:-1|[0-9]{1,19}))*")


def split_epoch(id: str) -> tuple[str, int | None]:
    """An id without its epoch, and the epoch if it has one."""
    match = _EPOCH.fullmatch(id)
    return (id, None) if match is None else (match[1], int(match[2]))


def parse(text: str) -> int | Mapping[int, int]:
    """The offsets to continue from: one, or by partition. Raises: InvalidInput."""
    if _ONE.fullmatch(text):
        return int(text) + 1
    if _OF_SEVERAL.fullmatch(text):
        pairs = [pair.split("=") for pair in text.split(",")]
        return {int(partition): int(last) + 1 for partition, last in pairs}
    raise InvalidInput(f"{text[:60]!r} is not an event id of this broker", "Last-Event-ID")


class LivePositions(dict[int, int]):
    """The offset of the next record, by partition."""

    def __init__(self, offsets: Mapping[int, int], *, follows_all: bool) -> None:
        """With `follows_all`, all partitions of the topic are followed, including future ones."""
        super().__init__(offsets)
        self.follows_all = follows_all

    @property
    def several(self) -> bool:
        """Whether ids must name partitions."""
        return self.follows_all and len(self) > 1

    def copy(self) -> LivePositions:
        """An independent copy."""
        return LivePositions(self, follows_all=self.follows_all)

    def render(self) -> str:
        """The event id from which a stream continues at these positions."""
        if not self.several:
            (offset,) = self.values()
            return str(offset - 1)
        return ",".join([f"{partition}={offset - 1}" for partition, offset in self.items()])

    def around(self, partition: int) -> tuple[str, str]:
        """The text before and after the offset in the event ids of this partition's records."""
        if not self.several:
            return "", ""
        texts = [f"{other}={offset - 1}" for other, offset in self.items()]
        index = list(self).index(partition)
        return ",".join([*texts[:index], f"{partition}="]), "".join([f",{text}" for text in texts[index + 1 :]])


class TopicRecreated(RequestProblem):
    """The log ends before the position to continue from, so it is not the same log any more."""

    status, code = 409, "TOPIC_MADE_ANEW"

    def __init__(self, partition: TopicPartition, offset: int, high_watermark: int) -> None:
        super().__init__(
            f"{partition} ends at offset {high_watermark}, before offset {offset} to continue from: it was recreated,"
            " and is read from its start"
        )


class RecordsLost(RequestProblem):
    """The subscriber has received records that the log no longer has."""

    status, code = 409, "RECORDS_LOST"

    def __init__(self, partition: TopicPartition, offset: int, end: int) -> None:
        super().__init__(
            f"{partition} has lost offsets {end} to {offset - 1}, as in a restore. New records reuse them, so it is"
            f" read from offset {end}"
        )


class Start(NamedTuple):
    """Where to begin, and problems to report to the subscriber."""

    positions: LivePositions
    problems: list[RequestProblem]


def followed(topic: TopicMetadata, partition: int | None) -> list[TopicPartition]:
    """The partitions of a stream. Raises: InvalidInput: too many for one."""
    if partition is not None:
        return [TopicPartition(topic.name, partition)]
    if topic.partition_count > LIVE_PARTITIONS_MAX:
        raise InvalidInput(
            f"the topic has {topic.partition_count} partitions, a stream follows {LIVE_PARTITIONS_MAX} at most:"
            " choose one",
            "partition",
        )
    return topic.partitions()


async def at_offset(context: HttpContext, topic: TopicMetadata, partition: int | None, text: str) -> Start:
    """Begin at an offset as `resolve_offset` reads it, in each partition.

    Raises: InvalidInput, UnknownPartition, OffsetOutOfRange.
    """
    offsets: dict[int, int] = {}
    partitions = followed(topic, partition)
    resolved = await look_up_all(context.broker.records, partitions, lambda one: resolve_offset(context, one, text))
    for one, offset in zip(partitions, resolved, strict=True):
        bounds = context.broker.records.bounds(one)
        if offset < bounds.log_start_offset:
            raise OffsetOutOfRange(offset, bounds.log_start_offset, bounds.last_stable_offset)
        offsets[one.index] = offset
    return Start(LivePositions(offsets, follows_all=partition is None), [])


def after_event(context: HttpContext, topic: TopicMetadata, partition: int | None, id: str) -> Start:
    """Continue after the event with this id. Raises: InvalidInput, UnknownPartition."""
    position, epoch = split_epoch(id)
    given = parse(position)
    offsets: dict[int, int] = {}
    problems: list[RequestProblem] = []
    for one in followed(topic, partition):
        bounds = context.broker.records.bounds(one)
        if isinstance(given, int):
            offset = given if one.index == (partition or 0) else bounds.log_start_offset
        else:
            offset = given.get(one.index, bounds.log_start_offset)
        end = None if epoch is None else context.broker.epochs.end_of(epoch, topic, one.index)
        if end is not None and offset > max(end.offset, bounds.log_start_offset):
            problems.append(RecordsLost(one, offset, end.offset))
            offset = end.offset
        elif offset > bounds.high_watermark:
            problems.append(TopicRecreated(one, offset, bounds.high_watermark))
            offset = bounds.log_start_offset
        offsets[one.index] = offset
    return Start(LivePositions(offsets, follows_all=partition is None), problems)
