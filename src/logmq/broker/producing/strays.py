"""Finds where many keys last are in a partition, with one scan of whatever its index does not cover.

Records that cannot be read are skipped. Damage must not stop producers, and readers report it.
"""

from collections.abc import AsyncIterator, Iterable

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.index.partition import Found
from logmq.broker.consuming.key_index import SEARCHED_KEYS_MAX, KeyIndex
from logmq.broker.consuming.keys import Keys, keys_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, OffsetOutOfRange, UnreadableBatch
from logmq.limits import READ_SIZE
from logmq.model import TopicPartition


async def last_offsets(
    logs: TopicLogs, index: KeyIndex, partition: TopicPartition, keys: list[bytes]
) -> dict[bytes, int]:
    """The last offset of each key that a partition has, also if an open transaction hides it.

    The bounds of the partition must be up to date. Raises: as `KeyIndex.find`.
    """
    bounds = logs.records.bounds(partition)
    results = await index.find_lasts(partition, keys)
    lasts = {key: found.hits[0].offset for key, found in zip(keys, results, strict=True) if found.hits}

    async def scan(offset: int, end: int, size_max: int, *, uncommitted: bool) -> None:
        wanted = {key for key in keys if lasts.get(key, -1) < end}
        while wanted and offset < end:
            try:
                chunk = await read(logs, partition, offset, size_max, uncommitted=uncommitted)
            except OffsetOutOfRange as error:
                if error.log_start_offset <= offset:  # the log was replaced
                    return
                offset = error.log_start_offset
                continue
            except Damaged as error:
                offset = max(error.next_offset, offset + 1)
                continue
            if chunk.next_offset <= offset:
                return

            async for some in _matches(chunk.data, wanted):
                lasts.update({key: at for at, key in some if at > lasts.get(key, -1)})
            offset = chunk.next_offset

    await scan(bounds.last_stable_offset, bounds.high_watermark, READ_SIZE, uncommitted=True)
    uncovered = _joined({span for found in results for span in found.uncovered})
    async with index.scanning(Found([], uncovered, bounds.last_stable_offset)) as size_max:
        for start, end in reversed(uncovered):
            await scan(start, end, size_max, uncommitted=False)
    return lasts


async def _matches(data: bytes, wanted: set[bytes]) -> AsyncIterator[Keys]:
    """The records of some batches that have one of these keys."""
    searches: Iterable[bytes | None] = [None]
    if len(wanted) <= SEARCHED_KEYS_MAX:
        searches = sorted(wanted)
    for only in searches:
        async for some in keys_of(data, only):
            if not isinstance(some, UnreadableBatch):
                yield [(offset, key) for offset, key in some if key in wanted]


def _joined(ranges: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Sort ranges of offsets, and join those that overlap or touch."""
    joined: list[tuple[int, int]] = []
    for start, end in sorted(ranges):
        if joined and start <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(end, joined[-1][1])
        else:
            joined.append((start, end))
    return joined
