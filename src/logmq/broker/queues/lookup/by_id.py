"""Looks up one job of a queue by its id, with its message and its result."""

from msgspec.structs import replace

from logmq.broker.queues.core.queue import Queue
from logmq.broker.queues.letters.dead_letters import original_of, reason_in
from logmq.broker.queues.lookup.ends import last_end, message_of
from logmq.broker.queues.lookup.reasons import wait_reason
from logmq.broker.queues.lookup.states import finished_report, report_of, state_of
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.storing.stored_ends import StoredEnd
from logmq.errors import Damaged, OffsetOutOfRange, UnknownJob
from logmq.model import Bounds, Format, TopicPartition
from logmq.records.batches import CONTROL, TRANSACTIONAL
from logmq.records.records import BatchRecord
from logmq.wire.job_state import ENDED_STATES
from logmq.wire.jobs import JobId, JobReport, JobState


async def find_job(served: ServedQueue, id: JobId, *, with_history: bool = False) -> JobReport:
    """Build the report on a job in any state, with its message, and its result if it has ended.

    Raises: UnknownJob, UnknownTopic, Damaged, Unavailable.
    """
    queue = served.queue
    while True:
        message, letter = await read_job(served, id)
        state = state_of(served, id)
        end = await _end_of(served, id, state, message)
        history = await served.results.history(id, message) if with_history else []

        queue.topic()  # a queue that was closed meanwhile has forgotten how the job has ended
        job = report_of(served, id, message, end)
        has_ended_meanwhile = job.state is not state and job.state in ENDED_STATES
        if not has_ended_meanwhile:  # otherwise `end` is outdated, and is read again
            job = await _with_holder(served, _with_letter(job, letter))
            return replace(job, history=history, wait_reason=wait_reason(queue, job))


async def find_done_job(served: ServedQueue, id: JobId, message: BatchRecord | None) -> JobReport:
    """The report on a finished job whose result has not been moved yet. `message` saves a read if the caller has it."""
    if message is None:
        message = await message_of(served, id)
    end = await last_end(served, id, message)
    served.queue.topic()  # a queue that was closed meanwhile has forgotten how the job has ended
    return finished_report(id, message, end, is_cancelled=id in served.queue.cancelled)


async def read_job(served: ServedQueue, id: JobId) -> tuple[BatchRecord | None, BatchRecord | None]:
    """The message of a job and its dead letter, if they can be read. Raises: UnknownJob, UnknownTopic, Unavailable."""
    queue = served.queue
    topic = queue.topic()
    index, offset = id
    if index >= topic.partition_count:
        raise _unknown(queue, id)
    if queue.state.partitions[index].state_of(offset) is not None:
        return await _message_and_letter(served, id)

    bounds = queue.context.logs.records.bounds(TopicPartition(topic.name, index))
    if offset >= bounds.high_watermark:
        raise _unknown(queue, id)
    # The queue does not hold this job, so the job is finished or unread, or the offset is not that of a job.
    is_finished = state_of(served, id) is None
    message = await message_of(served, id)
    # Whether neither retention nor damage explains a missing message.
    is_readable = offset >= bounds.log_start_offset and served.damage.around(index, offset) is None
    # In a batch topic, a finished job may have lost its message to compaction.
    if message is None and is_readable and (topic.format is Format.PLAIN or not is_finished):
        raise _unknown(queue, id)  # no message starts at this offset
    if message is not None and topic.format is Format.BATCH and await _is_hidden(queue, id, bounds):
        raise _unknown(queue, id)
    return message, None


async def with_message(served: ServedQueue, job: JobReport) -> JobReport:
    """Add its message to the report of a job that the queue holds. Raises: Unavailable."""
    message, letter = await _message_and_letter(served, job.id)
    job = _with_letter(replace(job, record=message), letter)
    return await _with_holder(served, job)


async def _with_holder(served: ServedQueue, job: JobReport) -> JobReport:
    """If a job waits for a place or for its exclusive key, name the limit or the key's holder. Raises: Unavailable."""
    if not job.waits_for:
        return job
    waits_for = await served.queue.gate.jobs.explain(served.queue, job.id)
    return replace(job, waits_for=waits_for) if waits_for else job


async def _message_and_letter(served: ServedQueue, id: JobId) -> tuple[BatchRecord | None, BatchRecord | None]:
    """Read a job's message and, if the job is in the dead-letter topic, its dead letter.

    The message of such a job is taken from its letter, which is kept for longer.
    """
    jobs = served.queue.state.partitions[id.partition]
    has_letter = any(letters.get(id.offset) for letters in jobs.buried.values())
    if has_letter:
        letter = await served.dead_letters.lookup.letter_of(id)
        if letter is not None:
            return original_of(letter, id.offset), letter
    return await message_of(served, id), None


def _with_letter(job: JobReport, letter: BatchRecord | None) -> JobReport:
    """Add the time and the reason of the failure from a failed job's letter to the job's report."""
    if letter is None or job.state is not JobState.FAILED:
        return job
    return replace(job, time_ms=letter.timestamp_ms, error=reason_in(letter))


async def _end_of(
    served: ServedQueue, id: JobId, state: JobState | None, message: BatchRecord | None
) -> StoredEnd | None:
    """The stored end of a job in this state, or None if the job has not ended or has no record.

    Raises: Unavailable; Damaged, unless the queue itself knows how the job has ended.
    """
    queue = served.queue
    if state not in ENDED_STATES:
        return None
    # Without records, there is nothing to find: a failed job has no result either.
    if state is JobState.FAILED and not queue.settings.keeps_records:
        return None
    try:
        return await last_end(served, id, message)
    except Damaged:
        if state is JobState.FAILED or id in queue.cancelled:
            return None
        raise


async def _is_hidden(queue: Queue, id: JobId, bounds: Bounds) -> bool:
    """Whether a record is the marker of a transaction, or belongs to an aborted one that the group does not see."""
    # Compaction may have removed a message that has a copy, so only its bundle can tell.
    reader = queue.context.queue_reader
    if await reader.copied_offsets(id.partition, Range(id.offset, id.offset + 1)):
        return not queue.settings.reads_uncommitted and bool(await reader.aborted_copies(id.partition, [id.offset]))

    # The message has just been read, so its batch is usually in the cache. Only transactions hide records.
    header = reader.cached_header(queue.topic(), id.partition, id.offset)
    if header is not None and not header.attributes & (TRANSACTIONAL | CONTROL):
        return False

    # The read leaves out aborted batches, unless it is uncommitted. Only such a read gets past an open transaction.
    uncommitted = queue.settings.reads_uncommitted or id.offset >= bounds.last_stable_offset
    try:
        # The size 1 asks for just one batch. A control batch has the marker of a transaction.
        window = await queue.context.reader.read(queue.topic(), id.partition, id.offset, 1, uncommitted=uncommitted)
    except OffsetOutOfRange:  # retention has deleted it since it was read, so the job is finished
        return False
    header = window.header_of(id.offset)
    return header is None or bool(header.attributes & CONTROL)


def _unknown(queue: Queue, id: JobId) -> UnknownJob:
    """The error for an id that is not that of a job in this queue."""
    return UnknownJob(f"there is no job {id} of topic {queue.state.topic}")
