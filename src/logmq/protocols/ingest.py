"""The one way in for records, whichever front end receives them.

    1. open the topic     check the right to write; create the topic if it is missing, which is audited
    2. backpressure       wait while the queue for the disk is full
    3. choose the format  an unused topic becomes a batch topic if its first records need keys, headers or times
    4. check and encode   by the rules in broker/producing
    5. append             all partitions in one call, and so in one commit

`TopicWriter.produce` does all of this for records given field by field, and `produce_values` for bare payloads. A new
front end needs nothing else. Records with a condition go through `TopicWriter.produce_if` or `append_if`.

The bulk paths have no coroutine per request. `produce_values_nowait` stores at once if nothing has to be created or
waited for. Kafka's Produce has to ask the transaction coordinator before step 4, so it calls `open_topic` where
`needs_opening` says so, and then `encode_batches`. Connections that read from a socket themselves apply backpressure
earlier, by not reading while `RecordStore.backpressure` reports a full queue.

The embedded broker's `append` has no client to authorize or audit, and must start without loading logmq.security. It
uses the same steps of the broker directly: `Topics.ensure`, `BrokerCore.choose_format` and broker/producing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from logmq.broker.broker import BrokerCore
from logmq.broker.producing import batches, contents, values
from logmq.broker.producing.allowance import Allowance
from logmq.broker.producing.contents import Content
from logmq.broker.producing.own_times import check_keeps_times, has_own_times
from logmq.broker.producing.partitioner import Choice, Partitioner
from logmq.broker.producing.rules import RecordRefused, check_size
from logmq.errors import LogMQError, Throttled, UnknownPartition, UnknownTopic, ValuesOnly
from logmq.limits import HTTP_RECORDS_AT_ONCE_MAX, KIB
from logmq.model import Format, Octets, TopicMetadata, TopicPartition
from logmq.protocols.bursts import pace
from logmq.records.batches import HEADER_SIZE
from logmq.runtime.clock import Clock
from logmq.security.access import Operation, ResourceType
from logmq.security.audit import ActorBefore
from logmq.security.session import Session
from logmq.storage.calls import wait_for_capacity
from logmq.storage.engine import Append, Appending
from logmq.wire.conditions import Condition, ConditionalAppend, EndsAt, Stored

if TYPE_CHECKING:
    from logmq.security.security import Security

type NeedsKeys = Callable[[TopicMetadata], bool]
"""Whether the records for a plain topic have more than values. It is called only while the topic can be converted."""

_WRITE, _TOPIC = Operation.WRITE, ResourceType.TOPIC
"""Module constants, because looking up a member of an enumeration costs a call."""
_QUICKLY_HASHED_SIZE = 16 * KIB
"""Up to so many bytes of keys, the sizes of records are checked only once, when they are encoded."""
_NO_ERRORS: Mapping[str, LogMQError] = {}


class Origin(Protocol):
    """The client that sends records, and the broker that it sends them to."""

    @property
    def broker(self) -> BrokerCore:
        """Stores the records."""
        ...

    @property
    def clock(self) -> Clock:
        """Gives records their timestamps."""
        ...

    @property
    def session(self) -> Session:
        """Who the client is and what it may do."""
        ...

    @property
    def security(self) -> Security:
        """Has the audit log."""
        ...


class ClientOrigin(Struct, frozen=True):
    """An `Origin` for front ends whose own context is not one."""

    broker: BrokerCore
    clock: Clock
    session: Session
    security: Security


# -- topics ------------------------------------------------------------------------------------------------------------


async def open_topic(origin: Origin, name: str, format: Format, needs_keys: NeedsKeys | None = None) -> TopicMetadata:
    """Return the topic for a client's records. If it is missing, create it with `format` where that is allowed.

    Raises: NotAuthorized, and as `Topics.ensure` and `Conversions.prepare_for_keys`.
    """
    if origin.security.freshness is not None:  # a WebSocket or a long upload was admitted some time ago
        await origin.security.freshness.wait()
    origin.session.access.require(_WRITE, _TOPIC, name)
    try:
        topic = origin.broker.topics.get(name)
    except UnknownTopic:
        topic = await _find_or_create(origin, name, format)
    if needs_keys is None:
        return topic
    return await origin.broker.choose_format(topic, needs_keys)


def needs_opening(origin: Origin, name: str, needs_keys: NeedsKeys, *, auto_create: bool) -> bool:
    """Whether `open_topic` might create, find or convert this topic. Errors are left to the append."""
    broker = origin.broker
    access = origin.session.access
    try:
        topic = broker.topics.get(name)
    except UnknownTopic:
        return access.may(_WRITE, _TOPIC, name) and (not broker.alone or (auto_create and access.may_create(name)))
    except LogMQError:
        return False
    return broker.topics.conversions.may_take_keys(topic) and access.may(_WRITE, _TOPIC, name) and needs_keys(topic)


async def auto_create_topic(origin: Origin, name: str, format: Format) -> TopicMetadata:
    """Return a topic, creating it if it is missing. Of several clients that race, only the creator is audited.

    Durability: the topic survives a power cut when this returns. Raises: NotAuthorized, and as `Topics.ensure`.
    """
    session = origin.session
    session.access.require_create(name)
    actor = ActorBefore(session.principal, session.client_address, session.protocol)
    topic, is_new = await origin.broker.topics.ensure(name, format=format)
    if is_new:
        origin.security.audit.done(actor, "topic.create", name)
    return topic


async def _find_or_create(origin: Origin, name: str, format: Format) -> TopicMetadata:
    """Return a topic that this broker does not know: create it, or find it if another broker has just done so."""
    if not origin.broker.alone and not origin.session.access.may_create(name):
        with suppress(LogMQError):  # another broker may have created it a moment ago
            return await origin.broker.topics.find(name)
    return await auto_create_topic(origin, name, format)


# -- records given field by field --------------------------------------------------------------------------------------


class EncodedRecords(Struct, frozen=True):
    """The records of one call that go to one partition."""

    append: Append
    offsets: Sequence[int]
    """Their offsets, relative to the first one."""
    order: Sequence[int]
    """Their positions among the records of the call."""
    now_ms: int
    """The timestamp of records that came without one."""


class TopicWriter:
    """Writes the records of one request to a topic, in one call or several. A missing topic becomes a batch topic."""

    __slots__ = ("_choice", "_name", "_origin", "_partition", "_partitioner")

    def __init__(self, origin: Origin, name: str, partitioner: Partitioner, partition: int | None = None) -> None:
        """Records that name no partition go to `partition` if it is given, and otherwise to that of their key.

        Those without a key stay together in one partition, which `partitioner` chooses.
        """
        self._origin = origin
        self._name = name
        self._partitioner = partitioner
        self._partition = partition
        self._choice: Choice | None = None

    async def produce(self, records: Sequence[Content]) -> tuple[list[EncodedRecords], Appending]:
        """Start to store records, at least one. Awaiting the `Appending` gives a result for each partition.

        All are stored or none, except that partitions with different leaders are committed separately.
        Raises: RecordRefused, LogMQError: nothing is stored.
        """
        broker = self._origin.broker
        topic = await open_topic(self._origin, self._name, Format.BATCH)
        await wait_for_capacity(broker.records)
        if not self._has_keys_to_place(records):
            return await self._append(await self._encode(topic, records))

        with await broker.key_placement.hold(self._name) as held:
            encoded, appending = await self._append(await self._encode(broker.topics.get(self._name), records))
            until_stored = held.pop_all()
        appending.add_done_callback(lambda _: until_stored.close())
        return encoded, appending

    def _has_keys_to_place(self, records: Sequence[Content]) -> bool:
        return self._partition is None and any(one.key is not None and one.partition is None for one in records)

    async def _append(self, encoded: list[EncodedRecords]) -> tuple[list[EncodedRecords], Appending]:
        broker = self._origin.broker
        appends = [each.append for each in encoded]
        topic = broker.topics.get(self._name)
        await pace(broker, appends)
        if broker.topics.with_id(topic.id) is None:
            raise Throttled("the topic was deleted while the request waited")
        atomic = len(appends) > 1 and broker.has_one_leader([append.partition for append in appends])
        return encoded, broker.records.append(appends, atomic=atomic)

    async def produce_if(self, records: Sequence[Content], condition: Condition) -> Stored:
        """Store records, at least one, all in one partition and only if the condition holds.

        Raises: RecordRefused, and as `append_if`.
        """
        origin = self._origin
        _check_may_see(origin, self._name, condition)
        topic = await open_topic(
            origin, self._name, Format.BATCH, lambda _: not all(one.is_value_only for one in records)
        )
        encode = partial(contents.one_batch, topic, records, origin.clock.now_ms())
        batch = encode() if len(records) <= HTTP_RECORDS_AT_ONCE_MAX else await asyncio.to_thread(encode)
        return await append_if(origin, ConditionalAppend(self._name, self._partition, condition, batch))

    async def prepare(self, records: Sequence[Content], until_stored: ExitStack) -> list[EncodedRecords]:
        """Check and encode records, at least one, which a transaction will append. Raises: as `produce`."""
        broker = self._origin.broker
        await open_topic(self._origin, self._name, Format.BATCH)
        if self._has_keys_to_place(records):
            until_stored.enter_context(await broker.key_placement.hold(self._name))
        return await self._encode(broker.topics.get(self._name), records)

    async def _encode(self, topic: TopicMetadata, records: Sequence[Content]) -> list[EncodedRecords]:
        broker = self._origin.broker
        groups = await self._by_partition(topic, records)
        for index, order in groups.items():
            try:  # this also returns the topic as it is now, after the waits above
                topic = broker.check_producible(TopicPartition(self._name, index), keyed=True)
            except UnknownPartition as error:
                raise RecordRefused(error, order[0]) from None
        topic = await broker.choose_format(topic, lambda _: not all(each.is_value_only for each in records))
        now_ms = self._origin.clock.now_ms()
        if len(records) <= HTTP_RECORDS_AT_ONCE_MAX:
            return _encode_groups(topic, groups, records, now_ms)
        return await asyncio.to_thread(_encode_groups, topic, groups, records, now_ms)

    async def _by_partition(self, topic: TopicMetadata, records: Sequence[Content]) -> Mapping[int, Sequence[int]]:
        """The positions of the records that go to each partition."""
        if self._choice is None:
            self._choice = Choice(self._partitioner, topic.name, topic.partition_count, self._partition)
        choice = self._choice
        choice.follow(topic.partition_count)
        if choice.default is not None and {each.partition for each in records} == {None}:
            return {choice.default: range(len(records))}
        unplaced = records if choice.default is None else ()
        keys = [each.key for each in unplaced if each.key is not None and each.partition is None]
        if sum(map(len, keys)) > _QUICKLY_HASHED_SIZE:
            contents.check_sizes(topic, records)
        place = await self._origin.broker.key_placement.for_keys(topic, keys)
        groups: dict[int, list[int]] = {}
        for number, record in enumerate(records):
            chosen = choice.of(record.key, place) if record.partition is None else record.partition
            groups.setdefault(chosen, []).append(number)
        return groups


def _encode_groups(
    topic: TopicMetadata, groups: Mapping[int, Sequence[int]], records: Sequence[Content], now_ms: int
) -> list[EncodedRecords]:
    encoded: list[EncodedRecords] = []
    for index, order in groups.items():
        chosen = records if len(order) == len(records) else [records[number] for number in order]
        try:
            append = contents.append_of(topic, TopicPartition(topic.name, index), chosen, now_ms)
        except RecordRefused as refused:
            raise RecordRefused(refused.cause, order[refused.number]) from None
        encoded.append(EncodedRecords(append, values.offsets_of(topic, append), order, now_ms))
    return encoded


# -- conditional appends -----------------------------------------------------------------------------------------------


async def append_if(origin: Origin, request: ConditionalAppend) -> Stored:
    """Store a batch if its condition holds. Raises: NotAuthorized, and as `ConditionalAppends.append`."""

    def needs_keys(topic: TopicMetadata) -> bool:
        try:
            batches.append_of(topic, TopicPartition(topic.name, 0), request.batch, origin.clock.now_ms())
        except ValuesOnly:
            return True
        return has_own_times(topic, request.batch, origin.clock.now_ms(), are_chosen=request.has_chosen_times)

    _check_may_see(origin, request.topic, request.condition)
    topic = await open_topic(origin, request.topic, Format.BATCH, needs_keys)
    if request.has_chosen_times:
        check_keeps_times(topic)
    check_size(topic, len(request.batch) - HEADER_SIZE)  # before the key is hashed and looked up
    if not isinstance(request.condition, EndsAt):
        check_size(topic, len(request.condition.key))
    await wait_for_capacity(origin.broker.records)
    return await origin.broker.conditional_appends.append(request)


def _check_may_see(origin: Origin, topic: str, condition: Condition) -> None:
    """The outcome for a key tells whether it exists, and where. The end of a partition is no secret from a writer."""
    if not isinstance(condition, EndsAt):
        origin.session.access.require(Operation.READ, _TOPIC, topic)


# -- bare payloads -----------------------------------------------------------------------------------------------------


class ValuesOutcome(Struct):
    """What became of the payloads for one partition."""

    count: int
    offsets: Sequence[int] | None = None
    """The offsets of those that are being appended, relative to the first one; None if there is no append."""
    error: LogMQError | None = None
    """The error of all of them."""
    refused: Mapping[int, LogMQError] | None = None
    """The errors of single payloads, by position."""


type ProducedValues = tuple[list[ValuesOutcome], Appending | None]
"""An outcome for each partition, and the appends in progress, with a result for each outcome that has `offsets`."""


async def produce_values(
    origin: Origin, partitions: Sequence[TopicPartition], payloads: Sequence[Sequence[bytes]], size: int
) -> ProducedValues:
    """Start to store `payloads[i]` in `partitions[i]`. No payload is larger than `size`. Missing topics become plain.

    A payload or a partition that is refused does not keep the others from being stored.
    """
    broker = origin.broker
    if not broker.alone:
        with suppress(LogMQError):  # another broker may have added partitions a moment ago
            await broker.topics.refresh()
    errors: dict[str, LogMQError] = {}
    for name in dict.fromkeys(partition.topic for partition in partitions):
        try:
            await open_topic(origin, name, Format.PLAIN)
        except LogMQError as error:
            errors[name] = error
    await wait_for_capacity(broker.records)
    return _append_values(origin, partitions, _check_partitions(origin, partitions, errors), payloads, size)


def produce_values_nowait(
    origin: Origin, partitions: Sequence[TopicPartition], payloads: Sequence[Sequence[bytes]], size: int
) -> ProducedValues | None:
    """Start to store `payloads[i]` in `partitions[i]`, for a caller that has applied backpressure.

    Returns None if a topic must first be created or looked up, which `produce_values` does.
    """
    topics = _check_partitions(origin, partitions, _NO_ERRORS)
    kinds = set(map(type, topics))
    if UnknownTopic in kinds or (UnknownPartition in kinds and not origin.broker.alone):
        return None
    return _append_values(origin, partitions, topics, payloads, size)


def _check_partitions(
    origin: Origin, partitions: Sequence[TopicPartition], errors: Mapping[str, LogMQError]
) -> list[TopicMetadata | LogMQError]:
    """The topic of each partition, or why it cannot be written to. `errors` are those of creating topics."""
    access = origin.session.access
    topics: list[TopicMetadata | LogMQError] = []
    for partition in partitions:
        try:
            if access.limited:
                access.require(_WRITE, _TOPIC, partition.topic)
            topics.append(origin.broker.check_producible(partition))
        except UnknownTopic as error:
            topics.append(errors.get(partition.topic, error))
        except LogMQError as error:
            topics.append(error)
    return topics


def _append_values(
    origin: Origin,
    partitions: Sequence[TopicPartition],
    topics: Sequence[TopicMetadata | LogMQError],
    payloads: Sequence[Sequence[bytes]],
    size: int,
) -> ProducedValues:
    now_ms = origin.clock.now_ms()
    appends: list[Append] = []
    outcomes: list[ValuesOutcome] = []
    for partition, topic, given in zip(partitions, topics, payloads, strict=True):
        if isinstance(topic, LogMQError):
            outcomes.append(ValuesOutcome(len(given), None, topic))
            continue
        refused = values.too_large(topic, given) if size > topic.settings.message_size_max_bytes else None
        valid = [payload for number, payload in enumerate(given) if number not in refused] if refused else given
        offsets = None
        if valid:
            appends.append(values.append_of(topic, partition, valid, now_ms))
            offsets = values.offsets_of(topic, appends[-1])
        outcomes.append(ValuesOutcome(len(given), offsets, None, refused or None))
    try:
        return outcomes, origin.broker.records.append(appends) if appends else None
    except LogMQError as error:
        return [ValuesOutcome(len(given), None, error) for given in payloads], None


# -- Kafka's record batches --------------------------------------------------------------------------------------------


def encode_batches(
    origin: Origin, partition: TopicPartition, data: Octets, guard: int, original_size: int, allowance: Allowance
) -> batches.EncodedBatches:
    """Check a client's record batches for a partition that this broker leads, and return the append for them.

    Raises: LogMQError, if the client may not write here or a batch is invalid; TakesLong, if checking the batches would
    exceed `allowance`.
    """
    topic = _led_topic(origin, partition)
    return batches.append_of(
        topic,
        partition,
        data,
        origin.clock.now_ms(),
        guard=guard,
        has_queues=topic.name in origin.broker.queue_registry.topics(),
        original_size=original_size,
        allowance=allowance,
    )


async def encode_batches_on_thread(
    origin: Origin, partition: TopicPartition, data: Octets, guard: int, original_size: int, allowance: Allowance
) -> batches.EncodedBatches:
    """Check the batches for a partition on a thread, and return their append.

    This is for batches for which `encode_batches` has raised TakesLong. The topic may be dropped meanwhile.
    """
    topic = _led_topic(origin, partition)
    return await asyncio.to_thread(
        batches.append_of,
        topic,
        partition,
        data,
        origin.clock.now_ms(),
        guard=guard,
        has_queues=topic.name in origin.broker.queue_registry.topics(),
        original_size=original_size,
        allowance=allowance,
    )


def _led_topic(origin: Origin, partition: TopicPartition) -> TopicMetadata:
    """Check that the client may write to a partition and that this broker leads it, and return its topic.

    Raises: LogMQError.
    """
    broker = origin.broker
    access = origin.session.access
    if access.limited:
        access.require(_WRITE, _TOPIC, partition.topic)
    topic = broker.check_producible(partition, keyed=True)
    if not broker.alone:
        broker.check_leader(partition)
    return topic
