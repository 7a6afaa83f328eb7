"""Plants bugs in the reads of a store, for the layers above it to notice."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from logmq.errors import Damaged
from logmq.model import TopicPartition
from logmq.storage.engine import Chunk, LogStore

Mistake = Callable[[int, int], int | None]
"""Given the requested offset and the end of the log, the offset that is read instead; None to return nothing."""


def skips_one(offset: int, end: int) -> int:
    return offset + 1


def skips_to_the_end(offset: int, end: int) -> int:
    return end


def shows_nothing(offset: int, end: int) -> None:
    return None


def damaged(offset: int, end: int) -> None:
    raise Damaged("the partition", offset, end)


@contextmanager
def misreading(store: LogStore, topic: str, mistake: Mistake, *, committed_only: bool = False) -> Iterator[None]:
    """Let the store make a mistake in every read of a topic."""
    read_correctly = store.read

    async def read(partition: TopicPartition, offset: int, size_max: int, *, uncommitted: bool = False) -> Chunk:
        start = offset
        if partition.topic == topic and not (committed_only and uncommitted):
            start = mistake(offset, store.bounds(partition).high_watermark)
        if start is None:
            return Chunk(offset, offset, b"")
        return await read_correctly(partition, start, size_max, uncommitted=uncommitted)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "read", read)
        patch.setattr(store, "read_nowait", lambda *_, **__: None)
        yield
