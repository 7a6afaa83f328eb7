"""The state of one job, also of a job that its queue has not read yet. This module does no I/O."""

from logmq.broker.queues.core.queue import Queue
from logmq.model import TopicPartition
from logmq.wire.jobs import JobId, JobState


def job_state(queue: Queue, id: JobId) -> JobState | None:
    """The state of the job at an offset that its topic has had; None if the job is finished.

    A message that the queue has not read counts as ready, unless it was cancelled or retention has deleted it.
    """
    jobs = queue.state.partitions[id.partition]
    state = jobs.state_of(id.offset) if id.offset < jobs.cursor else None
    if state is not None:
        return state
    if jobs.has_read(id.offset) or jobs.cancelled.get(id.offset):  # finished, or cancelled before it was read
        return None
    bounds = queue.context.logs.records.bounds(TopicPartition(queue.state.topic, id.partition))
    first_kept = queue.context.queue_reader.first_kept(id.partition, bounds.log_start_offset)
    return None if id.offset < first_kept else JobState.READY
