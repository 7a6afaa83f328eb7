"""Checks that the partitions in Kafka still end as their copies do.

After an unclean election or a power cut, Kafka can lose the last records of a partition, and give their offsets to
other records. So each run reads the last copied record again, and all offsets from there to the end of the copy.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from logmq.broker.migration.from_kafka.fetching import fetching, is_end, record_of
from logmq.broker.migration.from_kafka.source import Source
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord


class Tail(NamedTuple):
    """The offsets `[start, end)` of a copy. Only `start` can have a record, which is `record`."""

    start: int
    end: int
    record: BatchRecord | None
    epoch: int | None
    """The leader epoch that the record had in Kafka, if that is known."""
    is_compacted: bool

    def fits(self, message: Any) -> bool:
        """Whether Kafka's first message from `start` on shows that the record was not replaced."""
        if self.record is None:
            return is_end(message) or message.offset() >= self.end
        if is_end(message):
            return False
        if message.offset() == self.start:
            return record_of(message) == self.record and self.epoch in {None, message.leader_epoch()}
        # Records are replaced only by a new leader, so within one epoch a compaction has removed the record.
        is_same_epoch = self.epoch is not None and message.leader_epoch() == self.epoch
        return self.is_compacted and is_same_epoch and message.offset() >= self.end


def changed_tails(source: Source, tails: Mapping[TopicPartition, Tail]) -> list[TopicPartition]:
    """The partitions whose tails differ in Kafka, or may differ. Blocks. Raises: as `Fetcher.next_messages`."""
    unchecked = dict(tails)
    changed = []
    with fetching(source, {partition: tail.start for partition, tail in tails.items()}) as fetcher:
        while unchecked:
            for message in fetcher.next_messages():
                partition = TopicPartition(message.topic(), message.partition())
                if (tail := unchecked.pop(partition, None)) is None:
                    continue
                if not tail.fits(message):
                    changed.append(partition)
                elif not is_end(message) and message.offset() + 1 < tail.end:
                    unchecked[partition] = tail._replace(start=message.offset() + 1, record=None)
            fetcher.keep_only(unchecked)
    return changed
