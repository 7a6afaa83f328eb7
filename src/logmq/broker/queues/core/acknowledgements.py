"""Applies a worker's acknowledgement to a queue, or says why the worker no longer holds the job.

Each lock has a *token*, which the worker sends back. The queue remembers recent *endings*: how the attempts with a
token have ended without success. A *follower* is a job that its worker holds behind another job with the same key.
A worker *refuses* a job that its code cannot run. A job *snoozes* if it is returned with a delay, and uses no attempt.
A *bookmark* is what a running job saves in order to resume there. An *outbox* is a table of jobs in an application's
database, which reach the broker later.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from logmq.broker.queues.core.computed_keys import send_to_gate
from logmq.broker.queues.core.locks import TOKEN_MIN
from logmq.broker.queues.core.outcomes import shortened
from logmq.broker.queues.core.pausing import pause_keys
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.state.job_list import NEVER
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.values import JobEnd, Lock
from logmq.errors import (
    InvalidJobRequest,
    JobFinished,
    JobFinishedElsewhere,
    LockLost,
    LogMQError,
    UnknownJob,
    WrongJobState,
)
from logmq.model import TopicPartition
from logmq.wire.job_refusals import refusal_in
from logmq.wire.jobs import Ack, JobId, JobState, Outcome, Run, RunReport
from logmq.wire.trees import ALL_OUTBOXES


def acknowledge(
    queue: Queue, worker: str, ack: Ack, results: Mapping[int, bytes] | None = None, *, has_left: bool = False
) -> None:
    """Check that a worker holds the jobs of an acknowledgement, and apply its outcome to the queue.

    The changes are in force at once, but the caller has to wait until they are stored. A repeated RETRY, REJECT or
    RETURN does nothing. If one DONE stands for several acknowledgements with results, `results` has those, by offset.
    With `has_left`, the broker speaks for a worker that is gone, and that may still be running the jobs.

    Raises: UnknownJob, LockLost, JobFinished, InvalidJobRequest; WrongJobState, for PROGRESS or a resumable SAVE of a
    cancelled job; Throttled, for DONE, REJECT or SAVE.
    """
    if ack.outcome in _REPORTS:  # PROGRESS or SAVE
        _REPORTS[ack.outcome](queue, worker, ack)
        return
    if ack.token and queue.state.endings and _is_repeated(queue, ack):
        return

    held = _held(queue, worker, ack)
    # The broker may have lost data, as in a restore. That matters to a run that has saved a bookmark (`builds_on`),
    # and to a run from before the loss that may have added members to a tree.
    if ack.builds_on or (queue.runs.tokens_before_loss and _finishes_members(queue, ack)):
        _check_nothing_lost(queue, ack, held)
    if ack.outcome is Outcome.EXTEND and not queue.settings.may_renew:
        raise InvalidJobRequest("this group does not let workers extend locks (share.renew.acknowledge.enable)")
    if ack.json is not None and ack.outcome is Outcome.DONE:
        results = {ack.offsets[0]: ack.json}  # an acknowledgement with `json` names only one job
    if results:
        queue.capacity.check_room_for(results.values())

    if ack.outboxes or has_left:
        # A worker that has left cannot say to which outboxes its jobs have written.
        queue.outcomes.note_outboxes(ack.partition, ack.offsets, ack.outboxes or [ALL_OUTBOXES])
    if queue.followers.is_in_use:
        queue.followers.check_turn(ack)  # a follower cannot end before the job that it follows
        if ack.outcome not in {Outcome.DONE, Outcome.EXTEND}:
            # A listener recalls the followers of jobs that wait again, but not of jobs that fail or were cancelled.
            queue.followers.recall(ack.partition, ack.offsets)
    _apply(queue, ack, held, results, has_left=has_left)


def _apply(
    queue: Queue, ack: Ack, held: dict[Lock, list[int]], results: Mapping[int, bytes] | None, *, has_left: bool
) -> None:
    """Apply an acknowledgement's outcome to the jobs of each lock, and wake workers for any jobs that can start."""
    outcomes = queue.outcomes
    for lock, offsets in held.items():
        if ack.ran_ms:
            _note_start_times(lock, ack, queue.context.clock.now_ms())
        # While batches keep failing, a single job counts too: its success shows that the handler works again.
        if lock.is_batch or queue.batches.failures.failed_count:
            _note_batch_result(queue, lock, offsets, ack)

        if ack.outcome is Outcome.DONE:
            outcomes.done(lock, offsets, results)
        elif ack.outcome is Outcome.RETRY:
            _note_if_refused(queue, ack)
            if has_left:  # the job may have killed its worker
                queue.runs.count_crash(lock, offsets)
            else:
                queue.runs.note_survived(lock, offsets)
            now_ms = queue.context.clock.now_ms()
            reason = ack.reason or "released by the worker"
            has_stopped = not has_left  # a worker that has left may still be running the jobs
            outcomes.retry(
                lock,
                offsets,
                reason,
                delay_ms=ack.duration_ms,
                failed_ms=now_ms,
                has_stopped=has_stopped,
                has_long_backoff=ack.has_long_backoff,
            )
            # Without a token, the broker may be speaking for a worker that has left. The lock then counts as lost.
            outcomes.note_ending(lock, offsets, ack.outcome if ack.token else None)
        elif ack.outcome is Outcome.REJECT:
            if not ack.is_unstarted:  # a queue that never skips a job will run it again
                queue.runs.note_survived(lock, offsets)
            reject = outcomes.reject_unstarted if ack.is_unstarted else outcomes.reject
            reject(lock, offsets, ack.reason or "rejected by the worker")
            outcomes.note_ending(lock, offsets, ack.outcome)
        elif ack.outcome is Outcome.EXTEND:
            queue.locks.extend(lock, offsets, ack.duration_ms or lock.duration_ms)
            if ack.reason:  # an EXTEND with a reason says that the attempt has failed, but its thread still runs
                queue.runs.note_stuck(JobId(lock.partition, offsets[0]), lock.token)
        else:  # RETURN
            _return(queue, lock, offsets, ack)
            outcomes.note_ending(lock, offsets, ack.outcome if ack.token else None)
    queue.wake()


def _return(queue: Queue, lock: Lock, offsets: list[int], ack: Ack) -> None:
    """Take jobs back from their worker without using their attempts. Raises: InvalidJobRequest.

    A worker returns a job to send it to the gate with computed keys, to refuse it, to split its failed batch, to snooze
    it, or because the worker is stopping.
    """
    if ack.keys is not None:  # the exclusive key and the limit that the worker has computed
        send_to_gate(queue, lock, offsets, ack.keys)
        return

    if ack.key_pause_ms:  # first, since a cancelled job ends below, and then has no key
        pause_keys(queue, lock.partition, offsets, ack.key_pause_ms)
    is_refused = _note_if_refused(queue, ack)
    if ack.splits_batch:
        _split(queue, lock, offsets, ack)
    if ack.is_snooze or ack.is_interrupted:
        queue.runs.count_return(lock, offsets, ack)  # many returns without progress show a stalled job
        if not is_refused:  # the jobs have run without killing their worker
            queue.runs.note_survived(lock, offsets)
    queue.outcomes.give_back(lock, offsets, delay_ms=ack.duration_ms, reason=ack.reason, is_refused=is_refused)


def _note_batch_result(queue: Queue, lock: Lock, offsets: list[int], ack: Ack) -> None:
    """Note whether a call of a handler that takes batches has worked. The queue pauses if many fail in a row."""
    if ack.is_rejected_batch:  # the handler has rejected a job, which is no sign of an outage
        return
    failures = queue.batches.failures
    if ack.outcome is Outcome.DONE:
        failures.note_succeeded(lock.partition, offsets)
    elif ack.outcome is Outcome.REJECT and not ack.is_out_of_attempts:
        failures.resume()  # end the pauses: the job is to blame, and many bad jobs would otherwise take days
    elif lock.is_batch and (ack.splits_batch or ack.outcome in {Outcome.RETRY, Outcome.REJECT}):
        failures.note_failed(lock)


def _split(queue: Queue, lock: Lock, offsets: list[int], ack: Ack) -> None:
    """Halve a failed batch for its next delivery, and count and record the failure."""
    queue.batches.failures.halve(lock.partition, offsets)
    queue.counters.failed_batches += 1
    # One record, that of the batch's first job, stands for the whole batch.
    queue.records.note_failed_batch(lock, offsets[0], shortened(ack.reason, job_count=1))


def _note_if_refused(queue: Queue, ack: Ack) -> bool:
    """If an acknowledgement is a refusal, note it so that such jobs are parked. Returns whether it is one.

    Otherwise, if the job has failed or has snoozed itself, this worker was able to run the job. Earlier refusals of
    that job are then forgotten.
    """
    if ack.json and ack.duration_ms:  # a refusal is the `json` of a snooze, and names only one job
        refusal = refusal_in(ack.json)
        if refusal:
            queue.parking.refusals.add(JobId(ack.partition, ack.offsets[0]), refusal, ack.duration_ms, ack.reason)
            return True

    # A delay without a reason is a snooze that the job itself has asked for.
    has_run = ack.outcome is Outcome.RETRY or (ack.duration_ms and not ack.reason)
    if has_run and queue.parking.refusals.is_in_use:
        queue.parking.refusals.forget(ack.partition, ack.offsets)
    return False


def _note_start_times(lock: Lock, ack: Ack, now_ms: int) -> None:
    """Work out from the reported running times when the jobs of a lock started, if they had to wait for a slot.

    No start is put before the time of the lock, whatever the worker says.
    """
    durations_ms = zip(ack.offsets, ack.ran_ms, strict=False)
    lock.late_starts_ms = {offset: max(lock.started_ms, now_ms - max(0, ran_ms)) for offset, ran_ms in durations_ms}


def release_worker(
    queue: Queue, worker: str, outcome: Outcome, partitions: Collection[TopicPartition] | None, token_max: int = NEVER
) -> None:
    """End the locks of a worker that has left, with RETRY or RETURN.

    With None for `partitions`, all partitions are meant. Locks with tokens above `token_max` are newer, and stay.
    """
    topic = queue.state.topic
    reason = f"worker {worker} left without finishing it"
    for lock in queue.state.locks():
        offsets = lock.by_worker().get(worker)
        is_wanted = partitions is None or (topic, lock.partition) in partitions
        if offsets and is_wanted and lock.token <= token_max:
            acknowledge(queue, worker, Ack(topic, lock.partition, offsets, outcome, reason=reason), has_left=True)


def note_runs(queue: Queue, report: RunReport) -> None:
    """Store the records of the runs that a worker reports after it has acknowledged their jobs.

    Runs that do not belong to finished jobs of this queue are ignored.
    """
    shift_ms = queue.context.clock.now_ms() - report.now_ms  # from the worker's clock to the broker's
    ends = []
    for run in report.runs:
        if _was_acknowledged(queue, run):
            # Whatever the worker says, a run starts before it finishes, and finishes before it is reported.
            finished_ms = min(run.finished_ms, report.now_ms)
            started_ms = min(run.started_ms, finished_ms)
            end = JobEnd(
                partition=run.receipt.partition,
                offsets=[run.receipt.offset],
                outcome=run.outcome,
                attempts=run.attempt,
                started_ms=max(0, started_ms + shift_ms),
                worker=report.worker,
                error=shortened(run.error, job_count=1),
                reported_finish_ms=max(0, finished_ms + shift_ms),
                release=report.release,
            )
            ends.append(end)
    queue.records.note_runs(ends)


def _was_acknowledged(queue: Queue, run: Run) -> bool:
    """Whether a reported run belongs to a job that this queue has handed out, and that is finished but not cancelled.

    After a loss of data, the run's id may be that of another job. The queue then does not know the run's token.
    """
    partition, offset, token = run.receipt
    jobs = queue.state.partitions.get(partition)
    if run.topic != queue.state.topic or jobs is None or not queue.state.has_had_token(token):
        return False
    is_finished = offset >= 0 and jobs.has_read(offset) and jobs.state_of(offset) is None
    return is_finished and JobId(partition, offset) not in queue.cancelled


def _check_not_cancelled(queue: Queue, ack: Ack) -> None:
    """Raise WrongJobState if any job of an acknowledgement has been cancelled."""
    for offset in ack.offsets:
        id = JobId(ack.partition, offset)
        if id in queue.cancelled:
            raise WrongJobState(f"job {id} of topic {queue.state.topic}", "cancelled", "continued")


def _finishes_members(queue: Queue, ack: Ack) -> bool:
    """Whether an acknowledgement finishes a member of a tree. It then relies on the members that this job added."""
    members = queue.state.partitions[ack.partition].members
    return ack.outcome is Outcome.DONE and any(map(members.get, ack.offsets))


def _check_nothing_lost(queue: Queue, ack: Ack, held: dict[Lock, list[int]]) -> None:
    """Check that the broker still has the bookmarks and the output on which a run relies. Raises: LockLost.

    If any of that may be lost, the job goes back to the queue without using an attempt, and resumes at its stored
    bookmark.
    """
    for lock, offsets in held.items():
        if queue.runs.may_have_lost_work(lock, ack):
            # The run counts as interrupted, and may have written to any outbox.
            queue.outcomes.note_outboxes(lock.partition, offsets, [ALL_OUTBOXES])
            queue.runs.count_return(lock, offsets, replace(ack, is_interrupted=True))
            queue.outcomes.give_back(lock, offsets)
            queue.outcomes.note_ending(lock, offsets, None)  # None: the worker has lost the lock
            queue.wake()
            job = f"job {JobId(ack.partition, offsets[0])} of topic {queue.state.topic}"
            raise LockLost(
                job, "the broker may have lost data of this run, so the job resumes at its stored bookmark, if any"
            )


def _note_progress(queue: Queue, worker: str, ack: Ack) -> None:
    """Keep the progress that a worker reports for a job that it holds. Raises: as `acknowledge`."""
    _check_not_cancelled(queue, ack)
    for lock, offsets in _held(queue, worker, ack).items():
        if ack.json is not None:  # it then names only one job
            queue.progress.set(JobId(lock.partition, offsets[0]), lock.token, ack.json)


def _save_bookmark(queue: Queue, worker: str, ack: Ack) -> None:
    """Save the bookmark that a worker sends for a job that it holds. Raises: as `acknowledge`."""
    try:
        held = _held(queue, worker, ack)
    except JobFinished, UnknownJob:  # for the run, these mean the same as a lost lock
        job = f"job {JobId(ack.partition, ack.offsets[0])} of topic {queue.state.topic}"
        raise LockLost(job, "its bookmark was not saved") from None
    if ack.is_resumable:
        _check_not_cancelled(queue, ack)
    _check_nothing_lost(queue, ack, held)
    for lock in held:
        queue.runs.save(lock, ack)


_REPORTS = {Outcome.PROGRESS: _note_progress, Outcome.SAVE: _save_bookmark}
"""The handlers for what a running job can report without changing its lock."""


def _is_repeated(queue: Queue, ack: Ack) -> bool:
    """Whether the same RETRY, REJECT or RETURN has been applied before."""
    endings = (queue.state.endings.get((ack.token, offset)) for offset in ack.offsets)
    return all(ending is not None and ending.outcome is ack.outcome for ending in endings)


def _held(queue: Queue, worker: str, ack: Ack) -> dict[Lock, list[int]]:
    """Check that the worker holds every job of an acknowledgement, and return their offsets grouped by lock.

    The lock is identified by the acknowledgement's token, or without a token by the worker's name. Raises: as
    `acknowledge`.
    """
    jobs = queue.state.partitions.get(ack.partition) or PartitionState()  # an unknown partition has no jobs
    held: dict[Lock, list[int]] = {}
    unchecked = set(ack.offsets)
    for offset in sorted(unchecked):
        if offset not in unchecked:  # it was checked together with an earlier job of the same lock
            continue

        # The keys of `lock.attempts` are the offsets of its jobs. Only a lock of several workers has `workers`.
        lock = jobs.running.get(offset)
        if lock is not None and ack.token and lock.token == ack.token:
            held[lock] = sorted(lock.attempts.keys() & unchecked)
        elif lock is not None and not ack.token and lock.workers.get(offset, lock.worker) == worker:
            held[lock] = sorted(unchecked.intersection(lock.by_worker()[worker]))
        else:
            raise _not_held_error(queue, jobs, JobId(ack.partition, offset), ack.token)

        unchecked.difference_update(held[lock])
        if not unchecked:
            break
    return held


def _not_held_error(queue: Queue, jobs: PartitionState, id: JobId, token: int) -> LogMQError:
    """The error that tells a worker why it does not hold a job, according to what has become of the job."""
    # The token is in the range that brokers give out, but this queue does not know it, as after a loss of data.
    if token >= TOKEN_MIN and not queue.state.has_had_token(token):
        return unknown_attempt(queue.state.topic, id)
    job = f"job {id} of topic {queue.state.topic}"
    state = jobs.state_of(id.offset)
    if state is JobState.RUNNING:
        return LockLost(job, "the job has been handed out again since")
    if state is JobState.FAILED:
        return LockLost(job, "the job has failed for good")

    used_attempts = jobs.waiting_attempts(id.offset)  # None unless the job is to run again
    ending = queue.state.endings.get((token, id.offset))
    has_lost_lock = ending is not None and ending.outcome is None  # as opposed to having given the job back
    # A waiting job that has used no attempt and lost no lock counts as not handed out.
    if used_attempts is not None and (used_attempts or has_lost_lock):
        return LockLost(job, "the job is waiting for its next attempt")
    if used_attempts is None and jobs.has_read(id.offset):  # the job is finished
        if ending is not None:  # this attempt has ended without success, so something else has finished the job
            return JobFinishedElsewhere(job)
        return JobFinished(job)
    return UnknownJob(f"{job} has not been handed out to a worker of group {queue.state.group}")


def unknown_attempt(topic: str, id: JobId) -> LockLost:
    """The error for a receipt that a broker may have given out, but of which this broker has no record."""
    causes = "it has crashed just after handing the job out or has been restored, or the group or topic is wrong"
    consequence = f"the broker has no record of this attempt: {causes}"
    return LockLost(f"job {id} of topic {topic}", consequence)
