"""A copy of a topic's records: partition by partition, each record after the one before it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

from logmq.broker.consuming.chunks import read
from logmq.broker.copying.conversion import Conversion, CopyRange
from logmq.broker.copying.window import AppendWindow
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import OffsetOutOfRange
from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import Append, Chunk

_READ_SIZE = 1 * MIB


class TopicCopy:
    """Appends what is in some spans of a topic to another one, and knows how far it has come."""

    def __init__(self, logs: TopicLogs, conversion: Conversion, spans: Sequence[CopyRange], clock: Clock) -> None:
        self._logs = logs
        self._conversion = conversion
        self._spans = spans
        self._clock = clock
        self.record_count = 0
        """Records that were appended."""
        self.size_bytes = 0
        """Bytes that were read."""
        self.done = 0
        """How many of the `total` offsets were passed."""
        self.total = sum([span.end - span.start for span in spans])

    async def steps(self) -> AsyncIterator[int]:
        """Copy everything; after each piece, the number of bytes read for it.

        What is deleted meanwhile is left out. Durability: as for an append, once this ends.
        Raises: LogMQError: from the store, or because a record does not fit into the target.
        """
        window = AppendWindow(self._logs.records)
        for span in self._spans:
            offset = span.start
            while offset < span.end:
                chunk = await self._read(span.partition, offset)
                next_offset = min(chunk.next_offset, span.end) if chunk.data else span.end
                if chunk.data:
                    await window.add(await self._appends(chunk, span._replace(start=offset)))
                self.done += next_offset - offset
                self.size_bytes += len(chunk.data)
                offset = next_offset
                yield len(chunk.data)
        await window.drain()

    async def _read(self, partition: TopicPartition, offset: int) -> Chunk:
        """What there is from `offset` on; from the log start on if that has passed it."""
        while True:
            try:
                return await read(self._logs, partition, offset, _READ_SIZE)
            except OffsetOutOfRange as error:
                if error.log_start_offset <= offset:
                    raise
                offset = error.log_start_offset

    async def _appends(self, chunk: Chunk, span: CopyRange) -> list[Append]:
        appends, count = await asyncio.to_thread(self._conversion.appends_of, chunk, span, self._clock.now_ms())
        self.record_count += count
        return appends
