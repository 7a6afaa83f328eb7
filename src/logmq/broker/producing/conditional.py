"""Conditional appends: records that are stored only if a key, or a partition, is still as their sender saw it.

    any broker    finds the partition: the one that has the key's newest record, or the one to which its hash leads
    its leader    looks for newer records in other partitions, and judges the condition (verdicts.py)
    its engine    recognizes a repetition, and otherwise stores or refuses unless a later write concerns the condition

Refusals pass through the engine too. Only there is it known whether an earlier attempt was stored, and whether this
broker is still the leader. Decision 33 has the reasons.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import copy
from functools import partial

from msgspec.structs import replace

from logmq.broker.consuming.key_index import KeyIndexes
from logmq.broker.consuming.key_path import KeyPath
from logmq.broker.consuming.late_writes import LateWrites
from logmq.broker.consuming.newest import KeyLookup, record_at
from logmq.broker.generations import Generations, Place
from logmq.broker.key_layouts import lacks_setting
from logmq.broker.producing import batches
from logmq.broker.producing.allowance import Allowance, TakesLong
from logmq.broker.producing.placement import KeyPlacement, home_of
from logmq.broker.producing.verdicts import Judge, conflict_with, holds
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.tables.routing import served
from logmq.broker.topic_logs import TopicLogs
from logmq.errors import (
    Conflict,
    KeyInSeveralPartitions,
    LogMQError,
    NotLeader,
    RequestError,
    Throttled,
    Undecided,
    UnknownPartition,
    ValuesOnly,
)
from logmq.limits import CONDITION_OUTCOMES_MAX, CONDITION_WAIT_MAX_S, DECOMPRESSED_SIZE_MAX
from logmq.model import Format, TopicMetadata, TopicPartition, TopicSettings
from logmq.records.batches import InvalidBatch, headers
from logmq.records.records import BatchRecord, decode
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns, uninterrupted
from logmq.storage.engine import Append, Appended, Guard, Node, ProducerBatch
from logmq.storage.guards import Overtaken, refusing
from logmq.wire.conditions import Condition, ConditionalAppend, EndsAt, HasValue, KeyCondition, LastIs, Stored
from logmq.wire.key_layouts import unseen_write

_RECHECK_S = 0.05
"""How long to wait for a write that has overtaken a guard. It never shows if its commit has failed."""

type Lasts = dict[int, BatchRecord]
"""The last record of a key in each partition that has it."""


class ConditionalAppends:
    """The conditional appends of one broker. Not thread-safe."""

    def __init__(
        self,
        logs: TopicLogs,
        indexes: KeyIndexes,
        placement: KeyPlacement,
        late_writes: LateWrites,
        queue_registry: QueueRegistry,
        clock: Clock,
    ) -> None:
        self._logs = logs
        self._indexes = indexes
        self._placement = placement
        self._late_writes = late_writes
        self._queue_registry = queue_registry
        self._clock = clock
        self._announced: dict[tuple[TopicPartition, bytes], int] = {}
        """The number of appends in progress, by partition and key."""
        self._times = OrderedDict[tuple[int, int], tuple[int, TopicSettings]]()
        """The timestamps of the latest records, by log id and offset. Reading one takes longer than all the rest."""
        self._conflicts = OrderedDict[ProducerBatch, Conflict]()
        """The latest ones. A delayed copy of such an append must not be stored when its condition holds again."""

    async def append(self, request: ConditionalAppend) -> Stored:
        """Store the records if the condition holds. The caller has checked the client's rights.

        Durability: as any append.
        Raises: Conflict; Throttled: it cannot be judged yet; Unavailable: the outcome is unknown; and as any append.
        """
        topic = self._logs.topics.get(request.topic)
        condition = request.condition
        if topic.format is Format.PLAIN and not isinstance(condition, EndsAt):
            raise ValuesOnly(topic.name, "keys", "key")
        if isinstance(condition, EndsAt) or request.partition is not None:
            return await self._at_leader(self.append_here, request, _named_partition(topic, request))

        if isinstance(condition, LastIs) and condition.partition >= topic.partition_count:
            with suppress(UnknownPartition):  # another broker may just have added it
                await self._logs.topics.find_partition(TopicPartition(topic.name, condition.partition))
        topic = await self._logs.key_layouts.resumed(topic.name)
        if lacks_setting(topic) or topic.key_layout.key_hash is None:
            topic = await self._placement.settle(topic.name)
        topic, index = await self._partition_for(topic, condition)

        # An earlier attempt may be where the key was then. It makes `LastIs` fail, but `HasValue` can hold again.
        if isinstance(condition, HasValue) and (stored := await self._stored_before(topic, request, condition, index)):
            return stored
        try:
            return await self._at_leader(self.append_here, request, index, topic.layout_version)
        except Conflict:
            if isinstance(condition, LastIs) and (
                stored := await self._stored_before(topic, request, condition, index)
            ):
                return stored
            raise

    async def _at_leader[V](
        self, method: Callable[..., Awaitable[V]], request: ConditionalAppend, index: int, *more: int
    ) -> V:
        if (router := self._logs.cluster.router) is None:
            return await method(request, index, *more)
        partition = TopicPartition(request.topic, index)
        await self._logs.topics.find_partition(partition)
        return await router.at_leader(
            partition,
            partial(method, request, index, *more),
            lambda node: router.call(node, method, request, index, *more),
            once=True,
        )

    async def _partition_for(self, topic: TopicMetadata, condition: KeyCondition) -> tuple[TopicMetadata, int]:
        """The partition for the key, and the topic with the layout by which it was chosen."""
        if topic.partition_count == 1:
            return topic, 0
        if isinstance(condition, LastIs) and condition.partition >= topic.partition_count:
            return topic, home_of(topic, condition.key)  # the message is of an earlier topic, so this is a conflict

        key = condition.key
        generations = Generations(topic, self._logs.epochs)
        if isinstance(condition, LastIs):
            newest = Place(condition.partition, condition.offset)
        elif lasts := await self._find(self._lookup(topic, key), topic.partitions(), is_final=False):
            index = max([generations.position(key, Place(each, one.offset)) for each, one in lasts.items()]).partition
            with suppress(KeyInSeveralPartitions):  # the leader refuses it, unless it is a repetition
                index = await self._newest(generations, key, lasts)
            newest = Place(index, lasts[index].offset)
        else:
            topic = await self._placement.settle(topic.name)
            place = await self._placement.for_keys(topic, [key])
            return topic, place(key)

        layout = topic.key_layout
        if layout.is_fixed:
            return topic, newest.partition if generations.is_current(newest) else home_of(topic, key)
        if layout.has_strays or generations.is_current(newest) or newest.partition == home_of(topic, key):
            return topic, newest.partition

        # The key stays behind, so sends without a condition have to look for it from now on.
        await self._logs.key_layouts.change(topic, lambda old, _: replace(old, has_strays=True))
        return await self._partition_for(await self._logs.key_layouts.resumed(topic.name), condition)

    # -- repetitions of appends whose key has moved --------------------------------------------------------------------

    async def _stored_before(
        self, topic: TopicMetadata, request: ConditionalAppend, condition: KeyCondition, index: int
    ) -> Stored | None:
        """Look for an earlier attempt in the partitions other than `index`."""
        if not topic.key_layout.boundaries:
            return None
        others = _others(topic, TopicPartition(topic.name, index))
        for other in await self._find(self._lookup(topic, condition.key), others, is_final=False):
            if stored := await self._at_leader(self.find_attempt, request, other):
                return stored
        return None

    @served("conditions.find_attempt")
    async def find_attempt(self, request: ConditionalAppend, index: int) -> Stored | None:
        """Where an append was stored in a partition that this broker leads; None if it was not."""
        partition = TopicPartition(request.topic, index)
        topic = await self._logs.topics.find_partition(partition)
        append = await self._encode(topic, partition, request.batch)
        (result,) = await self._logs.led.append([replace(append, guard=refusing())])
        if isinstance(result, Appended):
            return await self._stored(topic, append, result.first_offset, is_as_sent=True)
        if not isinstance(result, Overtaken):
            raise result
        return await self._with_dedup_id(topic, request, append)

    async def _with_dedup_id(self, topic: TopicMetadata, request: ConditionalAppend, append: Append) -> Stored | None:
        """The earlier attempt in the partition of `append`, as told by its dedup id."""
        condition = request.condition
        if isinstance(condition, LastIs) and condition.partition != append.partition.index:
            condition = HasValue(condition.key, expected=True)  # the offset says nothing here
        first = next(decode(request.batch, DECOMPRESSED_SIZE_MAX))
        judge = Judge(self._logs, self._indexes, topic, append.partition, self._times)
        offset = await judge.earlier_attempt(condition, first)
        return None if offset is None else await self._stored(topic, append, offset, is_as_sent=False)

    # -- keys that may have no partition yet ---------------------------------------------------------------------------

    @served("conditions.append")
    async def append_here(self, request: ConditionalAppend, index: int, version: int = 0) -> Stored:
        """Store records in the partition `index`, which this broker leads, if their condition holds.

        `version` is that of the key layout that chose the partition, if any. Durability and errors are those of
        `append`.
        """
        partition = TopicPartition(request.topic, index)
        topic = await self._logs.topics.find_partition(partition)
        if version > topic.layout_version:
            await self._logs.key_layouts.refresh()
        self._logs.check_leader(partition)

        condition = request.condition
        if isinstance(condition, EndsAt) or request.partition is not None:
            return await self._append(request, partition, version)
        if isinstance(condition, HasValue) and not condition.expected:
            return await uninterrupted(self._append_announced(request, partition, condition.key, version, is_new=True))
        return await self._append_announced(request, partition, condition.key, version, is_new=False)

    async def _append_announced(
        self, request: ConditionalAppend, partition: TopicPartition, key: bytes, version: int, *, is_new: bool
    ) -> Stored:
        place = partition, key
        self._announced[place] = self._announced.get(place, 0) + 1
        try:
            if is_new:
                return await self._append_new_key(request, partition, key, version)
            return await self._append(request, partition, version)
        finally:
            if count := self._announced.pop(place) - 1:
                self._announced[place] = count

    async def _append_new_key(
        self, request: ConditionalAppend, partition: TopicPartition, key: bytes, version: int
    ) -> Stored:
        """Two requests may have placed one key differently: by other partition counts, or by other hashes.

        So each announces itself first, and then looks for others. Of two that overlap, at least one sees the other.
        """
        if not self._logs.alone:
            await self._logs.topics.refresh()
        if await self._has_rival(partition, key):
            raise Throttled("the key is being stored in another partition")
        stored = await self._append(request, partition, version)

        with suppress(LogMQError):  # with a sync interval, others see it only later
            await self._logs.led.wait_any({partition: stored.offsets[-1]}, None, uncommitted=True)
        return stored

    async def _has_rival(self, partition: TopicPartition, key: bytes) -> bool:
        """Ask the leaders of the topic's other partitions. Raises: NotLeader, PeerUnreachable, Unavailable."""
        cluster = self._logs.cluster
        others = _others(self._logs.topics.get(partition.topic), partition)
        if cluster.router is None:
            return await self.is_announced(others, key)

        by_leader: dict[Node, list[TopicPartition]] = {}
        for other in others:
            if (leader := cluster.membership.leader(other)) is None:
                raise NotLeader(str(other))
            by_leader.setdefault(leader, []).append(other)
        for leader, led in by_leader.items():
            if await cluster.router.call(leader, self.is_announced, led, key):
                return True
        return False

    @served("conditions.is_announced")
    async def is_announced(self, partitions: list[TopicPartition], key: bytes) -> bool:
        """Whether a key is announced for any of these partitions. Raises: NotLeader."""
        for partition in partitions:
            self._logs.check_leader(partition)
        return any((partition, key) in self._announced for partition in partitions)

    # -- at the leader -------------------------------------------------------------------------------------------------

    async def _append(self, request: ConditionalAppend, partition: TopicPartition, version: int) -> Stored:
        topic = self._logs.check_producible(partition, keyed=True)
        append = await self._encode(topic, partition, request.batch)
        judge = Judge(self._logs, self._indexes, topic, partition, self._times)

        deadline_s: float | None = None
        while True:
            # Other partitions come first, so that little time passes between the guard and its append.
            elsewhere = await self._lasts_elsewhere(topic, partition, request)
            guard = await self._guard(judge, topic, partition, request.condition, elsewhere)
            if append.producer is not None and append.producer in self._conflicts:
                guard = replace(guard, refusal=copy(self._conflicts[append.producer]))
            if version and self._logs.key_layouts.refusal(topic.name, version):
                raise Throttled(f"topic {topic.name} has just been changed")
            (result,) = await self._logs.led.append([replace(append, guard=guard)], atomic=len(append.starts) > 1)
            if not isinstance(result, Overtaken | Undecided):
                break

            now_s = self._clock.monotonic()
            deadline_s = deadline_s or now_s + CONDITION_WAIT_MAX_S
            if now_s >= deadline_s:
                raise result
            await self._wait_for_change(partition, guard, result)
            if self._logs.topics.get(topic.name).log_ids != topic.log_ids:
                raise Throttled(f"topic {topic.name} has just been changed")

        if isinstance(result, Appended):
            stored = await self._stored(topic, append, result.first_offset, is_as_sent=True)
            if stored.timestamp_ms is not None:
                _keep(self._times, (guard.log_id, stored.offsets[-1]), (stored.timestamp_ms, topic.settings))
            seen = tuple([(index, record.offset) for index, record in elsewhere.items()])
            return replace(stored, seen=seen) if seen else stored
        if isinstance(result, Conflict):
            if earlier := await self._with_dedup_id(topic, request, append):
                return earlier
            if append.producer is not None:
                _keep(self._conflicts, append.producer, copy(result))  # a copy gets no traceback
        raise result

    async def _encode(self, topic: TopicMetadata, partition: TopicPartition, batch: bytes) -> Append:
        """Check a batch by the rules of its topic, and give it the topic's codec."""
        if [header.compression for _, header in headers(batch)] != [0]:
            raise InvalidBatch("a conditional append must have exactly one batch, without compression")
        has_queues = topic.name in self._queue_registry.topics()
        encode: Callable[..., batches.EncodedBatches] = partial(
            batches.append_of, topic, partition, batch, self._clock.now_ms(), has_queues=has_queues
        )
        try:
            encoded = encode(allowance=Allowance(is_inline=True))
        except TakesLong:
            encoded = await asyncio.to_thread(encode)
        if topic.settings.compression_type == "producer":
            return encoded.append
        (append,) = await self._logs.compressor.compress([encoded.append])
        return append

    async def _lasts_elsewhere(
        self, topic: TopicMetadata, partition: TopicPartition, request: ConditionalAppend
    ) -> Lasts:
        """The key's last records in the other partitions that count for a request. Raises: Undecided."""
        condition = request.condition
        if isinstance(condition, EndsAt) or request.partition is not None or topic.partition_count == 1:
            return {}
        return await self._find(self._lookup(topic, condition.key), _others(topic, partition), is_final=True)

    async def _guard(
        self, judge: Judge, topic: TopicMetadata, partition: TopicPartition, condition: Condition, elsewhere: Lasts
    ) -> Guard:
        if isinstance(condition, EndsAt):
            return judge.of_end(condition)

        lookup = self._lookup(topic, condition.key)
        lasts = dict(elsewhere)
        guard = await judge.of_key(condition, lookup)
        expects_other = isinstance(condition, LastIs) and condition.partition != partition.index
        if isinstance(guard.refusal, Undecided) or not (lasts or expects_other):
            return guard
        if (last := await lookup.last_in(partition)) is not None:
            lasts[partition.index] = last
        if not lasts:
            return replace(guard, refusal=conflict_with(partition, None))

        generations = Generations(topic, self._logs.epochs)
        try:
            index = await self._newest(generations, condition.key, lasts)
        except KeyInSeveralPartitions as error:
            return replace(guard, refusal=error)
        refusal = _refusal(condition, partition, lasts, index, generations)
        if refusal is None:
            refusal = _conflict_with_unseen(condition, lasts, generations)
        return replace(guard, refusal=refusal)

    async def _newest(self, generations: Generations, key: bytes, lasts: Lasts) -> int:
        return await KeyPath(self._logs, self._indexes, self._late_writes, generations, key).newest(lasts)

    def _lookup(self, topic: TopicMetadata, key: bytes) -> KeyLookup:
        return KeyLookup(self._logs, key, self._indexes.ensure(topic))

    async def _find(self, lookup: KeyLookup, partitions: list[TopicPartition], *, is_final: bool) -> Lasts:
        """The last record of a key in each of these partitions that has one.

        Raises: Undecided, if a transaction may hide that a partition has the key, or with `is_final` any record.
        """
        await self._logs.refresh_bounds(partitions)
        lasts = {}
        async for partition in in_turns(partitions):
            bounds = self._logs.records.bounds(partition)
            if (record := await lookup.last_in(partition)) is not None:
                lasts[partition.index] = record
            if (is_final or record is None) and await lookup.may_be_hidden(partition, bounds):
                raise Undecided(partition)
        return lasts

    async def _wait_for_change(self, partition: TopicPartition, guard: Guard, reason: LogMQError) -> None:
        led = self._logs.led
        if isinstance(reason, Undecided):
            await led.wait_any({partition: led.bounds(partition).last_stable_offset}, CONDITION_WAIT_MAX_S / 4)
        else:
            await led.wait_any({partition: guard.checked_offset}, _RECHECK_S, uncommitted=True)

    async def _stored(self, topic: TopicMetadata, append: Append, first_offset: int, *, is_as_sent: bool) -> Stored:
        """Describe records that are stored. Their time is read back unless it is known to be that of `append`."""
        partition = append.partition
        if topic.format is Format.PLAIN:
            return Stored(partition.index, [first_offset + offset for offset in append.offsets], None)

        offsets = list(range(first_offset, first_offset + append.offset_count))
        if is_as_sent and len(offsets) == 1 and not topic.settings.stamps_records:
            return Stored(partition.index, offsets, append.timestamp_ms)
        try:
            last = await record_at(self._logs, partition, offsets[-1])
        except LogMQError:  # the records are stored all the same
            last = None
        return Stored(partition.index, offsets, None if last is None else last.timestamp_ms)


def _keep[K, V](latest: OrderedDict[K, V], key: K, value: V) -> None:
    latest[key] = value
    if len(latest) > CONDITION_OUTCOMES_MAX:
        latest.popitem(last=False)


def _others(topic: TopicMetadata, partition: TopicPartition) -> list[TopicPartition]:
    return [other for other in topic.partitions() if other != partition]


def _named_partition(topic: TopicMetadata, request: ConditionalAppend) -> int:
    """The partition of a request that does not leave the choice to its key. Raises: RequestError."""
    condition = request.condition
    if isinstance(condition, LastIs) and request.partition != condition.partition:
        raise RequestError(f"the expected message is in partition {condition.partition}, not {request.partition}")
    if request.partition is None and topic.partition_count > 1:
        raise RequestError(f"each of the {topic.partition_count} partitions of {topic.name} has its own end: name one")
    return request.partition or 0


def _refusal(
    condition: KeyCondition, partition: TopicPartition, lasts: Lasts, index: int, generations: Generations
) -> LogMQError | None:
    """Why an append to `partition` is refused, if the key's newest record is in partition `index`; or None."""
    newest = lasts[index]
    other = TopicPartition(partition.topic, index)

    if isinstance(condition, LastIs) and condition.partition != index:
        expected = lasts.get(condition.partition)
        if expected is not None and holds(condition, expected) and expected.timestamp_ms >= newest.timestamp_ms:
            reason = (
                f"the key's newest message is at offset {newest.offset} of {other}, but its timestamp is no later than"
                " that of the expected one, so get() may keep returning that; use the last message of read(key=...)"
            )
            return Conflict(reason, index, newest.offset)
        return conflict_with(other, newest)
    if isinstance(condition, HasValue) and other != partition and generations.is_current(Place(index, newest.offset)):
        return Throttled(f"the key has just been stored in {other}")
    return None if holds(condition, newest) else conflict_with(other, newest)


def _conflict_with_unseen(condition: KeyCondition, lasts: Lasts, generations: Generations) -> Conflict | None:
    """The expected record is the newest by its timestamp, but another partition may have got a write since."""
    if not isinstance(condition, LastIs) or condition.seen is None:
        return None
    expected = Place(condition.partition, condition.offset)
    seen = dict(condition.seen)
    for rival in generations.rivals(expected, [(index, record.offset) for index, record in lasts.items()]):
        if rival.offset > seen.get(rival.partition, -1):
            return Conflict(unseen_write(generations.topic.name, *rival), *expected)
    return None
