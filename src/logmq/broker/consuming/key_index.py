"""Where the records of each key are, so that a lookup or a history reads only its own batches.

A compacted topic gets an index with its first lookup. Any topic gets one when a key's history is read, or an append
has a condition on a key. The leader of each partition keeps it (index/), and other brokers ask the leader. Whatever an
index does not cover is left to its caller, who scans it.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from math import inf
from typing import Any

from logmq.broker.consuming.index.entries import Hit
from logmq.broker.consuming.index.fetching import Fetched, fetch
from logmq.broker.consuming.index.partition import Found, PartitionIndex, Shared
from logmq.broker.consuming.index.run_reader import RunReader
from logmq.broker.consuming.index.runs import RunName
from logmq.broker.consuming.index.upkeep import Upkeep
from logmq.broker.tables.routing import served
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import LogMQError, UnknownPartition, UnknownTopic
from logmq.limits import MIB, PLACED_KEYS_MAX, READ_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.key_storage import KeyStorageFailed

_UPKEEP_INTERVAL_S = 1.0

_STEPS_MAX = 50
"""After so many steps for one index, the others have their turn."""

_SURVEY_DELAY_S = 60.0
"""In a cluster, the files are listed so long after topics or leaders have changed."""

_LONG_SCAN_SIZE = 8 * MIB
"""What a long scan reads at once. During a build each read has to wait for the GIL, so there should be few."""

SEARCHED_KEYS_MAX = 16
"""Searching the bytes of a log for more keys takes about as long as indexing it."""


class KeyIndex:
    """The index of one topic, on whichever brokers lead its partitions."""

    def __init__(self, logs: TopicLogs, indexes: KeyIndexes, name: str) -> None:
        self.name = name
        self._logs = logs
        self._indexes = indexes
        self._scanning = asyncio.Lock()

    async def find(self, partition: TopicPartition, key: bytes, start: int = 0, count: int | None = None) -> Found:
        """A key's first `count` entries from offset `start` on, or its last one if `count` is None.

        The bounds of the partition must be up to date. Raises: UnknownTopic, UnknownPartition, NotLeader, Unavailable.
        """
        found = await self._at_leader(self._indexes.find_here, partition, key, start, count)
        return found or self._unindexed(partition, start)

    async def find_lasts(self, partition: TopicPartition, keys: list[bytes]) -> list[Found]:
        """Find the last entry of each key, with one call to the partition's leader for many keys."""
        results: list[Found] = []
        for start in range(0, len(keys), PLACED_KEYS_MAX):
            some = keys[start : start + PLACED_KEYS_MAX]
            found = await self._at_leader(self._indexes.find_lasts_here, partition, some)
            results += found or [self._unindexed(partition, 0)] * len(some)
        return results

    def _unindexed(self, partition: TopicPartition, start: int) -> Found:
        end = self._logs.records.bounds(partition).last_stable_offset
        return Found([], [(start, end)], end)

    async def fetch(self, partition: TopicPartition, key: bytes, hits: list[Hit]) -> Fetched:
        """Read the records of the first hits. Raises: as `find`, Damaged, UnreadableBatch."""
        fetched = await self._at_leader(self._indexes.fetch_here, partition, key, hits)
        return fetched or await fetch(self._logs, partition, key, hits, None)

    async def catch_up(self, partition: TopicPartition) -> None:
        """Index what is new in a partition that this broker leads, unless that would take long. Raises: as `find`."""
        with suppress(KeyStorageFailed):
            await self._indexes.led(partition).catch_up()

    def recent_offset(self, partition: TopicPartition, key: bytes, end: int) -> int | None:
        """The offset of a key's last record, if the memtable has that record and all later ones before `end`.

        Raises: NotLeader.
        """
        return self._indexes.led(partition).recent_offset(key, end)

    @asynccontextmanager
    async def scanning(self, found: Found) -> AsyncIterator[int]:
        """Yields how much a scan should read at once. Long scans take turns, or they would keep a build from ending."""
        if found.needs_long_scan:
            async with self._scanning:
                yield _LONG_SCAN_SIZE
        else:
            yield READ_SIZE

    async def _at_leader[T](
        self, method: Callable[..., Awaitable[T]], partition: TopicPartition, *rest: Any
    ) -> T | None:
        """None if the leader has not heard of the partition yet. If it is really gone, reading the log shows that."""
        router = self._logs.cluster.router
        if router is None:
            return await method(partition, *rest)
        try:
            return await router.at_leader(
                partition, lambda: method(partition, *rest), lambda node: router.call(node, method, partition, *rest)
            )
        except UnknownTopic, UnknownPartition:
            return None


class KeyIndexes:
    """The indexes of one broker, and the one task that does their upkeep."""

    def __init__(self, logs: TopicLogs, clock: Clock) -> None:
        self._logs = logs
        self._clock = clock
        caches_blocks = logs.led.is_remote  # files have the page cache
        reader = RunReader(logs.key_storage, logs.topics.config, caches_blocks=caches_blocks)
        self._shared = Shared(logs, reader, self._start_upkeep)
        self._topics: dict[int, KeyIndex] = {}
        """By the id of the topic, which a recreated topic does not share."""
        self._led: dict[int, Upkeep] = {}
        """By log id."""
        self._survey_due_s = inf
        self._tasks = Tasks()
        self._working = asyncio.Lock()
        self._timer: asyncio.TimerHandle | None = None
        self._has_work = False
        self._is_closed = False

    @property
    def size(self) -> int:
        """Bytes of memory for the entries that are not stored."""
        return self._shared.size

    def of(self, topic: TopicMetadata) -> KeyIndex | None:
        """The index of a topic; None if it is not compacted."""
        return self.ensure(topic) if topic.settings.is_compacted else None

    def ensure(self, topic: TopicMetadata) -> KeyIndex:
        """The index of any batch topic, which has one from now on."""
        if topic.id not in self._topics:
            self._topics[topic.id] = KeyIndex(self._logs, self, topic.name)
            self._schedule_upkeep()
        return self._topics[topic.id]

    def existing(self, topic: TopicMetadata) -> KeyIndex | None:
        """The index that a topic happens to have."""
        return self._topics.get(topic.id)

    def led(self, partition: TopicPartition) -> PartitionIndex:
        """The index of a partition that this broker leads. Raises: UnknownTopic, UnknownPartition, NotLeader."""
        topic = self._logs.topics.check_partition(partition)
        self._logs.check_leader(partition)
        log_id = topic.log_ids[partition.index]
        if log_id not in self._led:
            self.ensure(topic)
            self._led[log_id] = Upkeep(self._shared, PartitionIndex(self._shared, partition, log_id), self._clock)
        return self._led[log_id].index

    @served("keys.find")
    async def find_here(self, partition: TopicPartition, key: bytes, start: int, count: int | None) -> Found | None:
        """On the leader, find a key's first `count` entries from `start` on, or its last entry if `count` is None.

        Returns None if the index cannot be used at the moment.
        """
        if self._logs.topics.get(partition.topic).format is Format.PLAIN:  # the caller has heard of a conversion first
            return None
        try:
            return await self.led(partition).find(key, start, count)
        except KeyStorageFailed:
            return None

    @served("keys.find_lasts")
    async def find_lasts_here(self, partition: TopicPartition, keys: list[bytes]) -> list[Found] | None:
        """On the leader, find the last entry of each key. Returns None if the index cannot be used at the moment."""
        if len(keys) > SEARCHED_KEYS_MAX and self._logs.topics.get(partition.topic).format is not Format.PLAIN:
            with suppress(KeyStorageFailed):
                await self._build(self.led(partition))

        results = []
        async for key in in_turns(keys):
            if (found := await self.find_here(partition, key, 0, None)) is None:
                return None
            results.append(found)
        return results

    async def _build(self, index: PartitionIndex) -> None:
        """Index the records that a partition has now. Unlike a scan, that also serves the next request."""
        end = await index.catch_up()
        while index.end < end:
            if not await index.advance():
                return

    @served("keys.fetch")
    async def fetch_here(self, partition: TopicPartition, key: bytes, hits: list[Hit]) -> Fetched:
        """On the leader, read the records of a key's first hits."""
        return await fetch(self._logs, partition, key, hits, self.led(partition).position_of)

    # -- upkeep ------------------------------------------------------------------------------------------------------

    def request_survey(self) -> None:
        """Soon look for stored indexes that this broker has to keep, and for those of deleted topics."""
        delay_s = 0 if self._logs.alone else _SURVEY_DELAY_S
        self._survey_due_s = min(self._survey_due_s, self._clock.monotonic() + delay_s)
        self._schedule_upkeep()

    def on_led(self, _led: set[TopicPartition], lost: set[TopicPartition]) -> None:
        """Close the indexes of the partitions that this broker no longer leads, and survey those that it leads.

        The next leader changes the files, so nothing that is known of them may be used again.
        """
        for log_id, upkeep in list(self._led.items()):
            if upkeep.index.partition in lost:
                self._led.pop(log_id).index.close()
        self.request_survey()

    async def keep_up(self) -> None:
        """Do the work that is due. What fails is tried again the next time."""
        async with self._working:
            self._has_work = True
            while self._has_work:
                self._has_work = False
                self._forget_gone()
                if self._clock.monotonic() >= self._survey_due_s:
                    await self._survey()
                async for upkeep in in_turns(list(self._led.values())):
                    with suppress(LogMQError, KeyStorageFailed):
                        await self._take_steps(upkeep)
                await asyncio.sleep(0)

    async def delete_dropped(self) -> None:
        """Delete the files of topics that were just dropped. A cluster does that in the background."""
        self.request_survey()
        if self._logs.alone:
            await self._survey()

    async def close(self) -> None:
        """Stop the work in the background."""
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        await self._tasks.cancel()

    async def _take_steps(self, upkeep: Upkeep) -> None:
        for _ in range(_STEPS_MAX):
            if not self._is_open(upkeep) or not await upkeep.step():
                return
        self._has_work = True

    def _schedule_upkeep(self) -> None:
        is_needed = bool(self._topics) or self._survey_due_s < inf
        if is_needed and self._timer is None and not self._is_closed:
            self._timer = asyncio.get_running_loop().call_later(_UPKEEP_INTERVAL_S, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._start_upkeep()
        self._schedule_upkeep()

    def _start_upkeep(self) -> None:
        self._has_work = True
        if not self._tasks and not self._is_closed:
            self._tasks.start(self.keep_up())

    def _is_open(self, upkeep: Upkeep) -> bool:
        index = upkeep.index
        name, number = index.partition
        topic = self._logs.topics.by_name.get(name)
        exists = topic is not None and number < topic.partition_count and topic.log_ids[number] == index.log_id
        return exists and self._led.get(index.log_id) is upkeep

    def _forget_gone(self) -> None:
        for topic_id, index in list(self._topics.items()):
            topic = self._logs.topics.by_name.get(index.name)
            if topic is None or topic.id != topic_id:
                del self._topics[topic_id]
        for log_id, upkeep in list(self._led.items()):
            if not self._is_open(upkeep):
                self._led.pop(log_id).index.close()
                self.request_survey()

    async def _survey(self) -> None:
        self._survey_due_s = inf
        try:
            names = [name for name in map(RunName.parse, await self._logs.key_storage.names()) if name is not None]
            if names:
                await self._adopt(names)
        except LogMQError, KeyStorageFailed:
            self._survey_due_s = self._clock.monotonic() + _SURVEY_DELAY_S
            self._schedule_upkeep()

    async def _adopt(self, names: list[RunName]) -> None:
        """Open the indexes of the logs that this broker leads, and delete the files that have no log."""
        if not self._logs.alone:
            await self._logs.topics.refresh()  # after the listing, so that the topic of each file is known
        log_ids = {name.log_id for name in names}
        async for topic in in_turns(list(self._logs.topics.by_name.values())):
            for log_id in sorted(log_ids.intersection(topic.log_ids)):
                log_ids.remove(log_id)
                partition = TopicPartition(topic.name, topic.log_ids.index(log_id))
                if self._logs.leads_all([partition]):
                    self.led(partition)
        if log_ids:
            await self._logs.key_storage.delete([str(name) for name in names if name.log_id in log_ids])
