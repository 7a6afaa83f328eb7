"""Reading over the empty batches that compaction leaves.

A segment may have nothing else. Kafka's clients mistake a response without records for a truncated one, ask for
more bytes the next time, and give up at some point. So what they read always has a record, if there is one.
"""

from collections.abc import Callable
from functools import partial

from logmq.errors import LogMQError
from logmq.model import Format
from logmq.records import batches
from logmq.storage.engine import Chunk
from logmq.storage.local.log import PartitionLog


def read(log: PartitionLog, offset: int, size_max: int, *, may_wait: bool, uncommitted: bool) -> Chunk | None:
    """Read like `PartitionLog.read` or, without `uncommitted`, like `PartitionLog.read_visible`.

    A chunk with only empty batches is returned together with what follows it. Raises: as those methods.
    """
    read_one = log.read if uncommitted else log.read_visible
    chunk = read_one(offset, size_max, may_wait=may_wait)
    if log.spec.format is Format.BATCH and chunk is not None and chunk.data and _is_empty(chunk.data):
        return _read_on(partial(read_one, size_max=size_max, may_wait=may_wait), chunk)
    return chunk


def _is_empty(data: bytes) -> bool:
    return not batches.header_at(data, 0).record_count and not any(
        header.record_count for _, header in batches.headers(data)
    )


def _read_on(read_one: Callable[[int], Chunk | None], first: Chunk) -> Chunk | None:
    pieces, last = [first.data], first
    while _is_empty(last.data):
        try:
            following = read_one(last.next_offset)
        except LogMQError:
            break  # the next read begins there, and reports it
        if following is None:
            return None
        if not following.data:
            break
        pieces.append(following.data)
        last = following
    return Chunk(first.first_offset, last.next_offset, b"".join(pieces), last.marks, last.format)
