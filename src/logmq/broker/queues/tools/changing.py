"""How operators change jobs: they run them now, send dead letters back, and cancel jobs."""

import asyncio
from collections.abc import Callable, Collection
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.core.steps import JOBS_PER_STEP
from logmq.broker.queues.intake.unstable import UnstableJobs
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.changes import Buried, FactsSet, MessagesRead, Purged, Requeued
from logmq.broker.queues.state.job_list import NEVER, Columns, pack_run
from logmq.broker.queues.tools.admin import bring_up_to_date, delayed_and_waiting
from logmq.broker.queues.tools.cancelled_members import CancelledMembers
from logmq.broker.queues.tools.chosen_jobs import ChosenJobs
from logmq.errors import JobFinished, UnknownJob, WrongJobState
from logmq.limits import JOBS_CANCELLED_WITH_RECORDS_MAX
from logmq.wire.job_state import (
    CountedState,
    tells_waiting_apart,
)
from logmq.wire.jobs import JobId, JobState

_RETRIED = "retried"
_CANCELLED = "cancelled"


class JobChoice(NamedTuple):
    """The jobs that a request is to retry or to cancel."""

    ids: list[JobId] | None
    """None for all jobs in `states`."""
    states: Collection[CountedState]
    skips_others: bool = False
    """Whether the named jobs that cannot be changed are left out. Otherwise such a job fails the whole request."""
    cancelled_members: CancelledMembers | None = None
    """For a retry, which cannot change those jobs."""

    @property
    def is_only_failed(self) -> bool:
        """Whether `failed` is the only state. No such job can be in the unread backlog."""
        return set(self.states) == {"failed"}


class _Request(NamedTuple):
    """A request to retry or to cancel jobs."""

    action: str
    """`_RETRIED` or `_CANCELLED`, as error messages say it."""
    change: Callable[[ServedQueue, int, list[int]], None]
    """Changes the jobs at some offsets of a partition."""
    choice: JobChoice


async def retry(served: ServedQueue, choice: JobChoice, *, is_fresh: bool = False) -> int:
    """Let jobs be due now; failed jobs start again with their first attempt. Returns how many there were.

    With `is_fresh`, the jobs lose their bookmarks.
    Raises: UnknownJob, JobFinished, WrongJobState, InvalidJobRequest, Unavailable.
    """
    await bring_up_to_date(served, reads_ahead=_may_be_unread(served, choice))
    change = _start_afresh if is_fresh else make_ready
    return await _change(served, _Request(_RETRIED, change, choice))


def _may_be_unread(served: ServedQueue, choice: JobChoice) -> bool:
    """Whether any of these jobs may be in the backlog. If not, a request need not wait until that has been read."""
    if choice.ids is None:
        return not choice.is_only_failed
    partitions = served.queue.state.partitions
    return not all(index in partitions and partitions[index].has_read(offset) for index, offset in choice.ids)


def _start_afresh(served: ServedQueue, index: int, offsets: list[int]) -> None:
    """Let delayed and failed jobs be due now, without their bookmarks."""
    served.queue.runs.drop_bookmarks(index, offsets)
    make_ready(served, index, offsets)


def make_ready(served: ServedQueue, index: int, offsets: list[int]) -> None:
    """Let delayed and failed jobs be due now. The caller must hold the locks of the intake and the dead letters."""
    queue = served.queue
    jobs = queue.state.partitions[index]
    now_ms = queue.context.clock.now_ms()
    ready = Columns()  # the jobs that become ready
    gated = Columns()  # the jobs that become due, but stay at the gate or return there
    for offset in offsets:
        gated_entry = jobs.gated.get(offset)
        if gated_entry is not None:
            _, due_ms, attempts = gated_entry
            if due_ms > now_ms:  # a job that is due already keeps its place behind its key
                gated.append(offset, now_ms, attempts)
        elif offset in jobs.failed:
            # A job with conditions has to pass the gate again. Both lists get it with no attempts used.
            target = gated if jobs.conditional.get(offset) else ready
            target.append(offset, now_ms)
        else:  # the job is delayed, or it is buried and revived below
            used_attempts = jobs.delayed.attempts_of(offset)
            if used_attempts is not None:
                ready.append(offset, now_ms, used_attempts)

    # These jobs have no dead letters yet, so they are not revived. This fact tells the gate that they were retried.
    failed = [offset for offset in gated.offsets if offset in jobs.failed]
    if failed:
        queue.apply(FactsSet(queue.state.number, index, {"early_retries": pack_run(failed, now_ms)}))
    queue.outcomes.restore_deadlines(index, offsets)
    _revive(queue, index, offsets, now_ms)
    queue.apply(Requeued(queue.state.number, index, ready.pack(), is_delayed=False))
    if gated.offsets:  # they are due now, but must still meet their other conditions
        queue.apply(Requeued(queue.state.number, index, gated.pack(), is_delayed=True, is_gated=True))


def _revive(queue: Queue, index: int, offsets: list[int], now_ms: int) -> None:
    """Bring those of these jobs back into their queue that are in a dead-letter topic."""
    for destination, buried in list(queue.state.partitions[index].buried.items()):
        revived = Columns.of(filter(None, map(buried.get, offsets)))
        if revived.offsets:
            queue.apply(Buried(queue.state.number, index, destination, revived.pack(), is_revived=True, time_ms=now_ms))


async def cancel(served: ServedQueue, choice: JobChoice) -> int:
    """Drop jobs; running ones when their attempts end. Returns their number. Raises: as `retry`."""
    ids = choice.ids
    # Wait for workers to give their prefetched jobs back, or those jobs would be missed.
    if "ready" in choice.states and (ids is None or choice.skips_others):
        await served.prefetch_rules.settle()
    await bring_up_to_date(served)

    count = 0
    is_everything = ids is None and {"ready", "delayed", "waiting"}.issubset(choice.states)
    if is_everything and not _records_all_cancellations(served):
        count = await _purge(served)
    # After a purge, this still cancels the jobs that are left, such as the failed jobs.
    count += await _change(served, _Request(_CANCELLED, _drop, choice))

    if choice.skips_others and ids and count < len(ids):  # an earlier step may have cancelled their parents
        # Jobs that were cancelled together with their parents count too.
        return max(count, sum([id in served.queue.cancelled for id in ids]))
    return count


def _records_all_cancellations(served: ServedQueue) -> bool:
    """Whether cancelling all ready and delayed jobs should leave a record of each, which requires reading them all.

    If not, the jobs are purged instead. That is so if the queue keeps no records, has gaps, or has too many jobs.
    """
    queue = served.queue
    if not queue.settings.keeps_records:
        return False
    if any(jobs.gaps for jobs in queue.state.partitions.values()):  # their jobs would run once the files are back
        return False
    topic = queue.topic()
    counts = [
        queue.state.partitions[index].waiting_count + served.intake.unread_count(topic, index)
        for index in range(topic.partition_count)
    ]
    return sum(counts) <= JOBS_CANCELLED_WITH_RECORDS_MAX


def _drop(served: ServedQueue, index: int, offsets: list[int]) -> None:
    """Cancel the jobs at these offsets, including any that are behind an open transaction."""
    served.queue.outcomes.cancel(index, offsets)
    served.intake.unstable.drop(index, offsets)


async def _purge(served: ServedQueue) -> int:
    """Drop all ready and delayed jobs without naming each, skip the unread backlog, and return the number of jobs."""
    queue = served.queue
    intake = served.intake
    async with intake.lock:
        count = await _drop_revived(served)
        topic = queue.topic()
        records = queue.context.logs.records
        ends = {partition.index: intake.backlog.end_of(records.bounds(partition)) for partition in topic.partitions()}
        # They are counted first, since more may arrive while `give_up_unread` searches the backlog.
        unread_counts = {index: intake.backlog.count(topic, index) for index in ends}
        await queue.trees.give_up_unread(queue, ends)  # the skipped members of trees count as cancelled
        for index, end in ends.items():
            jobs = queue.state.partitions[index]
            purged_count = jobs.waiting_count + unread_counts[index]
            count += purged_count
            queue.counters.cancelled += purged_count
            queue.apply(Purged(queue.state.number, index, NEVER))  # NEVER: whatever their offsets
            queue.apply(MessagesRead(queue.state.number, index, max(jobs.cursor, end)))  # the cursor skips the backlog
    return count


async def _drop_revived(served: ServedQueue) -> int:
    """Cancel the revived jobs that are ready or delayed, and return their number.

    A purge leaves no records, so the last record of such a job would still say that it has failed.
    """
    count = 0
    for index, jobs in list(served.queue.state.partitions.items()):
        for revived in list(jobs.revived.values()):
            start = 0
            while offsets := revived.offsets_in(start, NEVER, JOBS_PER_STEP):
                served.queue.topic()
                waiting = [one for one in offsets if jobs.state_of(one) in {JobState.READY, JobState.DELAYED}]
                _drop(served, index, waiting)
                count += len(waiting)
                start = offsets[-1] + 1
                await asyncio.sleep(0)
    return count


def _last_offsets(served: ServedQueue, request: _Request) -> dict[int, int]:
    """For each partition, the offset up to which the queue has to read its topic before it changes the jobs."""
    indexes = range(served.queue.topic().partition_count)
    last_offsets = {}
    if request.choice.ids is not None:
        partitions = served.queue.state.partitions
        for index, offset in sorted(request.choice.ids):
            if index in indexes and not partitions[index].has_read(offset):
                last_offsets[index] = offset  # they are sorted, so the highest stays
        return last_offsets

    if request.choice.is_only_failed:
        return {}
    for index in indexes:
        bounds = served.intake.backlog.bounds(index)
        if not bounds:  # the end of the partition is not known
            continue
        # Any unread message may be a ready job. For the other states, only those with due times matter.
        if "ready" in request.choice.states or served.intake.may_have_unread_delays(index, bounds.high_watermark):
            last_offsets[index] = bounds.high_watermark - 1
    return last_offsets


async def _change(served: ServedQueue, request: _Request) -> int:
    """Change the named jobs at once, or all jobs in the request's states step by step. Returns their number.

    The queue first reads the messages of those jobs. If more of them become readable meanwhile, it reads on and changes
    those jobs too.
    """
    intake = served.intake
    for index, named in groupby(sorted(request.choice.ids or []), attrgetter("partition")):
        if 0 <= index < served.queue.topic().partition_count:
            await intake.read_jobs(index, [id.offset for id in named])
    last_offsets = _last_offsets(served, request)
    is_retry = request.action == _RETRIED
    chosen = ChosenJobs(served, request.choice.states, JOBS_PER_STEP, is_retry=is_retry)

    count = 0
    while True:
        for index, offset in last_offsets.items():
            await intake.read_through(index, offset)
        if tells_waiting_apart(request.choice.states):  # until the gate has examined a job, that job seems to wait
            await served.queue.gate.catch_up(served.queue)

        async with intake.lock, served.dead_letters.lock:
            served.queue.topic()
            if request.choice.ids is None:
                count += await _change_all(served, chosen, request)
            if any(intake.can_read(index, offset) for index, offset in last_offsets.items()):
                continue  # a transaction has ended meanwhile, and the jobs behind it have yet to be read

            # A request without ids names no jobs.
            for index, offsets in _named(served, request).items():
                count += _change_some(served, request, index, offsets)
            served.queue.wake()
            return count + chosen.cancelled_with_parents_count


async def _change_all(served: ServedQueue, chosen: ChosenJobs, request: _Request) -> int:
    """Change the chosen jobs step by step, and return their number."""
    count = 0
    # The gate examines the jobs only after the last step, since a job's parent may be retried in a later one.
    with served.queue.gate.gathering(served.queue):
        async for index, offsets in chosen.steps():
            count += _change_some(served, request, index, offsets)
    return count


def _change_some(served: ServedQueue, request: _Request, index: int, offsets: list[int]) -> int:
    """Change the jobs at these ascending offsets, except those that a retry skips. Returns their number."""
    if request.choice.cancelled_members is not None:
        offsets = request.choice.cancelled_members.skip(served.queue.state, index, offsets)
    if offsets:
        request.change(served, index, offsets)
    return len(offsets)


def _named(served: ServedQueue, request: _Request) -> dict[int, list[int]]:
    """The offsets of the jobs that a request names, by partition.

    Raises: as `_may_change`; InvalidJobRequest, for the retry of a cancelled tree's member.
    """
    named = dict[int, list[int]]()
    for index, of_partition in groupby(sorted(set(request.choice.ids or [])), attrgetter("partition")):
        offsets = [id.offset for id in of_partition]
        if not _are_all_in(served, index, offsets, request.choice.states):  # which saves a lookup for each
            offsets = [offset for offset in offsets if _may_change(served, JobId(index, offset), request)]
        if request.choice.cancelled_members is not None and not request.choice.skips_others:
            request.choice.cancelled_members.refuse(served.queue.state, index, offsets)
        if offsets:
            named[index] = offsets
    return named


def _are_all_in(served: ServedQueue, index: int, offsets: list[int], states: Collection[CountedState]) -> bool:
    """Whether all these jobs are ready, or all are delayed, and that is among the `states`."""
    jobs = served.queue.state.partitions.get(index)
    if jobs is None:
        return False
    for state, job_list in ("ready", jobs.ready), ("delayed", jobs.delayed):
        # The offsets ascend, so this asks whether they are exactly the list's next jobs.
        if state in states and job_list.offsets_in(offsets[0], NEVER, len(offsets)) == offsets:
            return True
    return False


def _may_change(served: ServedQueue, id: JobId, request: _Request) -> bool:
    """Whether a job can be changed. Unless the request `skips_others`, this raises as `_check_named` if it cannot."""
    try:
        _check_named(served, id, request.choice.states, request.action)
    except UnknownJob, JobFinished, WrongJobState:
        if not request.choice.skips_others:
            raise
        return False
    return True


def _check_named(served: ServedQueue, id: JobId, states: Collection[CountedState], action: str) -> None:
    """Check that a job can be changed. Raises: UnknownJob, JobFinished, WrongJobState."""
    queue = served.queue
    job = f"job {id} of topic {queue.state.topic}"
    jobs = queue.state.partitions.get(id.partition)
    if jobs is None:
        raise UnknownJob(f"there is no {job}")
    # `cancelled` has the messages that were cancelled before they were read. Their state is None: finished.
    if jobs.has_read(id.offset) or jobs.cancelled.get(id.offset):
        state = jobs.state_of(id.offset)
    else:
        unstable = served.intake.unstable.jobs(id.partition) or UnstableJobs(position=0)
        state = _unstable_state(unstable, id.offset, job, action)
    if state is None:
        raise JobFinished(job)

    word = state.word
    if tells_waiting_apart(states) and delayed_and_waiting(served, id.partition, [id.offset]).waiting:
        word = "waiting"
    if word not in states:
        expected = f" instead of {next(iter(states))}" if len(states) == 1 else ""
        raise WrongJobState(job, f"{word}{expected}", action)
    if state is JobState.FAILED and queue.state.is_moving(*id):
        raise WrongJobState(job, "on its way to the dead-letter topic", action)


def _unstable_state(unstable: UnstableJobs, offset: int, job: str, action: str) -> JobState:
    """The state of a job that the queue has not read. Raises: UnknownJob, WrongJobState.

    `job` and `action` are the texts for the errors. A job behind an open transaction can be cancelled, but not retried.
    """
    # `undecided` has the messages of each open transaction, which are not jobs yet.
    if any(one.state_of(offset) for one in unstable.undecided.values()):
        raise WrongJobState(job, "part of an open transaction", action)
    state = unstable.state_of(offset)
    if state is None:
        raise UnknownJob(f"there is no {job}")
    if action == _RETRIED:
        raise WrongJobState(job, "behind an open transaction", action)
    return state
