"""Which queues exist. Every broker knows all of them.

    Meta, kind `queue`    key `mailers emails`    value {"topic_id": 7, "version": 1700000000000, "starts": {"0": 12}}

The entry is kept apart from the queue's state, so that a queue whose state is lost is noticed, and starts again from
where it first started instead of at the end of its topic. It also tells the leaders of a topic to hold retention back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping

import msgspec

from logmq.diagnostics.callbacks import call_each
from logmq.model import TopicMetadata, TopicPartition
from logmq.storage.engine import Meta

KIND = "queue"


class Registration(msgspec.Struct, frozen=True, omit_defaults=True):
    """What Meta knows about a queue."""

    topic_id: int
    """0 while the queue waits for a topic whose files are missing."""
    version: int
    kafka_only: bool = False
    """Whether only Kafka clients have used it."""
    starts: dict[int, int] = {}
    """For each partition where it is not 0, the offset before which the queue has never had unfinished jobs."""
    settings_version: int = 0
    """The version of the queue's copy of its group's settings. If the copy is newer, Meta has gone back in time."""
    letters: dict[str, dict[int, int]] = {}
    """By topic and partition, the first dead letter that may stand in for a job, or result that a job may need."""
    is_limited: bool = False
    """Whether only readers of its topic have used it, so that its holds are limited. See `queues/core/holds.py`."""
    has_unique_name: bool = False
    """Whether another queue has the usual name of its dead-letter topic. See `queues/letters/letter_topics.py`."""
    is_paused: bool = False
    """A copy of what the state has, so that a queue whose state is lost does not start its jobs."""


class QueueRegistry:
    """The entries of all queues, by group and by topic. Only `held_from` is thread-safe."""

    def __init__(self, meta: Meta) -> None:
        self._meta = meta
        self._by_group: dict[str, dict[str, Registration]] = {}
        self._by_topic: dict[str, dict[str, Registration]] = {}
        self._starts: dict[tuple[str, str], Mapping[int, int]] = {}
        """By group, topic and partition, the offset from which a queue needs its topic."""
        self._limits: dict[str, tuple[int, Mapping[int, int]]] = {}
        """By topic, its id and the offsets before which limited queues hold nothing back."""
        self._letter_holds: dict[str, dict[tuple[str, str], Mapping[int, int]]] = {}
        """By dead-letter topic and queue. The inner dictionaries are replaced, not changed, as threads read them."""
        self._changing = asyncio.Lock()
        self.version = 0
        """Grows with every change."""
        self._listeners: list[Callable[[], None]] = []

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever an entry has been added, changed or removed."""
        self._listeners.append(listener)

    def __iter__(self) -> Iterator[str]:
        """The names of the groups that have queues."""
        return iter(sorted(self._by_group))

    def __len__(self) -> int:
        """The number of queues."""
        return sum(map(len, self._by_group.values()))

    def of_group(self, group: str) -> Mapping[str, Registration]:
        """The queues of a group, by topic."""
        return self._by_group.get(group, {})

    def of_topic(self, topic: str) -> Mapping[str, Registration]:
        """The queues of a topic, by group."""
        return self._by_topic.get(topic, {})

    def topics(self) -> Collection[str]:
        """The topics that have queues."""
        return self._by_topic.keys()

    def is_kafka_only(self, group: str) -> bool:
        """Whether the group has Kafka's defaults. True for a group without queues."""
        return all(one.kafka_only for one in self.of_group(group).values())

    def is_limited(self, group: str, topic: str) -> bool:
        """Whether only readers of its topic have used a queue, so that its holds on retention are limited."""
        entry = self.of_group(group).get(topic)
        return entry is not None and entry.is_limited

    async def reload(self) -> None:
        """Read the entries, as another broker may have changed some. Raises: Unavailable."""
        async with self._changing:
            entries = await self._meta.entries(KIND)
            for group, topic in [(group, topic) for group, topics in self._by_group.items() for topic in topics]:
                if f"{group} {topic}" not in entries:
                    self._enter(group, topic, None)
            for key, text in entries.items():
                group, _, topic = key.rpartition(" ")
                self._enter(group, topic, msgspec.json.decode(text, type=Registration))

    async def set(self, group: str, topic: str, registration: Registration | None) -> None:
        """Add, change or remove an entry. Durability: when it returns. Raises: DiskFull, Unavailable."""
        async with self._changing:
            await self._store(group, topic, registration)

    async def update(self, group: str, topic: str, **fields: object) -> None:
        """Change some fields of an entry, if it exists. Only its coordinator may. Durability and errors: as `set`."""
        async with self._changing:
            if (entry := self.of_group(group).get(topic)) is not None:
                await self._store(group, topic, msgspec.structs.replace(entry, **fields))

    async def _store(self, group: str, topic: str, registration: Registration | None) -> None:
        text = None if registration is None else msgspec.json.encode(registration).decode()
        await self._meta.change_entries(KIND, {f"{group} {topic}": text})
        self._enter(group, topic, registration)

    def _enter(self, group: str, topic: str, registration: Registration | None) -> None:
        if (old := self.of_group(group).get(topic)) == registration:
            return
        letters = {} if registration is None else registration.letters
        for name in {*letters, *(() if old is None else old.letters)}:
            holds = {**self._letter_holds.get(name, {}), (group, topic): letters.get(name, {})}
            self._letter_holds[name] = {queue: offsets for queue, offsets in holds.items() if offsets}
            if not self._letter_holds[name]:
                del self._letter_holds[name]
        self.version += 1
        self._starts.pop((group, topic), None)
        for index, outer, inner in ((self._by_group, group, topic), (self._by_topic, topic, group)):
            if registration is not None:
                index.setdefault(outer, {})[inner] = registration
            elif index[outer].pop(inner) and not index[outer]:
                del index[outer]
        if topic not in self._by_topic:
            self._limits.pop(topic, None)
        call_each(self._listeners)

    # -- retention ---------------------------------------------------------------------------------------------------

    def held_from(self, partition: TopicPartition) -> int | None:
        """The offset from which queues need a partition's records; None if none does. For any thread.

        It is 0 until the topic's queues have reported, so nothing is deleted in the meantime.
        """
        topic, index = partition
        offsets = [one[index] for one in self._letter_holds.get(topic, {}).values() if index in one]
        topic_id, limits = self._limits.get(topic, (0, {}))
        for group, entry in dict(self.of_topic(topic)).items():
            start = self._starts.get((group, topic), {}).get(index, 0)
            offsets.append(
                max(start, limits.get(index, 0)) if entry.is_limited and entry.topic_id == topic_id else start
            )
        return min(offsets, default=None)

    def set_start(self, group: str, topic: str, offsets: Mapping[int, int]) -> None:
        """Record the offsets from which a queue needs the partitions of its topic."""
        if topic in self.of_group(group):
            self._starts[group, topic] = offsets

    def set_limits(self, topic: TopicMetadata, offsets: Mapping[int, int]) -> None:
        """Record the offsets before which the limited queues of a topic hold nothing back."""
        if topic.name in self._by_topic:
            self._limits[topic.name] = topic.id, offsets
