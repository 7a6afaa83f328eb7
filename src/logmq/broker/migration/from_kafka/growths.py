"""Finds where a topic grew in Kafka, so that its copy gets the boundaries that keep each key in order (decision 44).

Kafka does not record a growth, and timestamps do not prove one. The keys do: before a growth, a hash has placed them
by the former number of partitions. So the first keys of each partition tell the hash and the numbers, and a generation
ends where the keys stop fitting its number.
"""

from collections.abc import Collection, Sequence
from contextlib import aclosing
from typing import NamedTuple

from logmq.broker.migration.from_kafka.target import Target
from logmq.model import KeyHash, TopicMetadata, TopicPartition
from logmq.wire.partitioner import PARTITIONERS, has_placed

_SAMPLED_KEY_COUNT = 20
_SAMPLED_RECORD_COUNT = 500
"""The sample of a partition ends after so many different keys, or so many records."""
_PROOF_KEY_COUNT = 10
"""Fewer keys may fit a growth by chance."""
_UNSEEN_GROWTHS_MAX = 5
"""With enough growths, a hash explains any keys."""
_LATE_RECORD_COUNT = 1000
"""So many records after a partition's last boundary are searched for late writes."""
_HASH_RANGE = 1 << 32

type Sample = Collection[tuple[int, bytes]]
"""Keys with their partitions."""


class History(NamedTuple):
    """The hash of a topic's producers, and the numbers of partitions that the topic has had, in ascending order."""

    key_hash: KeyHash
    counts: list[int]


async def mark_growths(target: Target, topic: TopicMetadata) -> str | None:
    """Bring the boundaries of a copied topic up to date. Returns a note if the order of its keys is in doubt."""
    if topic.partition_count == 1:
        return None
    stored = [boundary.ends for boundary in topic.key_layout.boundaries]
    known_counts = {*map(len, stored), *(growth.count_before for growth in topic.growths()), topic.partition_count}
    sample = [
        (partition.index, key) for partition in topic.partitions() for key in await _first_keys(target, partition)
    ]

    history = explain(sample, known_counts)
    if history is None:
        has_grown = len(known_counts) > 1
        condition = "since it has got more partitions" if has_grown else "if it has ever got more partitions"
        return (
            f"the keys of topic {topic.name} do not show how they were placed; {condition}, handlers and reads in"
            " key order may get a key's copied events out of order"
        )
    if len(history.counts) == 1:
        return None

    if list(map(len, stored)) != history.counts[: len(stored)]:
        stored = []
    walks = [await _walk(target, one, history, stored) for one in topic.partitions()[: history.counts[-2]]]
    ends = [walk.ends(target.end(partition)) for walk, partition in zip(walks, topic.partitions(), strict=False)]
    boundaries = [
        tuple(one[generation] for one in ends[:count]) for generation, count in enumerate(history.counts[:-1])
    ]
    await target.set_boundaries(topic.name, boundaries)
    if any(walk.is_doubtful for walk in walks):
        return (
            f"topic {topic.name} has got more partitions, and some keys do not show on which side of that growth they"
            " were written, so handlers and reads in key order may get their copied events out of order"
        )
    return None


async def _first_keys(target: Target, partition: TopicPartition) -> set[bytes]:
    keys = set()
    record_count = 0
    async with aclosing(target.records(partition, 0)) as records:
        async for record in records:
            record_count += 1
            if record.key:
                keys.add(record.key)
            if len(keys) == _SAMPLED_KEY_COUNT or record_count == _SAMPLED_RECORD_COUNT:
                break
    return keys


def explain(sample: Sample, known_counts: Collection[int]) -> History | None:
    """The history with the fewest growths that has put all these keys into their partitions; None if there is none."""
    for key_hash in PARTITIONERS:
        if all(has_placed(key_hash, key, index, known_counts) for index, key in sample):
            return History(key_hash, sorted(known_counts))
    if len({key for _, key in sample}) < _PROOF_KEY_COUNT:
        return None
    histories = [history for key_hash in PARTITIONERS if (history := _with_growths(sample, known_counts, key_hash))]
    return min(histories, key=lambda history: len(history.counts), default=None)


def _with_growths(sample: Sample, known_counts: Collection[int], key_hash: KeyHash) -> History | None:
    """Add the number of partitions that explains the most keys, until all keys are explained."""
    counts = set(known_counts)
    misfits = [(index, PARTITIONERS[key_hash](key, _HASH_RANGE)) for index, key in sample]
    for _ in range(_UNSEEN_GROWTHS_MAX + 1):
        misfits = [(index, hashed) for index, hashed in misfits if all(hashed % count != index for count in counts)]
        if not misfits:
            return History(key_hash, sorted(counts))

        last_index, last_hashed = max(misfits)
        candidates = [count for count in range(last_index + 1, max(counts)) if last_hashed % count == last_index]
        if not candidates:
            return None
        counts.add(max(candidates, key=lambda count: sum(hashed % count == index for index, hashed in misfits)))
    return None


class Walk:
    """Goes through the keys of one partition, and finds where its generations end.

    Many keys fit several generations. So the walk follows each generation that the latest key may be of.
    """

    def __init__(self, history: History, index: int, known_ends: Sequence[int], seen_count: int = 0) -> None:
        """An earlier run has seen the first `seen_count` growths, so a generation before those may well be empty."""
        self._history = history
        self._index = index
        self._last = len(history.counts) - 1
        self._known_count = max(len(known_ends), seen_count)
        self._paths = {len(known_ends): tuple(known_ends)}
        """For each such generation, the earliest ends of the generations before it."""
        self._has_misfit = False
        """Whether a key was written late, or was not placed by the hash."""
        self._has_returning_key = False
        """Whether a key fits two generations, but not one between them."""

    @property
    def is_in_last_generation(self) -> bool:
        """Whether no further key can change the ends."""
        return min(self._paths) == self._last

    @property
    def is_doubtful(self) -> bool:
        """Whether the ends may put some key out of order."""
        found_ends = self._best_path()[self._known_count :]
        skips_generation = len(set(found_ends)) < len(found_ends)
        return self._has_misfit or (self._has_returning_key and skips_generation)

    def add(self, offset: int, key: bytes) -> None:
        """Take the next record that has a key."""
        hashed = PARTITIONERS[self._history.key_hash](key, _HASH_RANGE)
        possible = range(min(self._paths), self._last + 1)
        fitting = [one for one in possible if hashed % self._history.counts[one] == self._index]
        if not fitting:
            self._has_misfit = True
            return
        if fitting[-1] - fitting[0] >= len(fitting):
            self._has_returning_key = True

        paths = {}
        for generation in fitting:
            previous = max(one for one in self._paths if one <= generation)
            paths[generation] = self._paths[previous] + (offset,) * (generation - previous)
        self._paths = paths

    def ends(self, partition_end: int) -> tuple[int, ...]:
        """The end of each generation but the last. A later run may move those that are the partition's end."""
        path = self._best_path()
        return path + (partition_end,) * (self._last - len(path))

    def _best_path(self) -> tuple[int, ...]:
        """The path of the latest generation, or of the one before if that fits too: the next run then reads less."""
        path = self._paths[max(self._paths)]
        return path[:-1] if path[:-1] in self._paths.values() else path


async def _walk(target: Target, partition: TopicPartition, history: History, stored: Sequence[Sequence[int]]) -> Walk:
    """Walk through a partition from its last `stored` boundary on, so that each run reads only what is new."""
    index = partition.index
    stored_ends = [ends[index] for ends in stored if index < len(ends)]
    start = max(stored_ends, default=0)
    before_creation = [0 for count in history.counts if count <= index]
    walk = Walk(history, index, [*before_creation, *(end for end in stored_ends if end < start)], len(stored))

    late_count = 0
    async with aclosing(target.records(partition, start)) as records:
        async for record in records:
            if record.key:
                walk.add(record.offset, record.key)
            late_count += walk.is_in_last_generation
            if late_count == _LATE_RECORD_COUNT:
                break
    return walk
