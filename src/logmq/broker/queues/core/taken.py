"""Builds what a worker receives for a lock: the messages of the jobs, and all that it needs to know about them."""

from logmq.broker.queues.core.batches import ceiling_of
from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.messages.selection import Selection
from logmq.broker.queues.state.values import Lock
from logmq.limits import JOB_ATTEMPTS_MAX
from logmq.records.records import encode
from logmq.wire.job_records import task_in
from logmq.wire.jobs import NO_TASKS, Taken, TakeRequest, WorkerProfile, records_of


def build_taken(queue: Queue, lock: Lock, messages: Selection, request: TakeRequest, *, is_plain: bool) -> Taken:
    """Count the jobs of a lock as taken, and build the `Taken` that carries their messages to the worker.

    `is_plain` says that the topic has the plain format. The messages may get headers that the topic does not have: how
    long a refused job has waited, the keys that a worker has computed, and the places of an override.
    """
    settings = queue.settings
    offsets = messages.found
    jobs = queue.state.partitions[lock.partition]
    queue.counters.taken += len(offsets)

    # A worker may ask for only the values of the messages, which `payloads` returns if it can.
    payloads = messages.payloads() if request.wants_values else None
    if payloads is not None:  # the bare values take the place of the encoded messages
        data = b""
    elif queue.parking.refusals.is_in_use and request.profile.instance:  # only a worker with an instance refuses jobs
        data = queue.parking.refusals.with_waits(lock.partition, messages)
    else:
        data = messages.data()

    has_computed_keys = jobs.computed_headers.count and any(map(jobs.computed_headers.by_offset.get, offsets))
    if has_computed_keys:
        data = b"".join([encode([jobs.computed_headers.added_to(record)]) for record in records_of(data)])
    numbers = queue.gate.numbers
    has_overridden_places = numbers.overrides and any(numbers.has_more_places(jobs, offset) for offset in offsets)
    if has_overridden_places:
        data = b"".join([encode([numbers.shown_to_worker(jobs, record)]) for record in records_of(data)])

    # A job that keeps being snoozed or interrupted is reported as stalled, by its task, which only its message names.
    if jobs.returns.count:
        queue.runs.note_handed_out(lock.partition, messages)

    # Crashes may have used up a job's attempts, so its worker is told of them, unless the queue retries for ever.
    may_be_spent = jobs.setbacks.count and not settings.never_skips
    return Taken(
        topic=queue.state.topic,
        partition=lock.partition,
        token=lock.token,
        lock_ms=lock.duration_ms,
        offsets=offsets,
        attempts=list(map(lock.attempts.__getitem__, offsets)),
        data=data,
        is_plain=is_plain,
        attempts_max=JOB_ATTEMPTS_MAX if settings.never_skips else settings.attempts_max,
        payloads=payloads,
        result_size_max=queue.result_size_max,
        is_prefetched=lock.keeps_attempts and not lock.is_batch,
        after={} if lock.is_batch else lock.after,  # the jobs of a batch share one outcome, so none waits for another
        is_ordered=settings.is_ordered,
        bookmarks=queue.runs.bookmarks_of(lock.partition, offsets) if jobs.bookmarks.size else None,
        forgiven=jobs.forgiven_attempts(offsets) if jobs.setbacks.count else None,
        is_batch=lock.is_batch,
        batch_ceiling=_batch_ceiling(queue, request) if lock.is_batch else "",
        keeps_keyed=lock.keeps_keyed,
        crashed=jobs.crashed_jobs(offsets) if may_be_spent else None,
        upgraded_ms=queue.state.upgraded_ms or 0,
    )


def _batch_ceiling(queue: Queue, request: TakeRequest) -> str:
    """In words, which setting of the queue keeps batches below the size that the worker wants, if any."""
    count, setting = ceiling_of(queue.settings)
    wanted_count = request.batching[queue.state.topic].size
    return f"{setting} allows {count}" if count < wanted_count else ""


def may_have_single_attempts(queue: Queue, profile: WorkerProfile) -> bool:
    """Whether any job that a worker gets from a queue may have only one attempt."""
    return queue.settings.attempts_max == 1 or profile.single_attempt_tasks != NO_TASKS


def has_single_attempt(queue: Queue, profile: WorkerProfile, messages: Selection) -> bool:
    """Whether any of these jobs has only one attempt, by the group's limit or by that of its task.

    Such a job is sent only once its lock is stored. Otherwise a crash of the broker would let the job run again.
    """
    tasks = profile.single_attempt_tasks
    if queue.settings.attempts_max == 1 or tasks is None:
        return True
    return bool(tasks) and not tasks.isdisjoint(map(task_in, messages.values()))


def has_conditions(queue: Queue, taken: list[Taken]) -> bool:
    """Whether any of these jobs has passed the gate."""
    for one in taken:
        conditional = queue.state.partitions[one.partition].conditional
        if conditional.count and any(map(conditional.get, one.offsets)):
            return True
    return False
