"""The order of one key's records across partitions (decision 44).

                  generation 0   | generation 1
    partition 0   a1  a2         |  a3                a3 is from a producer that has not heard of the growth
    partition 1                  |      a4  a5
                                 ^ the topic grows, and the hash of a now leads to partition 1

Earlier generations come first. Within one, the partitions come in the order in which the hash has led to them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logmq.broker.consuming.history import KeyHistory, Place
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.records import size_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import KeyInSeveralPartitions
from logmq.model import KeyHash, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord
from logmq.runtime.turns import in_turns
from logmq.storage.epochs import Epochs
from logmq.wire.partitioner import PARTITIONERS, homes_of

_NO_END = 1 << 63


class Span(NamedTuple):
    """The offsets of one generation in one partition."""

    partition: int
    start: int
    end: int


class _Position(NamedTuple):
    generation: int
    rank: int
    """The highest number of partitions with which the hash has led there; 0 if it never has."""
    partition: int


class KeyPaths:
    """Orders the places of a key's records in one topic. It does no I/O."""

    def __init__(self, topic: TopicMetadata, epochs: Epochs, sampled_hash: KeyHash | None = None) -> None:
        boundaries = epochs.boundaries_of(topic)
        self._name = topic.name
        self._ends = [*[one.ends for one in boundaries], (_NO_END,) * topic.partition_count]
        self._hashes = [*[one.key_hash for one in boundaries], topic.key_layout.key_hash or sampled_hash]
        self.partition_counts = sorted({*topic.partition_counts(), *map(len, self._ends)})
        """Those that the topic has had."""

    @property
    def has_unmarked_growth(self) -> bool:
        """Whether the topic may have grown with records in it, and no boundary says where."""
        return any(map(self._lacks_boundary, range(len(self._ends))))

    def is_current(self, place: Place) -> bool:
        """Whether a record is of the latest generation."""
        return self._generation_of(place) == len(self._ends) - 1

    def position(self, key: bytes, place: Place) -> _Position:
        """Sorts the records of a key that are in different partitions."""
        generation = self._generation_of(place)
        return _Position(generation, self._ranks(key, generation).get(place.partition, 0), place.partition)

    def spans(self, key: bytes, start: Place | None) -> list[Span]:
        """All of the topic in the order of a key, from `start` on."""
        spans = []
        starts: dict[int, int] = {}
        for generation, ends in enumerate(self._ends):
            ranks = self._ranks(key, generation)
            for _, index in sorted([(ranks.get(index, 0), index) for index in range(len(ends))]):
                if starts.get(index, 0) < ends[index]:
                    spans.append(Span(index, starts.get(index, 0), ends[index]))
                    starts[index] = ends[index]
        if start is None:
            return spans

        for number, span in enumerate(spans):
            if span.partition == start.partition and start.offset < span.end:
                return [span._replace(start=start.offset), *spans[number + 1 :]]
        return []

    def newest(self, key: bytes, lasts: Mapping[int, BatchRecord]) -> int:
        """The partition of a key's newest record, given its last one in each. Raises: KeyInSeveralPartitions."""
        *others, newest = sorted([self.position(key, Place(index, one.offset)) for index, one in lasts.items()])
        for other in others:
            if other.generation < newest.generation:
                continue
            former_homes = homes_of(key, [count for count in self.partition_counts if count < newest.rank])
            has_moved = other.partition in former_homes
            is_dated_later = lasts[other.partition].timestamp_ms > lasts[newest.partition].timestamp_ms
            if not has_moved or (is_dated_later and self._lacks_boundary(newest.generation)):
                partitions = [TopicPartition(self._name, one.partition) for one in (other, newest)]
                raise KeyInSeveralPartitions(*partitions)
        return newest.partition

    def _generation_of(self, place: Place) -> int:
        for generation, ends in enumerate(self._ends):
            if place.partition < len(ends) and place.offset < ends[place.partition]:
                return generation
        return len(self._ends) - 1

    def _ranks(self, key: bytes, generation: int) -> dict[int, int]:
        counts = [count for count in self.partition_counts if count <= len(self._ends[generation])]
        if len(counts) == 1:
            return {}
        if (key_hash := self._hashes[generation]) is None:  # the lowest count with which either hash leads there
            return {index: count for count in reversed(counts) for index in homes_of(key, [count])}
        place = PARTITIONERS[key_hash]
        return {place(key, count): count for count in counts}

    def _lacks_boundary(self, generation: int) -> bool:
        """Whether the topic grew within a generation, under a release before 0.8."""
        before = len(self._ends[generation - 1]) if generation else 0
        return any(before < count < len(self._ends[generation]) for count in self.partition_counts)


class OrderedPage(NamedTuple):
    """Runs of a key's records with their partitions, oldest first, and where to continue; None at the end."""

    runs: list[tuple[int, list[BatchRecord]]]
    next: Place | None


class OrderedHistory:
    """The records of one key in a batch topic, or in one of its partitions."""

    def __init__(
        self,
        logs: TopicLogs,
        indexes: KeyIndexes,
        topic: str,
        key: bytes,
        partition: int | None,
        sampled_hash: KeyHash | None,
    ) -> None:
        self._logs = logs
        self._indexes = indexes
        self._name = topic
        self._key = key
        self._partition = partition
        self._sampled_hash = sampled_hash

    async def page(self, start: Place | None, count_max: int, size_max: int) -> OrderedPage:
        """As `KeyHistory.page`."""
        layouts = self._logs.key_layouts
        while True:
            topic = await layouts.resumed(self._name)
            page = await self._page(topic, start, count_max, size_max)
            if (await layouts.resumed(self._name)).layout_version == topic.layout_version:
                return page

    async def _page(self, topic: TopicMetadata, start: Place | None, count_left: int, size_left: int) -> OrderedPage:
        history = KeyHistory(self._logs, self._indexes, topic, self._key)
        if self._partition is not None or not (topic.key_layout.boundaries or topic.growths()):
            first = Place(self._partition or 0, 0)
            last = topic.partition_count - 1 if self._partition is None else self._partition
            page = await history.page(max(start or first, first), last, count_left, size_left)
            return OrderedPage(list(page.records.items()), page.next)

        runs = []
        exhausted = set()
        async for span in in_turns(KeyPaths(topic, self._logs.epochs, self._sampled_hash).spans(self._key, start)):
            if span.partition in exhausted:
                continue
            page = await history.page(Place(span.partition, span.start), span.partition, count_left, size_left)
            if page.next is None and not page.records:
                exhausted.add(span.partition)
            if records := [one for one in page.records.get(span.partition, ()) if one.offset < span.end]:
                runs.append((span.partition, records))
                count_left -= len(records)
                size_left -= sum(map(size_of, records))
            if page.next is not None and page.next.offset < span.end:
                return OrderedPage(runs, page.next)
        return OrderedPage(runs, None)
