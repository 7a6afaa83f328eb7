"""One subscriber: reads by itself until it reaches the position of a feed, and then joins that.

begin -> catching up -> served by a feed -> ended: the client left, the broker stops, an error, or it was too slow
             ^----------------' its user has read more than its quota allows
"""

import asyncio
from abc import ABC, abstractmethod
from enum import Enum

from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError
from logmq.limits import LIVE_PAUSE_S, LIVE_WAITING_SIZE_MAX
from logmq.protocols.http.connection.output import HttpOutput
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.live.events import EventFormat
from logmq.protocols.http.live.hub import Hub, LiveFeed, Selection
from logmq.protocols.http.live.positions import LivePositions, Start, origin_of
from logmq.protocols.http.problems import problem_of
from logmq.security.access import Operation, ResourceType
from logmq.security.session import Session

_log = logger(__name__)

_KIND = "GET /topics/{topic}/stream"
_TOO_SLOW = "TOO_SLOW"


class SubscriptionEnd(Enum):
    """Why the broker ended a subscription."""

    FAILED = "failed"
    """The stream cannot continue; the subscriber was told why."""
    TOO_SLOW = "too slow"
    """Too much is waiting for the client, or it does not read."""


class Subscriber(ABC):
    """One client's stream. Events are sent while it is used as an async context manager, and the client may read."""

    def __init__(
        self, context: HttpContext, session: Session, topic: str, format: EventFormat, output: HttpOutput
    ) -> None:
        self._context = context
        self._access = session.access
        self._rates = session.rates
        self._topic = topic
        self._format = format
        self._output = output
        self._loop = asyncio.get_running_loop()
        self.ended: asyncio.Future[SubscriptionEnd] = self._loop.create_future()
        self._reading: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Subscriber:
        self._begin()
        if self._access.limited:
            self._watching = self._loop.create_task(self._watch())
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._reading is not None:
            self._reading.cancel()
        if self._watching is not None:
            self._watching.cancel()

    @abstractmethod
    def _begin(self) -> None:
        """Send the first event, and start reading."""

    @abstractmethod
    def write(self, events: bytes) -> None:
        """Send events. Never waits."""

    async def _watch(self) -> None:
        """End when the right to read is taken away."""
        right = (Operation.READ, ResourceType.TOPIC, self._topic)
        await self._access.revoked(*right)
        try:
            self._access.require(*right)
        except LogMQError as error:
            self.end(error)

    async def _wait_for_quota(self) -> None:
        if self._rates.fetch is not None:
            await self._rates.fetch.paid()

    async def _wait_for_client(self) -> bool:
        """Wait until the client has read what was sent. If it is too slow, drop it and return False."""
        timeout_s = self._context.config.slow_reader_timeout_ms / 1000
        if await self._output.drained(timeout_s):
            return True
        self._drop(f"it read too little for {timeout_s:g} s")
        return False

    def end(self, error: LogMQError) -> None:
        """End the stream, and report why."""
        self.write(self._format.problem(problem_of(error)))
        self._end(SubscriptionEnd.FAILED)

    def _drop(self, reason: str) -> None:
        if self.ended.done():
            return
        self._context.broker.metrics.http[_KIND].failed(_TOO_SLOW)
        _log.warning(
            "a subscriber is too slow and is dropped",
            extra={"topic": self._topic, "client": self._output.client, "reason": reason},
        )
        self._end(SubscriptionEnd.TOO_SLOW)

    def _end(self, end: SubscriptionEnd) -> None:
        if not self.ended.done():
            self.ended.set_result(end)


class LiveSubscription(Subscriber):
    """A subscriber of a whole topic or partition."""

    def __init__(
        self, context: HttpContext, session: Session, hub: Hub, selection: Selection, start: Start, output: HttpOutput
    ) -> None:
        """Streams from `start` to the output, for as long as the session may read the topic, and within its rate."""
        super().__init__(context, session, selection.topic.name, selection.format, output)
        self._hub = hub
        self._selection = selection
        self._problems = start.problems
        self._feed, self._shared = self._feed_for(start.positions)
        self._reader = selection.reader(context, start.positions.copy())

    def _feed_for(self, start: LivePositions) -> tuple[LiveFeed, bool]:
        """A feed that will reach `start`: the shared one, unless `start` is beyond the end."""
        ends = self._hub.ends(self._selection)
        if all(offset <= ends.get(index, 0) for index, offset in start.items()):
            return self._hub.claim(self._selection), True
        ends.update({index: max(offset, ends.get(index, 0)) for index, offset in start.items()})
        return self._hub.new_feed(self._selection, ends), False

    def _begin(self) -> None:
        format = self._selection.format
        problems = [format.problem(problem_of(problem)) for problem in self._problems]
        origin = origin_of(self._context.broker, self._selection.topic)
        begin = format.begin(self._reader.positions.render(), origin)
        self._output.write(b"".join([begin, *problems]))
        self._reading = self._loop.create_task(self._catch_up())

    async def __aexit__(self, *_: object) -> None:
        await super().__aexit__()
        self._feed.leave(self)
        if self._shared:
            self._hub.release(self._selection)

    # -- catching up -------------------------------------------------------------------------------------------------

    async def _catch_up(self) -> None:
        try:
            await self._wait_for_quota()
            while not self._joined():
                await self._step()
                await self._wait_for_quota()
        except LogMQError as error:
            self.end(self._reader.explain(error))
        finally:
            self._reading = None

    def _joined(self) -> bool:
        """Join the feed if it has the same position. Nothing else runs between the comparison and joining."""
        if self._shared and not len(self._feed):
            self._feed.begin_at(self._hub.ends(self._selection))
        if self.ended.done():
            return True
        if self._reader.positions != self._feed.positions:
            return False
        self._feed.join(self)
        return True

    async def _step(self) -> None:
        """Read what the feed has already passed."""
        self._reader.refresh_topic()
        positions = self._reader.positions
        behind = [index for index, offset in self._feed.positions.items() if positions.get(index, 0) < offset]
        prefetcher = self._reader.prefetcher(behind)
        for number, index in enumerate(behind):
            await prefetcher.before(number)
            self.write(await self._reader.read(index, until=self._feed.positions[index]))
            if not await self._wait_for_client():
                return
        # Nothing left to read: the feed has yet to reach what this one has already seen.
        await asyncio.sleep(0 if behind else LIVE_PAUSE_S)

    # -- as the feed sees it -----------------------------------------------------------------------------------------

    def write(self, events: bytes) -> None:
        """Receive events. Never waits; a client with too much waiting is dropped."""
        if self._output.waiting_bytes > LIVE_WAITING_SIZE_MAX:
            self._drop(f"more than {LIVE_WAITING_SIZE_MAX} bytes wait for it")
        elif events:
            self._output.write(events)
            if self._rates.fetch is not None and self._rates.fetch.spend(len(events)) > 0:
                self._fall_behind()

    def _fall_behind(self) -> None:
        """Leave the feed, and continue reading from there when the quota allows it."""
        if self._reading is None and not self.ended.done():
            self._reader.positions = self._feed.positions.copy()
            self._feed.leave(self)
            self._reading = self._loop.create_task(self._catch_up())

    def _end(self, end: SubscriptionEnd) -> None:
        self._feed.leave(self)
        super()._end(end)
