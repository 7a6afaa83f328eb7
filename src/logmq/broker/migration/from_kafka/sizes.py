"""Estimates how large the copy of each topic will be, from a few short ranges of its records."""

from collections import Counter
from collections.abc import Collection

from logmq.broker.migration.from_kafka.admin import SourceTopic
from logmq.broker.migration.from_kafka.reading import Wanted, read
from logmq.broker.migration.from_kafka.source import Source
from logmq.model import TopicPartition
from logmq.records.batches import Compression

_SAMPLE_OFFSET_COUNT = 200
_SAMPLED_PARTITION_COUNT = 2
_PLACES = (1 / 6, 1 / 2, 5 / 6)
"""Where in a partition the samples lie. A compacted partition has few records at its start, and many at its end."""


def estimate_sizes(source: Source, topics: Collection[SourceTopic], compression: Compression) -> dict[str, int]:
    """Bytes by topic. Raises: as `read`."""
    sizes: Counter[str] = Counter()
    offset_counts: Counter[str] = Counter()
    for place in _PLACES:
        wanted = {partition: one for topic in topics for partition, one in _samples(topic, place).items()}
        for pieces in read(source, wanted, compression):
            for piece in pieces:
                sizes[piece.partition.topic] += len(piece.data)
                offset_counts[piece.partition.topic] += piece.next_offset - piece.first_offset
    return {topic.name: topic.offset_count * sizes[topic.name] // max(1, offset_counts[topic.name]) for topic in topics}


def _samples(topic: SourceTopic, place: float) -> dict[TopicPartition, Wanted]:
    """A range from each of the longest partitions."""
    offsets = {one: range(bounds.log_start_offset, bounds.last_stable_offset) for one, bounds in topic.partitions()}
    longest = sorted(offsets, key=lambda one: len(offsets[one]), reverse=True)[:_SAMPLED_PARTITION_COUNT]
    samples = {}
    for partition in longest:
        skipped_count = int(place * max(0, len(offsets[partition]) - _SAMPLE_OFFSET_COUNT))
        if sample := offsets[partition][skipped_count : skipped_count + _SAMPLE_OFFSET_COUNT]:
            samples[partition] = Wanted(sample.start, sample.stop)
    return samples
