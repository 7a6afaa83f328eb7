"""A copy of a topic's records: generation by generation, and within each partition by partition (decision 44)."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from logmq.broker.consuming.chunks import read
from logmq.broker.copying.conversion import Conversion, CopyRange
from logmq.broker.copying.window import AppendWindow
from logmq.broker.generations import Generations
from logmq.broker.key_layouts import next_generation
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import OffsetOutOfRange
from logmq.limits import MIB
from logmq.model import Boundary, Format, KeyLayout, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import Append, Chunk
from logmq.wire.key_layouts import Span, by_generation, hidden_generation, readable_count

_READ_SIZE = 1 * MIB


class _Generation(NamedTuple):
    spans: list[CopyRange]
    boundary: Boundary | None
    """What ends it in the source; None for the latest."""


def _generations(spans: Sequence[CopyRange], boundaries: Sequence[Boundary]) -> list[_Generation]:
    """Cut the spans, one for each partition, at the boundaries."""
    whole = [Span(one.partition.index, one.start, one.end) for one in spans]
    pieces = by_generation(whole, [one.ends for one in boundaries])
    return [
        _Generation([spans[index]._replace(start=start, end=end) for index, start, end in some], boundary)
        for some, boundary in zip(pieces, [*boundaries, None], strict=True)
    ]


def check_order(
    logs: TopicLogs, source: TopicMetadata, spans: Sequence[CopyRange], stable_ends: Mapping[int, int]
) -> None:
    """Check that a copy of these spans would leave no gap in the history of a key. Raises: Throttled."""
    boundaries = Generations(source, logs.epochs).boundaries
    count = readable_count([one.ends for one in boundaries], stable_ends)
    if any(one.spans for one in _generations(spans, boundaries)[count:]):
        raise hidden_generation(source.name)


class TopicCopy:
    """Appends what is in some spans of a topic to another one, and knows how far it has come."""

    def __init__(self, logs: TopicLogs, conversion: Conversion, spans: Sequence[CopyRange], clock: Clock) -> None:
        self._logs = logs
        self._conversion = conversion
        source = conversion.source
        generations = Generations(source, logs.epochs)
        *earlier, latest = _generations(spans, generations.boundaries)
        self._generations = [*[one for one in earlier if one.spans], latest]
        self._clock = clock
        self.record_count = 0
        """Records that were appended."""
        self.size_bytes = 0
        """Bytes that were read."""
        self.done = 0
        """How many of the `total` offsets were passed."""
        self.total = sum([span.end - span.start for span in spans])
        self.warning: str | None = None
        if source.format is Format.BATCH and generations.has_unmarked_growth:
            self.warning = (
                f"topic {source.name} has no record of where it grew, as is usual before LogMQ 0.8;"
                " if it had messages then, their keys may be out of order in the copy"
            )

    async def steps(self, *, is_new: bool) -> AsyncIterator[int]:
        """Copy everything; after each piece, the number of bytes read for it.

        What is deleted meanwhile is left out. Durability: as for an append, once this ends.
        Raises: LogMQError: from the store, or because a record does not fit into the target.
        """
        conversion = self._conversion
        keys_move = (
            len(self._generations) > 1 and conversion.choose is None and conversion.target.format is Format.BATCH
        )
        if keys_move and not is_new:
            await self._add_boundary(None)
        for spans, boundary in self._generations:
            async for size in self._copy(spans):
                yield size
            if keys_move and boundary is not None:
                await self._add_boundary(boundary if is_new else None)

    async def _add_boundary(self, original: Boundary | None) -> None:
        """End a generation of the target. With the source's `original`, it also learns how keys were placed there."""
        source = self._conversion.source.key_layout
        layouts = self._logs.key_layouts

        def add(layout: KeyLayout, boundary: Boundary) -> KeyLayout:
            if original is not None:
                boundary = Boundary(boundary.ends[: len(original.ends)], original.key_hash, boundary.epoch)
                layout = replace(layout, key_hash=layout.key_hash or source.key_hash)
            has_strays = layout.has_strays or (source.has_strays and not layout.is_fixed)
            return replace(next_generation(layout, boundary), has_strays=has_strays)

        is_added = False
        while not is_added:  # another change may come first
            is_added = await layouts.change(await layouts.resumed(self._conversion.target.name), add)

    async def _copy(self, spans: Sequence[CopyRange]) -> AsyncIterator[int]:
        window = AppendWindow(self._logs.records)
        for span in spans:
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
