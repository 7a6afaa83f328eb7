"""Looks up jobs by their uuids, many at a time, in several queues of a group.

The first of these that has a uuid gives the id of its job:

    the records in the results topic  ->  the messages of jobs without a record there  ->  the dead letters

A record gives no more than the id unless it is final, since its job may have gone on.

A *trace* is what the lookup knows about one job. A trace is *stale* if its job has ended since its record was read.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from logmq.broker.queues.lookup.ends import is_final, last_end, message_of, stored_ends, unmoved_ends
from logmq.broker.queues.lookup.states import finished_report, has_ended, report_of, state_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import Damaged, RetriableError
from logmq.wire.job_state import ENDED_STATES
from logmq.wire.jobs import JobId, JobReport, JobState


@dataclass(slots=True, eq=False)
class Trace:
    """What a lookup has found out about a job."""

    served: ServedQueue
    id: JobId
    uuid: str | None
    task: str | None = None
    end: StoredEnd | None = None
    """The last record that was seen."""
    checked_state: JobState | None = JobState.READY
    """The state of the job when `end` was known to be its last record. At first, one in which it has not ended."""
    is_displaced: bool = False
    """Whether only its record is left, since a loss of data has freed its id for another job."""

    @property
    def is_stale(self) -> bool:
        """Whether the job has ended, perhaps with a later record than `end`."""
        if self.is_displaced:
            return False
        state = state_of(self.served, self.id)
        return state in ENDED_STATES and state is not self.checked_state

    @property
    def handed_on_ms(self) -> int | None:
        """When the job's worker has retried it by sending a new job with the same uuid, as Celery does; or None."""
        end = self.end
        if end is None or end.record is None or end.outcome != "retried" or end.has_next_attempt:
            return None
        return end.record.finished_ms

    @property
    def may_be_sent_again(self) -> bool:
        """Whether its worker reports runs, as Celery's does. Celery runs a task again if its id is sent again."""
        return self.end is not None and (self.end.is_reported or self.end.is_provisional)

    def note(self, end: StoredEnd | None) -> None:
        """Make `end` the job's last record, unless it is None or has only a result."""
        if end is not None and end.record is not None:
            self.end = end
            self.task = self.task or end.record.task

    def report(self) -> JobReport:
        """The job as it is now, without its message. It must not be stale."""
        if self.is_displaced:
            return finished_report(self.id, None, self.end)
        return report_of(self.served, self.id, None, self.end)


type _Step = Callable[[ServedQueue, set[str]], Awaitable[dict[str, Trace]]]
"""One way to find jobs in a queue. It takes uuids, and returns the traces of the jobs that it has found."""


class UuidLookup:
    """One lookup. Its coroutines raise Unavailable and UnknownTopic."""

    def __init__(self, queues: Sequence[ServedQueue], *, with_results: bool, with_outdated: bool) -> None:
        """`with_outdated` also finds the jobs that their ids no longer lead to, such as those with expired records."""
        self.damage: list[Damaged] = []
        """The ranges that had to be searched, but cannot be read."""
        self._queues = queues
        self._with_results = with_results
        self._with_outdated = with_outdated
        self._move_counts = {served: served.results.move_count for served in queues}
        """How often each queue had moved records to its results topic when the lookup began."""

    # -- from uuids to ids ---------------------------------------------------------------------------------------------

    async def locate(self, uuids: Collection[str]) -> dict[str, Trace]:
        """The given jobs that any of the queues knows. Of several jobs with one uuid, the last one counts."""
        found: dict[str, Trace] = {}
        lacking = set(uuids)
        for step, served in self._steps():
            if not lacking:
                break
            for uuid, trace in (await step(served, lacking)).items():
                is_last_with_uuid = trace.handed_on_ms is None and not trace.is_displaced
                if is_last_with_uuid:
                    found[uuid] = trace
                    lacking.remove(uuid)
                # Of the jobs that may have a successor, the one that was handed on last counts.
                elif uuid not in found or (trace.handed_on_ms or 0) >= (found[uuid].handed_on_ms or 0):
                    found[uuid] = trace  # unless a later step finds its successor
        # Before a job counts as unknown, make sure that no queue has forgotten it by moving away.
        if lacking:
            self._check_still_served()
        return found

    async def later_jobs(self, traces: dict[str, Trace]) -> dict[str, Trace]:
        """The jobs without a record that were sent with the uuids of these jobs, and will run in their own right."""
        earlier = {uuid: trace for uuid, trace in traces.items() if trace.may_be_sent_again}
        if not earlier:
            return {}

        def is_later(served: ServedQueue, uuid: str, id: JobId) -> bool:
            trace = earlier[uuid]
            if served is trace.served and id.partition == trace.id.partition:
                return id.offset > trace.id.offset
            return not has_ended(served, id)

        found: dict[str, Trace] = {}
        for served in self._queues:
            unrecorded = await served.uuids.find_unrecorded(earlier, self.damage, partial(is_later, served))
            found |= {uuid: Trace(served, id, uuid, task) for uuid, (id, task) in unrecorded.items()}
        return found

    def _steps(self) -> Iterator[tuple[_Step, ServedQueue]]:
        """The ways to find jobs, each with a queue. The usual ways are tried in all queues before the rare ways."""
        for served in self._queues:
            yield self._by_record, served
            yield self._by_message, served
        for step in (self._by_letter, self._by_kept_uuid, self._by_unsynced_message, self._by_new_record):
            for served in self._queues:
                yield step, served

    def _check_still_served(self) -> None:
        """Raise RetriableError if a queue has moved to another broker, and so has forgotten jobs that still exist."""
        for served in self._queues:
            if isinstance(served.queue.closed, RetriableError):
                raise served.queue.closed.with_traceback(None)

    async def _by_record(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find jobs by their newest records in the results topic."""
        found = {}
        for uuid, newest in (await self._stored_ends(served, uuids)).items():
            # A record is copied only after it has expired.
            has_expired = newest.copied_ms is not None or newest.time_ms <= served.results.expired_ms()
            if has_expired and not self._with_outdated:
                continue
            end = await self._end_of_last_job(served, uuid, newest)
            trace = Trace(served, end.id, uuid)
            trace.note(end)
            if is_final(served.queue, end):
                # A job with a final record is finished, which is the state None.
                trace.checked_state = None
            elif end.version != served.queue.state.version:  # its id may stand for another job by now
                trace.is_displaced = await _is_displaced(served, end)
            if self._with_outdated or not trace.is_displaced:
                found[uuid] = trace
        return found

    async def _end_of_last_job(self, served: ServedQueue, uuid: str, end: StoredEnd) -> StoredEnd:
        """The record of the last job with a uuid, given the record that was stored last.

        These can differ, since the jobs with one uuid may run on different workers, whose reports arrive in any order.
        """
        if not end.may_have_next_job:
            return end
        try:
            id = await served.results.id_of(uuid)
            if id is None or id == end.id:
                return end
            return await last_end(served, id, None) or end
        except Damaged as error:
            self.damage.append(error)
            return end

    async def _by_message(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find jobs without a record by their messages."""
        unrecorded = await served.uuids.find_unrecorded(uuids, self.damage)
        return {uuid: Trace(served, id, uuid, task) for uuid, (id, task) in unrecorded.items()}

    async def _by_letter(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find jobs that have failed, now or earlier. Such a job may have outlived both its message and its record."""
        buried = await served.uuids.buried.find(uuids)
        found = {uuid: Trace(served, id, uuid) for uuid, id in buried.items()}

        # A buried job that has just finished is in no list of letters, but its unmoved record still names its letter.
        unmoved = [one.end for one in served.queue.state.unmoved_results.values() if one.end and one.end.letters]
        formerly_failed = [JobId(end.partition, offset) for end in unmoved for offset in end.offsets]
        for id, end in (await unmoved_ends(served, formerly_failed)).items():
            uuid = None if end.record is None else end.record.uuid
            if uuid is not None and uuid in uuids:
                found.setdefault(uuid, Trace(served, id, uuid))
        return found

    async def _by_kept_uuid(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find ended jobs whose records cannot be moved, as on a full disk, and whose messages may be gone."""
        found = {}
        for id, kept in served.queue.records.copies.items():
            if kept is not None and kept.uuid is not None and kept.uuid in uuids:
                found[kept.uuid] = Trace(served, JobId(*id), kept.uuid, kept.task)
        return found

    async def _by_unsynced_message(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find jobs that were just enqueued. With a sync interval, their messages are visible only after a sync."""
        logs = served.queue.context.logs
        if not logs.has_sync_interval:
            return {}
        await logs.sync_acknowledged(served.queue.topic().partitions())
        return await self._by_message(served, uuids)

    async def _by_new_record(self, served: ServedQueue, uuids: set[str]) -> dict[str, Trace]:
        """Find jobs that have ended during the lookup, which all other steps may have missed."""
        return await self._by_record(served, uuids) if self._has_moved(served) else {}

    # -- from ids to records -------------------------------------------------------------------------------------------

    async def refresh(self, traces: Collection[Trace]) -> None:
        """Read the last records of the jobs that have ended. No trace is stale until the caller next awaits."""
        while stale := [trace for trace in traces if trace.is_stale]:
            for served in dict.fromkeys([trace.served for trace in stale]):
                await self._read_ends(served, [trace for trace in stale if trace.served is served])

    async def _read_ends(self, served: ServedQueue, traces: list[Trace]) -> None:
        """Give these traces of one queue their jobs' last records."""
        # The states are noted first, so that a job that changes during the reads is stale again.
        for trace in traces:
            trace.checked_state = state_of(served, trace.id)
        unmoved = await unmoved_ends(served, [trace.id for trace in traces])

        # By uuid, the traces whose last records may have reached the results topic since the lookup began.
        unseen: dict[str, list[Trace]] = {}
        for trace in traces:
            end = unmoved.get(trace.id)
            if end is not None and end.record and end.record.uuid == trace.uuid:
                trace.note(end)
            elif trace.uuid is None:
                await self._read_end_by_id(trace)
            elif self._has_moved(served):
                unseen.setdefault(trace.uuid, []).append(trace)
        if unseen:
            for uuid, end in (await self._stored_ends(served, unseen)).items():
                for trace in unseen[uuid]:
                    if end.id == trace.id:
                        trace.note(end)

    async def _read_end_by_id(self, trace: Trace) -> None:
        """Give the trace of a job without a uuid its last record. Damage is noted instead of being raised."""
        try:
            end = await last_end(trace.served, trace.id, None)
            trace.note(end or await trace.served.results.find_duplicate(trace.id, None))
        except Damaged as error:
            self.damage.append(error)

    async def _stored_ends(self, served: ServedQueue, uuids: Collection[str]) -> dict[str, StoredEnd]:
        """By uuid, the newest record of each of these jobs in a queue's results topic. Damage is noted, not raised."""
        return await stored_ends(served, uuids, self.damage, with_results=self._with_results)

    def _has_moved(self, served: ServedQueue) -> bool:
        """Whether the results topic has got more records since the lookup began."""
        return served.results.move_count != self._move_counts[served]


async def _is_displaced(served: ServedQueue, end: StoredEnd) -> bool:
    """Whether a record from an earlier version of the queue is about a job that no longer has its id."""
    if end.id.partition >= served.queue.topic().partition_count:
        return True
    message = await message_of(served, end.id)
    is_unread = not served.queue.state.partitions[end.id.partition].has_read(end.id.offset)
    # The loss has taken the job's message, and no other job has got its id yet.
    is_lost = message is None and is_unread and not has_ended(served, end.id)
    return is_lost or not served.results.belongs_to(end, message)
