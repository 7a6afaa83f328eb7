"""Changing a topic's format from plain to batch under the same name, on request or for its first message.

A conversion that has begun is recorded in Meta. Every broker then works on the partitions that it leads until all are
converted, also after a restart, and whether or not the client still waits. storage/conversion.py describes the steps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

from logmq.diagnostics.log_relay import logger
from logmq.errors import Damaged, InternalTopic, LogMQError, NotLeader, Throttled, UnknownPartition, UnknownTopic
from logmq.limits import MIB
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.runtime.background import shielded
from logmq.storage.conversion import CopySpec, check_copies, copy_logs, copy_specs
from logmq.storage.engine import LogStore, Meta, RecordStore

if TYPE_CHECKING:
    from logmq.peers.routed_store import RoutedStore

_log = logger(__name__)

_REST_SIZE = 1 * MIB
_PASSES_MAX = 8
"""Copying is repeated until a pass finds less than `_REST_SIZE` new bytes, since appends wait during the last one."""
_POLL_S = 0.05
_POLL_MAX_S = 1.0
_RETRY_S = 30.0


class KnownTopics(Protocol):
    """The part of `Topics` that conversions use."""

    changing: asyncio.Lock

    def __iter__(self) -> Iterator[TopicMetadata]: ...

    def get(self, name: str) -> TopicMetadata:
        """The topic of this name."""
        ...

    async def find(self, name: str) -> TopicMetadata:
        """The topic with this name, even if another broker created it a moment ago."""
        ...

    async def refresh(self) -> None:
        """Learn of the changes that other brokers have made."""
        ...

    def adopt(self, topic: TopicMetadata) -> None:
        """Take over what Meta has returned after a change of format."""
        ...


class Conversions:
    """The conversions of this broker's topics."""

    def __init__(self, topics: KnownTopics, meta: Meta, store: LogStore, routed: RoutedStore | None) -> None:
        self._topics = topics
        self._meta = meta
        self._store = store
        self._records: RecordStore = routed or store
        self._routed = routed
        self._running: dict[int, asyncio.Task[LogMQError | None]] = {}
        """By the topic's id; each returns why it has failed."""
        self._used: set[int] = set()
        """The ids of topics with an open format that are known to have had a message."""

    # -- the first message -------------------------------------------------------------------------------------------

    def may_take_keys(self, topic: TopicMetadata) -> bool:
        """Whether a plain topic is being converted or may still be unused. Asks no other broker."""
        if topic.new_log_ids:
            return True
        if not topic.format_is_open or topic.id in self._used:
            return False
        for partition in filter(self._store.leads, topic.partitions()):
            if self._store.bounds(partition).high_watermark:
                self._used.add(topic.id)
                return False
        return True

    async def prepare_for_keys(self, name: str) -> TopicMetadata:
        """The topic, as a batch topic if nobody chose its format and it has never had a message; else unchanged.

        A message without a key that arrives at the same moment is converted along with the topic. If a conversion is
        in progress, this waits for it.
        Raises: as `convert`.
        """
        topic = self._topics.get(name)
        if not self.may_take_keys(topic):
            return topic
        if not topic.new_log_ids and any(await self._ends(topic.partitions())):
            await self._topics.refresh()  # another broker's first message may have begun a conversion
            topic = self._topics.get(name)
            if not topic.new_log_ids:
                self._used.add(topic.id)
                return topic
        return await self.convert(name)

    async def _ends(self, partitions: Sequence[TopicPartition]) -> list[int]:
        if self._routed is not None:
            await self._routed.refresh_bounds(partitions)
        return [self._records.bounds(partition).high_watermark for partition in partitions]

    # -- on request --------------------------------------------------------------------------------------------------

    async def convert(self, name: str) -> TopicMetadata:
        """Make a topic a batch topic, if it is none, and return it. Cancelling this does not stop the conversion.

        Messages keep their order and their offsets. Durability: the change survives a power cut once this returns.
        Raises: UnknownTopic, InternalTopic, InvalidSetting, Damaged, DiskFull, Unavailable.
        """
        topic = await self._topics.find(name)
        if topic.internal:
            raise InternalTopic(name)
        if topic.format is Format.PLAIN:
            topic = await shielded(asyncio.create_task(self._begin(name)))
        if topic.new_log_ids and (error := await shielded(self._task_for(topic))) is not None:
            raise error
        return self._topics.get(name)

    async def _begin(self, name: str) -> TopicMetadata:
        async with self._topics.changing:
            topic = await self._meta.begin_conversion(name)
            self._topics.adopt(topic)
        self.resume([topic])
        return topic

    async def progress(self, name: str) -> tuple[int, int]:
        """How many of a topic's bytes are converted, and how many there are.

        Raises: UnknownTopic; Damaged: the conversion cannot get any further, whichever broker works on it.
        """
        topic = self._topics.get(name)
        copies = copy_specs(topic)
        try:
            ends = await self._ends([*topic.partitions(), *(copy.partition for copy in copies)])
        except UnknownTopic, UnknownPartition, NotLeader:  # the copies are not there yet, or not any more
            return 0, 0
        done = total = 0
        for partition in topic.partitions():
            start = self._records.bounds(partition).log_start_offset
            end = ends[partition.index]
            reached = start if topic.format is Format.PLAIN else end
            if copies:
                reached = max(start, ends[len(copies) + partition.index])
            if reached < end and not self._store.leads(partition):
                await self._records.read(partition, reached, 1)
            done = done + min(reached, end) - start
            total = total + end - start
        return done, total

    # -- in the background -------------------------------------------------------------------------------------------

    def resume(self, topics: Iterable[TopicMetadata]) -> None:
        """Work on those of these topics that are being converted."""
        for topic in topics:
            if topic.new_log_ids:
                self._task_for(topic)

    def _task_for(self, topic: TopicMetadata) -> asyncio.Task[LogMQError | None]:
        task = self._running.get(topic.id)
        if task is None or task.done():
            task = self._running[topic.id] = asyncio.create_task(self._run(topic.name, topic.id))
        return task

    async def _run(self, name: str, topic_id: int) -> LogMQError | None:
        pause_s = 0.0
        try:
            await self._restart_if_damaged(name, topic_id)
            while (topic := self._converting(name, topic_id)) is not None:
                await asyncio.sleep(pause_s)
                pause_s = min(_POLL_MAX_S, _POLL_S + 1.2 * pause_s)
                with suppress(NotLeader, Throttled):
                    await self._convert_led(topic)
                if self._converting(name, topic_id) is not None:
                    await self._topics.refresh()
        except LogMQError as error:
            if isinstance(error, UnknownTopic | UnknownPartition) and self._converting(name, topic_id) is None:
                return None  # dropped, or finished by other brokers
            if self._store.failure is None:
                _log.error("a topic could not be converted", extra={"topic": name, "reason": str(error)})
                await self._cancel(name, topic_id)
            return error
        finally:
            del self._running[topic_id]
        return None

    async def _restart_if_damaged(self, name: str, topic_id: int) -> None:
        """Discard what was copied before a crash unless it is intact. Raises: Damaged, if it cannot be discarded."""
        topic = self._converting(name, topic_id)
        if topic is None:
            return
        copies = [copy for copy in copy_specs(topic) if self._store.leads(copy.partition)]
        try:
            with suppress(NotLeader):
                await check_copies(self._store, copies)
        except Damaged:
            async with self._topics.changing:
                if self._converting(name, topic_id) is None:
                    return
                if (await self._meta.cancel_conversion(name, partial(self._drop, copies))).new_log_ids:
                    raise
                self._topics.adopt(await self._meta.begin_conversion(name))

    def _converting(self, name: str, topic_id: int) -> TopicMetadata | None:
        """The topic as it is now; None if it has been converted or dropped."""
        with suppress(UnknownTopic):
            topic = self._topics.get(name)
            if topic.id == topic_id and topic.new_log_ids:
                return topic
        return None

    async def _convert_led(self, topic: TopicMetadata) -> None:
        store = self._store
        copies = [copy for copy in copy_specs(topic) if store.leads(copy.original)]
        async with self._topics.changing:
            if self._converting(topic.name, topic.id) is None:
                return
            if missing := [copy for copy in copies if not store.leads(copy.partition)]:
                await store.create(missing)
        for _ in range(_PASSES_MAX):
            if await copy_logs(store, copies) < _REST_SIZE:
                break
        async with self._topics.changing:
            if (current := self._converting(topic.name, topic.id)) is not None:
                await self._switch(current)

    async def _switch(self, topic: TopicMetadata) -> None:
        async def switched(indexes: Sequence[int], has_records: bool) -> None:
            nonlocal topic
            topic = await self._meta.finish_conversion(topic, indexes, has_records=has_records)

        await self._store.switch_logs(topic, switched)
        self._topics.adopt(topic)  # only now, when the logs take batches

    async def _cancel(self, name: str, topic_id: int) -> None:
        """Free the space of the copies, as the disk may be full. If that is not possible, try again later."""
        with suppress(LogMQError):
            async with self._topics.changing:
                copies = copy_specs(self._topics.get(name))
                self._topics.adopt(await self._meta.cancel_conversion(name, partial(self._drop, copies)))
        if self._converting(name, topic_id) is not None:
            asyncio.get_running_loop().call_later(_RETRY_S, self.resume, self._topics)

    async def _drop(self, copies: Sequence[CopySpec]) -> None:
        await self._store.drop([copy.partition for copy in copies if self._store.leads(copy.partition)])
