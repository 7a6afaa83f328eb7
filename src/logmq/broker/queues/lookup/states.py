"""What a queue's state and the last record of a job say about that job. This module does no I/O."""

from contextlib import suppress

from msgspec.structs import replace

from logmq.broker.queues.core.job_states import job_state
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import read_conditions, read_job_headers
from logmq.records.records import BatchRecord
from logmq.wire.job_state import ENDED_STATES, missing_task, waiting_for_code
from logmq.wire.jobs import JobId, JobReport, JobState


def state_of(served: ServedQueue, id: JobId) -> JobState | None:
    """The state of a job that exists; None if it is finished. It is ready if the queue has not read it."""
    return job_state(served.queue, id)


def has_ended(served: ServedQueue, id: JobId) -> bool:
    """Whether a job has finished or failed."""
    return state_of(served, id) in ENDED_STATES


def is_finished(served: ServedQueue, id: JobId) -> bool:
    """Whether the queue has read this offset, and has nothing left to do for it."""
    jobs = served.queue.state.partitions.get(id.partition)
    return jobs is not None and jobs.has_read(id.offset) and jobs.state_of(id.offset) is None


def is_running(served: ServedQueue, id: JobId) -> bool:
    """Whether a worker holds a job with this id."""
    jobs = served.queue.state.partitions.get(id.partition)
    return jobs is not None and id.offset in jobs.running


def has_unmoved_result(served: ServedQueue, id: JobId) -> bool:
    """Whether the queue still has the result of a job with this id, which proves that the job exists and is done."""
    state = served.queue.state
    return state.result_key(id) in state.unmoved_results


def report_of(
    served: ServedQueue, id: JobId, message: BatchRecord | None = None, end: StoredEnd | None = None
) -> JobReport:
    """The report on a job now. Its last record `end` counts only if it has ended, since a failed job can be retried.

    Without its message, a job that the queue has not read is taken to be ready.
    """
    queue = served.queue
    state = state_of(served, id)
    if state is None:
        return finished_report(id, message, end, is_cancelled=id in queue.cancelled)
    if state is JobState.FAILED:
        return _with_runs(queue, _failed_report(queue, id, message, end))
    if state is JobState.RUNNING:
        return _with_runs(queue, _running_report(queue, id, message))

    partition = queue.state.partitions[id.partition]
    if id.offset < partition.cursor:  # it waits in one of the lists, unless it is in a gap
        for jobs in partition.waiting:
            entry = jobs.get(id.offset)
            if entry is not None:
                _, time_ms, attempts = entry
                return waiting_report(queue, id, state, time_ms=time_ms, attempts=attempts, message=message)
    return _unread_report(id, message, queue.context.clock.now_ms())


def finished_report(
    id: JobId, message: BatchRecord | None, end: StoredEnd | None, *, is_cancelled: bool = False
) -> JobReport:
    """The report on a finished job. `is_cancelled` says whether the queue remembers that the job was cancelled."""
    if end is not None and end.outcome == "cancelled":
        return JobReport(id, state=None, attempts=0, time_ms=None, record=message, is_cancelled=True, ended=end.record)
    if is_cancelled or end is None or end.has_next_attempt:  # its end has left no record
        return JobReport(id, state=None, attempts=0, time_ms=None, record=message, is_cancelled=is_cancelled)
    return JobReport(id, state=None, attempts=0, time_ms=None, record=message, result=end.result, ended=end.record)


def waiting_report(
    queue: Queue, id: JobId, state: JobState, time_ms: int, attempts: int, message: BatchRecord | None = None
) -> JobReport:
    """The report on a ready, delayed or gated job. `time_ms` and `attempts` are from its entry in a list of jobs."""
    is_gated = queue.state.partitions[id.partition].gated.get(id.offset) is not None
    job = JobReport(
        id,
        state,
        attempts,
        time_ms,
        message,
        error=queue.state.errors.get(id, "") if attempts else "",
        snooze_reason=_snooze_reason(queue, id),
        waits_for=queue.gate.jobs.waits_for(queue, id) if is_gated else "",
    )
    return _with_runs(queue, job)


def _with_runs(queue: Queue, job: JobReport) -> JobReport:
    """Add a job's bookmark, and the numbers of its snoozes and interruptions, to its report."""
    jobs = queue.state.partitions[job.id.partition]
    if not (jobs.returns.count or jobs.bookmarks.size):  # usually no job of the partition has any
        return job
    # A job's returns are its runs that have used no attempt.
    returns = jobs.returns.of(job.id.offset)
    bookmark = jobs.bookmarks.json_of(job.id.offset)
    return replace(job, bookmark=bookmark, snoozes=returns.snoozes, interruptions=returns.interruptions)


def _snooze_reason(queue: Queue, id: JobId) -> str:
    """The reason for which a job is snoozing, or "". For a parked job, it says which code the workers lack."""
    parking_key = queue.parking.find(id)
    if parking_key is None:
        return queue.state.snooze_reasons.get(id, "")
    # With a shape, a worker had the task but has refused the arguments. Otherwise the task itself is missing.
    if parking_key.shape:
        return queue.parking.refusals.reason_for(id, parking_key)
    return waiting_for_code(missing_task(parking_key.task))


def _running_report(queue: Queue, id: JobId, message: BatchRecord | None) -> JobReport:
    """The report on a running job, from its lock."""
    clock = queue.context.lock_clock
    lock = queue.state.partitions[id.partition].running[id.offset]
    return JobReport(
        id,
        JobState.RUNNING,
        lock.attempts[id.offset],
        lock.started_ms,
        message,
        error=queue.state.errors.get(id, ""),
        # `workers` is filled only if several workers share the lock.
        worker=lock.workers.get(id.offset, lock.worker),
        lock_expires_ms=clock.now_ms() + round((lock.expires_s - clock.monotonic()) * 1000),
        is_cancelled=id in queue.cancelled,
        progress=queue.progress.get(id, lock.token),
    )


def _failed_report(queue: Queue, id: JobId, message: BatchRecord | None, end: StoredEnd | None) -> JobReport:
    """A failed job. Once the job has a dead letter, only its record says when and why it has failed."""
    jobs = queue.state.partitions[id.partition]
    record = end.record if end is not None and end.outcome == "failed" else None
    failure = jobs.failed.get(id.offset)
    if failure is not None:
        return JobReport(
            id, JobState.FAILED, failure.attempts, failure.time_ms, message, error=failure.reason, ended=record
        )

    # The job is buried, so one of the lists of letters has it.
    entries = [letters.get(id.offset) for letters in jobs.buried.values()]
    _, _, attempts = next(filter(None, entries))
    if record is None:
        return JobReport(id, JobState.FAILED, attempts, None, message)
    return JobReport(id, JobState.FAILED, attempts, record.finished_ms, message, error=record.error or "", ended=record)


def _unread_report(id: JobId, message: BatchRecord | None, now_ms: int) -> JobReport:
    """A job in the backlog, in the state that its headers give it."""
    job = JobReport(id, JobState.READY, 0, None, message)
    if message is not None and message.headers:
        with suppress(InvalidJobHeader):
            due_ms, _, _ = read_job_headers(message.headers, message.timestamp_ms)
            if due_ms is not None and due_ms > now_ms:
                return replace(job, state=JobState.DELAYED, time_ms=due_ms)
            # The due time 0 affects only the job's expiry, which is not needed here.
            if read_conditions(message.headers, 0).after:
                return replace(job, state=JobState.DELAYED, waits_for="the queue to get to it, and then its parents")
    return job
