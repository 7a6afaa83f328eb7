"""A subscriber of one key. It reads by itself, at the pace of its client."""

import asyncio
from contextlib import closing

from logmq.errors import Conflict, LogMQError
from logmq.limits import HTTP_READ_COUNT_MAX, LIVE_CHECK_INTERVAL_S, LIVE_KEEP_ALIVE_S, LIVE_PAUSE_S, LIVE_READ_SIZE
from logmq.protocols.http.connection.output import HttpOutput
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.live.events import EventFormat
from logmq.protocols.http.live.subscription import Subscriber
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.records.key_follower import KeyFollower
from logmq.protocols.http.records.stored_records import RecordView, answers_of
from logmq.security.session import Session


class KeySubscription(Subscriber):
    """Sends the history of a key from the follower's position, and then its new records."""

    def __init__(
        self,
        context: HttpContext,
        session: Session,
        follower: KeyFollower,
        view: RecordView,
        format: EventFormat,
        output: HttpOutput,
    ) -> None:
        super().__init__(context, session, follower.topic, format, output)
        self._follower = follower
        self._view = view
        self._written_s = self._loop.time()

    def _begin(self) -> None:
        self.write(self._format.begin(self._follower.position, None))
        self._reading = self._loop.create_task(self._follow())

    async def _follow(self) -> None:
        while self._topic not in self._context.broker.topics.by_name:
            await asyncio.sleep(LIVE_CHECK_INTERVAL_S)
            self._keep_alive()

        try:
            with closing(self._follower):
                while await self._wait_for_client():
                    await self._wait_for_quota()
                    self.write(await self._next_events())
                    self._keep_alive()
                    await asyncio.sleep(LIVE_PAUSE_S)
                    while not await self._follower.wait(LIVE_KEEP_ALIVE_S):
                        self.write(self._format.keep_alive)
        except LogMQError as error:
            self.end(error)

    async def _next_events(self) -> bytes:
        follower = self._follower
        events = []
        try:
            page = await follower.read(HTTP_READ_COUNT_MAX, LIVE_READ_SIZE)
        except Conflict as error:  # if the stream ended, an EventSource would come back with the same id for ever
            await follower.seek("earliest", "offset")
            events += [self._format.problem(problem_of(error)), self._format.begin(follower.position, None)]
            page = await follower.read(HTTP_READ_COUNT_MAX, LIVE_READ_SIZE)

        topic = self._context.broker.topics.get(self._topic)
        for partition, records in page.runs:
            answers = await answers_of(self._context, topic, partition, records, self._view)
            for record, answer in zip(records, answers, strict=True):
                follower.advance(partition, record)
                before, _, after = follower.position.partition(str(record.offset))  # the format puts it back
                events.append(self._format.records([answer], (before, after)))
        return b"".join(events)

    def _keep_alive(self) -> None:
        if self._loop.time() - self._written_s >= LIVE_KEEP_ALIVE_S:
            self.write(self._format.keep_alive)

    def write(self, events: bytes) -> None:
        """Send events, unless the stream has ended."""
        if events and not self.ended.done():
            self._written_s = self._loop.time()
            self._output.write(events)
            if self._rates.fetch is not None:
                self._rates.fetch.spend(len(events))
