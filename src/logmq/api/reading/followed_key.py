"""Passes the history of one key to a reader, and then its new messages.

The feed has one position in the key's history. It reads pages over HTTP until it is at the end, and from there the
key's watch carries the new messages. Whenever the watch may have left one out, the feed reads from its position again.
An idle follower has no connection of its own.
"""

import asyncio
from collections.abc import Awaitable
from contextlib import closing
from itertools import count, groupby
from typing import Any

from msgspec.structs import replace

from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.retry import jittered
from logmq.api.reading.answers import history_of, note_seen
from logmq.api.reading.direct import record_from
from logmq.api.reading.feed import PartitionCursor, ReadPlan, RecordFeed
from logmq.api.reading.key_watches import FollowerWatch, KeyWatches
from logmq.api.record import Record
from logmq.client.http_link import RequestRefused
from logmq.client.records import followed_page
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, UnknownTopic
from logmq.runtime.background import Tasks
from logmq.wire.conditions import LastIs
from logmq.wire.http.records import KeyRecordsQuery, position_after, seen_by, tag_of
from logmq.wire.key_layouts import broken_history
from logmq.wire.key_messages import KeyRun

_log = logger("logmq.client")

_POLL_S = 0.5
"""The time between two reads while a watch cannot help: the topic is missing, or a transaction hides the key."""
_PAUSE_S = 0.02
"""The least time between two reads at the end, so that each returns many messages of a busy key."""
_WATCH_DELAY_MAX_S = 1.0
"""A reader with a shorter timeout does not take the silence of the watch for idleness."""
_CHECK_S = 300.0
"""The longest silence before a read."""


class FollowedKeyFeed(RecordFeed):
    """Reads one page ahead of its reader. It has one cursor at a time, so the key's order holds across partitions."""

    _key_watch: FollowerWatch
    """Set by `_watch`."""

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
        self._query = KeyRecordsQuery(position=str(plan.start))
        if after is not None:  # only a reader of the key's history can say which late writes it has seen
            self._query = replace(self._query, after=tag_of(after), check_after=after.seen is not None)
        self._page: list[Record[Any]] = []
        self._seen: dict[int, int] = {}
        """By partition, the offset of the last message that the position has."""
        self._has_topic = False
        self._is_at_end = False
        """Whether the last page had all that there was."""
        self._is_idle = False
        super().__init__(cluster, plan, opening, open_feeds)

    def close_soon(self) -> asyncio.Task[None]:
        """Stop the feed without waiting for it, and also the reader's cursor, which may be of an earlier partition."""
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
        self._key_watch = FollowerWatch(self._watches, self.plan.topic, self._key)
        with closing(self._key_watch):
            for turn in count():
                has_more = bool(self._page) and not self._is_at_end
                if self.plan.idle_s is not None:  # only a new and empty page shows that the key is idle
                    has_more = bool(self._page) or turn == 0
                await self._pass_on_page()
                if self._is_done_with_key():
                    return
                if not has_more and retry.error is None:
                    await self._follow_watch()

                self._key_watch.clear()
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
            self._query = replace(self._query, position="earliest")  # all of it will be new
            return
        except RequestRefused as error:
            if error.code != "CONFLICT":
                raise
            first_tag = self._query.after or self._query.position or ""
            raise broken_history(error.reason, int(first_tag.partition("-")[0])) from None

        self._has_topic = True
        self._query = KeyRecordsQuery(position=page.position)
        self._seen = dict(seen_by(page))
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

    async def _follow_watch(self) -> None:
        """Pass on what the watch carries, until it is time for another read."""
        if not self._is_at_end:
            await self._idle(asyncio.sleep(jittered(_POLL_S)))
            return

        now_s = asyncio.get_running_loop().time
        next_read_s = now_s() + _PAUSE_S
        check_s = jittered(_CHECK_S, 0.5)
        while self._make_page(await self._idle(self._key_watch.next_runs(check_s))):
            await self._pass_on_page()
            if self.plan.idle_s is not None and self.plan.idle_s < _WATCH_DELAY_MAX_S:
                return
        await asyncio.sleep(next_read_s - now_s())

    async def _idle[T](self, wait: Awaitable[T]) -> T:
        """Let the reader's timeout end the feed during a wait."""
        self._is_idle = True
        if self.plan.idle_s is not None:
            self._changes.notify()
        result = await wait
        self._is_idle = False
        return result

    def _make_page(self, runs: list[KeyRun]) -> bool:
        """Make the next page of the records that are new. False without runs, or if the key has changed partitions."""
        partitions = {run.partition for run in runs}
        if len(partitions) != 1 or (self._seen and partitions.isdisjoint(self._seen)):
            return False

        (partition,) = partitions
        last_offset = self._seen.get(partition, -1)
        topic = self.plan.topic
        self._page = [
            record_from(topic, partition, one) for run in runs for one in run.records if one.offset > last_offset
        ]
        if self._page:
            assert self._query.position is not None
            last = LastIs(self._key, partition, self._page[-1].offset, self._page[-1].timestamp_ms)
            self._query = KeyRecordsQuery(position=position_after(self._query.position, last))
            self._seen[partition] = last.offset
            note_seen(self._page, tuple(self._seen.items()))
        return True
