"""Reads a topic from given positions, samples the records if the subscriber set a rate, and encodes them as events."""

import asyncio
from collections import deque
from collections.abc import Sequence

from logmq.broker.consuming.chunks import wait_to_read
from logmq.broker.consuming.records import page_of
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, UnknownTopic, UnreadableBatch
from logmq.limits import LIVE_READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.live.events import EventFormat
from logmq.protocols.http.live.positions import LivePositions, origin_of
from logmq.protocols.http.problems import problem_of
from logmq.protocols.http.records.stored_records import RecordView, answers_of
from logmq.records.records import BatchRecord
from logmq.runtime.transit import Share
from logmq.storage.engine import PlannedRead
from logmq.storage.prefetching import Prefetcher


class LiveReader:
    """Advances `positions`; its events are for all subscribers at these positions with the same selection."""

    def __init__(
        self,
        context: HttpContext,
        topic: TopicMetadata,
        positions: LivePositions,
        *,
        view: RecordView,
        format: EventFormat,
        rate_max: int | None,
    ) -> None:
        """The reader takes over `positions`. It selects `rate_max` records a second, all if None."""
        self.positions = positions
        self.format = format
        self._context = context
        self._broker = context.broker
        self._topic = topic
        self._view = view
        self._loop = asyncio.get_running_loop()
        self._sampler = None if rate_max is None else Sampler(rate_max, self._loop.time())

    def partition(self, index: int) -> TopicPartition:
        """The partition of this number."""
        return TopicPartition(self._topic.name, index)

    def refresh_topic(self) -> None:
        """Include partitions added to the topic meanwhile, if all are followed.

        Raises: UnknownTopic: the topic was dropped, even if another of its name is there by now.
        """
        topic = self._broker.topics.get(self._topic.name)
        if topic is self._topic:
            return
        if topic.id != self._topic.id:
            raise UnknownTopic(topic.name)
        if self.positions.follows_all:
            for index in range(len(self.positions), topic.partition_count):
                self.positions[index] = 0
        self._topic = topic

    def explain(self, error: LogMQError) -> LogMQError:
        """The error that ends the stream: for a dropped topic, waiting only reports that the partition is gone."""
        try:
            self.refresh_topic()
        except LogMQError as reason:
            return reason
        return error

    def prefetcher(self, indexes: Sequence[int]) -> Prefetcher[int]:
        """A prefetcher for one `read` of each of these partitions."""

        def plan(index: int) -> PlannedRead:
            return PlannedRead(self.partition(index), self.positions.get(index, 0), LIVE_READ_SIZE)

        return Prefetcher(self._broker.records, indexes, plan)

    async def read(self, index: int, until: int | None = None) -> bytes:
        """Events for the next records of a partition, up to the offset `until`; empty if there are none.

        Unreadable records are skipped, and an event reports it.
        Raises: LogMQError: the stream cannot continue.
        """
        with Share(self._broker.transit.answers) as share:
            await wait_to_read(self._broker, share, self.partition(index), self.positions[index], LIVE_READ_SIZE)
            return await self._read(index, until)

    async def _read(self, index: int, until: int | None) -> bytes:
        self.refresh_topic()
        offset = self.positions[index]
        try:
            chunk = self._broker.records.read_nowait(self.partition(index), offset, LIVE_READ_SIZE)
            if chunk is None:
                chunk = await self._broker.records.read(self.partition(index), offset, LIVE_READ_SIZE)
                self.refresh_topic()
            records, next_offset = await page_of(self._topic, chunk, offset, size_max=LIVE_READ_SIZE)
        except (Damaged, UnreadableBatch) as error:
            self.positions[index] = max(error.next_offset, offset + 1)
            return self.format.problem(problem_of(error))
        except OffsetOutOfRange as error:
            self.positions[index] = error.log_start_offset
            return self.format.problem(problem_of(error))
        if until is not None and next_offset > until:
            records, next_offset = [record for record in records if record.offset < until], until
        return await self._events(index, records, next_offset)

    async def _events(self, index: int, records: Sequence[BatchRecord], next_offset: int) -> bytes:
        chosen = records
        if self._sampler is not None:
            chosen = [records[number] for number in self._sampler.choose(len(records), self._loop.time())]
        answers = await answers_of(self._context, self._topic, index, chosen, self._view)
        events = self.format.records(answers, self.positions.around(index)) if answers else b""
        self.positions[index] = next_offset
        if len(chosen) < len(records):
            events += self.format.skipped(len(records) - len(chosen), self.positions.render())
        return events and events + self.format.reached(self.positions.render(), origin_of(self._broker, self._topic))


_WINDOW_S = 1.0


class Sampler:
    """Samples records evenly. It reads no clock: times are passed in, in seconds, and never go back."""

    def __init__(self, rate_max: int, now_s: float) -> None:
        """Selects at most `rate_max` records within any second."""
        self._rate_max = rate_max
        self._chosen: deque[tuple[float, int]] = deque()
        self._chosen_count = 0
        """Records selected within the last second."""
        self._due = float(rate_max)
        """How many records may be selected at an even pace; grows with time."""
        self._then_s = now_s

    def choose(self, count: int, now_s: float) -> Sequence[int]:
        """The numbers of those of `count` records to send: all, or some at even distances, including the last."""
        self._pass_time(now_s)
        allowed = max(0, min(count, int(self._due), self._rate_max - self._chosen_count))
        if allowed < count:
            self._due -= int(self._due)  # credit saved during a quiet time is lost once there are too many records
        else:
            self._due -= allowed
        if allowed:
            self._chosen.append((now_s, allowed))
            self._chosen_count += allowed
        if allowed == count:
            return range(count)
        return [(index + 1) * count // allowed - 1 for index in range(allowed)]

    def _pass_time(self, now_s: float) -> None:
        self._due = min(self._rate_max, self._due + (now_s - self._then_s) * self._rate_max)
        self._then_s = now_s
        while self._chosen and self._chosen[0][0] <= now_s - _WINDOW_S:
            self._chosen_count -= self._chosen.popleft()[1]
