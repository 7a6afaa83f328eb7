"""Fan-out of new records: subscribers at the end of a topic with the same `Selection` share one `LiveFeed`.

The `Hub` holds the feeds of a broker, and counts references to them.
"""

import asyncio
from typing import NamedTuple, Protocol, cast

from starlette.requests import HTTPConnection

from logmq.broker.broker import BrokerCore
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, Unavailable
from logmq.limits import (
    LIVE_CHECK_INTERVAL_S,
    LIVE_KEEP_ALIVE_S,
    LIVE_PAUSE_S,
    LIVE_READ_TIME_MAX_S,
    LIVE_SAMPLED_PAUSE_S,
    LIVE_TURN_COUNT,
)
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.live.events import EventFormat
from logmq.protocols.http.live.positions import LivePositions
from logmq.protocols.http.live.reader import LiveReader
from logmq.protocols.http.records.stored_records import RecordView


class Selection(NamedTuple):
    """A subscriber's selection; subscribers with the same one share a feed."""

    topic: TopicMetadata
    partition: int | None
    """The partition; None for all."""
    view: RecordView
    rate_max: int | None
    format: EventFormat

    def reader(self, context: HttpContext, positions: LivePositions) -> LiveReader:
        """A new reader for this selection."""
        return LiveReader(context, self.topic, positions, view=self.view, format=self.format, rate_max=self.rate_max)


type _Key = tuple[int, int | None, RecordView, int | None, str]


class Hub:
    """The live feeds of a broker. It is created for the first subscriber."""

    def __init__(self, context: HttpContext) -> None:
        self._context = context
        self._broker = context.broker
        self.stopping = asyncio.ensure_future(context.stopping.wait())
        """Completed when the broker stops."""
        self._feeds: dict[_Key, LiveFeed] = {}
        self._users: dict[_Key, int] = {}

    def __len__(self) -> int:
        """The number of shared feeds."""
        return len(self._feeds)

    def tail(self, selection: Selection) -> LivePositions:
        """Where a subscriber of only new records starts: at the shared feed, if any. Raises: as `ends`."""
        feed = self._feeds.get(_key(selection))
        return feed.positions.copy() if feed is not None and len(feed) else self.ends(selection)

    def claim(self, selection: Selection) -> LiveFeed:
        """The shared feed for this selection; it exists until every claim has been released."""
        key = _key(selection)
        feed = self._feeds.get(key)
        if feed is None:
            feed = self._feeds[key] = self.new_feed(selection, self.ends(selection))
            self._users[key] = 0
        self._users[key] += 1
        return feed

    def release(self, selection: Selection) -> None:
        """Release a feed that `claim` has returned."""
        key = _key(selection)
        self._users[key] -= 1
        if not self._users[key]:
            del self._users[key], self._feeds[key]

    def new_feed(self, selection: Selection, positions: LivePositions) -> LiveFeed:
        """A separate feed for a subscriber that is ahead of the others."""
        return LiveFeed(
            self._broker, selection.reader(self._context, positions), sampled=selection.rate_max is not None
        )

    def ends(self, selection: Selection) -> LivePositions:
        """Where the partitions end now. Raises: UnknownTopic, UnknownPartition."""
        topic = self._broker.topics.get(selection.topic.name)
        chosen = (
            topic.partitions() if selection.partition is None else [TopicPartition(topic.name, selection.partition)]
        )
        ends = {partition.index: self._broker.records.bounds(partition).last_stable_offset for partition in chosen}
        return LivePositions(ends, follows_all=selection.partition is None)


def _key(selection: Selection) -> _Key:
    """The key of a shared feed. A topic that was dropped and created again is another one."""
    return selection.topic.id, selection.partition, selection.view, selection.rate_max, selection.format.name


def hub_of(connection: HTTPConnection) -> Hub:
    """The hub of the broker that a request or WebSocket came to."""
    state = connection.app.state
    if not hasattr(state, "hub"):
        state.hub = Hub(context_of(connection))
    return cast(Hub, state.hub)


_log = logger(__name__)


class FeedSubscriber(Protocol):
    """The feed's view of a subscriber."""

    def write(self, events: bytes) -> None:
        """Receive events. Never waits."""
        ...

    def end(self, error: LogMQError) -> None:
        """Handle the end of the stream."""
        ...


class LiveFeed:
    """Waits, reads and encodes once, and passes the same bytes to each subscriber.

    It pauses between two rounds, so that a fast topic has many records in each, sent with few writes per subscriber.
    After each read it sleeps for as long as that took, so that subscribers never use more than half of the event loop.
    """

    def __init__(self, broker: BrokerCore, reader: LiveReader, *, sampled: bool) -> None:
        """Reads once the first subscriber joins. A sampled feed pauses for longer, to have more to choose from."""
        self._broker = broker
        self._reader = reader
        self._pause_s = LIVE_SAMPLED_PAUSE_S if sampled else LIVE_PAUSE_S
        self._subscribers: dict[FeedSubscriber, None] = {}
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[None] | None = None
        self._quiet_since = 0.0

    @property
    def positions(self) -> LivePositions:
        """The position that all subscribers share."""
        return self._reader.positions

    def __len__(self) -> int:
        return len(self._subscribers)

    def begin_at(self, positions: LivePositions) -> None:
        """Set the position before the first subscriber joins."""
        assert not self._subscribers
        self.positions.update(positions)

    def join(self, subscriber: FeedSubscriber) -> None:
        """Add a subscriber, which gets everything from `positions` on."""
        self._subscribers[subscriber] = None
        if self._task is None:
            self._quiet_since = self._loop.time()
            self._task = self._loop.create_task(self._run())

    def leave(self, subscriber: FeedSubscriber) -> None:
        """Remove a subscriber."""
        self._subscribers.pop(subscriber, None)
        if not self._subscribers and self._task is not None:
            self._task.cancel()
            self._task = None

    async def _run(self) -> None:
        try:
            while True:
                if await self._wait():
                    await self._round()
                elif self._loop.time() - self._quiet_since >= LIVE_KEEP_ALIVE_S:
                    await self._publish(self._reader.format.keep_alive)
        except LogMQError as error:
            self._end(self._reader.explain(error))
        except Exception:
            _log.exception("a live stream failed")
            self._end(Unavailable("the stream failed unexpectedly; see the broker's log for details"))

    def _end(self, error: LogMQError) -> None:
        self._task = None
        for subscriber in list(self._subscribers):
            subscriber.end(error)

    async def _wait(self) -> bool:
        """Wait for a while until there is something to read. Raises: LogMQError: the stream cannot continue."""
        self._reader.refresh_topic()
        offsets = {self._reader.partition(index): offset for index, offset in self.positions.items()}
        return await self._broker.records.wait_any(offsets, LIVE_CHECK_INTERVAL_S)

    async def _round(self) -> None:
        """Read up to the partitions' ends at the start of the round, however much that is, and pause."""
        bounds = self._broker.records.bounds
        ends = {index: bounds(self._reader.partition(index)).last_stable_offset for index in self.positions}
        for index, end in ends.items():
            while self.positions[index] < end:
                began = self._loop.time()
                try:
                    async with asyncio.timeout(LIVE_READ_TIME_MAX_S):
                        events = await self._reader.read(index)
                except TimeoutError:  # its leader or disk has failed: the other partitions continue
                    break
                await self._publish(events)
                await asyncio.sleep(self._loop.time() - began)
        await asyncio.sleep(self._pause_s)

    async def _publish(self, events: bytes) -> None:
        """Send events to the current subscribers: one that joins meanwhile has already seen them."""
        if not events:
            return
        self._quiet_since = self._loop.time()
        for number, subscriber in enumerate(list(self._subscribers), 1):
            subscriber.write(events)
            if number % LIVE_TURN_COUNT == 0:
                await asyncio.sleep(0)
