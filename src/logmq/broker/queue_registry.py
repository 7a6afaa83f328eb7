"""Which queues exist. Every broker knows all of them.

    Meta, kind `queue`    key `mailers emails`    value {"topic_id": 7, "version": 1700000000000, "starts": {"0": 12}}

The entry is kept apart from the queue's state, so that a queue whose state is lost is noticed, and starts again from
where it first started instead of at the end of its topic.

The entry also says which topics the queue owns. Retention deletes nothing from those beyond the queue's release points,
which are only in memory. See `queues/core/holds.py`.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator, Mapping

import msgspec

from logmq.broker.queue_topics import automatic_letter_topic, bundles_topic, results_topic
from logmq.diagnostics.callbacks import call_each
from logmq.model import TopicMetadata, TopicPartition
from logmq.storage.engine import Meta
from logmq.wire.masking import SecretParameters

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
    """Its keys are the topics that the queue owns besides its `automatic_topics`. See `queues/letters/ownership.py`."""
    is_limited: bool = False
    """Whether only readers of its topic have used it, so that its holds are limited. See `queues/core/holds.py`."""
    has_unique_name: bool = False
    """Whether another queue has the usual name of its dead-letter topic. See `queues/letters/letter_topics.py`."""
    is_paused: bool = False
    """A copy of what the state has, so that a queue whose state is lost does not start its jobs."""
    secret_parameters: frozenset[tuple[str, str]] = frozenset()
    """All that workers have ever announced in `WorkerProfile.secret_parameters`, since old jobs stay after them."""
    forgot_ms: int = 0
    """When the queue may last have forgotten jobs, whose letters must stay. See `queues/letters/forgetting.py`."""


def automatic_topics(group: str, topic: str, entry: Registration) -> set[str]:
    """The topics that the broker creates for a queue when they are needed."""
    letters = automatic_letter_topic(group, topic, is_unique=entry.has_unique_name)
    return {results_topic(group, topic), letters, bundles_topic(group, topic)}


def _is_native(entry: Registration | None) -> bool:
    return entry is not None and not entry.kafka_only


class QueueRegistry:
    """The entries of all queues, by group and by topic. Only `held_from` is thread-safe."""

    def __init__(self, meta: Meta) -> None:
        self._meta = meta
        self._by_group: dict[str, dict[str, Registration]] = {}
        self._by_topic: dict[str, dict[str, Registration]] = {}
        self._written: dict[tuple[str, str], tuple[str, ...]] = {}
        """By group and topic, the topics in which a queue may have results or dead letters."""
        self._writers: dict[str, dict[str, int]] = {}
        """By topic and group, how many queues may have results or dead letters there."""
        self._native_counts = Counter[str]()
        """By group, how many of its queues are not `kafka_only`."""
        self._settings_versions: dict[str, int] = {}
        """By group, the highest `settings_version` that any of its entries has had."""
        self._reset_topics: set[str] = set()
        """What `pop_reset_topics` returns next."""
        self._released: dict[str, dict[str, Mapping[int, int]]] = {}
        """The release points, by group, topic and partition."""
        self._changed: dict[str, int] = {}
        """By group, the `version` of the last change to any of its entries."""
        self._limits: dict[str, tuple[int, Mapping[int, int]]] = {}
        """By topic, its id and the offsets before which limited queues hold nothing back."""
        self._secrets: dict[str, SecretParameters] = {}
        """By topic, what `secret_parameters` has returned since the last change."""
        self._changing = asyncio.Lock()
        self.version = 0
        """Grows with every change."""
        self.altered_version = 0
        """Grows with every change, except for those that each new queue makes: its entry, and the lifting of its limit.

        A new entry does count if it changes the defaults of its group.
        """
        self._listeners: list[Callable[[], None]] = []

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever an entry has been added, changed or removed."""
        self._listeners.append(listener)

    def __iter__(self) -> Iterator[str]:
        """The names of the groups that have queues."""
        return iter(sorted(self._by_group))

    def __len__(self) -> int:
        """The number of queues."""
        return len(self._written)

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
        return not self._native_counts[group]

    def settings_version_of(self, group: str) -> int:
        """A version of a group's settings that none of its entries exceeds."""
        return self._settings_versions.get(group, 0)

    def is_limited(self, group: str, topic: str) -> bool:
        """Whether only readers of its topic have used a queue, so that its holds on retention are limited."""
        entry = self.of_group(group).get(topic)
        return entry is not None and entry.is_limited

    def secret_parameters(self, topic: str) -> SecretParameters:
        """The secret parameters of the tasks of a topic's groups. A worker of any of their queues may announce them."""
        if topic not in self._secrets and topic in self._by_topic:
            by_task: dict[str, set[str]] = {}
            for entry in [entry for group in self._by_topic[topic] for entry in self._by_group[group].values()]:
                for task, parameter in entry.secret_parameters:
                    by_task.setdefault(task, set()).add(parameter)
            self._secrets[topic] = by_task
        return self._secrets.get(topic, {})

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
        old = self.of_group(group).get(topic)
        if old == registration:
            return

        was_kafka_only = group in self._by_group and self.is_kafka_only(group)
        self._native_counts[group] += _is_native(registration) - _is_native(old)
        is_altered = old is not None and msgspec.structs.replace(old, is_limited=False) != registration
        if is_altered or (was_kafka_only and not self.is_kafka_only(group)):
            self.altered_version += 1

        if registration is not None:
            self._settings_versions[group] = max(self.settings_version_of(group), registration.settings_version)
        self._note_written(group, topic, registration)
        self._secrets.clear()
        self.version += 1
        self._changed[group] = self.version
        for index, outer, inner in ((self._by_group, group, topic), (self._by_topic, topic, group)):
            if registration is not None:
                index.setdefault(outer, {})[inner] = registration
            elif index[outer].pop(inner) and not index[outer]:
                del index[outer]
        if topic not in self._by_topic:
            self._limits.pop(topic, None)
        if group not in self._by_group:
            self._released.pop(group, None)
            del self._changed[group], self._native_counts[group], self._settings_versions[group]
        call_each(self._listeners)

    def _note_written(self, group: str, topic: str, entry: Registration | None) -> None:
        """Note which topics a queue writes to, and set the release points of all its topics back to 0."""
        before = set(self._written.pop((group, topic), ()))
        written = set() if entry is None else automatic_topics(group, topic, entry).union(entry.letters)
        if written:
            self._written[group, topic] = tuple(sorted(written))
        for name in (topic, *before, *written):
            self._released.get(group, {}).pop(name, None)
            self._reset_topics.add(name)

        for name in sorted(written - before):
            by_group = self._writers.setdefault(name, {})
            by_group[group] = by_group.get(group, 0) + 1
        for name in before - written:
            by_group = self._writers[name]
            by_group[group] -= 1
            if not by_group[group]:
                del by_group[group]
            if not by_group:
                del self._writers[name]

    # -- retention ---------------------------------------------------------------------------------------------------

    def owned_topics(self) -> list[str]:
        """The names of all topics that have an owner. Some of those topics may not exist."""
        return list(self._by_topic | self._writers)

    def pop_reset_topics(self) -> Collection[str]:
        """The topics for which the entry of an owner has changed since the last call. Some of them may not exist."""
        topics, self._reset_topics = self._reset_topics, set()
        return topics

    def owners_of(self, topic: str) -> list[str]:
        """The groups that have jobs, results or dead letters in a topic."""
        return list(self._by_topic.get(topic, {}) | self._writers.get(topic, {}))

    def written_by(self, group: str, topic: str) -> Collection[str]:
        """The topics in which a queue may have results, dead letters or bundles, in the order of their names."""
        return self._written.get((group, topic), ())

    def writes_to(self, group: str, topic: str) -> bool:
        """Whether a group may have results or dead letters in a topic."""
        return group in self._writers.get(topic, ())

    def has_changed(self, group: str, *, since: int) -> bool:
        """Whether a group has no queues, or any of its entries has changed since the registry had this `version`."""
        return group not in self._changed or self._changed[group] > since

    def held_from(self, partition: TopicPartition) -> int | None:
        """The lowest release point of a partition's owners; None if it has no owner. For any thread.

        It is 0 until all owners have answered, so nothing is deleted in the meantime.
        """
        topic, index = partition
        points = {group: self._released.get(group, {}).get(topic, {}).get(index, 0) for group in self.owners_of(topic)}

        topic_id, limits = self._limits.get(topic, (0, {}))
        for group, entry in dict(self.of_topic(topic)).items():
            if entry.is_limited and entry.topic_id == topic_id and not self.writes_to(group, topic):
                points[group] = max(points.get(group, 0), limits.get(index, 0))
        return min(points.values(), default=None)

    def release(self, group: str, topic: str, offsets: Mapping[int, int]) -> None:
        """Record that a group needs no records of a topic before these offsets, by partition."""
        self._released.setdefault(group, {})[topic] = offsets

    def forget_releases(self, *, except_for: Container[str]) -> None:
        """Set the release points of all other topics back to 0, since nobody asks for them and they would go stale."""
        for group, by_topic in self._released.items():
            self._released[group] = {topic: offsets for topic, offsets in by_topic.items() if topic in except_for}

    def set_limits(self, topic: TopicMetadata, offsets: Mapping[int, int]) -> None:
        """Record the offsets before which the limited queues of a topic hold nothing back."""
        if topic.name in self._by_topic:
            self._limits[topic.name] = topic.id, offsets
