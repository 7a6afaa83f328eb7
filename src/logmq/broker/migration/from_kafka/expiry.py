"""Finds the groups that would lose unread records as soon as a broker starts on the copy.

Kafka keeps a record beyond its retention for as long as its segment has a newer one, as after an import of old events.
The segments of the copy follow the records' times, so a broker deletes such a record at once.
"""

from contextlib import aclosing

from logmq.broker.migration.from_kafka.survey import Survey
from logmq.broker.migration.from_kafka.target import Target
from logmq.model import TopicPartition


async def expiring_backlogs(survey: Survey, target: Target) -> list[str]:
    """A line for each group and partition whose next record is older than the topic's retention."""
    return [
        f"group {group.name} has not read {partition} from offset {commit.offset} on, which is older than retention.ms"
        for group in survey.groups
        for partition, commit in group.commits.items()
        if await _has_expired(survey, target, partition, commit.offset)
    ]


async def _has_expired(survey: Survey, target: Target, partition: TopicPartition, offset: int) -> bool:
    settings = survey.settings[partition.topic].effective
    is_overtaken = offset < survey.topics[partition.topic].starts[partition.index]  # Kafka deletes faster than it reads
    if settings.retention_ms is None or not settings.may_delete or is_overtaken:
        return False
    async with aclosing(target.records(partition, offset)) as records:
        record = await anext(records, None)
    return record is not None and 0 <= record.timestamp_ms < survey.time_ms - settings.retention_ms
