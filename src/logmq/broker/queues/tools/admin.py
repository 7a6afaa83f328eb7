"""What operators do with a queue: look at it, and list its jobs."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from heapq import merge
from itertools import islice
from operator import attrgetter

from msgspec.structs import replace

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.core.holds import problems_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.held_back import HeldJobs
from logmq.broker.queues.letters.dead_letters import REASON_HEADER, original_of
from logmq.broker.queues.messages.scanning import scan
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER, JobList
from logmq.broker.queues.state.partition_state import Jobs, PartitionState
from logmq.broker.queues.state.ranked_list import RankedList
from logmq.broker.queues.state.stretches import stretches_within
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import Damaged, InvalidJobHeader, OffsetOutOfRange, UnknownJob
from logmq.limits import JOBS_LISTED_SIZE_MAX, READ_SIZE
from logmq.model import Bounds, Format, TopicPartition
from logmq.records.batches import CONTROL
from logmq.records.job_headers import read_conditions, read_job_headers
from logmq.turns import in_turns
from logmq.wire.jobs import JobId, JobReport, JobState, PartitionProgress, QueueReport, WorkerReport

_LISTED_PER_STEP = 20
"""Each may take a read, and the decompression of a batch."""


async def bring_up_to_date(served: ServedQueue, *, reads_ahead: bool = True) -> None:
    """Do the background work that is due, so that counts are exact. Raises: UnknownTopic, Unavailable."""
    if served.queue.awaits_topic:
        return
    served.queue.advance()
    if reads_ahead:
        await served.intake.read_ahead()
    await served.dead_letters.forget_deleted()
    served.queue.advance()
    while served.queue.has_due_jobs:
        await asyncio.sleep(0)
        served.queue.topic()
        served.queue.advance()
    await served.queue.gate.catch_up(served.queue)
    served.queue.topic()
    served.intake.tidy()
    served.dead_letters.lookup.report()


# -- reports -----------------------------------------------------------------------------------------------------------


def report(served: ServedQueue) -> QueueReport:
    """The queue as it is known now. Raises: UnknownTopic."""
    queue = served.queue
    topic = None if served.queue.awaits_topic else served.queue.topic()
    indexes = range(max(queue.state.partitions, default=0) + 1 if topic is None else topic.partition_count)
    partitions = [queue.state.partitions[index] for index in indexes]
    unread = [0 if topic is None else served.intake.unread_count(topic, index) for index in indexes]
    held = [_held(served, index) for index in indexes]
    ready = [one for index in indexes for one in lists_of(served, index, {JobState.READY})]
    delayed = [one for index in indexes for one in lists_of(served, index, {JobState.DELAYED})]
    timed = [one for jobs in partitions for one in (jobs.ready, jobs.blocked)] + [one.ready for one in held]
    oldest_ms = min([one.lowest_value() for one in timed if one.count], default=NEVER)
    early = queue.gate.early_jobs(queue)
    timers = [jobs.delayed for jobs in partitions] + [one.delayed for one in held] + early
    due_ms = min([one.lowest_value() for one in timers])
    not_read = [count + one.ready.count + one.delayed.count for count, one in zip(unread, held, strict=True)]
    hold_problems = [] if topic is None else problems_of(queue, topic, oldest_ms)
    return QueueReport(
        group=queue.state.group,
        topic=queue.state.topic,
        ready=sum([one.count for one in ready]) + sum(unread),
        delayed=sum([one.count for one in delayed]),
        running=sum([len(jobs.running) for jobs in partitions]),
        dead=sum([jobs.dead_count for jobs in partitions]),
        oldest_ready_ms=None if oldest_ms == NEVER else oldest_ms,
        next_due_ms=None if due_ms == NEVER else due_ms,
        dead_letter_topic=served.dead_letters.topic_name(),
        partitions=[
            PartitionProgress(index, jobs.start_offset(), jobs.waiting_count + len(jobs.running) + not_read[index])
            for index, jobs in enumerate(partitions)
        ],
        workers=_workers(queue),
        counters=replace(queue.counters, running_counts=list(queue.counters.running_counts)),
        problems=[*queue.problems.values(), *queue.backpressure_problems(), *hold_problems],
        version=queue.state.version,
        paused=queue.state.is_paused,
        rate_limit=queue.settings.rate_max,
        priorities=_ready_by_priority(served, partitions),
        put_off=len(queue.state.snooze_reasons),
        tasks=served.results.counts.report(),
        waiting=sum([jobs.gated.count for jobs in partitions]) - sum([one.count for one in early]),
    )


def _ready_by_priority(served: ServedQueue, partitions: list[PartitionState]) -> dict[int, int]:
    counts = Counter[int]()
    for index, jobs in enumerate(partitions):
        counts.update(served.intake.backlog.count_by_priority(index))
        if isinstance(jobs.ready, RankedList):
            counts.update(jobs.ready.counts())
    return {priority: count for priority, count in sorted(counts.items(), reverse=True) if priority}


def _workers(queue: Queue) -> list[WorkerReport]:
    counts = dict.fromkeys([demand.request.worker for demand in queue.waiters], 0)
    since_ms: dict[str, int] = {}
    for lock in queue.state.locks():
        for name, offsets in lock.by_worker().items() if lock.workers else ((lock.worker, lock.attempts),):
            counts[name] = counts.get(name, 0) + len(offsets)
            if lock.started_ms < since_ms.get(name, NEVER):
                since_ms[name] = lock.started_ms
    return [WorkerReport(name, counts[name], since_ms.get(name)) for name in sorted(counts)]


# -- listing -----------------------------------------------------------------------------------------------------------


async def list_jobs(served: ServedQueue, state: JobState, after: JobId | None, count_max: int) -> list[JobReport]:
    """The next jobs in a state, in the order of their ids. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    first, start = (0, 0) if after is None else (after.partition, after.offset + 1)
    listed: list[JobReport] = []
    for index in range(first, served.queue.topic().partition_count):
        listed += await _page(served, index, state, start if index == first else 0, count_max - len(listed))
    reports = []
    size = 0
    async for job in in_turns(listed, _LISTED_PER_STEP):
        reports.append(await _with_message(served, job))
        size += 0 if reports[-1].record is None else size_of(reports[-1].record)
        if size >= JOBS_LISTED_SIZE_MAX:
            break
    return reports


async def _page(served: ServedQueue, index: int, state: JobState, start: int, count: int) -> list[JobReport]:
    """The first jobs of a partition from an offset on, including those of a backlog with priorities."""
    queue = served.queue
    known = list(islice(_in_state(served, index, state, start), count))
    if state is not JobState.READY or not count or not queue.state.has_priorities:
        return known
    end = known[-1].id.offset if len(known) == count else NEVER
    unread = await _peek(queue, index, Range(start, end), count)
    found = [
        JobReport(JobId(index, offset), state, 0, time_ms) for offset, time_ms, _ in islice(unread.entries(0), count)
    ]
    return sorted(known + found, key=attrgetter("id"))[:count]


async def _peek(queue: Queue, index: int, offsets: Range, count: int) -> JobList:
    """The ready jobs in the stretches of a range, until there are at least `count`. They stay unread."""
    jobs = queue.state.partitions[index]
    uncommitted = queue.settings.reads_uncommitted
    seen = HeldJobs(0)
    for stretch in stretches_within(jobs.stretches, [offsets]):
        start = stretch.start
        with suppress(Damaged, OffsetOutOfRange):  # the queue deals with these when it gets there
            while start < stretch.end:
                window = await queue.context.reader.read(
                    queue.topic(), index, start, READ_SIZE, uncommitted=uncommitted
                )
                async for found, next_offset in scan(window, Range(start, stretch.end), needs_keys=False):
                    for item in found:
                        seen.add(item, queue.context.clock.now_ms())
                    seen.drop(jobs.cancelled.offsets_in(start, next_offset))
                    if seen.ready.count >= count:
                        return seen.ready
                if window.chunk.next_offset <= start:
                    break
                start = window.chunk.next_offset
                await asyncio.sleep(0)
    return seen.ready


async def find_job(served: ServedQueue, id: JobId, wait_ms: int = 0, *, with_history: bool = False) -> JobReport:
    """One job with its result, once it is finished or dead, or `wait_ms` have passed. Raises: as `_find`, Damaged."""
    queue = served.queue
    with queue.job_waiters.waiting([id]) as ended:
        job = await _find(served, id)
        if wait_ms and job.state not in {None, JobState.DEAD}:
            await asyncio.wait([ended], timeout=wait_ms / 1000)
            job = await _find(served, id)
    if job.state is None or (job.state is JobState.DEAD and queue.settings.keeps_records):
        job = _with_end(job, await _end_of(served, job), is_cancelled=id in queue.cancelled)
    if with_history:
        job = replace(job, history=await served.results.history(id, job.record))
    queue.topic()  # a queue that was closed meanwhile has forgotten how the job has ended
    return job


async def _end_of(served: ServedQueue, job: JobReport) -> StoredEnd | None:
    """Raises: Unavailable; Damaged, unless the queue itself knows how the job has ended."""
    try:
        return await served.results.find(job.id, job.record)
    except Damaged:
        if job.state is JobState.DEAD or job.id in served.queue.cancelled:
            return None
        raise


def _with_end(job: JobReport, end: StoredEnd | None, *, is_cancelled: bool) -> JobReport:
    """A job that is finished or dead, with its result and its record."""
    record = None if end is None else end.record
    if job.state is JobState.DEAD:
        return replace(job, ended=record if record is not None and record.outcome == "failed" else None)
    if record is not None and record.outcome == "cancelled":
        return replace(job, is_cancelled=True, ended=record)
    if is_cancelled:
        return replace(job, is_cancelled=True)
    return replace(job, result=None if end is None else end.result, ended=record)


async def parents_of(served: ServedQueue, id: JobId) -> list[str]:
    """The uuids of the jobs that a job runs after. Raises: UnknownJob, UnknownTopic, Unavailable."""
    if (message := (await _find(served, id)).record) is None:
        raise UnknownJob(f"the message of job {id} of topic {served.queue.state.topic} can no longer be read")
    with suppress(InvalidJobHeader):
        return read_conditions(message.headers, 0).parents()
    return []


async def ended_jobs(served: ServedQueue, ids: list[JobId], wait_ms: int) -> list[JobId]:
    """Those of these distinct jobs that are finished or dead, once there are any or `wait_ms` have passed.

    It reads no messages, and so does not check that the jobs exist. Raises: UnknownTopic, Unavailable.
    """
    queue = served.queue
    if (ended := _ended(queue, ids)) or not wait_ms:
        return ended
    with queue.job_waiters.waiting(ids) as woken:
        await asyncio.wait([woken], timeout=wait_ms / 1000)
    if not woken.done():
        queue.topic()
        await bring_up_to_date(served)  # without a worker, nothing else may find out that a job is a duplicate
    return _ended(queue, ids)


def _ended(queue: Queue, ids: list[JobId]) -> list[JobId]:
    topic = queue.topic()
    records = queue.context.logs.records
    indexes = {id.partition for id in ids}
    starts = {index: records.bounds(TopicPartition(topic.name, index)).log_start_offset for index in indexes}

    def has_ended(id: JobId) -> bool:
        jobs = queue.state.partitions[id.partition]
        state = jobs.state_of(id.offset)
        return _is_past(jobs, id.offset, starts[id.partition]) if state is None else state is JobState.DEAD

    return list(filter(has_ended, ids))


def _is_past(jobs: PartitionState, offset: int, log_start_offset: int) -> bool:
    """Whether a job that has no state is finished, rather than unread."""
    return jobs.has_read(offset) or bool(jobs.cancelled.get(offset)) or offset < log_start_offset


async def _find(served: ServedQueue, id: JobId) -> JobReport:
    """One job in any state, or a finished one. Raises: UnknownJob, UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    queue = served.queue
    topic = served.queue.topic()
    index, offset = id
    unknown = UnknownJob(f"there is no job {id} of topic {topic.name}")
    if index >= topic.partition_count:
        raise unknown
    bounds = queue.context.logs.records.bounds(TopicPartition(topic.name, index))
    jobs = queue.state.partitions[index]
    if (unfinished := await unfinished_job(served, id)) is not None:
        return unfinished
    if offset >= bounds.high_watermark:
        raise unknown
    is_finished = _is_past(jobs, offset, bounds.log_start_offset)
    job = await _with_message(served, JobReport(id, None if is_finished else JobState.READY, 0, None))
    is_readable = offset >= bounds.log_start_offset and served.damage.around(index, offset) is None
    if job.record is None and is_readable and (topic.format is Format.PLAIN or not is_finished):
        raise unknown  # no message starts at this offset
    if job.record is not None and topic.format is Format.BATCH and await _is_hidden(queue, id, bounds):
        raise unknown
    if is_finished:
        return job
    return as_unread(job, queue.context.clock.now_ms())


async def unfinished_job(served: ServedQueue, id: JobId) -> JobReport | None:
    """A job with its message; None if it is finished, or the queue has not read it. Raises: Unavailable."""
    if (state := served.queue.state.partitions[id.partition].state_of(id.offset)) is None:
        return None
    return await _with_message(served, next(_in_state(served, id.partition, state, id.offset)))


async def _is_hidden(queue: Queue, id: JobId, bounds: Bounds) -> bool:
    """Whether a record is the marker of a transaction, or belongs to an aborted one that the group does not see."""
    uncommitted = queue.settings.reads_uncommitted or id.offset >= bounds.last_stable_offset
    try:
        window = await queue.context.reader.read(queue.topic(), id.partition, id.offset, 1, uncommitted=uncommitted)
    except OffsetOutOfRange:  # retention has deleted it since it was read, so the job is finished
        return False
    batches = [header for _, header in window.headers if not header.attributes & CONTROL]
    return not any(header.base_offset <= id.offset < header.next_offset for header in batches)


def as_unread(job: JobReport, now_ms: int) -> JobReport:
    """A job in the backlog, in the state that its headers give it."""
    if job.record is not None:
        with suppress(InvalidJobHeader):
            due_ms, _, _ = read_job_headers(job.record.headers, job.record.timestamp_ms)
            if due_ms is not None and due_ms > now_ms:
                return replace(job, state=JobState.DELAYED, time_ms=due_ms)
            if read_conditions(job.record.headers, 0).after:
                return replace(job, state=JobState.DELAYED, waits_for="the queue to get to it, and then its parents")
    return job


def _in_state(served: ServedQueue, index: int, state: JobState, start: int) -> Iterator[JobReport]:
    """The jobs from an offset on, without their messages."""
    queue = served.queue
    jobs = served.queue.state.partitions[index]
    if state is JobState.DEAD:
        yield from merge(_failed(jobs, index, start), _buried(jobs, index, start), key=lambda job: job.id)
    elif state is JobState.RUNNING:
        now_ms = queue.context.clock.now_ms()
        now_s = queue.context.clock.monotonic()
        for offset in sorted([offset for offset in jobs.running if offset >= start]):
            id = JobId(index, offset)
            lock = jobs.running[offset]
            worker = lock.workers.get(offset, lock.worker)
            expires_ms = now_ms + round((lock.expires_s - now_s) * 1000)
            error = queue.state.errors.get(id, "")
            job = JobReport(id, state, lock.attempts[offset], lock.started_ms, None, error, worker, expires_ms)
            yield replace(job, is_cancelled=id in queue.cancelled, progress=queue.progress.get(id, lock.token))
    else:
        for offset, time_ms, attempts in merge(*[one.entries(start) for one in lists_of(served, index, {state})]):
            id = JobId(index, offset)
            error = queue.state.errors.get(id, "") if attempts else ""
            snooze_reason = queue.state.snooze_reasons.get(id, "")
            waits_for = queue.gate.waits_for(queue, id) if jobs.gated.get(offset) else ""
            yield JobReport(id, state, attempts, time_ms, error=error, snooze_reason=snooze_reason, waits_for=waits_for)


def lists_of(served: ServedQueue, index: int, states: Collection[JobState]) -> list[Jobs]:
    """The lists of a partition that have the jobs in these states, including those behind an open transaction."""
    jobs = served.queue.state.partitions[index]
    held = _held(served, index)
    lists: list[Jobs] = []
    lists += [*jobs.due, held.ready] if JobState.READY in states else []
    lists += [jobs.delayed, jobs.gated, held.delayed] if JobState.DELAYED in states else []
    lists += jobs.dead.values() if JobState.DEAD in states else []
    return lists


def _held(served: ServedQueue, index: int) -> HeldJobs:
    """The jobs of a partition that are behind an open transaction."""
    return (None if served.queue.awaits_topic else served.intake.held_back.jobs(index)) or HeldJobs(0)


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
