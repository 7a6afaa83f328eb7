"""A subscriber's position in the partitions of a topic: where a stream starts, and how event ids encode it.

    41                  the offset of the last record sent, if the stream follows one partition
    0=41,1=-1,2=7       the same for each partition, if it follows several
    41@31064400-1799    either of them, with its origin: the epoch in which it was sent, and the id of the topic
    41@31064400         the same without the topic

A stream resumes after the position in an id. -1 is before the first record. A partition that is missing from an id was
added later. With an epoch, the broker can tell whether it has lost some of the records before that position. With
the id of the topic, it can tell whether the topic was deleted and created again.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from logmq.broker.topic_logs import TopicLogs
from logmq.errors import OffsetOutOfRange
from logmq.limits import LIVE_PARTITIONS_MAX
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import InvalidInput, RequestProblem
from logmq.protocols.http.records.offsets import resolve_offset
from logmq.storage.prefetching import look_up_all

_ORIGIN = re.compile(r"(.*)@([0-9]{1,10})(?:-([0-9]{1,19}))?")
_ONE = re.compile(r"-1|[0-9]{1,19}")
_OF_SEVERAL = re.compile(r"[0-9]{1,9}=(?:-1|[0-9]{1,19})(?:,[0-9]{1,9}=(?:-1|[0-9]{1,19}))*")


class Origin(NamedTuple):
    """The log to which a position belongs."""

    epoch: int
    topic_id: int | None = None

    def __str__(self) -> str:
        return str(self.epoch) if self.topic_id is None else f"{self.epoch}-{self.topic_id}"


def origin_of(logs: TopicLogs, topic: TopicMetadata) -> Origin | None:
    """What a stream of this topic adds to its ids now, if anything."""
    epoch = logs.epoch_for_event_ids
    if epoch is None:
        return None
    if logs.cluster.membership.has_previous_protocol:  # the client may reconnect to a broker that refuses a topic's id
        return Origin(epoch)
    return Origin(epoch, topic.id)


def split_origin(id: str) -> tuple[str, Origin | None]:
    """An id without its origin, and the origin if it has one."""
    match = _ORIGIN.fullmatch(id)
    if match is None:
        return id, None
    position, epoch, topic_id = match.groups()
    return position, Origin(int(epoch), None if topic_id is None else int(topic_id))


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
    """The position to continue from belongs to an earlier topic of the same name."""

    status, code = 409, "TOPIC_MADE_ANEW"

    def __init__(self, sign: str) -> None:
        super().__init__(f"{sign}: it was deleted and created again, and is read from its start")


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
    position, origin = split_origin(id)
    given = parse(position)
    if origin is not None and _is_of_earlier_topic(context, origin, topic):
        return _at_new_topic(context, topic, partition)

    offsets: dict[int, int] = {}
    problems: list[RequestProblem] = []
    for one in followed(topic, partition):
        bounds = context.broker.records.bounds(one)
        if isinstance(given, int):
            offset = given if one.index == (partition or 0) else bounds.log_start_offset
        else:
            offset = given.get(one.index, bounds.log_start_offset)
        end = None if origin is None else context.broker.epochs.end_of(origin.epoch, topic, one.index)
        if end is not None and offset > max(end.offset, bounds.log_start_offset):
            problems.append(RecordsLost(one, offset, end.offset))
            offset = end.offset
        elif offset > bounds.high_watermark:
            problems.append(TopicRecreated(f"{one} ends at offset {bounds.high_watermark}, before offset {offset}"))
            offset = bounds.log_start_offset
        offsets[one.index] = offset
    return Start(LivePositions(offsets, follows_all=partition is None), problems)


def _is_of_earlier_topic(context: HttpContext, origin: Origin, topic: TopicMetadata) -> bool:
    """Whether an event came from a topic that was deleted, and whose name this topic has taken."""
    if origin.topic_id in {None, topic.id}:
        return False
    # A topic also gets another id if the broker has lost it, or its metadata. The epoch then tells where to continue.
    return not topic.is_found and not context.broker.epochs.is_before_loss(origin.epoch)


def _at_new_topic(context: HttpContext, topic: TopicMetadata, partition: int | None) -> Start:
    """Begin at the start of a topic that was created again, and report that."""
    starts = {one.index: context.broker.records.bounds(one).log_start_offset for one in followed(topic, partition)}
    problem = TopicRecreated(f"topic {topic.name} is not the one from which the last event came")
    return Start(LivePositions(starts, follows_all=partition is None), [problem])
