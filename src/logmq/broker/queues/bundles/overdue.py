"""Finds the job that makes a topic exceed its retention or its size for long, although old messages are copied.

That is a job that the queue has not read yet, or one that could not be copied.
"""

from logmq.broker.queues.bundles.needed import first_offset_since, old_after_ms
from logmq.broker.queues.core.queue import Queue
from logmq.config.quantities import HOUR
from logmq.model import TopicPartition

_PATIENCE_MIN_MS = HOUR
"""A message is overdue once it has been old for as long as it was young, and at least for this long."""


async def overdue_hold(queue: Queue, index: int, *, is_copying: bool) -> str | None:
    """In words, which job keeps overdue messages in a partition, if any does. Raises: LogMQError.

    `is_copying` says that all read messages have been copied whose copying frees anything.
    """
    topic = queue.topic()
    settings = topic.settings
    jobs = queue.state.partitions[index]
    age_ms = old_after_ms(topic)
    overdue_ms = queue.context.clock.now_ms() - age_ms - max(age_ms, _PATIENCE_MIN_MS)
    overdue_end = await first_offset_since(queue, index, overdue_ms)

    records = queue.context.logs.records
    partition = TopicPartition(topic.name, index)
    bounds = records.bounds(partition)
    size = records.statistics(partition).size_bytes
    held_from = jobs.start_offset(jobs.copied_end)
    has_lost_letter = any(letters.first_offset() == held_from for letters in jobs.without_letters)
    if held_from >= overdue_end or bounds.log_start_offset >= overdue_end:
        return None
    if is_copying and not has_lost_letter and jobs.first_unread >= overdue_end:  # every overdue message is needed
        return None

    if settings.is_compacted:
        effect = "is not compacted"
    elif settings.retention_bytes is not None and size > settings.retention_bytes:
        effect = "exceeds retention.bytes"
    elif age_ms == settings.retention_ms:
        effect = "exceeds retention.ms"
    else:
        return None
    return f"job {index}-{held_from} keeps all later messages, so partition {index} {effect}, and has {size} bytes"
