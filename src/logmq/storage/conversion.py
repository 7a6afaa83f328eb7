"""Converting the logs of a plain topic to batches while they are in use: the parts that both engines share.

Every message keeps its offset, which is its byte position in the plain log. So committed offsets and running consumers
need no translation, and the converted log has gaps between offsets, like a compacted one:

    plain    | 0: hello-world | 15: how are you? |           ends at 31
    batch    | offsets [0, 31), with records at 0 and 15 |   the next record gets 31, the one after it 32

    1. `Meta.begin_conversion` gives each partition a second log, its copy, which clients cannot name.
    2. `copy_logs` fills the copies. As offsets are equal, it resumes after a crash from where a copy ends.
    3. `LogStore.switch_logs` holds back appends at the `Gate`, copies the rest, and replaces the logs by their copies.

Appends that were encoded before the switch and arrive after it are converted by `fitted`.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, Throttled, UnknownTopic
from logmq.limits import KIB, MIB
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.records.batches import LOG_APPEND_TIME, NO_PRODUCER
from logmq.records.records import batch_of, encode_values
from logmq.storage.calls import PendingCall, all_stored, wait_for_capacity
from logmq.storage.engine import Append, Appending, Chunk, LogSpec, LogStore, specs_of
from logmq.storage.read_checks import check_next_frames

NO_TIME = -1

CONVERTED = (NO_PRODUCER, -1, int.from_bytes(b"FRAM"))
"""The producer id, epoch and sequence of converted batches since release 0.11. Kafka clients see these as they saw the
frames (decision 14). Without a producer id, a sequence has no other meaning."""

_PLAIN = Format.PLAIN
_COPY_SIGN = "~"
"""No topic name contains it."""
_NAME_SIZE = 200
_READ_SIZE = 2 * MIB
_SMALL_SIZE = 16 * KIB
"""Frames that are converted on the event loop, in a few milliseconds at most."""
_LOGS_AT_ONCE = 8


class CopySpec(LogSpec, frozen=True, kw_only=True):
    """The log that is to replace that of the partition `original`."""

    original: TopicPartition


def copy_partition(original: TopicPartition, log_id: int) -> TopicPartition:
    """The name under which a store keeps the copy with this log id."""
    return TopicPartition(f"{original.topic[:_NAME_SIZE]}{_COPY_SIGN}{log_id:016x}", original.index)


def original_of(copy: TopicPartition) -> tuple[TopicPartition, int] | None:
    """The original partition and the log id that a copy is named after.

    None if this is not a copy, or if its name may have been shortened.
    """
    topic, sign, log_id = copy.topic.partition(_COPY_SIGN)
    if sign and len(topic) < _NAME_SIZE:
        return (TopicPartition(topic, copy.index), int(log_id, 16))
    return None


def copy_specs(topic: TopicMetadata) -> list[CopySpec]:
    """The copies of a topic's logs; none unless it is being converted. Retention and compaction leave them alone."""
    if not topic.new_log_ids:
        return []
    settings = replace(topic.settings, cleanup_policy="", segment_size_bytes=topic.settings.segment_size_max_bytes)
    return [
        CopySpec(copy_partition(original, log_id), log_id, Format.BATCH, settings, original=original)
        for original, log_id in zip(topic.partitions(), topic.new_log_ids, strict=True)
    ]


def specs_with_copies(topic: TopicMetadata) -> list[LogSpec]:
    """All logs that a store keeps for a topic."""
    return [*specs_of(topic), *copy_specs(topic)]


# -- frames as batches -------------------------------------------------------------------------------------------------


def runs_by_time(chunk: Chunk, starts: Sequence[int]) -> list[tuple[int, int]]:
    """Divide frames by the times of their commits: where each run ends in `starts`, and its time or `NO_TIME`."""
    found: list[tuple[int, int]] = []
    done = 0
    for mark in chunk.marks:
        stop = bisect_left(starts, mark.offset - chunk.first_offset, done)
        if stop > done:
            if found and found[-1][1] == mark.timestamp_ms:
                found.pop()
            found.append((stop, mark.timestamp_ms or NO_TIME))
            done = stop
    if done == len(starts):
        return found
    return [*found, (len(starts), NO_TIME)]


def _as_batches(partition: TopicPartition, chunk: Chunk, offset: int, default_ms: int) -> Append:
    """A chunk's frames as batches that cover the offsets from `offset` to the end of the chunk."""
    starts, end = frames.walk(chunk.data)
    shift = chunk.first_offset - offset
    data = bytearray()
    positions = []
    offsets = []
    first = base = latest_ms = 0
    for stop, known_ms in runs_by_time(chunk, starts):
        latest_ms = max(latest_ms, default_ms if known_ms == NO_TIME else known_ms)
        own = starts[first:stop]
        own_end = starts[stop] if stop < len(starts) else end
        positions.append(len(data))
        offsets.append(base)
        data += batch_of(
            body=encode_values(frames.cut(chunk.data, own, own_end), [start + shift - base for start in own]),
            base_offset=0,
            last_offset_delta=own_end + shift - base - 1,
            record_count=len(own),
            base_timestamp_ms=latest_ms,
            max_timestamp_ms=latest_ms,
            attributes=LOG_APPEND_TIME,
            producer=CONVERTED,
        )
        first = stop
        base = own_end + shift
    return Append(partition, bytes(data), positions, offsets, base, latest_ms)


def fitted(append: Append, format: Format, now_ms: Callable[[], int]) -> Append | LogMQError:
    """Adapt an append to the format of its log. The topic may have changed since the append was encoded.

    Frames become a batch with the offsets that the caller expects. Batches for a plain log were meant for an earlier
    topic of the same name.
    """
    counts_bytes = append.offset_count == len(append.data)
    if format is _PLAIN:
        return append if counts_bytes else UnknownTopic(append.partition.topic)
    if not counts_bytes or append.timestamp_ms is not None:
        return append
    # Recovery could not tell a producer's sequence from a batch with gaps, and a guard is for the former log.
    if append.producer is not None or append.guard is not None:
        return Throttled(f"topic {append.partition.topic} has just been converted to format=batch")
    return _as_batches(append.partition, Chunk(0, append.offset_count, bytes(append.data)), 0, now_ms())


# -- copying -----------------------------------------------------------------------------------------------------------


async def check_copies(store: LogStore, copies: Sequence[CopySpec]) -> None:
    """Check that copies can be continued after a crash, which may have cost them or their originals some records.

    Raises: Damaged: they cannot; NotLeader, Unavailable.
    """
    for copy in copies:
        end = store.bounds(copy.partition).high_watermark
        original_end = store.bounds(copy.original).high_watermark
        if end > original_end:
            raise Damaged(str(copy.original), original_end, end)
    for copy in copies:
        bounds = store.bounds(copy.partition)
        offset = max(bounds.log_start_offset, store.bounds(copy.original).log_start_offset)
        while offset < bounds.high_watermark:
            offset = (await store.read(copy.partition, offset, _READ_SIZE, uncommitted=True)).next_offset


async def copy_logs(store: LogStore, copies: Sequence[CopySpec]) -> int:
    """Let copies start and end where their originals do now, and return the bytes that were copied.

    Raises: LogMQError, such as Damaged, DiskFull or NotLeader.
    """
    size = 0
    for first in range(0, len(copies), _LOGS_AT_ONCE):
        copying = [_copy_log(store, copy) for copy in copies[first : first + _LOGS_AT_ONCE]]
        for result in await asyncio.gather(*copying, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
            size += result
    return size


async def _copy_log(store: LogStore, copy: CopySpec) -> int:
    """One append at a time: if one were refused and the next stored, its records would get the wrong offsets."""
    begin = offset = store.bounds(copy.partition).high_watermark
    end = store.bounds(copy.original).high_watermark
    while offset < end:
        try:
            chunk = await store.read(copy.original, offset, _READ_SIZE)
        except OffsetOutOfRange as error:
            chunk = Chunk(error.log_start_offset, error.log_start_offset, b"")
        check_next_frames(copy.original, offset, chunk, store.bounds(copy.original).log_start_offset)
        if chunk.data:
            last_ms = store.statistics(copy.original).last_append_ms or 0
            encode = partial(_as_batches, copy.partition, chunk, offset, last_ms)
            append = encode() if len(chunk.data) <= _SMALL_SIZE else await asyncio.to_thread(encode)
            await wait_for_capacity(store)
            if store.bounds(copy.partition).high_watermark != offset:
                raise Throttled(f"the leader of {copy.original} changed during the conversion")
            all_stored(await store.append([append]))
        else:  # everything before it was deleted
            await store.skip_to(copy.partition, chunk.next_offset)
            await store.trim(copy.partition, chunk.next_offset)
        offset = chunk.next_offset
        await store.wait_any({copy.partition: offset - 1}, None)  # with a sync interval, the end moves only later
    start = store.bounds(copy.original).log_start_offset
    if start > store.bounds(copy.partition).log_start_offset:
        await store.trim(copy.partition, start)
    return offset - begin


# -- holding appends back ----------------------------------------------------------------------------------------------


class _Append(Protocol):
    def __call__(self, appends: Sequence[Append], *, atomic: bool) -> Appending: ...


class Gate:
    """Holds back a topic's appends while its logs are being replaced. Belongs to the event loop."""

    def __init__(self, append: _Append, size_max: int) -> None:
        """`append` is that of the store, which asks `hold` first. Beyond `size_max` bytes, appends are refused."""
        self._append = append
        self._size_max = size_max
        self.topic: str | None = None
        """The topic for which it is closed."""
        self._held: list[PendingCall] = []
        self._size = 0
        self._opened = asyncio.Event()

    def hold(self, appends: Sequence[Append], *, atomic: bool) -> PendingCall | None:
        """The call for appends that have to wait, which includes all that come after one that does; else None."""
        names = {append.partition.topic for append in appends}
        if self.topic not in names and (not self._held or any(_COPY_SIGN in name for name in names)):
            return None
        call = PendingCall(appends, sum([len(append.data) for append in appends]), atomic=atomic)
        if self._size >= self._size_max:
            call.complete([Throttled(f"topic {self.topic} is being converted")] * len(appends))
        else:
            self._held.append(call)
            self._size += call.size
        return call

    async def wait_until_open(self, topic: str) -> None:
        """Wait while the logs of this topic are being replaced."""
        while self.topic == topic:
            await self._opened.wait()

    @contextmanager
    def closed(self, topic: str) -> Iterator[None]:
        """Hold appends back within this block, and pass them on in their order at its end."""
        assert self.topic is None, "one topic at a time"
        self.topic = topic
        self._opened.clear()
        try:
            yield
        finally:
            held = self._held
            self._held = []
            self._size = 0
            self.topic = None
            self._opened.set()
            passed = [(call, self._append(call.appends, atomic=call.atomic)) for call in held]
            for call, appending in passed:
                appending.add_done_callback(partial(_complete, call))


def _complete(call: PendingCall, appending: Appending) -> None:
    call.complete(appending.result())
