"""Where the newest record of each key is, so that a lookup reads one batch; and where the ones before it are.

A compacted topic gets an index with its first lookup. Any topic gets one with links (key_links.py) when a key's history
is read, or an append has a condition on a key.

An index is only a cache in memory. It is built from what any reader sees, so it works on both engines and on every
broker of a cluster, and knows nothing of aborted transactions. Each lookup first adds the records that are new.
Compaction and retention never move a record; they only remove it, which the lookup notices when it reads there.

    partition    |------------- indexed -------------|--- scanned ---|
                       |- unreadable: scanned -|      (memory is full)
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.key_links import KeyLinks
from logmq.broker.consuming.keys import Keys, keys_nowait, keys_of
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, UnreadableBatch
from logmq.limits import KEY_INDEXES_SIZE_MAX, KIB, MIB, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.compaction.latest_keys import LatestKeys

_ROUNDS_MAX = 3
"""While records are read, compaction may remove one in favour of a record that has just arrived. So an update goes on
with what arrived meanwhile, but not for as long as producers keep sending."""

_IDLE_S = 60.0
"""An index that was not used for so long gives way if memory is needed."""

_REBUILD_S = 600.0
"""An index keeps the keys that compaction has removed. While memory is full, it is built again so often."""

_PRUNE_COUNT_MIN = 10_000
"""An index with fewer keys is not searched for expired ones."""

_MEASURED_COUNT = 500
"""Keys that are added between two looks at the memory in use."""

_COLD_SCAN_SIZE = 8 * MIB

_NOWAIT_SIZE = 16 * KIB
"""What `update_nowait` reads. If that is not enough, `update` may read it again."""

_FAR_BEHIND = 100_000
"""Indexing so many records takes about half a second."""


class KeyIndex:
    """The last offset of each key in each partition of one topic."""

    def __init__(self, logs: TopicLogs, indexes: KeyIndexes, now_s: float, *, has_links: bool) -> None:
        self._logs = logs
        self._indexes = indexes
        self._offsets = LatestKeys(0)
        self._ends: dict[int, int] = {}
        """For each partition, the offset up to which its records were added."""
        self._starts: dict[int, int] = {}
        """For each partition, its start at the last update."""
        self._pruned_offset = 0
        self._pruned_count = 0
        """The number of keys after those before `_pruned_offset` were removed."""
        self._unreadable: dict[int, range] = {}
        """For each partition, the offsets from the first to the last one that could not be read."""
        self._updating: dict[int, asyncio.Event] = {}
        """For each partition whose records are being added, what is set when that ends."""
        self._links: dict[int, KeyLinks] = {}
        self.has_links = has_links
        self.scanning = asyncio.Lock()
        """Held by a reader that scans because this is far behind. Several at once would keep it from catching up."""
        self.created_s = now_s
        self.used_s = now_s
        self.is_full = False
        """Whether records had to be left out for lack of memory."""

    @property
    def size(self) -> int:
        """Bytes of memory."""
        return self._offsets.size + sum([links.size for links in self._links.values()])

    def offset_of(self, partition: TopicPartition, key: bytes) -> int | None:
        """The offset of the last record with this key that was added; it may have been removed since."""
        return self._offsets.get(_prefix(partition) + key)

    def end_of(self, partition: TopicPartition) -> int:
        """The offset up to which the records of a partition were added."""
        return self._ends.get(partition.index, 0)

    def covers(self, partition: TopicPartition, end: int) -> bool:
        """Whether all records before `end` were added."""
        return self.end_of(partition) >= end and partition.index not in self._unreadable

    def links_of(self, partition: TopicPartition) -> KeyLinks:
        """The links of a partition. They stay empty unless the index `has_links`."""
        if partition.index not in self._links:
            self._links[partition.index] = KeyLinks()
        return self._links[partition.index]

    def is_far_behind(self, partition: TopicPartition) -> bool:
        """Whether `update` would take long. The bounds of the partition must be up to date."""
        return self._logs.records.bounds(partition).lag(self.end_of(partition)) > _FAR_BEHIND

    def build_in_background(self, partition: TopicPartition) -> None:
        """Start to add the records of a partition, for a reader that does not wait for them."""
        self._indexes.build_in_background(self, partition)

    @property
    def scan_size(self) -> int:
        """How much a scan reads at once. During a build each read has to wait for the GIL, so there should be few."""
        return _COLD_SCAN_SIZE if self.scanning.locked() else READ_SIZE

    def uncovered(self, partition: TopicPartition, end: int) -> list[range]:
        """The offsets before `end` that the index does not cover, the latest first."""
        not_added = range(self.end_of(partition), end)
        unreadable = self._unreadable.get(partition.index)
        return [offsets for offsets in (not_added, unreadable) if offsets]

    def drop_oldest_links(self) -> bool:
        """Free the memory of some links. Returns False if there are none."""
        largest = max(self._links.values(), key=lambda links: links.size, default=None)
        if largest is None or not largest.size:
            return False
        largest.forget_oldest()
        return True

    async def update(self, partition: TopicPartition) -> list[range]:
        """Add the records that are new. Returns the offsets that the index does not cover, the latest first.

        The bounds of the partition must be up to date. If it is cancelled, the next call continues the work.
        Raises: UnknownTopic, UnknownPartition, NotLeader, Unavailable.
        """
        bounds = self._logs.records.bounds(partition)
        self._starts[partition.index] = bounds.log_start_offset
        if self._is_pruning_due():
            await self._prune()

        # Only one lookup adds records, so that an older offset never overwrites a newer one. The others go on together
        # afterwards: with a lock each would take a turn of the loop, and their appends could not share a commit.
        end = bounds.last_stable_offset
        while (updating := self._updating.get(partition.index)) is not None:
            await updating.wait()
        if self.end_of(partition) < end:
            end = await self._add_new(partition)
        return self.uncovered(partition, end)

    def update_nowait(self, partition: TopicPartition) -> bool:
        """As `update`, if only a few records are new. Returns whether the index covers the whole partition.

        Raises: as `RecordStore.read`, and MalformedRecord.
        """
        bounds = self._logs.records.bounds(partition)
        self._starts[partition.index] = bounds.log_start_offset
        if self.has_links or partition.index in self._updating or self._is_pruning_due():
            return False

        offset = self.end_of(partition)
        if offset < bounds.last_stable_offset and self._indexes.size < KEY_INDEXES_SIZE_MAX:
            chunk = self._logs.records.read_nowait(partition, offset, _NOWAIT_SIZE)
            if chunk is None or not chunk.first_offset <= offset < chunk.next_offset:  # `update` checks a gap
                return False
            if (keys := keys_nowait(chunk.data)) is None:
                return False
            self._add_keys(partition, keys, offset)
            self._ends[partition.index] = chunk.next_offset
        return self.covers(partition, bounds.last_stable_offset)

    async def _add_new(self, partition: TopicPartition) -> int:
        """Add records up to the end of the partition, if possible, and return that end."""
        self._updating[partition.index] = asyncio.Event()
        try:
            self.links_of(partition).forget_before(self._starts[partition.index])
            for _ in range(_ROUNDS_MAX):
                end = self._logs.records.bounds(partition).last_stable_offset
                if self.end_of(partition) >= end:
                    break
                has_reached_end = await self._add_until(partition, end)
                if not has_reached_end:
                    break
            return end
        finally:
            self._updating.pop(partition.index).set()

    def _is_pruning_due(self) -> bool:
        has_doubled = self._offsets.count >= max(_PRUNE_COUNT_MIN, 2 * self._pruned_count)
        return has_doubled and min(self._starts.values()) > self._pruned_offset

    async def _prune(self) -> None:
        """Forget the keys that retention has removed, such as those of results, whenever the index has doubled."""
        # An entry does not name its partition, so only the lowest start is safe.
        offset = min(self._starts.values())
        # Set before the first await, so that other lookups do not start the same work.
        self._pruned_offset = offset
        self._pruned_count = self._offsets.count
        partition_count = len(self._starts)
        async for _ in in_turns(self._offsets.forget_before(offset)):
            if len(self._starts) > partition_count:
                break  # another lookup is adding a partition, which may start earlier
        self._pruned_count = self._offsets.count

    async def _add_until(self, partition: TopicPartition, end: int) -> bool:
        """Add the records before `end`. Returns False if memory is full, or if some cannot be read yet."""
        while (offset := self._ends.get(partition.index, 0)) < end:
            if not self._indexes.has_capacity(self):
                self.is_full = True
                return False
            try:
                next_offset = await self._add_chunk(partition, offset)
            except OffsetOutOfRange as error:  # retention has deleted these records
                next_offset = error.log_start_offset
            except Damaged as error:
                self._leave_out(partition, error)
                next_offset = error.next_offset
            if next_offset <= offset:  # nothing can be read yet; the rest is scanned
                return False
            self._ends[partition.index] = next_offset
        return True

    async def _add_chunk(self, partition: TopicPartition, offset: int) -> int:
        """Add the keys of one read, and return the offset at which to continue. Raises: OffsetOutOfRange, Damaged."""
        chunk = await read(self._logs, partition, offset, READ_SIZE)
        free_size = KEY_INDEXES_SIZE_MAX - self._indexes.size
        size_max = self.size + free_size
        added_count = 0

        async for keys in keys_of(chunk.data):
            if isinstance(keys, UnreadableBatch):
                self._leave_out(partition, keys)
                continue
            self._add_keys(partition, keys, offset)

            # A compressed chunk may have millions of keys, so memory can run out in the middle of it.
            if keys and keys[-1][0] >= offset:
                offset = self._ends[partition.index] = keys[-1][0] + 1  # no record is added twice after a cancellation
                added_count += len(keys)
                if added_count >= _MEASURED_COUNT:
                    added_count = 0
                    if self.size >= size_max:
                        return offset
        return chunk.next_offset

    def _add_keys(self, partition: TopicPartition, keys: Keys, start: int) -> None:
        prefix = _prefix(partition)
        put = self._offsets.put  # looked up once, since it is called for every record
        link = self.links_of(partition).add if self.has_links else None
        for offset, key in keys:
            if offset < start:  # a batch can begin before the offset that was asked for
                continue
            previous = put(prefix + key, offset)
            if link is not None and previous is not None:
                link(offset, previous)

    def _leave_out(self, partition: TopicPartition, error: Damaged | UnreadableBatch) -> None:
        """Extend the partition's unreadable range. There is only one, so that much damage takes no more memory."""
        start = error.first_offset
        if earlier := self._unreadable.get(partition.index):
            start = earlier.start
        self._unreadable[partition.index] = range(start, error.next_offset)


class KeyIndexes:
    """The indexes of one broker, which share a limited amount of memory."""

    def __init__(self, logs: TopicLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        self._indexes: dict[int, KeyIndex] = {}
        """By the id of the topic, which a recreated topic does not share."""
        self._building = Tasks()
        self._builds: set[tuple[KeyIndex, TopicPartition]] = set()
        self._builder = asyncio.Lock()
        """One partition is indexed at a time, which leaves the other threads to readers."""

    @property
    def size(self) -> int:
        """Bytes of memory."""
        return sum(index.size for index in self._indexes.values())

    def of(self, topic: TopicMetadata) -> KeyIndex | None:
        """The index of a topic; None if it is not compacted, or there is no memory for another index."""
        return self._get(topic, needs_links=False) if topic.settings.is_compacted else None

    def with_links(self, topic: TopicMetadata) -> KeyIndex | None:
        """The index of any batch topic, with links; None if there is no memory for another index."""
        return self._get(topic, needs_links=True)

    def existing(self, topic: TopicMetadata) -> KeyIndex | None:
        """The index that a topic happens to have."""
        return self._indexes.get(topic.id)

    def build_in_background(self, index: KeyIndex, partition: TopicPartition) -> None:
        """Start to add the records of a partition, unless that is in progress."""

        async def build() -> None:
            with suppress(LogMQError):  # the next lookup reports it
                async with self._builder:
                    await index.update(partition)

        if (index, partition) not in self._builds:
            self._builds.add((index, partition))
            self._building.start(build()).add_done_callback(lambda _: self._builds.discard((index, partition)))

    async def close(self) -> None:
        """Stop the work in the background."""
        await self._building.cancel()

    def _get(self, topic: TopicMetadata, *, needs_links: bool) -> KeyIndex | None:
        now_s = self._clock.monotonic()
        index = self._indexes.get(topic.id)
        is_worn = index is not None and index.is_full and now_s - index.created_s >= _REBUILD_S
        if index is None or is_worn or (needs_links and not index.has_links):
            self._indexes.pop(topic.id, None)  # first, so that its memory counts as free
            if not self.has_capacity():
                return None
            index = KeyIndex(self._logs, self, now_s, has_links=needs_links)
            self._indexes[topic.id] = index
        index.used_s = now_s
        return index

    def has_capacity(self, growing: KeyIndex | None = None) -> bool:
        """Whether an index may grow, or one be added. Idle ones are discarded for that, but not those in use.

        Topics that displaced each other would be indexed again for each lookup, which takes longer than a scan.
        """
        now_s = self._clock.monotonic()
        if growing is not None:
            growing.used_s = now_s
        if self.size >= KEY_INDEXES_SIZE_MAX:
            self._indexes = {id: index for id, index in self._indexes.items() if now_s - index.used_s < _IDLE_S}
        if growing is not None and growing not in self._indexes.values():
            return False  # it was discarded during a lookup, so its memory is no longer counted
        for index in self._indexes.values():  # old parts of histories are scanned rather than new records
            while self.size >= KEY_INDEXES_SIZE_MAX and index.drop_oldest_links():
                pass
        return self.size < KEY_INDEXES_SIZE_MAX


def _prefix(partition: TopicPartition) -> bytes:
    return partition.index.to_bytes(4, "big")
