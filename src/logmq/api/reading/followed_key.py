"""Passes the history of one key to a reader, and then its new messages.

All messages are read over HTTP, from a position that the broker returns. A watch only says when to read again, so what
it skips or repeats does no harm. An idle follower has no connection of its own.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from itertools import count, groupby
from typing import Any

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.retry import jittered
from logmq.api.reading.answers import history_of
from logmq.api.reading.feed import PartitionCursor, ReadPlan, RecordFeed
from logmq.api.reading.key_watches import KeyAlarm, KeyWatches
from logmq.api.record import Record
from logmq.client.http_link import RequestRefused
from logmq.client.records import followed_page
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, UnknownTopic
from logmq.runtime.background import Tasks
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import KeyRecordsQuery, seen_suffix, tag_of
from logmq.wire.key_layouts import broken_history

_log = logger("logmq.client")

_POLL_S = 0.5
"""The time between two reads while a watch cannot help: the topic is missing, or a transaction hides the key."""
_PAUSE_S = 0.02
"""The least time between two reads at the end, so that each returns many messages of a busy key."""
_CHECK_S = 300.0
"""The longest time between two reads. A watch on an older broker of a cluster may not report a late write."""


class FollowedKeyFeed(RecordFeed):
    """Reads one page ahead of its reader. It has one cursor at a time, so the key's order holds across partitions."""

    def __init__(
        self,
        cluster: ClusterClient,
        plan: ReadPlan,
        opening: Tasks,
        open_feeds: set[RecordFeed],
        watches: KeyWatches,
        key: bytes,
        after: LastIs | None,
    ) -> None:
        self._watches = watches
        self._key = key
        self._query = KeyRecordsQuery(position=str(plan.start), after=None if after is None else _start_tag(after))
        self._page: list[Record[Any]] = []
        self._has_topic = False
        self._is_at_end = False
        """Whether the last page had all that there was."""
        self._is_idle = False
        super().__init__(cluster, plan, opening, open_feeds)

    def close_soon(self) -> asyncio.Task[None]:
        """See `RecordFeed.close_soon`. The reader may still have the cursor of an earlier partition."""
        if self.current is not None:
            self.current.is_stopped = True
        return super().close_soon()

    def _is_caught_up(self) -> bool:
        return self._is_idle

    def _is_done_with_key(self) -> bool:
        """Whether to read no further page. A key has no end of its own."""
        return False

    def _rearrange(self) -> None:
        """There are no fetchers."""

    async def _open(self) -> None:
        await self._cluster.retry(f"follow a key in {self.plan.topic}").run(self._read_page)
        if not self._has_topic:
            _log.warning("topic %s does not exist; waiting for it", self.plan.topic)

    async def _watch(self) -> None:
        retry = self._retry(f"follow a key in {self.plan.topic}")
        with closing(KeyAlarm(self._watches, self.plan.topic, self._key)) as alarm:
            for turn in count():
                has_more = bool(self._page) and not self._is_at_end
                if self.plan.idle_s is not None:  # only a new and empty page shows that the key is idle
                    has_more = bool(self._page) or turn == 0
                await self._pass_on_page()
                if self._is_done_with_key():
                    return
                if not has_more and retry.error is None:
                    await self._wait_for_news(alarm)

                try:
                    await self._read_page(retry.attempt_s)
                except LogMQError as error:
                    await retry.pause(error)
                else:
                    retry.restart()

    async def _read_page(self, timeout_s: float) -> None:
        topic = self.plan.topic
        try:
            async with self._watches.reads, self._cluster.http(timeout_s) as link:
                page = await followed_page(link, topic, self._key, self._query)
        except UnknownTopic:
            if self._has_topic:
                raise
            self._query = KeyRecordsQuery(position="earliest", after=self._query.after)  # all of it will be new
            return
        except RequestRefused as error:
            if error.code != "CONFLICT":
                raise
            first_tag = self._query.after or self._query.position or ""
            raise broken_history(error.reason, int(first_tag.partition("-")[0])) from None

        self._has_topic = True
        self._query = KeyRecordsQuery(position=page.position)
        self._page = history_of(topic, page)
        self._is_at_end = page.is_caught_up

    async def _pass_on_page(self) -> None:
        for partition, run in groupby(self._page, lambda one: one.partition):
            records = list(run)
            cursor = self._cursors.get(partition) or PartitionCursor(partition, records[0].offset)
            cursor.decoded = records[0].offset  # a feed that starts over goes back to lower offsets
            cursor.fetched = records[-1].next_offset
            cursor.batches = iter([(records, cursor.fetched)])
            self._cursors = {partition: cursor}
            self._ready.append(cursor)
            self._changes.notify()
            await self._drained.until(lambda: not self._ready)
        self._page = []

    async def _wait_for_news(self, alarm: KeyAlarm) -> None:
        self._is_idle = True
        self._changes.notify()
        if self._is_at_end:
            await asyncio.sleep(_PAUSE_S)
            await alarm.wait(jittered(_CHECK_S, 0.5))
        else:
            await asyncio.sleep(jittered(_POLL_S))
        self._is_idle = False


def _start_tag(last: LastIs) -> str:
    """The broker looks for missed late writes only if this has a suffix, so that includes the record's own place."""
    if last.seen is None or last.timestamp_ms is None:
        return tag_of(last)
    return tag_of(last) + seen_suffix(((last.partition, last.offset),))
