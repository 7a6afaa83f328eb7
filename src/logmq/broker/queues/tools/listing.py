"""Lists the jobs of a queue that are in one state, in the order of their ids."""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import suppress
from heapq import merge
from itertools import islice
from operator import attrgetter

from logmq.broker.consuming.records import size_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.intake.unstable import UnstableJobs
from logmq.broker.queues.lookup.by_id import with_message
from logmq.broker.queues.lookup.states import report_of, waiting_report
from logmq.broker.queues.messages.scanning import scan
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.job_list import NEVER, Entry, JobList
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.state.zones import zones_within
from logmq.broker.queues.tools.admin import bring_up_to_date, lists_of, unstable_jobs
from logmq.errors import Damaged, OffsetOutOfRange
from logmq.limits import JOBS_LISTED_SIZE_MAX, READ_SIZE
from logmq.runtime.turns import in_turns
from logmq.wire.job_state import (
    HELD_AS,
    CountedState,
)
from logmq.wire.jobs import JobId, JobReport, JobState

_LISTED_PER_STEP = 20
"""Each may take a read, and the decompression of a batch."""


async def list_jobs(served: ServedQueue, state: CountedState, after: JobId | None, count_max: int) -> list[JobReport]:
    """The next jobs in a state, in the order of their ids. Raises: UnknownTopic, Unavailable."""
    await bring_up_to_date(served)
    first = JobId(0, 0) if after is None else JobId(after.partition, after.offset + 1)
    listed: list[JobReport] = []
    for index in range(first.partition, served.queue.topic().partition_count):
        offset = first.offset if index == first.partition else 0
        count = count_max - len(listed)
        if state == "waiting":
            listed += await _waiting_page(served.queue, JobId(index, offset), count)
        elif state == "delayed":
            listed += _delayed_page(served, JobId(index, offset), count)
        else:
            listed += await _page(served, index, HELD_AS[state], offset, count)

    reports = []
    messages_size = 0
    async for job in in_turns(listed, _LISTED_PER_STEP):
        report = await with_message(served, job)
        reports.append(report)
        if report.record is not None:
            messages_size += size_of(report.record)
        if messages_size >= JOBS_LISTED_SIZE_MAX:
            break
    return reports


async def _page(served: ServedQueue, index: int, state: JobState, start: int, count: int) -> list[JobReport]:
    """Up to `count` ready, running or failed jobs of a partition, from the offset `start` on.

    A queue with priorities reads its backlog out of order, so its unread ready jobs are listed too.
    """
    queue = served.queue
    known = list(islice(_in_state(served, index, state, start), count))
    if state is not JobState.READY or not count or not queue.state.has_priorities:
        return known
    # If the page is full already, only unread jobs before its last job can get into it.
    end = known[-1].id.offset if len(known) == count else NEVER
    unread = await _peek(queue, index, Range(start, end), count)
    entries = islice(unread.entries(0), count)
    found = [JobReport(JobId(index, offset), state, attempts=0, time_ms=time_ms) for offset, time_ms, _ in entries]
    return sorted(known + found, key=attrgetter("id"))[:count]


async def _waiting_page(queue: Queue, start: JobId, count: int) -> list[JobReport]:
    """The first jobs of a partition from `start` on that wait for a key, a place or a parent."""
    entries = await queue.gate.jobs.waiting(queue, start, count)
    queue.topic()  # a queue that was closed meanwhile has forgotten its jobs
    return _reports_of(queue, start.partition, entries)


def _delayed_page(served: ServedQueue, start: JobId, count: int) -> list[JobReport]:
    """The first jobs of a partition from `start` on that wait only for their due times."""
    queue = served.queue
    index = start.partition
    entries = merge(
        queue.gate.jobs.delayed(queue, start, count),
        queue.state.partitions[index].delayed.entries(start.offset),
        unstable_jobs(served, index).delayed.entries(start.offset),
    )
    return _reports_of(queue, index, islice(entries, count))


def _reports_of(queue: Queue, index: int, entries: Iterable[Entry]) -> list[JobReport]:
    """The reports of delayed or waiting jobs, without their messages."""
    return [
        waiting_report(queue, JobId(index, offset), JobState.DELAYED, due_ms, attempts)
        for offset, due_ms, attempts in entries
    ]


async def _peek(queue: Queue, index: int, offsets: Range, count: int) -> JobList:
    """Read the zones in a range until at least `count` ready jobs are found, without entering those in the queue."""
    jobs = queue.state.partitions[index]
    uncommitted = queue.settings.reads_uncommitted
    # This only serves to tell the ready messages from the delayed ones. No transaction is involved.
    seen = UnstableJobs(position=0)
    for zone in zones_within(jobs.zones, [offsets]):
        start = zone.start
        with suppress(Damaged, OffsetOutOfRange):  # the queue deals with these when it gets there
            while start < zone.end:
                window = await queue.context.reader.read(
                    queue.topic(), index, start, READ_SIZE, uncommitted=uncommitted
                )
                async for found, next_offset in scan(window, Range(start, zone.end), needs_keys=False):
                    for item in found:
                        seen.add(item, queue.context.clock.now_ms())
                    seen.drop(jobs.cancelled.offsets_in(start, next_offset))  # cancelled before they were read
                    if seen.ready.count >= count:
                        return seen.ready
                if window.chunk.next_offset <= start:  # nothing more can be read
                    break
                start = window.chunk.next_offset
                await asyncio.sleep(0)
    return seen.ready


def _in_state(served: ServedQueue, index: int, state: JobState, start: int) -> Iterator[JobReport]:
    """Yield the reports of a partition's ready, running or failed jobs from an offset on, without their messages."""
    jobs = served.queue.state.partitions[index]
    entries = merge(*[one.entries(start) for one in lists_of(served, index, {state})])
    if state is JobState.READY:
        for offset, time_ms, attempts in entries:
            yield waiting_report(served.queue, JobId(index, offset), state, time_ms, attempts)
        return

    # No list has the running jobs, or the failed jobs that have no dead letter yet.
    unlisted = jobs.running if state is JobState.RUNNING else jobs.failed
    unlisted_offsets = sorted([offset for offset in unlisted if offset >= start])
    listed_offsets = (offset for offset, _, _ in entries)
    for offset in merge(unlisted_offsets, listed_offsets):
        yield report_of(served, JobId(index, offset))
