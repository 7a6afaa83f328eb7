"""Passes the messages of one key to a reader, a page at a time. The broker finds them, so they come over HTTP."""

from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from itertools import takewhile
from typing import Any

from logmq.api.arguments.positions import Parsed, ReadRange, extent_of, resolve
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import NO_FILLING, Filling, PartitionCursor, ReadPlan, RecordFeed
from logmq.api.reading.generation_feed import ReadBoundaries
from logmq.api.record import Record
from logmq.limits import HTTP_READ_COUNT_MAX
from logmq.runtime.background import Tasks
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import cursor_at

type ReadPage = Callable[[int | None, str | LastIs | None, int], Awaitable[tuple[list[Record[Any]], str | None]]]
"""Reads so many messages of one partition or all, from a cursor on or after a message. Also returns the next cursor."""


class HistoryFeed(RecordFeed):
    """Uses nothing of the fetching of its base class, only its life cycle."""

    def __init__(
        self,
        cluster: ClusterClient,
        plan: ReadPlan,
        opening: Tasks,
        open_feeds: set[RecordFeed],
        read: ReadPage,
        read_boundaries: ReadBoundaries,
        after: LastIs | None,
    ) -> None:
        self._read = read
        self._after = after
        self._read_boundaries = read_boundaries
        self._hidden: dict[int, range] = {}
        """The offsets before the last boundary that were not visible when the read began, by partition."""
        self._partition = plan.partition
        self._wanted: dict[int, range] | None = None
        """The offsets to pass on, by partition; None for all."""
        self._following: str | None = None
        """The cursor of the next page, if there is one."""
        self._page: list[Record[Any]] = []
        """What was read and not yet passed on, the last one first."""
        super().__init__(cluster, plan, opening, open_feeds)

    async def take(self, filling: Filling = NO_FILLING) -> PartitionCursor | None:
        """A cursor with the key's next records in one partition, or None at the end of the history.

        A history has an end, so this never waits for new messages.
        """
        if not self._has_begun:
            await self.opened()
            self._has_begun = True
        if self.current is not None and not self.current.is_stopped and self.current.records:
            return self.current  # the last call was interrupted

        while self._following is not None and not self._page and self._closing is None:
            await self._read_page(self._following)
        if not self._page or self._closing is not None:
            await self.close()
            return None

        cursor = self.current = PartitionCursor(self._page[-1].partition, self._page[-1].offset)
        self._cursors = {cursor.partition: cursor}  # so that closing stops it
        while self._page and self._page[-1].partition == cursor.partition:
            cursor.records.append(self._page.pop())
        return cursor

    async def _open(self) -> None:
        plan = self.plan
        first = self._after
        if (plan.start, plan.until) == ("earliest", "latest"):  # the usual case takes a single request
            await self._read_page(first)
            if self._following is not None:  # what is sent from now on is left out
                extent = await self._extent()
                self._wanted = {index: range(end) for index, end in extent.ends.items()}
            return

        assert plan.until is not None
        extent = await self._extent()
        if any(isinstance(position, int) and position >= 0 for position in (plan.start, plan.until)):
            extent = await self._of_only_partition(extent)
        starts = await self._resolve(extent, plan.start, exact=True)
        ends = await self._resolve(extent, plan.until, exact=False)
        self._wanted = {index: range(start, ends[index]) for index, start in starts.items() if start < ends[index]}

        partitions = await self._partitions_with_key({index: starts[index] for index in self._wanted})
        if len(partitions) == 1 and first is None and not self._hidden:
            (self._partition,) = partitions
            await self._read_page(cursor_at(self._partition, starts[self._partition]))
        elif partitions or first is not None:  # only the broker knows their order
            await self._read_page(first)

    async def _extent(self) -> ReadRange:
        extent = await extent_of(self._cluster, self.plan.topic, self.plan.partition)
        if len(extent.ends) > 1 and (boundaries := await self._read_boundaries()):
            hidden = {index: range(extent.ends.get(index, 0), end) for index, end in enumerate(boundaries[-1])}
            self._hidden = {index: offsets for index, offsets in hidden.items() if offsets}
        return extent

    async def _of_only_partition(self, extent: ReadRange) -> ReadRange:
        """The partition to which a plain offset refers, if the key has any. Raises: ValueError."""
        partitions = await self._partitions_with_key(extent.starts)
        if len(partitions) > 1:
            raise ValueError(
                f"the key is in {len(partitions)} partitions of {extent.topic}, and each has its own offsets:"
                " use after= with a message or a receipt, or add partition= to read only one"
            )
        return extent._replace(
            starts={index: extent.starts[index] for index in partitions},
            ends={index: extent.ends[index] for index in partitions},
        )

    async def _partitions_with_key(self, starts: Mapping[int, int]) -> list[int]:
        """The partitions that have the key from these offsets on. A single candidate is not checked."""
        if len(starts) == 1:
            return list(starts)
        partitions = []
        for index, start in starts.items():
            records, _ = await self._read(index, cursor_at(index, start), 1)
            if records:
                partitions.append(index)
        return partitions

    async def _resolve(self, extent: ReadRange, position: Parsed, *, exact: bool) -> dict[int, int]:
        """The offset of a position in each partition. A negative number counts back over the key's messages only."""
        if not isinstance(position, int) or position >= 0:
            return await resolve(self._cluster, extent, position, exact=exact)

        last: deque[tuple[int, int]] = deque()
        cursor = None
        while True:
            records, cursor = await self._read(self.plan.partition, cursor, HTTP_READ_COUNT_MAX)
            last += [(one.partition, one.offset) for one in records if one.offset < extent.ends.get(one.partition, 0)]
            while len(last) > -position:
                last.popleft()
            if cursor is None:
                return {**extent.ends, **dict(reversed(last))}

    async def _read_page(self, start: str | LastIs | None) -> None:
        records, self._following = await self._read(self._partition, start, HTTP_READ_COUNT_MAX)
        if self._hidden:  # their transaction may have ended since. They are left out, and so is all that follows them
            visible = list(takewhile(lambda one: one.offset not in self._hidden.get(one.partition, ()), records))
            if len(visible) < len(records):
                records = visible
                self._following = None
        wanted = self._wanted
        self._page = [one for one in reversed(records) if wanted is None or one.offset in wanted.get(one.partition, ())]
        if self._partition is not None and len(self._page) < len(records):
            self._following = None
