"""Reads the records of a queue's jobs backwards for a search: first the unmoved ones, and then the results topic.

Records are moved in their order, so the two make one log, whose newest part has no offsets yet. A place in that part
names a record by its job and its time. If the record has been moved by the next page, the search continues at its
offset, so no record is skipped or found twice.

A place in the results topic is `(end,)`, the offset before which the search continues. A place among the unmoved
records is `(partition, offset, time_ms, end)`, whose first three numbers name the next record to examine.

A `StoredEnd` is a record as it is stored. A Celery worker acknowledges a job before it knows the outcome, and *reports*
the run afterwards. That report replaces the record with the outcome `acknowledged`.
"""

from collections.abc import Sequence
from contextlib import aclosing, suppress
from operator import itemgetter
from typing import NamedTuple

import msgspec

from logmq.broker.queues.lookup.ends import last_end
from logmq.broker.queues.lookup.states import finished_report, state_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.values import RESULTS_LOG, Range
from logmq.broker.queues.storing.stored_ends import REPORTED, StoredEnd, stored_end_of
from logmq.broker.queues.tools.arguments import arguments_of, shown, unshortened_arguments
from logmq.broker.queues.tools.prefilter import Prefilter
from logmq.broker.queues.tools.search_logs import Place, SearchedLog
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import Damaged, Unavailable
from logmq.model import TopicMetadata, TopicPartition
from logmq.records.batches import BatchHeader
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.wire.failure_causes import summary_of
from logmq.wire.http.tasks import FoundJob
from logmq.wire.job_state import FoundState
from logmq.wire.jobs import JobId

_MOVE_DELAY_MS = 5_000
_INDEX_PRECISION_COUNT = 1_000
"""Records of a time can follow the offset that is found for it by this much time, and by so many offsets."""
_PREFILTERED_COUNT = 1_500
"""Records in a block, of which the prefilter leaves only a few to decode."""


class _Unmoved(NamedTuple):
    """Identifies a record before and after its move."""

    partition: int
    offset: int
    time_ms: int

    @property
    def id(self) -> JobId:
        return JobId(self.partition, self.offset)


class Ended(SearchedLog):
    """The jobs that have records."""

    def __init__(self, served: ServedQueue, wanted: JobSelection, prefilter: Prefilter | None) -> None:
        super().__init__(served, RESULTS_LOG, wanted, prefilter)
        self._outcomes = wanted.outcomes()
        """The outcomes of the records that can match."""
        self._unmoved: list[_Unmoved] = []
        """The unmoved records that may match and have not been searched, the oldest first."""
        self._topic: TopicMetadata | None = None
        """The results topic; None until it is opened, or if the queue has none."""
        self._replaced: set[bytes] = set()
        """The keys of the acknowledgements whose reports this page has seen, which saves looking each of them up."""
        self._expired_ms = served.results.expired_ms()
        """The records up to this time have expired, even if retention has not deleted them yet."""

    @property
    def is_exhausted(self) -> bool:
        """Whether neither the unmoved records nor the results topic have anything more for a page."""
        return not self._unmoved and super().is_exhausted

    @property
    def place(self) -> Place:
        """Where a later page continues: at an unmoved record, or in the results topic."""
        return (*self._unmoved[-1], self._end) if self._unmoved and not self.found else super().place

    async def open(self, place: Place | None) -> None:
        """Prepare to search from `place` on, or all records. The record at that place may have been moved meanwhile."""
        is_in_topic = place is not None and len(place) <= len(_Unmoved._fields)
        if place is not None and is_in_topic:
            await self._open_topic(place[-1])
            return

        unmoved = await self._list_unmoved()  # before the topic is opened, which then has all earlier records
        end = None
        if place is not None:
            next_record = _Unmoved(*place[: len(_Unmoved._fields)])
            # If the next record has been moved since the last page, so have all older ones.
            moved_to = None if next_record in unmoved else await self._offset_of(next_record)
            if moved_to is not None:
                await self._open_topic(moved_to + 1)
                return
            unmoved = _up_to(unmoved, next_record)
            if not unmoved:
                # No unmoved record is left to examine, so the search continues where the place says in the topic.
                end = place[-1]

        await self._open_topic(end)
        if unmoved:
            moved_to = await self._offset_of(unmoved[0])
            if moved_to is not None:  # a move is under way, so the topic has some of these records too
                self._end = min(self._end, moved_to)
        self._unmoved = unmoved

    async def _open_topic(self, end: int | None) -> None:
        """Find the range of the results topic to search. It ends at `end`, or with None at the search's last time."""
        index = self.served.results.index()
        if index is None:  # the queue has no results topic, so the range stays empty
            return
        self._topic = index.log.topic
        partition = TopicPartition(self._topic.name, 0)
        records = self._logs.records
        await self._logs.sync_acknowledged([partition])  # or it would miss the records that have just moved
        await self._logs.refresh_bounds([partition])
        self._start = await records.find_timestamp(partition, max(self._wanted.since_ms or 0, self._expired_ms))
        if end is None and self._wanted.until_ms is not None:
            end = await records.find_timestamp(partition, self._wanted.until_ms + _MOVE_DELAY_MS)
            end += _INDEX_PRECISION_COUNT
        self._end = min(NEVER if end is None else end, records.bounds(partition).high_watermark)

    async def _search(self, count: int) -> None:
        """Search the next block: of the unmoved records while any are left, and then of the results topic."""
        if self._unmoved:
            await self._search_unmoved(count)
        else:
            await self._search_topic(count)

    # -- unmoved records ---------------------------------------------------------------------------------------------

    async def _list_unmoved(self) -> list[_Unmoved]:
        """The unmoved records that may match. Whether a done job counts as acknowledged depends on its message."""
        outcomes = self._outcomes | {"done"} if "acknowledged" in self._outcomes else self._outcomes
        listed: list[_Unmoved] = []
        async for result in in_turns(list(self.served.queue.state.unmoved_results.values())):
            end = result.end
            if end is not None and end.outcome in outcomes and self._wanted.has_time(result.time_ms):
                listed += [_Unmoved(end.partition, offset, result.time_ms) for offset in end.offsets]
        return list(dict.fromkeys(listed))  # without repeats, in the same order

    async def _offset_of(self, record: _Unmoved) -> int | None:
        """Where a record is in the results topic; None if it is not, or cannot be read."""
        index = self.served.results.index()
        if index is None:
            return None
        with suppress(Damaged):
            async with aclosing(index.messages_of(record.id)) as blocks:  # all records of this job
                async for messages in blocks:
                    offsets = [one.offset for one in messages if one.timestamp_ms == record.time_ms]
                    if offsets:
                        return max(offsets)
        return None

    async def _search_unmoved(self, count: int) -> None:
        """Search the newest `count` of the unmoved records."""
        some = self._unmoved[-count:]
        del self._unmoved[-count:]

        jobs: dict[_Unmoved, FoundJob] = {}
        async for id, message in self._messages_of({record.id for record in some}):
            end = await last_end(self.served, id, message)
            if end is None or not self._may_match(end):
                continue
            job = self._match(end, message)
            if job is not None and await self._is_durable(id):
                # Only a job's last record gets an entry, so its earlier records are skipped below.
                jobs[_Unmoved(*id, end.time_ms)] = job

        for record in reversed(some):
            if record in jobs:
                place = *record, self._end
                self.found.append((place, jobs[record]))
        self._oldest_examined_ms = min(self._oldest_examined_ms, some[0].time_ms)

    async def _is_durable(self, id: JobId) -> bool:
        """Wait until the end of a job is stored, and return whether it is.

        A single broker returns False if that fails, as on a full disk, so that the search goes on without the job.
        """
        queue = self.served.queue
        try:
            await queue.log.flush_end(queue.state.number, id)
        except Unavailable:
            if not self._logs.alone:
                raise
            return False
        return True

    # -- the results topic -------------------------------------------------------------------------------------------

    async def _next_records(self, topic: TopicMetadata, count: int) -> tuple[int, Sequence[int]]:
        """The start of the next block, and the ascending offsets of up to `count` records in it that may match."""
        if self._prefilter is None:
            start = max(self._start, self._end - count)
            return start, range(start, self._end)

        start = max(self._start, self._end - _PREFILTERED_COUNT)
        offsets, first = await self._prefilter.records(topic, Range(start, self._end))
        if len(offsets) > count:
            # There are too many candidates, so the block has only the newest of them.
            return offsets[-count], offsets[-count:]
        if first is not None:  # the prefilter has examined this first batch whole
            start = first.base_offset
            self._oldest_examined_ms = min(self._oldest_examined_ms, first.max_timestamp_ms)
        return start, offsets

    async def _search_topic(self, count: int) -> None:
        """Search the next block of the results topic. Only the last record of each job counts."""
        assert self._topic is not None
        start, offsets = await self._next_records(self._topic, count)
        last: dict[JobId, tuple[int, StoredEnd]] = {}  # each with its offset in the results topic
        async for stored in self._read(self._topic, 0, offsets):
            end = stored_end_of(stored)
            if end is not None:
                self._oldest_examined_ms = min(self._oldest_examined_ms, end.time_ms)
                if end.is_reported:
                    self._replaced.add(end.replaced_key)
                if self._may_match(end):
                    end.result = end.result and b""  # a result may be large, and only whether it is None matters here
                    last[end.id] = stored.offset, end

        found: list[tuple[Place, FoundJob]] = []
        current = [id for id, (_, end) in last.items() if end.key not in self._replaced]
        async for id, message in self._messages_of(current):
            offset, end = last[id]
            job = self._match(end, message)
            if job is not None and await self._is_last(end, message):
                found.append(((offset + 1,), job))  # a search backwards from that place begins with this job
        self.found.extend(sorted(found, key=itemgetter(0), reverse=True))
        self._end = start

    def _is_worth_decoding(self, header: BatchHeader, batch: bytes) -> bool:
        """Whether a batch can have matches. Records are JSON, so its bytes show if it lacks the outcomes or names."""
        names = self._wanted.task, self._wanted.release, self._wanted.tree
        has_names = all(name is None or msgspec.json.encode(name) in batch for name in names)
        has_outcome = any(outcome.encode() in batch for outcome in self._outcomes)
        # A search for acknowledged jobs also needs the reports, which tell it that an acknowledgement is replaced.
        has_reports = "acknowledged" in self._outcomes and REPORTED in batch
        if header.compression or (has_names and (has_outcome or has_reports)):
            return super()._is_worth_decoding(header, batch)
        self._oldest_examined_ms = min(self._oldest_examined_ms, header.max_timestamp_ms)
        return False

    async def _is_last(self, end: StoredEnd, message: BatchRecord | None) -> bool:
        """Whether a record is its job's last. A failed job may have been retried, and an acknowledged job reported."""
        assert end.record is not None
        may_be_replaced = end.record.outcome in {"failed", "acknowledged"} and not end.is_reported
        # After a seek, which gives the queue another version, any job may have run again.
        if not may_be_replaced and end.version == self.served.queue.state.version:
            return True
        last = await last_end(self.served, end.id, message)
        return last is not None and last.record == end.record

    # -- matching ----------------------------------------------------------------------------------------------------

    def _may_match(self, end: StoredEnd) -> bool:
        """Whether a record passes the filters that need no message."""
        record = end.record
        if record is None or record.outcome not in self._outcomes or end.time_ms <= self._expired_ms:
            return False
        if end.has_next_attempt:  # it is not the job's last record
            return False
        wanted = self._wanted
        return wanted.has_time(end.time_ms) and wanted.has_record(record) and wanted.has_state(self._word(end))

    def _word(self, end: StoredEnd) -> FoundState:
        """The state of a job if this is its last record."""
        return finished_report(end.id, None, end).word

    def _match(self, end: StoredEnd, message: BatchRecord | None) -> FoundJob | None:
        """The description of a job if it passes the filters that need its message or the queue's state, or None."""
        record = end.record
        assert record is not None
        announced = self.served.secret_parameters
        arguments = [] if message is None else arguments_of(message, announced)
        texts = [*arguments, *unshortened_arguments(message), summary_of(record.error or "")]
        if not self._wanted.has_words(end.id, record.uuid, record.task, texts):
            return None
        # `belongs_to` rules out the record of an earlier job that had the same id.
        if not self._wanted.has_message(message, announced) or not self.served.results.belongs_to(end, message):
            return None
        if not self._wanted.has_key(self.served.queue, end.id, message):
            return None

        if state_of(self.served, end.id) is not None:  # `Unfinished` finds the jobs that the queue still holds
            return None
        queue, topic = self._names
        return FoundJob(
            id=record.id,
            uuid=record.uuid,
            task=record.task,
            queue=queue,
            topic=topic,
            state=self._word(end),
            time_ms=end.time_ms,
            arguments=None if message is None else shown(arguments),
            attempts=record.attempts,
            worker=record.worker,
            error=record.error,
            ended=record,
        )


def _up_to(unmoved: list[_Unmoved], last: _Unmoved) -> list[_Unmoved]:
    """The records up to this one, which may have been replaced or dropped since."""
    if last in unmoved:
        return unmoved[: unmoved.index(last) + 1]
    return [record for record in unmoved if record.time_ms < last.time_ms]
