"""What operators do with a queue: look at it, list its jobs, run them now, send dead letters back, and cancel jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from heapq import merge
from itertools import islice

from msgspec.structs import replace

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.dead_letters import REASON_HEADER, original_of
from logmq.broker.queues.job_list import NEVER, Columns
from logmq.broker.queues.jobs import JobId, JobReport, JobState, PartitionProgress, QueueReport, WorkerReport
from logmq.broker.queues.queue import Queue
from logmq.broker.queues.served import ServedQueue
from logmq.broker.queues.state import Buried, Destination, PartitionState, Purged, Requeued, Scanned
from logmq.errors import JobFinished, UnknownJob, WrongJobState
from logmq.limits import JOBS_LISTED_SIZE_MAX
from logmq.model import TopicMetadata

_JOBS_PER_CHANGE = 10_000


async def bring_up_to_date(served: ServedQueue) -> None:
    """Do the background work that is due, so that counts are exact. Raises: UnknownTopic, Unavailable."""
    await served.intake.read_ahead()
    await served.dead_letters.forget_deleted()
    served.queue.advance()
    while served.queue.has_due_jobs:
        await asyncio.sleep(0)
        served.queue.topic()
        served.queue.advance()
    served.intake.tidy()


# -- reports -----------------------------------------------------------------------------------------------------------


def report(served: ServedQueue) -> QueueReport:
    """The queue as it is known now. Raises: UnknownTopic."""
    queue, topic = served.queue, served.queue.topic()
    partitions = [queue.state.partitions[index] for index in range(topic.partition_count)]
    unread = [served.intake.unread_count(topic, index) for index in range(topic.partition_count)]
    blocked_ms = [entry[1] for jobs in partitions for entry in islice(jobs.blocked.entries(), 1)]
    oldest_ms = min([jobs.ready.lowest_value() for jobs in partitions] + blocked_ms)
    due_ms = min([jobs.delayed.lowest_value() for jobs in partitions])
    return QueueReport(
        group=queue.state.group,
        topic=topic.name,
        ready=sum([jobs.ready.count + jobs.blocked.count for jobs in partitions]) + sum(unread),
        delayed=sum([jobs.delayed.count for jobs in partitions]),
        running=sum([len(jobs.running) for jobs in partitions]),
        dead=sum([jobs.dead_count for jobs in partitions]),
        oldest_ready_ms=None if oldest_ms == NEVER else oldest_ms,
        next_due_ms=None if due_ms == NEVER else due_ms,
        dead_letter_topic=served.dead_letters.topic_name(),
        partitions=[
            PartitionProgress(index, jobs.start_offset(), jobs.waiting_count + len(jobs.running) + unread[index])
            for index, jobs in enumerate(partitions)
        ],
        workers=_workers(queue),
        counters=replace(queue.counters, running_counts=list(queue.counters.running_counts)),
        problems=[*queue.problems.values(), *_held_retention(queue, topic, oldest_ms)],
    )


def _workers(queue: Queue) -> list[WorkerReport]:
    found = {request.worker: WorkerReport(request.worker, 0, None) for request in queue.waiters.values()}
    for lock in queue.state.locks():
        for name, offsets in lock.by_worker().items():
            known = found.get(name) or WorkerReport(name, 0, None)
            since_ms = min(lock.started_ms, known.since_ms or NEVER)
            found[name] = WorkerReport(name, known.running + len(offsets), since_ms)
    return [found[name] for name in sorted(found)]


def _held_retention(queue: Queue, topic: TopicMetadata, oldest_ms: int) -> list[str]:
    retention_ms = topic.settings.retention_ms
    if retention_ms is None or not topic.settings.may_delete or not queue.settings.holds_retention:
        return []
    if oldest_ms >= queue.context.clock.now_ms() - retention_ms:
        return []
    return ["jobs have been ready for longer than retention.ms, so the topic grows; start workers or delete the group"]


# -- listing -----------------------------------------------------------------------------------------------------------

_Listed = tuple[JobReport, tuple[Destination, int] | None]
"""A job without its message, and the place of its dead letter."""


async def list_jobs(served: ServedQueue, state: JobState, after: JobId | None, count_max: int) -> list[JobReport]:
    """The next jobs in a state, in the order of their ids. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    first, start = (0, 0) if after is None else (after.partition, after.offset + 1)
    listed: list[_Listed] = []
    for index in range(first, served.queue.topic().partition_count):
        listed += islice(_in_state(served, index, state, start if index == first else 0), count_max - len(listed))
    reports, size = [], 0
    for job, place in listed:
        reports.append(await _with_message(served, job, place))
        size += 0 if reports[-1].record is None else size_of(reports[-1].record)
        if size >= JOBS_LISTED_SIZE_MAX:
            break
    return reports


def _in_state(served: ServedQueue, index: int, state: JobState, start: int) -> Iterator[_Listed]:
    queue, jobs = served.queue, served.queue.state.partitions[index]
    if state is JobState.DEAD:
        yield from merge(_failed(jobs, index, start), _buried(served, index, start), key=lambda listed: listed[0].id)
    elif state is JobState.RUNNING:
        now_ms, now_s = queue.context.clock.now_ms(), queue.context.clock.monotonic()
        for offset in sorted([offset for offset in jobs.running if offset >= start]):
            id, lock = JobId(index, offset), jobs.running[offset]
            worker = lock.workers.get(offset, lock.worker)
            expires_ms, error = now_ms + round((lock.expires_s - now_s) * 1000), queue.errors.get(id, "")
            yield (
                JobReport(id, state, lock.attempts[offset], lock.started_ms, None, error, worker, expires_ms),
                None,
            )
    else:
        lists = [jobs.delayed] if state is JobState.DELAYED else [jobs.ready, jobs.blocked]
        for offset, time_ms, attempts in merge(*[one.entries(start) for one in lists]):
            id = JobId(index, offset)
            yield JobReport(id, state, attempts, time_ms, error=queue.errors.get(id, "") if attempts else ""), None


def _failed(jobs: PartitionState, index: int, start: int) -> Iterator[_Listed]:
    for offset, failure in sorted(jobs.failed.items()):
        if offset >= start:
            yield (
                JobReport(JobId(index, offset), JobState.DEAD, failure.attempts, failure.time_ms, error=failure.reason),
                None,
            )


def _buried(served: ServedQueue, index: int, start: int) -> Iterator[_Listed]:
    for (offset, at, attempts), destination in merge(*served.dead_letters.entries(index, start)):
        yield JobReport(JobId(index, offset), JobState.DEAD, attempts, None), (destination, at)


async def _with_message(served: ServedQueue, job: JobReport, place: tuple[Destination, int] | None) -> JobReport:
    index, offset = job.id
    letter = None if place is None else await served.dead_letters.letter_at(*place)
    if letter is None:
        return replace(job, record=(await served.dead_letters.messages(index, [offset]))[offset])
    error = (dict(letter.headers).get(REASON_HEADER) or b"").decode(errors="replace")
    return replace(job, record=original_of(letter, offset), time_ms=letter.timestamp_ms, error=error)


# -- changing ----------------------------------------------------------------------------------------------------------


async def retry(served: ServedQueue, ids: list[JobId] | None, states: Collection[JobState]) -> int:
    """Make delayed and dead jobs ready; dead ones start again with their first attempt. Returns how many there were.

    Without `ids` it is all jobs in `states`. Raises: UnknownJob, JobFinished, WrongJobState, Unavailable.
    """
    queue, count = served.queue, 0
    await _prepare(served, ids)
    async with served.intake.lock, served.dead_letters.lock:
        for index, offsets in _chosen(served, ids, states, "retried").items():
            jobs, now_ms = queue.state.partitions[index], queue.context.clock.now_ms()
            for start in range(0, len(offsets), _JOBS_PER_CHANGE):
                some = offsets[start : start + _JOBS_PER_CHANGE]
                _revive(queue, index, some, now_ms)
                ready = Columns()
                for offset in some:
                    if (entry := jobs.delayed.get(offset)) is not None or offset in jobs.failed:
                        ready.append(offset, now_ms, 0 if entry is None else entry[2])
                queue.log.change(Requeued(queue.state.number, index, ready.pack(), is_delayed=False))
            count += len(offsets)
        queue.forget_order()
        queue.wake()
    return count


def _revive(queue: Queue, index: int, offsets: list[int], now_ms: int) -> None:
    for destination, dead in list(queue.state.partitions[index].dead.items()):
        revived = Columns()
        for entry in filter(None, map(dead.get, offsets)):
            revived.append(*entry)
        if revived.offsets:
            queue.log.change(Buried(queue.state.number, index, destination, revived.pack(), True, now_ms))


async def cancel(served: ServedQueue, ids: list[JobId] | None, states: Collection[JobState]) -> int:
    """Drop jobs that are not running. Returns how many there were. Arguments and errors: as for `retry`."""
    queue = served.queue
    await _prepare(served, ids)
    count = 0
    if ids is None:
        count, states = await _purge(served, states), {JobState.DEAD}.intersection(states)
    async with served.intake.lock, served.dead_letters.lock:
        for index, offsets in _chosen(served, ids, states, "cancelled").items():
            for start in range(0, len(offsets), _JOBS_PER_CHANGE):
                queue.finish(index, offsets[start : start + _JOBS_PER_CHANGE])
            count += len(offsets)
        queue.counters.cancelled += count
        queue.wake()
    return count


async def _purge(served: ServedQueue, states: Collection[JobState]) -> int:
    """Drop all ready or delayed jobs without naming each. If it is both, the backlog does not have to be read."""
    queue, intake, count = served.queue, served.intake, 0
    ready, delayed = JobState.READY in states, JobState.DELAYED in states
    topic = queue.topic()
    for index, partition in enumerate(topic.partitions() if ready or delayed else ()):
        jobs, end = queue.state.partitions[index], intake.end_of(queue.context.broker.records.bounds(partition))
        while True:
            async with intake.lock:
                count += jobs.waiting_count
                queue.log.change(Purged(queue.state.number, index, end, ready, delayed))
                count -= jobs.waiting_count
                if ready and delayed and jobs.cursor < end:
                    count += intake.unread_count(topic, index)
                    queue.log.change(Scanned(queue.state.number, index, end))
                queue.forget_order()
            cursor = jobs.cursor
            if cursor < end:
                await intake.read_through(index, cursor)
            if jobs.cursor == cursor:
                break
    return count


async def _prepare(served: ServedQueue, ids: list[JobId] | None) -> None:
    """Make sure that the queue has read the messages of these jobs."""
    await bring_up_to_date(served)
    for index, offset in dict(sorted(ids or ())).items():
        if 0 <= index < served.queue.topic().partition_count:
            await served.intake.read_through(index, offset)


def _chosen(
    served: ServedQueue, ids: list[JobId] | None, states: Collection[JobState], action: str
) -> dict[int, list[int]]:
    """The offsets of these jobs, or of all in `states`, by partition. Raises: as `retry`."""
    state = served.queue.state
    served.queue.topic()
    chosen: dict[int, list[int]] = {}
    if ids is None:
        for index in list(state.partitions):
            found = [listed.id.offset for one in states for listed, _ in _in_state(served, index, one, 0)]
            chosen[index] = sorted([offset for offset in found if not state.is_moving(index, offset)])
        return chosen
    for id in sorted(set(ids)):
        job, jobs = f"job {id} of topic {state.topic}", state.partitions.get(id.partition)
        if jobs is None or not 0 <= id.offset < jobs.cursor:
            raise UnknownJob(f"there is no {job}")
        if (found_state := jobs.state_of(id.offset)) is None:
            raise JobFinished(job)
        if found_state not in states or state.is_moving(*id):
            raise WrongJobState(
                job, "on its way to the dead-letter topic" if state.is_moving(*id) else found_state, action
            )
        chosen.setdefault(id.partition, []).append(id.offset)
    return chosen
