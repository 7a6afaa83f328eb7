"""Says whether a topic's keys have moved, and in which order their records are (decision 44). It does no I/O.

                  generation 0   | generation 1
    partition 0   a1  a2         |      a4            a4 is late: its producer has not heard of the growth
    partition 1                  |  a3      a5
                                 ^ a boundary: the topic grows, and the hash of a now leads to partition 1

Earlier generations come first. Within one, a key's *homes* come last: the partitions to which a hash leads or once led.
Nothing that is stored orders a3 and a4, so after a boundary the records in the homes are merged by their timestamps.

Releases before 0.8 stored no boundaries. Their growths are read from the log ids, and the homes then come in the order
in which the hash has led to them.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from logmq.errors import KeyInSeveralPartitions
from logmq.model import KeyHash, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.storage.epochs import Epochs
from logmq.wire.key_layouts import Span
from logmq.wire.partitioner import AUTOMATIC_HASHES, PARTITIONERS, homes_of

_NO_END = 1 << 63

type Stage = list[Span]
"""A part of a key's history. If it has several spans, their records are merged."""


class Place(NamedTuple):
    """A position in a topic."""

    partition: int
    offset: int


class _Position(NamedTuple):
    generation: int
    rank: int
    """The highest number of partitions with which the hash has led there; 0 if it never has."""
    partition: int


class Generations:
    """The generations of one topic, numbered from 0."""

    def __init__(self, topic: TopicMetadata, epochs: Epochs, sampled_hash: KeyHash | None = None) -> None:
        self.topic = topic
        self.boundaries = epochs.boundaries_of(topic)
        self.growths = topic.growths()
        """With their times, and also those without a boundary."""
        self.ends = [*[one.ends for one in self.boundaries], (_NO_END,) * topic.partition_count]
        """Where the partitions of each generation end."""
        self.hashes = [*[one.key_hash for one in self.boundaries], topic.key_layout.key_hash or sampled_hash]
        """The hash that places the keys of each generation, if it is known."""
        self.partition_counts = sorted({*[one.count_before for one in self.growths], *map(len, self.ends)})
        """The numbers of partitions that the topic has had."""

    @property
    def have_keys_moved(self) -> bool:
        """Whether the topic has grown, or `key.hash` has taken effect after its first records."""
        return bool(self.boundaries or self.growths)

    @property
    def may_split_keys(self) -> bool:
        """Whether even producers that hash keys may have put one into several partitions."""
        return self.have_keys_moved or self.topic.key_layout.has_strays or self.topic.has_new_key_hash

    @property
    def has_unmarked_growth(self) -> bool:
        """Whether the topic may have grown with records in it, and no boundary says where."""
        return any(map(self._lacks_boundary, range(len(self.ends))))

    def of(self, partition: int, offset: int) -> int:
        """The generation of a record."""
        for generation, ends in enumerate(self.ends):
            if partition < len(ends) and offset < ends[partition]:
                return generation
        return len(self.boundaries)

    def is_current(self, place: Place) -> bool:
        """Whether a record is of the latest generation."""
        return self.of(*place) == len(self.boundaries)

    def rivals(self, place: Place, lasts: Iterable[tuple[int, int]]) -> tuple[Place, ...]:
        """The last records of a key that only timestamps order against the one at `place`."""
        generation = self.of(*place)
        others = [Place(index, offset) for index, offset in lasts if index != place.partition]
        return tuple([other for other in others if generation > 0 and self.of(*other) == generation])

    def position(self, key: bytes, place: Place) -> _Position:
        """Sorts the records of a key that are in different partitions, apart from late ones."""
        generation = self.of(*place)
        return _Position(generation, self._ranks(key, generation).get(place.partition, 0), place.partition)

    def stages(self, key: bytes, start: Place | None) -> list[Stage]:
        """All of the topic in the order of a key, from the stage that has `start` on."""
        stages = [stage for generation in range(len(self.ends)) for stage in self._stages_in(key, generation)]
        if start is None:
            return stages
        for number, stage in enumerate(stages):
            if any(span.partition == start.partition and start.offset < span.end for span in stage):
                return stages[number:]
        return []

    def last_stage(self, key: bytes, lasts: Mapping[int, BatchRecord]) -> Stage:
        """The spans that may have a key's newest record, given its last one in each partition.

        Raises: KeyInSeveralPartitions.
        """
        *others, newest = sorted([self.position(key, Place(index, one.offset)) for index, one in lasts.items()])
        generation = newest.generation
        rivals = [one.partition for one in others if one.generation == generation]
        if rivals and self._merged_homes(key, generation) >= {*rivals, newest.partition}:
            return [self._span(generation, index) for index in (*rivals, newest.partition)]

        for rival in rivals:
            former_homes = homes_of(key, [count for count in self.partition_counts if count < newest.rank])
            is_dated_later = lasts[rival].timestamp_ms > lasts[newest.partition].timestamp_ms
            if rival not in former_homes or is_dated_later:
                partitions = [TopicPartition(self.topic.name, index) for index in (rival, newest.partition)]
                raise KeyInSeveralPartitions(*partitions)
        return [self._span(generation, newest.partition)]

    def _stages_in(self, key: bytes, generation: int) -> list[Stage]:
        ranks = self._ranks(key, generation)
        indexes = sorted(range(len(self.ends[generation])), key=lambda index: ranks.get(index, 0))
        spans = [span for index in indexes if (span := self._span(generation, index)).start < span.end]

        homes = self._merged_homes(key, generation)
        stages = [[span] for span in spans if span.partition not in homes]
        if merged := [span for span in spans if span.partition in homes]:
            stages.append(merged)
        return stages

    def _span(self, generation: int, index: int) -> Span:
        start = max([ends[index] for ends in self.ends[:generation] if index < len(ends)], default=0)
        return Span(index, start, self.ends[generation][index])

    def _merged_homes(self, key: bytes, generation: int) -> set[int]:
        """The partitions in which a key's records of one generation go by their timestamps."""
        if generation == 0 or self._lacks_boundary(generation):
            return set()
        former_counts = [count for count in self.partition_counts if count <= len(self.ends[generation - 1])]
        hashes = {*AUTOMATIC_HASHES, *filter(None, self.hashes)}
        return homes_of(key, former_counts, hashes) | self._ranks(key, generation).keys()

    def _ranks(self, key: bytes, generation: int) -> dict[int, int]:
        counts = [count for count in self.partition_counts if count <= len(self.ends[generation])]
        if len(counts) == 1 and generation == 0:
            return {}
        if (key_hash := self.hashes[generation]) is None:  # the lowest count with which either hash leads there
            return {index: count for count in reversed(counts) for index in homes_of(key, [count])}
        place = PARTITIONERS[key_hash]
        return {place(key, count): count for count in counts}

    def _lacks_boundary(self, generation: int) -> bool:
        """Whether the topic grew within a generation, under a release before 0.8."""
        before = len(self.ends[generation - 1]) if generation else 0
        return any(before < count < len(self.ends[generation]) for count in self.partition_counts)
