"""The keys that one client waits for, and what it has not been sent yet.

A watch first reports the newest record of its key, or that there is none, and then each new record. A client that falls
far behind gets only the newest ones. The broker drops a watch that it cannot serve, whatever the reason. The client
then looks the key up, which reveals any lasting error, and opens the watch again.

A follower reads the history itself. Its watch reports without a record when it has begun, and from then on carries the
new records in runs. Whenever it leaves any out, for want of memory or of a sure order, it reports without a record
again, and the follower reads up to the end.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress

from logmq.broker.consuming.key_feeds import KeyFeed, KeyFeeds, Run
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.newest import Newest, check_keyed, newest_for_client
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError
from logmq.limits import WATCHER_UNSENT_SIZE_MAX
from logmq.model import Format
from logmq.runtime.background import Tasks
from logmq.runtime.transit import Share
from logmq.runtime.turns import Turns, in_turns
from logmq.wire.key_messages import KeyNews, KeyRun, WatchResponse

_NEWS_SIZE = 200
"""The memory for one piece of news, besides its key, value and headers."""
_CLOSED_AT_ONCE = 1_000
_GATHER_S = 0.005
"""How long news waits for the keys that have yet to be looked up."""

_closing = Tasks()


class _Watch:
    """One key of a watcher. Its feed calls it with the new records."""

    __slots__ = ("_watcher", "feed", "id", "index", "is_current", "is_follower", "key", "place", "wants_runs")

    feed: KeyFeed

    def __init__(
        self, watcher: KeyWatcher, id: int, key: bytes, index: int | None, is_follower: bool, wants_runs: bool
    ) -> None:
        self._watcher = watcher
        self.id = id
        self.key = key
        self.index = index
        self.is_follower = is_follower
        self.wants_runs = is_follower and wants_runs
        self.is_current = False
        """Whether it needs no lookup. Before the first, a record from the feed may be older than the watch."""
        self.place: tuple[int, int] | None = None
        """The partition and offset of the last record that it has reported."""

    def __call__(self, run: Run | None) -> None:
        if run is None or self.index in {None, run.partition.index}:
            self._watcher._arrive(self, run)


class KeyWatcher:
    """The watches of one client, by ids that the client chooses. Not thread-safe."""

    def __init__(self, logs: TopicLogs, indexes: KeyIndexes, feeds: KeyFeeds) -> None:
        self._logs = logs
        self._indexes = indexes
        self._feeds = feeds
        self._watches: dict[int, _Watch] = {}
        self._unread: OrderedDict[int, _Watch] = OrderedDict()
        """The watches whose keys have yet to be looked up."""
        self._lookups: asyncio.Task[None] | None = None
        self._news: list[tuple[str, KeyNews | KeyRun]] = []
        self._news_size = 0
        self._share = Share(logs.transit.answers)
        self._is_closed = False
        self._dropped: list[int] = []
        self.has_news = asyncio.Event()
        """Set while `take` has something to return."""

    def open(
        self,
        id: int,
        topic: str,
        key: bytes,
        index: int | None = None,
        *,
        is_follower: bool = False,
        wants_runs: bool = False,
    ) -> None:
        """Begin to watch a key, in the partition `index` or in all. It replaces a watch with the same id."""
        self.close(id)
        watch = _Watch(self, id, key, index, is_follower, wants_runs)
        metadata = self._logs.topics.by_name.get(topic)
        feed = None if metadata is None else self._feeds.add(metadata, key, watch, is_follower=is_follower)
        if feed is None:
            self.drop(id)
            return

        watch.feed = feed
        self._watches[id] = self._unread[id] = watch
        self._start_lookups()

    def close(self, id: int) -> None:
        """End a watch, if there is one with this id."""
        if (watch := self._watches.pop(id, None)) is not None:
            self._unread.pop(id, None)
            self._feeds.remove(watch.feed, watch.key, watch, is_follower=watch.is_follower)

    def drop(self, id: int) -> None:
        """End or refuse a watch, and tell the client."""
        self.close(id)
        self._dropped.append(id)
        self.has_news.set()

    def close_all(self) -> None:
        """End all watches. Many are ended in the background."""

        async def close_in_turns() -> None:
            async for id in in_turns(list(self._watches), _CLOSED_AT_ONCE):
                self.close(id)

        if self._lookups is not None:
            self._lookups.cancel()
        self._unread.clear()
        self._is_closed = True
        self._share.release()
        if len(self._watches) > _CLOSED_AT_ONCE:
            _closing.start(close_in_turns())
        else:
            for id in list(self._watches):
                self.close(id)

    async def wait_for_news(self) -> None:
        """Wait until `take` has something to return.

        A lookup that reads on a thread yields to the event loop. If further keys have yet to be looked up, this waits
        a moment for them too, since each key would otherwise cost the client a request.
        """
        await self.has_news.wait()
        if self._unread and self._lookups is not None:
            await asyncio.wait([self._lookups], timeout=_GATHER_S)

    def take(self, may_read: Callable[[str], bool]) -> WatchResponse:
        """What has happened since the last call. A watch with news of a topic that may not be read is dropped."""
        response = WatchResponse([], self._dropped)
        readable = set(filter(may_read, {topic for topic, _ in self._news}))
        for topic, one in self._news:
            if topic not in readable:
                self.drop(one.id)
            elif isinstance(one, KeyRun):
                response.runs.append(one)
            else:
                response.news.append(one)

        self._news = []
        self._news_size = 0
        self._share.release()
        self._dropped = []
        self.has_news.clear()
        self._start_lookups()
        return response

    async def first_value(self, topic: str, key: bytes, index: int | None, timeout_s: float) -> KeyNews | None:
        """Use this watcher up to wait until a key has a value. None if it has none in time, or cannot be watched.

        The caller has to check the client's rights afterwards.
        """
        try:
            self.open(0, topic, key, index)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while True:
                        await self.has_news.wait()
                        response = self.take(lambda _: True)
                        values = [one for one in response.news if one.record and one.record.value is not None]
                        if values or response.dropped:
                            return values[-1] if values else None
            return None
        finally:
            self.close_all()

    def _arrive(self, watch: _Watch, run: Run | None) -> None:
        if run is None:
            self.drop(watch.id)
        elif not watch.is_current or self._news_size >= WATCHER_UNSENT_SIZE_MAX:
            # A lookup that is under way may miss these records, or the client is too far behind.
            watch.is_current = False
            self._unread[watch.id] = watch
        elif not watch.is_follower:
            self._report(watch, (run.partition, run.records[-1]))
        elif watch.wants_runs and run.records and self._has_room(run.size) and self._share.line.passes(run.size):
            self._add(watch, KeyRun(watch.id, run.partition.index, run.records, run.size), run.size)
        else:
            self._report(watch, None)

    def _has_room(self, size: int = 0) -> bool:
        """Whether to keep what could also be read later. Half of the memory is left to what cannot."""
        return self._news_size + size < min(WATCHER_UNSENT_SIZE_MAX / 2, self._logs.transit.answer_size_max)

    def _report(self, watch: _Watch, found: Newest | None) -> None:
        if found is None:
            self._add(watch, KeyNews(watch.id), 0)
            return
        partition, record = found
        if watch.place is not None and watch.place[0] == partition.index and watch.place[1] >= record.offset:
            return  # a lookup has overtaken the feed
        watch.place = partition.index, record.offset
        self._add(watch, KeyNews(watch.id, partition.index, record), size_of(record))

    def _add(self, watch: _Watch, news: KeyNews | KeyRun, size: int) -> None:
        self._news.append((watch.feed.name, news))
        self._news_size += _NEWS_SIZE + size
        if not self._is_closed:
            self._share.hold_for_client(self._news_size)
        self.has_news.set()

    def _start_lookups(self) -> None:
        """Start the task that looks up the keys of unread watches, unless it is running or there are none."""
        if self._lookups is None and self._unread:
            self._lookups = asyncio.create_task(self._look_up_unread())

    async def _look_up_unread(self) -> None:
        turns = Turns()
        while self._unread and self._has_room():
            _, watch = self._unread.popitem(last=False)
            await turns.next()
            try:
                found = await self._look_up(watch)
            except LogMQError:
                if self._watches.get(watch.id) is watch:
                    self.drop(watch.id)
                continue
            if self._watches.get(watch.id) is watch:
                watch.is_current = watch.id not in self._unread
                self._report(watch, found)
        self._lookups = None

    async def _look_up(self, watch: _Watch) -> Newest | None:
        await watch.feed.has_begun.wait()
        topic = watch.feed.topic()
        await check_keyed(self._logs, topic)
        if topic.format is Format.PLAIN or watch.is_follower:
            return None
        return await newest_for_client(self._logs, self._indexes, topic, watch.key, watch.index)
