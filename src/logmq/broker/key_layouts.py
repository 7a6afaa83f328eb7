"""Changes how a topic's keys are placed, so that no write of LogMQ's own producers lands on the wrong side of it.

    1. pause    store in Meta that keys must wait
    2. drain    every broker finishes the writes that it has placed, and the leaders tell where their partitions end
    3. resume   store the new layout, with those ends and the new partitions or settings, in one step

Whoever has waited too long for step 3 lifts the pause, and step 3 then fails. Decision 44 has the reasons.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial

from msgspec.structs import replace

from logmq.broker.cluster import ClusterAccess
from logmq.broker.compressor import Compressor
from logmq.broker.tables.routing import served
from logmq.broker.topics import Topics
from logmq.config import topic_settings
from logmq.config.topics import altered_overrides
from logmq.diagnostics.log_relay import logger
from logmq.errors import LogMQError, Throttled
from logmq.limits import BOUNDARY_ENDS_MAX, KEY_PAUSE_MAX_S
from logmq.model import Boundary, Format, KeyLayout, SettingValue, TopicMetadata, TopicPartition
from logmq.runtime.background import Tasks
from logmq.runtime.sources import RANDOM
from logmq.runtime.turns import uninterrupted
from logmq.storage.engine import LogStore, ReviseLayout
from logmq.storage.guards import wait_for_commits
from logmq.wire.key_layouts import KeysMoved

_log = logger(__name__)

_POLL_S = 0.01
_STEP_MAX_S = KEY_PAUSE_MAX_S / 4
"""The wait for a broker that may be dead, or for a sync."""

type Change = Callable[[KeyLayout, Boundary], KeyLayout]
"""Returns the next layout, given the present one and where the partitions end."""

type _Store = Callable[[ReviseLayout], Awaitable[TopicMetadata]]
"""Stores a layout in one step with the change that causes it."""


def next_generation(layout: KeyLayout, boundary: Boundary) -> KeyLayout:
    """The `Change` after which every key goes where the hash puts it."""
    boundaries = [*layout.boundaries, boundary]
    while len(boundaries) > 1 and sum([len(one.ends) for one in boundaries]) > BOUNDARY_ENDS_MAX:
        del boundaries[0]
    return replace(layout, boundaries=tuple(boundaries), has_strays=False)


def lacks_setting(topic: TopicMetadata) -> bool:
    """Whether a layout has to adopt `key.hash`. A broker's default never replaces a fixed hash: brokers may differ."""
    is_due = topic.settings.key_hash != "auto" and not topic.key_layout.is_fixed and topic.partition_count > 1
    return is_due or topic.has_new_key_hash


def with_setting(topic: TopicMetadata, layout: KeyLayout, boundary: Boundary) -> KeyLayout:
    """The `Change` by which a layout adopts the `key.hash` of `topic`."""
    if topic.settings.key_hash != "auto" and any(boundary.ends):
        layout = next_generation(layout, boundary)
    return _with_hash(topic, layout)


def _grown(topic: TopicMetadata, layout: KeyLayout, boundary: Boundary) -> KeyLayout:
    """The `Change` for a growth. Even an empty topic gets a boundary, since producers may know its former size."""
    layout = next_generation(layout, boundary)
    return _with_hash(topic, layout) if "key.hash" in topic.overrides else layout


def _with_hash(topic: TopicMetadata, layout: KeyLayout) -> KeyLayout:
    layout = replace(layout, own_setting=topic.overrides.get("key.hash"))
    if topic.settings.key_hash == "auto":
        return replace(layout, is_fixed=False)
    return replace(layout, key_hash=topic.settings.key_hash, is_fixed=True, has_strays=False)


class KeyLayouts:
    """This broker's part in changing layouts. Not thread-safe."""

    def __init__(self, store: LogStore, topics: Topics, cluster: ClusterAccess, compressor: Compressor) -> None:
        self._store = store
        self._topics = topics
        self._router = cluster.router
        self._compressor = compressor
        self._hold_counts: dict[str, int] = {}
        self._own_pauses: set[int] = set()
        self._watches: dict[str, asyncio.Task[None]] = {}
        """For each paused topic that somebody waits for, the task that ends with the pause."""
        self._tasks = Tasks()
        topics.move_keys_with(self)

    async def close(self) -> None:
        """Stop waiting for pauses."""
        await self._tasks.cancel()

    # -- for writers and readers ---------------------------------------------------------------------------------------

    async def resumed(self, name: str) -> TopicMetadata:
        """The topic, once its layout is not being changed. Raises: UnknownTopic, Throttled."""
        while pause_id := (topic := self._topics.get(name)).key_layout.pause_id:
            await asyncio.wait([self._watch(topic)])
            if self._topics.get(name).key_layout.pause_id == pause_id:
                raise _paused(name)
        return topic

    async def end_of(self, partition: TopicPartition) -> int:
        """Where a partition ends, with records that are acknowledged but not visible yet. Raises: as any append."""
        return (await self._ends_at_leader(partition))[partition.index]

    def hold(self, name: str) -> ExitStack:
        """Keep a topic's layout as it is until the result is closed. The topic must not be paused."""
        self._hold_counts[name] = self._hold_counts.get(name, 0) + 1
        held = ExitStack()
        held.callback(self._release, name)
        return held

    def _release(self, name: str) -> None:
        if count := self._hold_counts.pop(name) - 1:
            self._hold_counts[name] = count

    def refusal(self, name: str, version: int) -> Throttled | None:
        """Why keys that were placed by this version of a layout must not be appended now; None if they may be."""
        topic = self._topics.by_name.get(name)
        if topic is None:
            return None  # the append reports it
        if topic.key_layout.pause_id:
            self._watch(topic)
            return _paused(name)
        return KeysMoved(name) if version != topic.layout_version or topic.has_new_key_hash else None

    def _watch(self, topic: TopicMetadata) -> asyncio.Task[None]:
        if topic.name not in self._watches:
            self._watches[topic.name] = self._tasks.start(self._outlast(topic.name, topic.key_layout.pause_id))
        return self._watches[topic.name]

    async def _outlast(self, name: str, pause_id: int) -> None:
        """Wait for the end of a pause, and lift it if it was abandoned."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + (0 if self._router is None else KEY_PAUSE_MAX_S)
        try:
            with suppress(LogMQError):  # the next one who waits tries again
                while self._topics.get(name).key_layout.pause_id == pause_id:
                    if pause_id in self._own_pauses or loop.time() < deadline_s:
                        await asyncio.sleep(_POLL_S)
                    else:
                        await self._topics.revise_layout(name, partial(_without_pause, pause_id))
        finally:
            del self._watches[name]

    # -- changing ------------------------------------------------------------------------------------------------------

    async def add_partitions(self, name: str, partition_count: int) -> TopicMetadata:
        """Grow a topic to `partition_count` partitions, and change its key layout if that moves keys.

        Raises: as `change`.
        """
        store = partial(self._topics.add_partitions, name, partition_count)
        while True:
            topic = await self.resumed(name)
            if topic.format is Format.PLAIN or partition_count <= topic.partition_count:  # no key moves
                return await store()
            if await self.change(topic, partial(_grown, topic), store):
                topic = self._topics.get(name)
                _warn_of_unknown_hash(topic)
                return topic

    async def store_settings(self, name: str, values: Mapping[str, SettingValue], reset: list[str]) -> TopicMetadata:
        """Set some of a topic's settings and reset others. If they change how keys are placed, change the layout too.

        Raises: as `change`.
        """
        store = partial(self._topics.store_settings, name, values, reset)
        await self.refresh()  # another broker may just have changed the hash
        while True:
            topic = await self.resumed(name)
            overrides = altered_overrides(topic.overrides, values, reset)
            altered = replace(topic, overrides=overrides, settings=topic_settings(self._topics.config, overrides))
            if topic.format is Format.PLAIN or not lacks_setting(altered):
                return await store()
            if await self.change(topic, partial(with_setting, altered), store):
                return self._topics.get(name)

    async def change(self, topic: TopicMetadata, change: Change, store: _Store | None = None) -> bool:
        """Change a topic's layout. Returns False if somebody else has done so since the caller looked, or is doing so.

        Raises: Throttled: it took too long; NotLeader, UnknownTopic, DiskFull, Unavailable.
        """
        store = store or partial(self._topics.revise_layout, topic.name)
        return await uninterrupted(self._change(topic, change, store))

    async def _change(self, seen: TopicMetadata, change: Change, store: _Store) -> bool:
        name = seen.name
        pause_id = RANDOM.randrange(1, 1 << 53)

        def pause(topic: TopicMetadata) -> KeyLayout:
            is_as_seen = topic.id == seen.id and topic.key_layout == seen.key_layout
            return replace(topic.key_layout, pause_id=pause_id) if is_as_seen else topic.key_layout

        def resume(ends: tuple[int, ...], topic: TopicMetadata) -> KeyLayout:
            layout = topic.key_layout
            if layout.pause_id != pause_id:
                raise _too_slow(name)
            boundary = Boundary(ends, layout.key_hash, self._store.epochs.current)
            return replace(change(layout, boundary), pause_id=0, change_count=layout.change_count + 1)

        self._own_pauses.add(pause_id)
        try:
            topic = await self._topics.revise_layout(name, pause)
            if topic.key_layout.pause_id != pause_id:
                return False
            ends = await self._drain_all(topic)
            await store(partial(resume, ends))
        except LogMQError:
            with suppress(LogMQError):
                await self._topics.revise_layout(name, partial(_without_pause, pause_id))
            raise
        finally:
            self._own_pauses.remove(pause_id)
        if self._router is not None:
            await self._router.call_others(self.refresh, timeout_s=_STEP_MAX_S)
        return True

    async def _drain_all(self, topic: TopicMetadata) -> tuple[int, ...]:
        """Where the partitions of a paused topic end, after all writes that were placed before the pause."""
        ends: dict[int, int] = {}
        try:
            async with asyncio.timeout(KEY_PAUSE_MAX_S):
                await self.drain(topic.name)
                if self._router is not None:  # any broker may be forwarding a write
                    await self._router.call_others(self.drain, topic.name, timeout_s=_STEP_MAX_S)
                for partition in topic.partitions():
                    if partition.index not in ends:
                        ends |= await self._ends_at_leader(partition)
        except TimeoutError:
            raise _too_slow(topic.name) from None
        return tuple([ends[index] for index in range(topic.partition_count)])

    async def _ends_at_leader(self, partition: TopicPartition) -> dict[int, int]:
        router = self._router
        if router is None:
            return await self.led_ends(partition)
        here = partial(self.led_ends, partition)
        return await router.at_leader(partition, here, lambda node: router.call(node, self.led_ends, partition))

    @served("layouts.refresh")
    async def refresh(self) -> None:
        """Learn at once that a pause has begun or ended."""
        if self._router is not None:
            await self._topics.refresh()

    @served("layouts.drain")
    async def drain(self, name: str) -> None:
        """Wait until the writes that this broker has placed or admitted in a paused topic have reached an engine."""
        await self.refresh()
        while name in self._hold_counts and self._topics.get(name).key_layout.pause_id:  # noqa: ASYNC110 - it is rare
            await asyncio.sleep(_POLL_S)
        await self._compressor.flush()

    @served("layouts.ends")
    async def led_ends(self, partition: TopicPartition) -> dict[int, int]:
        """The ends of this partition and of the topic's others that this broker leads. Raises: NotLeader."""
        await self.drain(partition.topic)
        partitions = self._topics.check_partition(partition).partitions()
        led = [one for one in partitions if one == partition or self._store.leads(one)]
        ends = dict(zip(led, await wait_for_commits(self._store, led), strict=True))

        with suppress(TimeoutError):  # with a sync interval, lookups see the last records only later
            async with asyncio.timeout(_STEP_MAX_S):
                for one, end in ends.items():
                    await self._store.wait_any({one: end - 1}, None, uncommitted=True)
        return {one.index: end for one, end in ends.items()}


def _warn_of_unknown_hash(grown: TopicMetadata) -> None:
    """Records in a single partition do not show how their producers hash keys."""
    boundaries = grown.key_layout.boundaries
    if boundaries and len(boundaries[-1].ends) == 1 and any(boundaries[-1].ends) and grown.settings.key_hash == "auto":
        _log.warning(
            "the topic had one partition, so the hash of its producers is unknown; if Kafka clients write keys to it,"
            " set key.hash before they go on: crc32 for librdkafka, murmur2 for Java",
            extra={"topic": grown.name},
        )


def _without_pause(pause_id: int, topic: TopicMetadata) -> KeyLayout:
    layout = topic.key_layout
    return replace(layout, pause_id=0) if layout.pause_id == pause_id else layout


def _paused(name: str) -> Throttled:
    return Throttled(f"the partitions of topic {name} are being changed")


def _too_slow(name: str) -> Throttled:
    return Throttled(f"topic {name} was not changed, because writes to it did not end within {KEY_PAUSE_MAX_S:g} s")
