"""What operators do with a queue: look at it, list its jobs, run them now, send dead letters back, and cancel jobs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator
from heapq import merge
from itertools import islice

from msgspec.structs import replace

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.dead_letters import REASON_HEADER, original_of
from logmq.broker.queues.job_list import NEVER, Columns, JobList
from logmq.broker.queues.jobs import JobId, JobReport, JobState, PartitionProgress, QueueReport, WorkerReport
from logmq.broker.queues.queue import Queue
from logmq.broker.queues.served import ServedQueue
from logmq.broker.queues.state import Buried, PartitionState, Purged, Requeued, Scanned
from logmq.errors import JobFinished, UnknownJob, WrongJobState
from logmq.limits import JOBS_LISTED_SIZE_MAX
from logmq.model import TopicMetadata

_JOBS_PER_STEP = 2_000
"""Jobs that are retried or cancelled before other clients get their turn."""


async def bring_up_to_date(served: ServedQueue) -> None:
    """Do the background work that is due, so that counts are exact. Raises: UnknownTopic, Unavailable."""
    if served.queue.awaits_topic:
        return
    await served.intake.read_ahead()
    await served.dead_letters.forget_deleted()
    served.queue.advance()
    while served.queue.has_due_jobs:
        await asyncio.sleep(0)
        served.queue.topic()
        served.queue.advance()
    served.intake.tidy()
    served.dead_letters.lookup.report()


# -- reports -----------------------------------------------------------------------------------------------------------


def report(served: ServedQueue) -> QueueReport:
    """The queue as it is known now. Raises: UnknownTopic."""
    queue, topic = served.queue, None if served.queue.awaits_topic else served.queue.topic()
    indexes = range(max(queue.state.partitions, default=0) + 1 if topic is None else topic.partition_count)
    partitions = [queue.state.partitions[index] for index in indexes]
    unread = [0 if topic is None else served.intake.unread_count(topic, index) for index in indexes]
    blocked_ms = [entry[1] for jobs in partitions for entry in islice(jobs.blocked.entries(), 1)]
    oldest_ms = min([jobs.ready.lowest_value() for jobs in partitions] + blocked_ms)
    due_ms = min([jobs.delayed.lowest_value() for jobs in partitions])
    return QueueReport(
        group=queue.state.group,
        topic=queue.state.topic,
        ready=sum([due.count for jobs in partitions for due in jobs.due]) + sum(unread),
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
        problems=[*queue.problems.values(), *(() if topic is None else _held_retention(queue, topic, oldest_ms))],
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


async def list_jobs(served: ServedQueue, state: JobState, after: JobId | None, count_max: int) -> list[JobReport]:
    """The next jobs in a state, in the order of their ids. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    first, start = (0, 0) if after is None else (after.partition, after.offset + 1)
    listed: list[JobReport] = []
    for index in range(first, served.queue.topic().partition_count):
        listed += islice(_in_state(served, index, state, start if index == first else 0), count_max - len(listed))
    reports, size = [], 0
    for job in listed:
        reports.append(await _with_message(served, job))
        size += 0 if reports[-1].record is None else size_of(reports[-1].record)
        if size >= JOBS_LISTED_SIZE_MAX:
            break
    return reports


def _in_state(served: ServedQueue, index: int, state: JobState, start: int) -> Iterator[JobReport]:
    """The jobs from an offset on, without their messages."""
    queue, jobs = served.queue, served.queue.state.partitions[index]
    if state is JobState.DEAD:
        yield from merge(_failed(jobs, index, start), _buried(jobs, index, start), key=lambda job: job.id)
    elif state is JobState.RUNNING:
        now_ms, now_s = queue.context.clock.now_ms(), queue.context.clock.monotonic()
        for offset in sorted([offset for offset in jobs.running if offset >= start]):
            id, lock = JobId(index, offset), jobs.running[offset]
            worker = lock.workers.get(offset, lock.worker)
            expires_ms, error = now_ms + round((lock.expires_s - now_s) * 1000), queue.errors.get(id, "")
            yield JobReport(id, state, lock.attempts[offset], lock.started_ms, None, error, worker, expires_ms)
    else:
        lists = (jobs.delayed,) if state is JobState.DELAYED else jobs.due
        for offset, time_ms, attempts in merge(*[one.entries(start) for one in lists]):
            id = JobId(index, offset)
            yield JobReport(id, state, attempts, time_ms, error=queue.errors.get(id, "") if attempts else "")


def _failed(jobs: PartitionState, index: int, start: int) -> Iterator[JobReport]:
    for offset, failure in sorted(jobs.failed.items()):
        if offset >= start:
            yield JobReport(
                JobId(index, offset), JobState.DEAD, failure.attempts, failure.time_ms, error=failure.reason
            )


def _buried(jobs: PartitionState, index: int, start: int) -> Iterator[JobReport]:
    for offset, _, attempts in merge(*[dead.entries(start) for dead in jobs.dead.values()]):
        yield JobReport(JobId(index, offset), JobState.DEAD, attempts, None)


async def _with_message(served: ServedQueue, job: JobReport) -> JobReport:
    index, offset = job.id
    is_buried = job.state is JobState.DEAD and job.time_ms is None
    letter = await served.dead_letters.lookup.letter_of(job.id) if is_buried else None
    if letter is None:
        return replace(job, record=(await served.dead_letters.messages(index, [offset]))[offset])
    error = (dict(letter.headers).get(REASON_HEADER) or b"").decode(errors="replace")
    return replace(job, record=original_of(letter, offset), time_ms=letter.timestamp_ms, error=error)


# -- changing ----------------------------------------------------------------------------------------------------------


async def retry(served: ServedQueue, ids: list[JobId] | None, states: Collection[JobState]) -> int:
    """Make delayed and dead jobs ready; dead ones start again with their first attempt. Returns how many there were.

    Without `ids` it is all jobs in `states`. Raises: UnknownJob, JobFinished, WrongJobState, Unavailable.
    """
    await _prepare(served, ids)
    return await _change(served, ids, states, "retried", _make_ready)


def _make_ready(queue: Queue, index: int, offsets: list[int]) -> None:
    jobs, now_ms = queue.state.partitions[index], queue.context.clock.now_ms()
    dead_count, ready = jobs.dead_count, Columns()
    _revive(queue, index, offsets, now_ms)
    for offset in offsets:
        if (entry := jobs.delayed.get(offset)) is not None or offset in jobs.failed:
            ready.append(offset, now_ms, 0 if entry is None else entry[2])
    queue.log.change(Requeued(queue.state.number, index, ready.pack(), is_delayed=False))
    if jobs.dead_count < dead_count:
        queue.forget_order()  # dead jobs are in no chain


def _revive(queue: Queue, index: int, offsets: list[int], now_ms: int) -> None:
    for destination, dead in list(queue.state.partitions[index].dead.items()):
        revived = Columns()
        for entry in filter(None, map(dead.get, offsets)):
            revived.append(*entry)
        if revived.offsets:
            queue.log.change(Buried(queue.state.number, index, destination, revived.pack(), True, now_ms))


async def cancel(served: ServedQueue, ids: list[JobId] | None, states: Collection[JobState]) -> int:
    """Drop jobs that are not running. Returns how many there were. Arguments and errors: as for `retry`."""
    await _prepare(served, ids)
    count = 0
    if ids is None and JobState.READY in states and JobState.DELAYED in states:
        count = await _purge(served)
    elif ids is None and (JobState.READY in states or JobState.DELAYED in states):
        for index, partition in enumerate(served.queue.topic().partitions()):
            end = served.intake.end_of(served.queue.context.broker.records.bounds(partition))
            await served.intake.read_through(index, end - 1)
    count += await _change(served, ids, states, "cancelled", Queue.finish)
    served.queue.counters.cancelled += count
    return count


async def _purge(served: ServedQueue) -> int:
    """Drop all ready and delayed jobs without naming each, and without reading the backlog."""
    queue, intake, count = served.queue, served.intake, 0
    async with intake.lock:
        topic = queue.topic()
        for index, partition in enumerate(topic.partitions()):
            jobs, end = queue.state.partitions[index], intake.end_of(queue.context.broker.records.bounds(partition))
            count += jobs.waiting_count + intake.unread_count(topic, index)
            queue.log.change(Purged(queue.state.number, index, NEVER))
            queue.log.change(Scanned(queue.state.number, index, max(jobs.cursor, end)))
        queue.forget_order()
    return count


async def _prepare(served: ServedQueue, ids: list[JobId] | None) -> None:
    """Make sure that the queue has read the messages of these jobs."""
    await bring_up_to_date(served)
    for index, offset in dict(sorted(ids or ())).items():
        if 0 <= index < served.queue.topic().partition_count:
            await served.intake.read_through(index, offset)


async def _change(
    served: ServedQueue,
    ids: list[JobId] | None,
    states: Collection[JobState],
    action: str,
    change: Callable[[Queue, int, list[int]], None],
) -> int:
    """Apply `change` to these jobs at once, or to all in `states` step by step. Returns their number."""
    queue, count = served.queue, 0
    async with served.intake.lock, served.dead_letters.lock:
        queue.topic()
        for index, offsets in _all_in(queue, states) if ids is None else _named(queue, ids, states, action).items():
            change(queue, index, offsets)
            count += len(offsets)
            queue.wake()
            if ids is None:
                await asyncio.sleep(0)
    return count


def _all_in(queue: Queue, states: Collection[JobState]) -> Iterator[tuple[int, list[int]]]:
    """Partitions and offsets of the jobs in these states. The queue may change between two steps."""
    for index, jobs in list(queue.state.partitions.items()):
        lists: list[JobList] = []
        lists += jobs.due if JobState.READY in states else []
        lists += [jobs.delayed] if JobState.DELAYED in states else []
        lists += jobs.dead.values() if JobState.DEAD in states else []
        start = 0
        while some := list(islice(merge(*[one.entries(start) for one in lists]), _JOBS_PER_STEP)):
            yield index, [offset for offset, _, _ in some]
            start = some[-1][0] + 1
        if JobState.DEAD in states:
            yield index, sorted([offset for offset in jobs.failed if not queue.state.is_moving(index, offset)])


def _named(queue: Queue, ids: list[JobId], states: Collection[JobState], action: str) -> dict[int, list[int]]:
    """The offsets of these jobs by partition. Raises: UnknownJob, JobFinished, WrongJobState."""
    named: dict[int, list[int]] = {}
    for id in sorted(set(ids)):
        job, jobs = f"job {id} of topic {queue.state.topic}", queue.state.partitions.get(id.partition)
        if jobs is None or not jobs.has_read(id.offset):
            raise UnknownJob(f"there is no {job}")
        if (state := jobs.state_of(id.offset)) is None:
            raise JobFinished(job)
        if state not in states:
            raise WrongJobState(job, state, action)
        if queue.state.is_moving(*id):
            raise WrongJobState(job, "on its way to the dead-letter topic", action)
        named.setdefault(id.partition, []).append(id.offset)
    return named
