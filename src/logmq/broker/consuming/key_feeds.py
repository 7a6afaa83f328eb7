"""Hands the new records of a topic to those who wait for their keys.

While anybody waits for a key of a topic, one task reads what is appended to it, and compares each key with the awaited
ones once. It reads as any consumer does, so it works on every broker of a cluster. Other topics cost nothing.

It reads in rounds, of one chunk from each partition that has grown. A wait for a value gets each record at once. A
follower needs its key's order, so it gets its records at the end of the round, and only if no other partition can have
an earlier one. Otherwise it is told to read them from the index, which knows the order (key_path.py).
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress

from msgspec import Struct

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.keys import has_few_records, is_small, keys_of
from logmq.broker.consuming.records import size_of
from logmq.broker.generations import Generations
from logmq.broker.topic_logs import TopicLogs
from logmq.broker.waiting import KeyedWaiters
from logmq.errors import LogMQError, UnknownTopic, UnreadableBatch
from logmq.limits import AWAITED_KEYS_SIZE_MAX, DECOMPRESSED_SIZE_MAX, KIB, READ_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, decode, decode_body, record_at
from logmq.runtime.transit import Share
from logmq.runtime.turns import in_thread, in_turns

_WAITER_SIZE = 800
"""The memory for one waiter, besides its key."""
_RECORD_SIZE = 200
"""The memory for one record, besides its key, value and headers."""
_ONE_PASS_SIZE_MAX = 64 * KIB
"""A chunk up to this size with few records is decoded whole, which costs less than looking at its keys first."""
_NEW_PARTITIONS_S = 1.0
"""How long it may take to notice that partitions were added."""
_PAUSE_S = 0.01
"""How long a feed with only followers pauses after it has found records, so that the next ones share a response."""
_PROMPT_MISSES_MAX = 4
"""After so many rounds in a row without an awaited key, such a feed pauses too, to read many commits at once."""
_PAUSE_STEP_S = 0.004
_PAUSE_MAX_S = 0.04
"""That pause grows with each further such round, so a key with frequent records is hardly delayed."""


class Run(Struct):
    """New records of one key in one partition. A follower that gets a run without records has to read them itself."""

    partition: TopicPartition
    records: list[BatchRecord]
    size: int = 0
    """The memory that the records take, if the run is for followers."""


type Waiter = Callable[[Run | None], None]
"""Gets the new records of its key. None means that the feed has ended, so records may be missed from now on."""


class _Round(Share):
    """The runs that one round of a feed has collected for followers, and their memory."""

    def __init__(self, logs: TopicLogs) -> None:
        super().__init__(logs.transit.answers)
        self.runs: dict[bytes, Run] = {}
        self.records_size = 0
        self._size_max = logs.transit.answer_size_max

    def add(self, key: bytes, partition: TopicPartition, record: BatchRecord) -> None:
        """Add a record to its key's run. That is emptied if the key has two partitions, or the memory is used up."""
        if (run := self.runs.get(key)) is None:
            run = self.runs[key] = Run(partition, [])
        elif not run.records:
            return

        size = size_of(record) + _RECORD_SIZE
        if run.partition == partition and self.records_size + size <= self._size_max:
            run.records.append(record)
            run.size += size
            self.records_size += size
        else:
            run.records.clear()
            self.records_size -= run.size


class KeyFeed:
    """Reads one topic from its current end. Not thread-safe."""

    def __init__(self, logs: TopicLogs, topic: TopicMetadata) -> None:
        self._logs = logs
        self._topic = topic
        self._generations = Generations(topic, logs.epochs)
        self.name = topic.name
        self.waiters = KeyedWaiters[bytes, Run | None]()
        """The waiters that wait for a value, and so accept no pause."""
        self.followers = KeyedWaiters[bytes, Run | None]()
        self.has_begun = asyncio.Event()
        """Once it is set, the feed has all records that a lookup does not find yet, or it has ended."""
        self.has_ended = False
        self._miss_count = 0
        self._is_urgent = asyncio.Event()
        self._task = asyncio.create_task(self._run())

    def add(self, key: bytes, waiter: Waiter, *, is_follower: bool) -> None:
        """Let `waiter` wait for a key."""
        if is_follower:
            self.followers.add(key, waiter)
        else:
            self.waiters.add(key, waiter)
            self._is_urgent.set()

    def remove(self, key: bytes, waiter: Waiter, *, is_follower: bool) -> None:
        """Stop telling a waiter or a follower about the records of a key."""
        (self.followers if is_follower else self.waiters).remove(key, waiter)
        if not self.waiters.by_key:
            self._is_urgent.clear()

    def close(self) -> None:
        """Stop reading."""
        self._task.cancel()
        self.has_begun.set()

    def topic(self) -> TopicMetadata:
        """The topic as it is now. Raises: UnknownTopic, also if it was created again."""
        topic = self._logs.topics.get(self.name)
        if topic.id != self._topic.id:
            raise UnknownTopic(topic.name)
        return topic

    async def _run(self) -> None:
        with suppress(LogMQError):  # a lookup gives each waiter the error, if it concerns its key
            await self._follow()
        self.has_ended = True
        self.has_begun.set()
        for waiters in (self.waiters, self.followers):
            async for key in in_turns(list(waiters.by_key)):
                waiters.notify(key, None)

    async def _follow(self) -> None:
        records = self._logs.records
        await self._logs.refresh_bounds(self._topic.partitions())
        offsets = {partition: records.bounds(partition).last_stable_offset for partition in self._topic.partitions()}
        self.has_begun.set()

        while True:
            has_grown = await records.wait_any(offsets, _NEW_PARTITIONS_S)
            for index in range(len(offsets), self.topic().partition_count):
                offsets[TopicPartition(self.name, index)] = 0
            if not has_grown:
                self._miss_count = 0
                continue

            with _Round(self._logs) as found:
                is_behind = await self._read_round(offsets, found)
            pause_s = self._pause_s(has_found=bool(found.runs))
            found.runs.clear()

            if is_behind or self._is_urgent.is_set():
                self._miss_count = 0
            elif pause_s > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._is_urgent.wait()

    def _pause_s(self, *, has_found: bool) -> float:
        """Count a round, and return how long followers may wait for the next."""
        self._miss_count = 0 if has_found else self._miss_count + 1
        return _PAUSE_S if has_found else min((self._miss_count - _PROMPT_MISSES_MAX) * _PAUSE_STEP_S, _PAUSE_MAX_S)

    async def _read_round(self, offsets: dict[TopicPartition, int], found: _Round) -> bool:
        """Hand out a chunk of each partition, and advance `offsets`. Returns whether a partition had more than that."""
        topic = self.topic()
        may_split_keys = self._may_split_keys(topic)
        if may_split_keys and self.followers.by_key:
            await self._logs.refresh_bounds(offsets)

        # All ends are from one moment, or a record could overtake one in a partition that was read before it.
        bounds = {partition: self._logs.records.bounds(partition) for partition in offsets}
        is_behind = False
        async for partition in in_turns(offsets):
            if (end := bounds[partition].last_stable_offset) > offsets[partition]:
                offsets[partition] = await self._hand_out(partition, range(offsets[partition], end), found)
                is_behind |= offsets[partition] < end

        if found.runs:
            is_in_order = self.topic().key_layout == topic.key_layout and not topic.key_layout.pause_id
            if may_split_keys:  # a backlog or an open transaction may hide an earlier record
                is_in_order &= all(offsets[one] >= bounds[one].high_watermark for one in offsets)
            async for key, run in in_turns(found.runs.items()):
                self.followers.notify(key, run if is_in_order else Run(run.partition, []))
        return is_behind

    def _may_split_keys(self, topic: TopicMetadata) -> bool:
        """Whether a key may be in several partitions. The answer is kept until the topic changes."""
        if self._generations.topic is not topic:
            self._generations = Generations(topic, self._logs.epochs)
        return self._generations.may_split_keys

    async def _hand_out(self, partition: TopicPartition, span: range, found: _Round) -> int:
        """Pass on the awaited records in the first chunk of `span`. Returns the offset at which to continue."""
        chunk = await read(self._logs, partition, span.start, READ_SIZE)
        if not chunk.is_plain(self.topic()):  # or its records have no keys
            async for records in self._candidates(chunk.data):
                async for record in in_turns(records):
                    if record.key in self.waiters.by_key and record.offset in span:
                        self.waiters.notify(record.key, Run(partition, [record]))
                    if record.key in self.followers.by_key and record.offset in span:
                        found.add(record.key, partition, record)
                found.hold(found.records_size)
        await asyncio.sleep(0)
        return max(span.start, min(chunk.next_offset, span.stop))

    async def _candidates(self, data: bytes) -> AsyncIterator[list[BatchRecord]]:
        """Records of some batches in portions, which include all with an awaited key."""
        if len(data) <= _ONE_PASS_SIZE_MAX and has_few_records(data):
            yield [
                record
                for position, header in batches.headers(data)
                for record in decode_body(header, data[position + batches.HEADER_SIZE : position + header.size])
            ]
            return

        awaited = self.waiters.by_key
        followed = self.followers.by_key
        offsets: list[int] = []
        async for keys in keys_of(data):
            if isinstance(keys, UnreadableBatch):
                raise keys
            offsets += [offset for offset, key in keys if key in awaited or key in followed]

        records = _records_at(data, offsets)
        is_quick = not offsets or is_small(data)
        while some := list(records) if is_quick else await in_thread(records):
            yield some


def _records_at(data: bytes, offsets: list[int]) -> Iterator[BatchRecord]:
    """The records with these ascending offsets in some batches. Other batches are not decoded."""
    left = offsets[::-1]
    for position, header in batches.headers(data):
        wanted = set()
        while left and left[-1] < header.next_offset:
            wanted.add(left.pop())
        if not wanted:
            continue

        batch = data[position : position + header.size]
        if len(wanted) > 1:
            yield from (record for record in decode(batch, DECOMPRESSED_SIZE_MAX) if record.offset in wanted)
        elif (record := record_at(batch, wanted.pop(), DECOMPRESSED_SIZE_MAX)) is not None:
            yield record


class KeyFeeds:
    """The feeds of one broker, whose waiters share a limited amount of memory. Not thread-safe."""

    def __init__(self, logs: TopicLogs) -> None:
        self._logs = logs
        self.by_topic: dict[str, KeyFeed] = {}
        self._size = 0

    def add(self, topic: TopicMetadata, key: bytes, waiter: Waiter, *, is_follower: bool) -> KeyFeed | None:
        """Let `waiter` wait for a key. Returns its feed, or None if too many wait already."""
        if self._size + _WAITER_SIZE + len(key) > AWAITED_KEYS_SIZE_MAX:
            return None
        self._size += _WAITER_SIZE + len(key)

        feed = self.by_topic.get(topic.name)
        if feed is None or feed.has_ended:
            feed = self.by_topic[topic.name] = KeyFeed(self._logs, topic)
        feed.add(key, waiter, is_follower=is_follower)
        return feed

    def remove(self, feed: KeyFeed, key: bytes, waiter: Waiter, *, is_follower: bool) -> None:
        """Remove a waiter from a feed, and release its memory. A feed ends with its last waiter."""
        self._size -= _WAITER_SIZE + len(key)
        feed.remove(key, waiter, is_follower=is_follower)
        if not (feed.waiters.by_key or feed.followers.by_key):
            feed.close()
            if self.by_topic.get(feed.name) is feed:
                del self.by_topic[feed.name]
