"""Passes the messages of one key to a reader, a page at a time. The broker finds them, so they come over HTTP."""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple, TypeAlias

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.reading.feed import NO_FILLING, Filling, PartitionCursor, ReadPlan, RecordFeed
from logmq.api.record import Record
from logmq.runtime.background import Tasks
from logmq.wire.http.records import cursor_at

ReadPage: TypeAlias = Callable[[int | None, str | None], Awaitable[tuple[list[Record[Any]], str | None]]]
"""Reads one partition or all, from a cursor on. Returns the messages, and the next cursor unless that is the end."""


class _Span(NamedTuple):
    """What is left to read of one partition, or of all."""

    partition: int | None
    cursor: str | None = None
    end: int | None = None


class HistoryFeed(RecordFeed):
    """Uses nothing of the fetching of its base class, only its positions and its life cycle."""

    def __init__(
        self, cluster: ClusterClient, plan: ReadPlan, opening: Tasks, open_feeds: set[RecordFeed], read: ReadPage
    ) -> None:
        self._read = read
        self._spans: deque[_Span] = deque()
        self._page: list[Record[Any]] = []
        """What was read and not yet passed on, the last one first."""
        super().__init__(cluster, plan, opening, open_feeds)

    async def take(self, filling: Filling = NO_FILLING) -> PartitionCursor | None:
        """See `RecordFeed.take`. A history has its end, so there is nothing to wait for."""
        if not self._has_begun:
            await self.opened()
            self._has_begun = True
        if self.current is not None and not self.current.is_stopped and self.current.records:
            return self.current  # the last call was interrupted

        while self._spans and not self._page and self._closing is None:
            await self._read_page()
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
        if (plan.start, plan.until) == ("earliest", "latest"):  # the usual case takes a single request
            self._spans.append(_Span(plan.partition))
        else:
            await super()._open()
            for index, cursor in self._cursors.items():
                self._spans.append(_Span(index, cursor_at(index, cursor.fetched), cursor.end))
        if self._spans:
            await self._read_page()

    async def _read_page(self) -> None:
        span = self._spans[0]
        records, following = await self._read(span.partition, span.cursor)
        wanted = [record for record in records if span.end is None or record.offset < span.end]
        self._page = wanted[::-1]

        if following is None or len(wanted) < len(records):
            self._spans.popleft()
        else:
            self._spans[0] = span._replace(cursor=following)
