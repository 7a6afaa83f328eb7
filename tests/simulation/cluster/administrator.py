"""A client that creates, changes and drops topics while brokers come and go, and remembers the answers; and one that
writes to dropped topics, through any broker that still accepts it while their lanes move."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Literal

from logmq.errors import LogMQError, NotLeader, TopicExists, Unavailable, UnknownTopic
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, Appended, specs_of

Any = Callable[[], ClusterMember | None]
Leading = Callable[[TopicPartition], list[ClusterMember]]
Empty = Callable[[ClusterMember], None]
Send = Callable[[Append], Awaitable[Appended | LogMQError]]
Known = TopicMetadata | Literal["gone", "going", "unknown"]

_NAMES = [f"topic-{number}" for number in range(4)]


class Administrator:
    """Makes one change at a time, so that each answer gives the current state."""

    def __init__(
        self, random: Random, violations: list[str], any_broker: Any, send: Send, leading: Leading, empty: Empty
    ) -> None:
        """`leading` returns the brokers that believe they lead a partition; `empty` lets one hand its lanes over."""
        self.may_lose_etcd = False
        """If so, a drop that was begun but never confirmed may be undone."""
        self._random = random
        self._violations = violations
        self._any_broker = any_broker
        self._send = send
        self._leading = leading
        self._empty = empty
        self._dropped: list[TopicPartition] = []
        """The partitions of the topics that were dropped last."""
        self._known: dict[str, Known] = dict.fromkeys(_NAMES, "gone")
        self._owners: dict[int, str] = {}
        """The first topic with each log id, and its creation time: no other topic may ever have the id."""
        self._written: dict[tuple[str, int], dict[bytes, int]] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._random.expovariate(1))
            broker = self._any_broker()
            if broker is None:
                continue
            name = self._random.choice(_NAMES)
            act = self._random.choice(
                [self._create, self._create, self._grow, self._alter, self._drop, self._drop, self._write]
            )
            known = self._known[name]
            try:
                await asyncio.wait_for(act(name, broker.meta, broker.store), 60)
            except TopicExists:
                if known == "gone":
                    self._violations.append(f"{name} is there, and was dropped")
            except UnknownTopic:
                if isinstance(known, TopicMetadata):
                    self._violations.append(f"{name} is not there, and was created")
            except (Unavailable, NotLeader, ServiceTimeout, TimeoutError, asyncio.CancelledError) as error:
                if act != self._write:  # a drop that was going on may have ended, and the topic been made again
                    stays = self._known[name] == "going" and act != self._create and not self.may_lose_etcd
                    self._known[name] = "going" if stays else "unknown"
                if isinstance(error, asyncio.CancelledError):
                    raise

    async def insist(self) -> None:
        """Write to dropped topics. New leaders of their lanes know of the drop; an old leader may still accept records,
        but drops them later."""
        while True:
            await asyncio.sleep(self._random.expovariate(50))
            for partition in self._dropped:
                for leader in self._leading(partition):
                    data, starts = frames.encode([b"too late"])
                    leader.store.append([Append(partition, data, starts, starts, len(data))])

    async def _create(self, name: str, meta: ClusterMeta, store: ClusterStore) -> None:
        topic = await meta.create_topic(name, Format.PLAIN, self._random.randint(1, 3), {})
        if isinstance(self._known[name], TopicMetadata):
            self._violations.append(f"{name} was made twice")
        self._learn(topic)
        await store.create(specs_of(topic))

    async def _grow(self, name: str, meta: ClusterMeta, store: ClusterStore) -> None:
        topic = await meta.add_partitions(name, self._random.randint(1, 6))
        if self._known[name] != "going":
            self._learn(topic)
            await store.create(specs_of(topic))

    async def _alter(self, name: str, meta: ClusterMeta, store: ClusterStore) -> None:
        topic = await meta.alter_topic(name, {"retention.bytes": self._random.randint(10_000_000, 20_000_000)})
        if self._known[name] != "going":
            self._learn(topic)

    def _learn(self, topic: TopicMetadata) -> None:
        known = self._known[topic.name]
        if isinstance(known, TopicMetadata) and topic.log_ids[: len(known.log_ids)] != known.log_ids:
            self._violations.append(f"{topic.name} has other logs than it had: {known.log_ids}, {topic.log_ids}")
        for log_id in topic.log_ids:
            owner = f"{topic.name} of {topic.created_ms}"
            if self._owners.setdefault(log_id, owner) != owner:
                self._violations.append(f"log {log_id} of {owner} was {self._owners[log_id]}'s")
        self._known[topic.name] = topic

    async def _drop(self, name: str, meta: ClusterMeta, store: ClusterStore) -> None:
        leaders = self._leading(TopicPartition(name, 0)) if self._random.random() < 0.8 else []
        for leader in leaders:  # a new leader of its lanes must know what it has dropped
            meta, store = leader.meta, leader.store
            self._empty(leader)
            await asyncio.sleep(self._random.uniform(0.1, 0.7))
        topic = await meta.begin_drop(name)
        self._known[name] = "going"
        self._dropped = [*self._dropped[-8:], *topic.partitions()]
        await store.drop(topic.partitions())
        await meta.finish_drop(name)
        self._known[name] = "gone"

    async def _write(self, name: str, meta: ClusterMeta, store: ClusterStore) -> None:
        known = self._known[name]
        if not isinstance(known, TopicMetadata):
            return
        payload = b"%d" % self._random.getrandbits(60)
        data, starts = frames.encode([payload])
        result = await self._send(Append(TopicPartition(name, 0), data, starts, starts, len(data)))
        if isinstance(result, Appended):
            self._written.setdefault((name, known.log_ids[0]), {})[payload] = result.first_offset

    async def audit(self, meta: ClusterMeta, store: ClusterStore) -> None:
        """Topics that were created exist with their records, and dropped ones do not."""
        there = {topic.name: topic for topic in await meta.topics()}
        for name, known in self._known.items():
            topic = there.get(name)
            if isinstance(known, TopicMetadata) and topic is None:
                self._violations.append(f"{name} is gone, and was never dropped")
            if known in ("gone", "going") and topic is not None:
                self._violations.append(f"{name} is back, and was dropped")
            if topic is not None:
                self._learn(topic)
                await self._audit_log(topic, store)
        if dropping := await meta.dropping():
            self._violations.append(f"drops that nobody finished: {dropping}")

    async def _audit_log(self, topic: TopicMetadata, store: ClusterStore) -> None:
        for payload, at in self._written.get((topic.name, topic.log_ids[0]), {}).items():
            try:
                chunk = await store.read(TopicPartition(topic.name, 0), at, 1)
            except LogMQError as error:
                self._violations.append(f"{topic.name} at {at}: {error!r}")
                continue
            starts, end = frames.walk(chunk.data)
            if frames.cut(chunk.data, starts, end)[:1] != [payload]:
                self._violations.append(f"{topic.name} at {at} is not what was acknowledged")
