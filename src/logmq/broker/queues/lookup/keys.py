"""Tells the exclusive key and the limit of a job from its message, for the tools."""

from logmq.broker.queues.core.queue import Queue
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import read_conditions
from logmq.records.job_keys import JobKeys, keys_of
from logmq.records.records import BatchRecord
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId


def keys_of_job(queue: Queue, id: JobId, message: BatchRecord | None) -> JobKeys:
    """The keys in a job's message, with those that a worker has computed; none if the message is missing or invalid."""
    if message is None:
        return JobKeys()
    computed = queue.state.partitions[id.partition].computed_headers.of(id.offset)
    try:
        # The due time 0 affects only the job's expiry, which is not needed here.
        return keys_of(identity_of(message).task, read_conditions((*computed, *message.headers), 0))
    except InvalidJobHeader:
        return JobKeys()
