"""Chooses the partitions of keys for all of LogMQ's own producers, by the topic's stored layout (decision 44).

Unless `key.hash` fixes the hash, the layout follows other producers. Those do not say how they hash, so the broker
looks at the last records of some partitions: if most lie where CRC32 places them, it uses that, if all lie where
FNV-1a places them, that, and otherwise murmur2.
Such a sample only ever decides about new keys. A key that exists stays in its partition, as a *stray*.
If no one hash explains where the keys are, the broker warns, since it is about to split them.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.keys import keys_of
from logmq.broker.generations import Generations, Place
from logmq.broker.key_layouts import lacks_setting, with_setting
from logmq.broker.producing.strays import last_offsets
from logmq.broker.topic_logs import TopicLogs
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, UnreadableBatch
from logmq.limits import KIB, PARTITIONER_TOPICS_MAX
from logmq.model import Format, KeyHash, KeyLayout, TopicMetadata, TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.wire.partitioner import AUTOMATIC_HASHES, PARTITIONERS, has_placed, homes_of

_log = logger(__name__)

_PARTITION_COUNT = 8
_RECORD_COUNT = 32
_READ_SIZE = 64 * KIB
"""A sample has up to so many records, or about so many bytes, from each of so many partitions."""

_KEY_SIZE_MAX = KIB
"""Longer keys are not sampled: murmur2 takes 0.1 ms for so many bytes."""

_UNEXPLAINED_MIN = 5
"""So many keys of a sample must be where no automatic hash puts them, before the broker warns."""

_KEPT_S = 10.0
"""How long a sample is cached. A topic that is still almost empty is sampled again each time."""

_SAMPLING_TIME_MAX_S = 2.0
"""A partition without a leader must not hold up records for the others for longer."""


@dataclass(slots=True)
class _Sample:
    """Where some keys of a topic are."""

    partition_counts: list[int]
    """The counts that the topic has had: records from before it grew say nothing against the hash that placed them."""
    time_s: float
    votes: Counter[KeyHash | None] = field(default_factory=Counter)
    """How many keys only this hash explains; under None, how many neither does."""
    fnv1a_count: int = 0
    """How many of the keys under None are where FNV-1a puts them."""
    fits_fnv1a: bool = True
    """Whether all keys are where FNV-1a puts them."""
    record_count: int = 0
    size: int = 0
    is_incomplete: bool = False
    warning: str | None = None
    """What the broker has last logged about the topic."""
    is_spent: bool = False
    """Whether the layout was compared with it. Otherwise brokers with different samples would keep changing it."""

    def add(self, key: bytes, partition: int) -> None:
        hashes = [name for name in AUTOMATIC_HASHES if has_placed(name, key, partition, self.partition_counts)]
        if len(hashes) < len(AUTOMATIC_HASHES):
            self.votes[hashes[0] if hashes else None] += 1
        if not hashes or self.fits_fnv1a:
            fits = has_placed("fnv1a", key, partition, self.partition_counts)
            self.fits_fnv1a &= fits
            self.fnv1a_count += fits and not hashes

    @property
    def shows_fnv1a(self) -> bool:
        """Whether several keys need another hash than the automatic ones, and FNV-1a explains all of those."""
        return _UNEXPLAINED_MIN <= self.votes[None] == self.fnv1a_count

    def warning_for(self, topic: TopicMetadata) -> str | None:
        """Why the topic's hash would put the keys of other producers elsewhere; None if nothing suggests that."""
        key_hash = topic.key_layout.key_hash or "murmur2"
        if self.votes[None] < _UNEXPLAINED_MIN or (self.shows_fnv1a and key_hash == "fnv1a"):
            return None
        danger = f"LogMQ places keys by {key_hash}, so a key that both write to {topic.name} loses its order"
        if self.shows_fnv1a:
            remedy = f"run: logmq topic alter {topic.name} --set key.hash=fnv1a"
            return f"another producer places keys by FNV-1a, as Go's Sarama does, but {danger}; {remedy}"
        remedy = "give both the same hash, or name the partition of each message; set key.hash to end this warning"
        return f"another producer places keys by no hash that LogMQ knows, and {danger}; {remedy}"

    @property
    def key_hash(self) -> KeyHash | None:
        """The automatic hash for new keys; None if the sample gives no reason to choose any."""
        if self.shows_fnv1a and self.fits_fnv1a:
            return "fnv1a"
        if not self.votes or self.shows_fnv1a:
            return None
        if 2 * self.votes["crc32"] > self.votes.total():
            return "crc32"
        return "murmur2"

    def is_valid_for(self, topic: TopicMetadata, now_s: float) -> bool:
        is_worth_keeping = self.record_count >= _RECORD_COUNT or self.size >= _READ_SIZE or self.is_incomplete
        has_grown = self.partition_counts[-1] != topic.partition_count
        return is_worth_keeping and not has_grown and now_s - self.time_s < _KEPT_S


class KeyPlacement:
    """Chooses the partitions of keys for one broker."""

    def __init__(self, logs: TopicLogs, key_indexes: KeyIndexes, clock: Clock) -> None:
        self._logs = logs
        self._key_indexes = key_indexes
        self._clock = clock
        self._samples: dict[int, _Sample] = {}
        """By the id of the topic, which a recreated topic does not share."""

    async def hash_of(self, topic: TopicMetadata) -> KeyHash | None:
        """The hash that places a topic's new keys; None if nothing tells."""
        if topic.key_layout.is_fixed and not topic.has_new_key_hash:
            return topic.key_layout.key_hash
        if topic.settings.key_hash != "auto":
            return topic.settings.key_hash
        return (await self._sample(topic)).key_hash or topic.key_layout.key_hash

    async def settle(self, name: str) -> TopicMetadata:
        """The topic, with a layout that keys can be placed by. Raises: as `KeyLayouts.change`."""
        layouts = self._logs.key_layouts
        topic = await layouts.resumed(name)
        while lacks_setting(topic):
            await layouts.change(topic, partial(with_setting, topic))
            topic = await layouts.resumed(name)
        if topic.partition_count == 1 or topic.key_layout.is_fixed:
            return topic

        sample = await self._sample(topic)
        if topic.key_layout.key_hash is None:
            await self._store_first_hash(topic, sample)
        elif not sample.is_spent and not sample.is_incomplete:
            sample.is_spent = True
            stays_fnv1a = topic.key_layout.key_hash == "fnv1a" and sample.fits_fnv1a  # however few keys show it
            if sample.key_hash not in {None, topic.key_layout.key_hash} and not stays_fnv1a:
                with suppress(LogMQError):  # the present hash does no harm until the next sample
                    await layouts.change(topic, lambda old, _: replace(old, key_hash=sample.key_hash, has_strays=True))

        topic = await layouts.resumed(name)
        if (warning := sample.warning_for(topic)) not in {None, sample.warning}:
            sample.warning = warning
            _log.warning("%s", warning)
        return topic

    def warning_for(self, topic: TopicMetadata) -> str | None:
        """What a producer should be told about the keys of a topic that `settle` has returned, if anything."""
        sample = self._samples.get(topic.id)
        return None if sample is None or topic.key_layout.is_fixed else sample.warning_for(topic)

    async def hold(self, name: str) -> ExitStack:
        """Wait until keys can be placed in a topic, and keep its layout from changing until the result is closed.

        Close the result once the placed records are stored.
        """
        await self.settle(name)
        return self._logs.key_layouts.hold(name)

    async def _store_first_hash(self, topic: TopicMetadata, sample: _Sample) -> None:
        """Releases before 0.8 have not stored their hash. If they used the other one, the oldest records show it."""
        key_hash = sample.key_hash or "murmur2"
        oldest = _Sample(sample.partition_counts, sample.time_s)
        if sample.record_count:
            await self._fill(oldest, topic, from_start=True)
        has_strays = oldest.key_hash not in {None, key_hash}
        if key_hash == "crc32":
            has_strays |= bool(sample.votes["murmur2"] or oldest.votes["murmur2"])

        def store(current: TopicMetadata) -> KeyLayout:
            layout = current.key_layout
            return layout if layout.key_hash else replace(layout, key_hash=key_hash, has_strays=has_strays)

        if self._logs.topics.get(topic.name).key_layout.key_hash is None:
            await self._logs.topics.revise_layout(topic.name, store)

    async def for_keys(self, topic: TopicMetadata, keys: Collection[bytes]) -> Callable[[bytes], int]:
        """A function that returns the partition for each of these keys, in a topic that `settle` has returned.

        Raises: as `KeyIndex.find`, if the topic has strays.
        """
        layout = topic.key_layout
        existing: dict[bytes, int] = {}
        if keys and layout.has_strays:
            existing = await self._existing(topic, keys)
        elif keys and topic.settings.is_compacted and not layout.is_fixed:
            sample = self._samples.get(topic.id)
            if sample is not None and sample.votes["crc32"]:  # other producers may have used both hashes
                with suppress(LogMQError, TimeoutError):  # the append reports it, if it concerns its partition
                    async with asyncio.timeout(_SAMPLING_TIME_MAX_S):
                        await self._logs.refresh_bounds(topic.partitions())
                    existing = await self._existing(topic, keys)
        return lambda key: existing[key] if key in existing else home_of(topic, key)

    async def _existing(self, topic: TopicMetadata, keys: Collection[bytes]) -> dict[bytes, int]:
        """The partitions of those keys that must stay where a hash has once put them."""
        generations = Generations(topic, self._logs.epochs)
        homes = {key: {home_of(topic, key)} async for key in in_turns(keys, 200)}
        counts = generations.partition_counts
        others = {key: homes_of(key, counts, PARTITIONERS) - homes[key] async for key in in_turns(homes, 200)}
        elsewhere = await self._last_places(topic, others)
        at_home = await self._last_places(topic, {key: homes[key] for key in elsewhere})

        existing = {}
        async for key in in_turns(elsewhere):
            places = elsewhere[key] + at_home.get(key, [])
            staying = [place for place in places if generations.is_current(place)]
            if not staying and topic.settings.is_compacted:  # so that the next value replaces the last
                present_homes = homes_of(key, [topic.partition_count], PARTITIONERS)
                staying = [place for place in places if place.partition in present_homes]
            if staying and home_of(topic, key) not in [place.partition for place in staying]:
                existing[key] = max(staying, key=partial(generations.position, key)).partition
        return existing

    async def _last_places(self, topic: TopicMetadata, possible: Mapping[bytes, set[int]]) -> dict[bytes, list[Place]]:
        """Where each key is last in its possible partitions. Keys that are in none are left out."""
        by_partition: dict[TopicPartition, list[bytes]] = defaultdict(list)
        async for key, numbers in in_turns(possible.items(), 1000):
            for number in numbers:
                by_partition[TopicPartition(topic.name, number)].append(key)
        await self._logs.refresh_bounds(list(by_partition))
        index = self._key_indexes.ensure(topic)

        places: dict[bytes, list[Place]] = defaultdict(list)
        async for partition, keys in in_turns(by_partition.items()):
            for key, offset in (await last_offsets(self._logs, index, partition, keys)).items():
                places[key].append(Place(partition.index, offset))
        return places

    async def _sample(self, topic: TopicMetadata) -> _Sample:
        now_s = self._clock.monotonic()
        before = self._samples.get(topic.id)
        if before is not None and before.is_valid_for(topic, now_s):
            return before
        sample = _Sample(Generations(topic, self._logs.epochs).partition_counts, now_s)
        if topic.partition_count == 1 or topic.format is Format.PLAIN:
            return sample
        if before is not None:
            before.time_s = now_s  # other requests go on with it meanwhile
        await self._fill(sample, topic, from_start=False)
        if not sample.votes and before is not None:  # as after partitions were emptied: the producers are the same
            sample.votes = before.votes
            sample.fnv1a_count = before.fnv1a_count
            sample.fits_fnv1a = before.fits_fnv1a
        sample.warning = None if before is None else before.warning
        self._samples.pop(topic.id, None)
        if len(self._samples) >= PARTITIONER_TOPICS_MAX:
            del self._samples[next(iter(self._samples))]
        self._samples[topic.id] = sample
        return sample

    async def _fill(self, sample: _Sample, topic: TopicMetadata, *, from_start: bool) -> None:
        try:
            async with asyncio.timeout(_SAMPLING_TIME_MAX_S):
                await self._logs.refresh_bounds(topic.partitions())
                used = [each for each in topic.partitions() if self._logs.records.bounds(each).lag(0)]
                for partition in used[:_PARTITION_COUNT]:
                    with suppress(LogMQError):
                        for key in await self._some_keys(sample, partition, from_start=from_start):
                            sample.add(key, partition.index)
        except LogMQError, TimeoutError:
            sample.is_incomplete = True

    async def _some_keys(self, sample: _Sample, partition: TopicPartition, *, from_start: bool) -> set[bytes]:
        bounds = self._logs.records.bounds(partition)
        start = max(bounds.log_start_offset, 0 if from_start else bounds.visible_end - _RECORD_COUNT)
        end = min(bounds.visible_end, start + _RECORD_COUNT)
        chunk = await read(self._logs, partition, start, _READ_SIZE)
        sample.record_count += end - start
        sample.size += len(chunk.data)
        found: set[bytes] = set()
        async for keys in keys_of(chunk.data):
            if not isinstance(keys, UnreadableBatch):
                # librdkafka places an empty key at random.
                found.update(k for at, k in keys if start <= at < end and 0 < len(k) <= _KEY_SIZE_MAX)
        return found


def home_of(topic: TopicMetadata, key: bytes) -> int:
    """The partition to which the topic's hash leads."""
    return PARTITIONERS[topic.key_layout.key_hash or "murmur2"](key, topic.partition_count)
