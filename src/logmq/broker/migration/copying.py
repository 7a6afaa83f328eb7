"""Copying one partition into another store: the same bytes at the same offsets, resuming where the copy ends."""

from collections.abc import Callable

from logmq.broker.copying.window import AppendWindow
from logmq.broker.migration.contents import Lost, pieces
from logmq.errors import MigrationRefused
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.codec import CODECS
from logmq.storage.engine import Append, Chunk, LogStore


class Copy:
    """The copy of one partition."""

    def __init__(
        self,
        source: LogStore,
        target: LogStore,
        partition: TopicPartition,
        format: Format,
        advance: Callable[[int], None],
    ) -> None:
        """`advance` is called with the number of bytes copied."""
        self._source = source
        self._target = target
        self._partition = partition
        self._format = format
        self._advance = advance
        self._window = AppendWindow(target)
        self._time_ms = 0

    async def run(self) -> None:
        """Copy what the target does not have yet.

        Lost offsets are reported as damaged in the target too. Durability: the copy survives a power cut when this
        returns. Raises: LogMQError: from either store.
        """
        bounds = self._source.bounds(self._partition)
        begin = await self._first_offset(bounds.log_start_offset)
        await self._target.skip_to(self._partition, begin)
        offset = max(begin, self._target.bounds(self._partition).high_watermark)
        async for piece in pieces(self._source, self._partition, offset, bounds.high_watermark):
            if piece.first_offset != offset:
                raise MigrationRefused(
                    f"{self._partition} goes on at {piece.first_offset} where its copy ends at {offset}: the source has"
                    " changed; empty the target and start over"
                )
            if isinstance(piece, Lost):
                self._advance(await self._window.drain())
                await self._target.skip_to(self._partition, piece.next_offset)
            else:
                await self._append(piece)
            offset = piece.next_offset
        self._advance(await self._window.drain())
        await self._target.trim(self._partition, max(begin, bounds.log_start_offset))

    async def _first_offset(self, start: int) -> int:
        """Where the copy begins: at the batch that contains the log start, or at the first frame after it."""
        async for piece in pieces(self._source, self._partition, start, start + 1):
            return piece.first_offset
        return start

    async def _append(self, chunk: Chunk) -> None:
        found = CODECS[self._format].walk(chunk.data)
        assert found.end == len(chunk.data), "whole frames or batches"
        assert found.offset_count == chunk.next_offset - chunk.first_offset
        append = Append(
            self._partition, chunk.data, found.starts, found.offsets, found.offset_count, await self._latest_ms(chunk)
        )  # fmt: skip
        self._advance(await self._window.add([append]))

    async def _latest_ms(self, chunk: Chunk) -> int:
        """The time of the last record. Frames have none, nor have some batches: then the source is asked for it."""
        if self._format is Format.BATCH:
            latest_ms = max([max(header[7:9]) for _, header in batches.headers(chunk.data)])
            if latest_ms >= 0:
                return latest_ms
        low, high = self._time_ms, self._source.statistics(self._partition).last_append_ms or self._time_ms
        while low < high:
            middle = (low + high + 1) // 2
            if await self._source.find_timestamp(self._partition, middle) < chunk.next_offset:
                low = middle
            else:
                high = middle - 1
        self._time_ms = low
        return low
