"""Fetches the messages of a topic in the background and passes them to one reader.

    broker --fetch--> a cursor's batches --take--> its records --the reader's thread--> the loop body

There is one fetch at a time for each leader, and the next begins when the reader has started on everything that the
last one brought. So memory is bounded, and the network works while the reader does.

Each fetch names the leader epoch in which its offsets are valid. After a restart the broker refuses that, and the feed
asks where the epoch ended. If that is before a cursor, the broker has lost records, and the cursor goes back there.
"""

import asyncio
from collections import deque
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import closing, nullcontext
from copy import copy
from itertools import islice
from typing import Any, NamedTuple

from logmq.api.arguments.positions import Parsed, ends_of_epoch, extent_of, resolve
from logmq.api.kafka.batches import RecordOrigin, decode_batches, end_of
from logmq.api.kafka.cluster import ClusterClient, Layout, LayoutWatch
from logmq.api.kafka.fetch import FetchResult
from logmq.api.kafka.fetcher import Fetcher
from logmq.api.kafka.link import Links
from logmq.api.kafka.requests import Code, check
from logmq.api.kafka.retry import Retry, jittered
from logmq.api.record import Record
from logmq.api.waiting import Changes
from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.records import offset_at
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, OffsetOutOfRange, UnknownTopic
from logmq.limits import MIB
from logmq.runtime.background import Tasks, shielded

_log = logger("logmq.client")

_FETCH_SIZE = MIB
_FETCH_WAIT_S = 0.5
"""As in Kafka's clients. A broker that stops waits for the fetches under way."""
_SHORT_WAIT_S = 0.001
"""For a reader that will wait anyway. A fetch that does not wait at all makes a broker with a sync interval sync."""
_TAKEN_COUNT = 2_000
_TAKEN_SIZE = 8 * MIB
"""Batches are decoded until there are so many records or bytes of values, which the reader gets at once."""
_WATCH_INTERVAL_S = 2.0
"""How often the topic is looked up, for partitions that were added."""
_MISSING_INTERVAL_S = 0.25
_NO_END = 2**63


class ReadPlan(NamedTuple):
    """What to read. With `until` None it has no end, but stops after `idle_s` seconds without a message if given."""

    topic: str
    partition: int | None
    start: Parsed
    until: Parsed | None
    idle_s: float | None = None
    committed_only: bool = True
    """If not, the messages of open and aborted transactions are read too, and those behind them."""
    in_key_order: bool = False

    @property
    def skips_unreadable(self) -> bool:
        """Whether a batch that cannot be decoded is logged and skipped. A subscription would stop at it for ever."""
        return self.until is None


class Filling(NamedTuple):
    """The reader wants a partition's records once there are `size`, or when the first has waited for `wait_s`."""

    size: int = 1
    wait_s: float = 0


NO_FILLING = Filling()


class PartitionCursor:
    """How far one partition has been read. The reader's thread uses it while it is the feed's `current`."""

    def __init__(self, partition: int, offset: int, end: int = _NO_END, id: int = 0) -> None:
        self.partition = partition
        self.id = id
        self.end = end
        self.fetched = offset
        """Where the next fetch begins."""
        self.batches: Iterator[tuple[list[Record[Any]], int]] | None = None
        """What was fetched and is not decoded yet."""
        self.decoded = offset
        self.records: deque[Record[Any]] = deque()
        self.handed = offset
        """The offset after the last message that the reader got."""
        self.finished = offset
        """The offset after the last message that the reader is done with."""
        self.batch_end = -1
        """The offset after the last list of several messages that the reader got."""
        self.singly_until = 0
        """Before this offset the reader gets lists of one message, to find the one that fails its transaction."""
        self.committed = -1
        self.transactions: set[object] = set()
        """The transactions that are going to commit an offset of this partition."""
        self.is_stopped = False
        self.is_quiet = False
        """Whether a fetch for its leader has found nothing new since it last had news."""


class _LeaderFetch(NamedTuple):
    """The fetches for the partitions of one leader."""

    fetcher: Fetcher
    cursors: Mapping[int, PartitionCursor]
    active: set[PartitionCursor]
    """The cursors that are not quiet."""


class RecordFeed:
    """Fetches ahead for one reader, starting with the first `take`. Not thread-safe."""

    def __init__(self, cluster: ClusterClient, plan: ReadPlan, opening: Tasks, open_feeds: set[RecordFeed]) -> None:
        """The start is looked up at once, in a task of `opening`. Until it is closed, the feed is in `open_feeds`."""
        self.plan = plan
        self._cluster = cluster
        self._open_feeds = open_feeds
        self._links = Links(cluster.watchdog)
        self._tasks = Tasks()
        self._changes = Changes()
        self._drained = Changes()
        """Notified when a cursor is no longer ready, so that its fetcher can go on."""
        self._layout: Layout | None = None
        """The topic as it was when the offsets here were last known to be valid; None while it does not exist."""
        self._layouts = LayoutWatch(cluster, plan.topic)
        self._looking_up = asyncio.Lock()
        self._starts: dict[int, int] = {}
        self._cursors: dict[int, PartitionCursor] = {}
        self._fetchers: dict[tuple[Address | None, tuple[PartitionCursor, ...]], asyncio.Task[None]] = {}
        self._ready: deque[PartitionCursor] = deque()
        self._filling: dict[PartitionCursor, float] = {}
        """The cursors whose records wait for more, each with the time until which they may. None of them is handed."""
        self._grown_s = 0.0
        """When one of those last got records, which ends the idleness as handing them would."""
        self._retries: set[Retry] = set()
        self._failure: Exception | None = None
        self._has_begun = self._has_ended = self._has_looked_up = False
        self._closing: asyncio.Task[None] | None = None
        self.current: PartitionCursor | None = None
        self.is_close_pending = False
        """Whether `close_after_message` waits for the reader."""
        self._opening = opening.start(self._guarded(self._open()))
        open_feeds.add(self)

    async def opened(self) -> RecordFeed:
        """Wait until the start is fixed. Raises: UnknownTopic, OffsetOutOfRange, ValueError, TimedOut."""
        await asyncio.wait([self._opening])
        if self._failure is not None and not self._has_begun:
            await self.close()
            raise self._failure
        return self

    async def take(self, filling: Filling = NO_FILLING) -> PartitionCursor | None:
        """A cursor with records for the reader, who is done with the last ones; None at the end. Raises: LogMQError."""
        if not self._has_begun:
            await self.opened()
            self._begin()
        now_s = asyncio.get_running_loop().time
        if self.current is not None and not self.current.is_stopped and self.current.records:
            if not filling.wait_s:
                return self.current  # the last call was interrupted
            self._filling[self.current] = now_s() + filling.wait_s
        self._finish_current()
        began_s = now_s()
        while self._closing is None and not self._has_ended:
            cursor = self._next_filled(filling, now_s()) if filling.wait_s or self._filling else self._next_records()
            if cursor is not None:
                self.current = cursor
                return cursor
            if self._failure is not None:
                raise _copy_of(self._failure)
            wait_s = self._wait_s(max(began_s, self._grown_s))
            if wait_s > 0:
                await self._changes.wait(min([wait_s, *[due_s - now_s() for due_s in self._filling.values()]]))
            elif self._filling:
                filling = NO_FILLING
            else:
                self._has_ended = True
        if self.closes_at_end():
            await self.close()
        return None

    def closes_at_end(self) -> bool:
        """Whether to close the feed once the reader's loop has ended."""
        return True

    async def close_after_message(self) -> None:
        """Close the feed while the reader's loop is running."""
        await self.close()

    def close_soon(self) -> asyncio.Task[None]:
        """Stop, without waiting for it."""
        if self._closing is None or self._closing.cancelled():
            self._closing = asyncio.create_task(self._close())
            for cursor in self._cursors.values():
                cursor.is_stopped = True
            self._changes.notify()
        return self._closing

    async def close(self) -> None:
        """Stop. Closing twice is fine."""
        await shielded(self.close_soon())

    async def _close(self) -> None:
        self._opening.cancel()
        await self._tasks.cancel()
        self._links.close()
        self._ready.clear()
        self._filling.clear()
        self._open_feeds.discard(self)

    # -- the reader's side ---------------------------------------------------------------------------------------------

    def _finish_current(self) -> None:
        """Note that the reader is done with the current cursor, including what it skipped after its last record."""
        cursor = self.current
        self.current = None
        if cursor is not None and not cursor.records:
            cursor.finished = cursor.handed = cursor.decoded

    def _next_filled(self, filling: Filling, now_s: float) -> PartitionCursor | None:
        """A cursor that has enough records, or cannot wait for more. Those of a revoked partition are dropped."""
        while True:
            for cursor, due_s in list(self._filling.items()):
                can_grow = self._failure is None and self._cursors.get(cursor.partition) is cursor
                if cursor.is_stopped or not cursor.records:
                    del self._filling[cursor]
                elif len(cursor.records) >= filling.size or now_s >= due_s or not can_grow:
                    del self._filling[cursor]
                    return cursor
            if (grown := self._next_records()) is None:
                return None
            self._grown_s = now_s
            self._filling.setdefault(grown, now_s + filling.wait_s)

    def _next_records(self) -> PartitionCursor | None:
        while self._ready:
            cursor = self._ready[0]
            if not cursor.is_stopped:
                self._decode(cursor)
            if cursor.is_stopped or cursor.batches is None:
                self._ready.popleft()
                if cursor.decoded >= cursor.end and self._cursors.get(cursor.partition) is cursor:
                    del self._cursors[cursor.partition]
                    self._rearrange()
                self._drained.notify()
            if not cursor.is_stopped:
                if cursor.records:
                    return cursor
                cursor.finished = cursor.handed = cursor.decoded
        return None

    def _decode(self, cursor: PartitionCursor) -> None:
        assert cursor.batches is not None
        size = 0
        try:
            for records, end in cursor.batches:
                selected = records
                if records and (records[0].offset < cursor.decoded or end > cursor.end):
                    selected = [one for one in records if cursor.decoded <= one.offset < cursor.end]
                cursor.records += selected
                cursor.decoded = max(cursor.decoded, min(end, cursor.end))
                if end >= cursor.fetched:
                    continue
                if len(cursor.records) >= _TAKEN_COUNT:
                    return
                size += sum([len(one.value) for one in selected if one.value])
                if size >= _TAKEN_SIZE:  # a compressed response can expand to gigabytes
                    return
        except LogMQError as error:  # the reader gets the records before it first
            self._fail(error)
        cursor.batches = None

    def _wait_s(self, began_s: float) -> float:
        """How long a reader who began at `began_s` waits before it checks again; 0 at the end. Raises: TimedOut."""
        waited_s = asyncio.get_running_loop().time() - began_s
        failing = [retry for retry in self._retries if retry.error is not None]
        if failing:
            retry = min(failing, key=lambda one: one.began_s)
            left_s = max(retry.left_s, retry.timeout_s - waited_s)
            if left_s <= 0:
                raise retry.timed_out()
            return min(left_s, _WATCH_INTERVAL_S)
        if self.plan.until is not None:
            return _WATCH_INTERVAL_S if self._unread() else 0
        if self.plan.idle_s is not None:
            left_s = self.plan.idle_s + self._standby_s() - waited_s
            if left_s > 0 or self._is_caught_up():  # in this order, since that looks at every partition
                return min(left_s, _WATCH_INTERVAL_S)
        return _WATCH_INTERVAL_S

    def _standby_s(self) -> float:
        """For how long silence does not count as idleness."""
        return 0.0

    def _is_caught_up(self) -> bool:
        """Whether the brokers have said that there is nothing more, so that silence means idleness."""
        return self._has_looked_up and all(one.is_quiet for one in self._cursors.values())

    # -- the start -----------------------------------------------------------------------------------------------------

    async def _open(self) -> None:
        plan = self.plan
        try:
            extent = await extent_of(self._cluster, plan.topic, plan.partition, committed_only=plan.committed_only)
        except UnknownTopic:
            if plan.until is not None:
                raise
            _log.warning("topic %s does not exist; waiting for it", plan.topic)
            return
        self._layout = extent.layout
        self._starts = await resolve(self._cluster, extent, plan.start)
        if plan.until is not None:
            ends = await resolve(self._cluster, extent, plan.until, exact=False)
            spans = [(index, start, ends[index]) for index, start in self._starts.items()]
            self._cursors = {index: PartitionCursor(index, start, end) for index, start, end in spans if start < end}

    def _begin(self) -> None:
        if not self._has_begun and self._closing is None:
            self._has_begun = True
            self._start(self._watch())

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._tasks.start(self._guarded(work))
        task.add_done_callback(lambda _: work.close())  # it may be cancelled before it has begun
        return task

    async def _guarded(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except Exception as error:
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        """Stop fetching. The reader gets the error after the messages that have arrived."""
        self._failure = self._failure or error
        self._rearrange()
        self._changes.notify()

    def _retry(self, action: str) -> Retry:
        """Attempts of background work. They never stop, but a reader waits for them only until the deadline."""
        retry = self._cluster.retry(action)
        self._retries.add(retry)
        return retry

    # -- partitions and leaders ----------------------------------------------------------------------------------------

    async def _watch(self) -> None:
        retry = self._retry(f"read {self.plan.topic}")
        while True:
            try:
                await self._look_up(retry.attempt_s)
            except LogMQError as error:
                await retry.pause(error)
            else:
                retry.restart()
                await asyncio.sleep(_MISSING_INTERVAL_S if self._layout is None else jittered(_WATCH_INTERVAL_S))

    async def _look_up(self, timeout_s: float) -> None:
        """Follow the topic's partitions to their leaders. One attempt. Raises: UnknownTopic, if it was deleted."""
        async with self._looking_up:
            try:
                layout = await self._layouts.layout(timeout_s)
            except UnknownTopic:
                layout = None
            known = self._layout
            if layout is not None and layout is known:
                return
            if known is not None and (layout is None or (layout.id, layout.epoch) != (known.id, known.epoch)):
                ends = await ends_of_epoch(self._cluster, self.plan.topic, known, layout, timeout_s)
                if ends is None:
                    raise ServerError("UNKNOWN_TOPIC", f"topic {self.plan.topic!r} was deleted while it was being read")
                self._go_back_to(ends, 0 if layout is None else len(layout.leaders))
            self._layout = layout
            self._has_looked_up = True
            self._found(layout)
            self._rearrange()
            self._changes.notify()

    def _go_back_to(self, ends: Mapping[int, int], partition_count: int) -> None:
        """Continue where the broker's logs diverge from what was read. The reader still gets what has arrived."""
        self._starts = {index: min(start, ends.get(index, 0)) for index, start in self._starts.items()}
        for index, cursor in list(self._cursors.items()):
            end = ends.get(index, 0)
            known_end = cursor.fetched if cursor.end == _NO_END else cursor.end
            if known_end > end:
                lost = (self.plan.topic, index, end, known_end - 1)
                _log.warning("%s/%d has lost offsets %d to %d, as in a restore; new messages reuse them", *lost)
            if cursor.end != _NO_END:  # what was to be read beyond there is gone
                cursor.end = min(cursor.end, end)
            if cursor.fetched > end or index >= partition_count:
                del self._cursors[index]
                self._restart(cursor, end if index < partition_count else None)

    def _restart(self, cursor: PartitionCursor, offset: int | None) -> None:
        """Replace a cursor that was removed by one at `offset`, which is None if the partition is gone."""
        if offset is not None and offset < cursor.end:
            self._cursors[cursor.partition] = PartitionCursor(cursor.partition, offset, cursor.end)

    def _found(self, layout: Layout | None) -> None:
        """Add cursors for partitions that are new, which are read from their beginning."""
        if layout is not None and self.plan.until is None:
            for index in range(len(layout.leaders)) if self.plan.partition is None else [self.plan.partition]:
                if index not in self._cursors and index < len(layout.leaders):
                    self._cursors[index] = PartitionCursor(index, self._starts.get(index, 0))

    def _unread(self) -> list[PartitionCursor]:
        """The cursors to fetch for. A feed with an end reads one partition after the other."""
        unread = (one for one in self._cursors.values() if not one.is_stopped)
        return list(unread) if self.plan.until is None else list(islice(unread, 1))

    def _rearrange(self) -> None:
        """Keep one fetcher for each leader, with the cursors of its partitions."""
        if self._closing is not None:
            return
        leaders = () if self._layout is None else self._layout.leaders
        by_leader: dict[Address | None, list[PartitionCursor]] = {}
        for cursor in self._unread() if self._failure is None else ():
            leader = leaders[cursor.partition] if cursor.partition < len(leaders) else None
            by_leader.setdefault(leader, []).append(cursor)
        selected = dict.fromkeys((leader, tuple(cursors)) for leader, cursors in by_leader.items())
        for key in [key for key in self._fetchers if key not in selected]:
            self._fetchers.pop(key).cancel()
        for key in [key for key in selected if key not in self._fetchers]:
            self._fetchers[key] = self._start(self._keep_fetching(key[1]))

    # -- fetching ------------------------------------------------------------------------------------------------------

    async def _keep_fetching(self, cursors: Sequence[PartitionCursor]) -> None:
        retry = self._retry(f"read {self.plan.topic}")
        try:
            # A fetch that waits for new messages holds up its connection, also after it was cancelled.
            is_endless = self.plan.until is None
            with closing(Links(self._cluster.watchdog)) if is_endless else nullcontext(self._links) as links:
                leader = self._leader_fetch(links, cursors)
                own = frozenset(cursors)
                while True:
                    while not own.isdisjoint(self._ready):
                        await self._drained.wait()
                    await self._fetch_or_pause(leader, retry)
        finally:
            self._retries.discard(retry)

    def _leader_fetch(self, links: Links, cursors: Sequence[PartitionCursor]) -> _LeaderFetch:
        by_partition = {cursor.partition: cursor for cursor in cursors}
        fetcher = Fetcher(
            links,
            self.plan.topic,
            list(by_partition),
            lambda partition: by_partition[partition].fetched,
            _FETCH_SIZE,
            committed_only=self.plan.committed_only,
            wants_session=self.plan.until is None,
        )
        return _LeaderFetch(fetcher, by_partition, {cursor for cursor in cursors if not cursor.is_quiet})

    async def _fetch_or_pause(self, leader: _LeaderFetch, retry: Retry) -> None:
        try:
            await self._fetch(leader, retry.attempt_s)
            retry.restart()
        except LogMQError as error:
            await retry.pause(error)
            self._layouts.doubt()
            try:
                await self._look_up(retry.attempt_s)
            except LogMQError as next_error:
                await retry.pause(next_error)
            await asyncio.sleep(0)  # the lookup may have cancelled this task, whose cursors are then gone
        self._changes.notify()

    async def _fetch(self, leader: _LeaderFetch, timeout_s: float) -> None:
        """Fetch once for cursors with the same leader."""
        layout = self._layout
        assert layout is not None
        must_know = self.plan.until is not None or self.plan.idle_s is not None
        wait_s = _FETCH_WAIT_S
        if must_know and leader.active:
            wait_s = _SHORT_WAIT_S if self.plan.idle_s else 0
        results = await leader.fetcher.fetch(layout, wait_s, timeout_s)
        if self._layout is None or self._layout.epoch != layout.epoch:
            return  # a late answer, whose records the broker may have lost since

        with_news = [leader.cursors[index] for index, result in results.items() if result.records or result.code]
        for cursor in with_news:
            cursor.is_quiet = False
            leader.active.add(cursor)
        if not with_news:
            for cursor in leader.active:
                cursor.is_quiet = True
            leader.active.clear()

        for index, result in results.items():
            self._arrived(leader.cursors[index], result)
        for cursor in with_news:
            if (code := results[cursor.partition].code) and cursor.batches is None:
                await self._recover(cursor, code, timeout_s)

    def _arrived(self, cursor: PartitionCursor, result: FetchResult) -> None:
        end = None if result.code else end_of(result.records)
        if end is not None:
            source = RecordOrigin(self.plan.topic, cursor.partition, cursor.id, result.start_offset)
            cursor.fetched = end
            cursor.batches = decode_batches(
                result.records, result.aborted, source, skips_unreadable=self.plan.skips_unreadable
            )
            self._ready.append(cursor)
            self._changes.notify()
        elif not result.code and cursor.end != _NO_END:
            # The rest has been removed, unless a transaction hides it that the loss of its marker has opened again.
            is_hidden = result.held_back_from is not None and result.held_back_from <= cursor.fetched < cursor.end
            if not is_hidden:
                self._skip(cursor, cursor.end)

    def _skip(self, cursor: PartitionCursor, offset: int) -> None:
        cursor.fetched = offset
        cursor.batches = iter([([], offset)])
        self._ready.append(cursor)

    async def _recover(self, cursor: PartitionCursor, code: int, timeout_s: float) -> None:
        """Continue after messages that were deleted. Raises: the error for any other code."""
        topic = self.plan.topic
        partition = cursor.partition
        offset = cursor.fetched
        if code == Code.OFFSET_OUT_OF_RANGE:
            extent = await extent_of(self._cluster, topic, partition, committed_only=self.plan.committed_only)
            start = extent.starts[partition]
            end = extent.ends[partition]
            if offset > end:
                raise OffsetOutOfRange(offset, start, end)
            if offset < start:
                _log.warning("offsets %d to %d of %s/%d were deleted unread", offset, start - 1, topic, partition)
                self._skip(cursor, start)
            return
        if code == Code.CORRUPT_MESSAGE:
            async with self._cluster.http(timeout_s) as link:  # its error says where reading can continue
                await offset_at(link, topic, partition, str(offset))
        check(code, f"partition {topic}/{partition}")


def _copy_of(failure: Exception) -> Exception:
    """An error that is raised refers to the reader. If the open feed kept it, the reader would never be finalized."""
    if not isinstance(failure, LogMQError):  # it may be impossible to copy
        return failure
    error = copy(failure).with_traceback(failure.__traceback__)
    error.__cause__ = failure.__cause__
    return error
