"""Produce (0): check batches, append them as they are, and answer when they are committed.

acks=1 and acks=all (-1) mean the same: a commit with the durability of the sync mode. acks=0 has no answer, so a
failure closes the connection to alert the client, as in Kafka.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from uuid import UUID

from msgspec.structs import replace

from logmq.broker.producing.allowance import Allowance, TakesLong
from logmq.broker.producing.batches import NO_APPEND_TIME, RECORD_ERRORS, EncodedBatches, append_of, records_at_fault
from logmq.broker.producing.own_times import check_keeps_times, has_own_times
from logmq.errors import LogMQError, RequestError, Throttled, ValuesOnly
from logmq.model import Format, Octets, TopicMetadata, TopicPartition
from logmq.protocols.bursts import is_burst, pace
from logmq.protocols.ingest import encode_batches, encode_batches_on_thread, needs_opening, open_topic
from logmq.protocols.kafka.context import TOPICS_CREATED_MAX, KafkaContext
from logmq.protocols.kafka.dispatch import Answer, Response
from logmq.protocols.kafka.errors import InvalidRequiredAcks, UnknownTopicId
from logmq.protocols.kafka.framing import Frame, respond
from logmq.protocols.kafka.named_topics import Named, is_unknown, lacks, look_up
from logmq.protocols.kafka.produce_request import PartitionData, ProduceRequest, TooManyItems, TopicData, read_produce
from logmq.protocols.kafka.produce_response import PartitionResult, Topics, around_stored, finish, pack_stored, parts
from logmq.protocols.kafka.topic_ids import find_topic
from logmq.protocols.kafka.transactional import Admission, admit, admit_nowait
from logmq.records.batches import HEADER_SIZE, header_at
from logmq.runtime.turns import Turns, in_turns, release
from logmq.security.access import Operation, ResourceType
from logmq.storage.engine import Append, Appended, Appending, AppendResult
from logmq.storage.guards import refusing

_IDS_SINCE = 13
_NO_ACKS = 0
_ACKS = frozenset({-1, _NO_ACKS, 1})
_TURN_ITEM_COUNT = 500
"""Requests for more topics and partitions are answered in turns with other clients."""
_index_of = attrgetter("partition")


def handle_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Handle a Produce request: check its batches, and append them to all its partitions in one call.

    Missing topics are created first, where that is allowed. Returns the response, or an object that gives the response
    after the commit. The usual request needs no asyncio task; a coroutine is returned only for a request that has to
    wait for something else first, or is slow to check.
    """
    bucket = context.session.rates.produce
    if bucket is not None:
        bucket.spend(len(frame.data))
    try:
        request = read_produce(frame, _TURN_ITEM_COUNT)
    except TooManyItems:
        return _append_in_turns(frame, context)
    if not context.broker.alone:
        for topic in request.topics:
            if lacks(context.broker, *_highest_partition(topic)):  # another broker may have just created it
                return _append_in_turns(frame, context)
    if frame.version >= _IDS_SINCE:
        request = replace(request, topics=[_named(topic, context) for topic in request.topics])
    for topic in request.topics:
        if _needs_opening(request, topic, context):
            return _admit_and_append(frame, request, context)
    admission = admit_nowait(request, context)
    if admission is None:
        return _admit_and_append(frame, request, context)
    try:
        answer = _append(frame, request, context, admission)
    except TakesLong:
        return _append_in_turns(frame, context)
    if isinstance(answer, _Appending) and _can_repeat(request):
        version = request.topics[0].partitions[0].layout_version
        is_wanted = context.repeats.wants_append(frame, request.records_position, version)
        if is_wanted and not _misplaced(request, context):
            context.repeats.append = _SamePartition(frame, request, context).append
    return answer


def _can_repeat(request: ProduceRequest) -> bool:
    """Whether `_SamePartition` can handle requests that differ from this one only in their records."""
    is_for_one = len(request.topics) == 1 and len(request.topics[0].partitions) == 1
    return is_for_one and request.acks != _NO_ACKS and request.transactional_id is None


class _SamePartition:
    """A shortcut for a connection whose Produce requests go to one partition, and differ only in their records.

    It keeps the parsed request and the fixed parts of the response, so that neither has to be worked out again.
    """

    __slots__ = ("_after", "_before", "_context", "_partition", "_topic", "_topics_version")

    def __init__(self, frame: Frame, request: ProduceRequest, context: KafkaContext) -> None:
        (topic,) = request.topics
        self._topic = replace(topic, partitions=[replace(topic.partitions[0], records=b"")])
        """Without its records, which would stay in memory for as long as the connection."""
        self._partition = TopicPartition(self._topic.name, self._topic.partitions[0].partition)
        self._before, self._after = around_stored(frame, context, self._topic)
        self._context = context
        self._topics_version = context.broker.topics.version

    def append(self, frame: Frame, records: Octets) -> _Appending | None:
        """Start to store the records of a repeated request, and return its future response.

        Returns None if the shortcut does not apply or the records are refused. The whole request is then parsed.
        """
        context = self._context
        if context.broker.topics.version != self._topics_version:
            context.repeats.append = None  # the topic may have another id or layout by now
            return None
        if context.session.rates.produce is not None or not context.session.admitted:
            return None
        try:
            encoded = encode_batches(context, self._partition, records, 0, 0, Allowance(is_inline=True))
            if is_burst(context.broker, [encoded.append]):
                return None
            appending = context.broker.records.append([encoded.append])
        except LogMQError, TakesLong:
            return None
        outcome = PartitionResult(self._partition.index, 0, encoded.append_time_ms, None, encoded.plain_count)
        return _Appending(appending, partial(self._finish, frame, outcome))

    def _finish(self, frame: Frame, outcome: PartitionResult, results: list[AppendResult]) -> bytes | None:
        """Encode the response to a repeated request from the result of its one append."""
        (result,) = results
        if isinstance(result, Appended):
            stored = pack_stored(frame, self._context, self._partition, outcome, result)
            return respond(frame, self._before + stored + self._after)
        return finish(frame, self._context, [(self._topic, [outcome])], True, results)


def _highest_partition(topic: TopicData) -> Named:
    """The id or the name of a topic in a request, and the highest index among its partitions there."""
    name = UUID(bytes=topic.topic_id) if topic.topic_id else topic.name
    return name, max(map(_index_of, topic.partitions), default=0)


def _named(topic: TopicData, context: KafkaContext) -> TopicData:
    """Fill in the name of a topic that a request gives by its id. The name is empty if the id is unknown."""
    found = find_topic(topic.topic_id, context.broker.topics)
    return replace(topic, name="" if found is None else found.name)


def _needs_opening(request: ProduceRequest, data: TopicData, context: KafkaContext) -> bool:
    """Whether a topic of the request may have to be created, looked up or converted before its batches are stored."""
    needs_keys = partial(_needs_keys, request, data, context)
    return needs_opening(context, data.name, needs_keys, auto_create=context.config.auto_create_topics)


def _needs_keys(request: ProduceRequest, data: TopicData, context: KafkaContext, topic: TopicMetadata) -> bool:
    """Whether the records for a plain topic have keys, headers, null values or times of their own, or a transaction."""
    if request.transactional_id is not None:
        return True
    now_ms = context.clock.now_ms()
    for one in data.partitions:
        try:
            append_of(topic, TopicPartition(topic.name, one.partition), one.records, now_ms)
        except ValuesOnly:
            return True
        except LogMQError:
            continue  # the append reports it
        if has_own_times(topic, one.records, now_ms, are_chosen=data.chosen_times is not None):
            return True
    return False


async def _admit_and_append(frame: Frame, request: ProduceRequest, context: KafkaContext) -> Response | None:
    """Create or convert a request's topics and join its transaction, then store its batches and return the response.

    This handles the first records of a topic, and the first records of a transaction in a partition.
    """
    admission = await _admit(frame, request, context)
    try:
        answer = _append(frame, request, context, admission)
    except TakesLong:
        return await _append_in_turns(frame, context)
    return await _completed(answer)


async def _admit(frame: Frame, request: ProduceRequest, context: KafkaContext) -> Admission:
    """Create missing topics, give unused ones the format that the records need, and join the transaction."""
    missing_count = 0
    async for data in in_turns(request.topics):
        if not _needs_opening(request, data, context):
            continue
        is_missing = is_unknown(data.name, context.broker)
        missing_count += is_missing
        if is_missing and missing_count > TOPICS_CREATED_MAX:
            continue
        try:
            await open_topic(context, data.name, Format.BATCH, partial(_needs_keys, request, data, context))
        except LogMQError as error:
            # The append reports missing topics and refused records. After a failed conversion the client should retry.
            if not isinstance(error, RequestError) and not is_unknown(data.name, context.broker):
                return Admission(0, error)
    return await admit(frame, request, context)


async def _completed(answer: _Appending | bytes | None) -> Response | None:
    """Return the response from `_append`, after waiting for the appends if they are still in progress."""
    if not isinstance(answer, _Appending):
        return answer
    await answer.appending
    return answer.result()


async def _append_in_turns(frame: Frame, context: KafkaContext) -> Response | None:
    """Handle a Produce request in small steps, between which other clients are served, and return its response.

    This is for a request with many or unknown partitions, with batches that are slow to check, or with a burst of jobs.
    Later requests on the same connection wait meanwhile.
    """
    request = await asyncio.to_thread(read_produce, frame)
    await look_up(map(_highest_partition, request.topics), context.broker)
    if frame.version >= _IDS_SINCE:
        request = replace(request, topics=[_named(topic, context) async for topic in in_turns(request.topics)])
    admission = await _admit(frame, request, context)
    known = context.broker.topics
    named = [known.by_name.get(topic.name) async for topic in in_turns(request.topics)]
    appends, topics = await _prepare_in_turns(request, context, admission)
    await pace(context.broker, appends)

    results: list[AppendResult] = []
    if any(topic is not None and known.with_id(topic.id) is None for topic in named):
        results = [Throttled("a topic was deleted while the request was checked")] * len(appends)
    elif appends:
        try:
            results = await _store(request, context, appends)
        except LogMQError as refused:
            results = [refused] * len(appends)
    if request.acks == _NO_ACKS:
        return finish(frame, context, topics, False, results)
    response = respond(frame, b"".join([part async for part in in_turns(parts(frame, context, topics, results))]))
    await release(topics, request.topics, appends)
    return response


class _Appending:
    """The response to a request whose appends are in progress; `finish` makes it from their results."""

    __slots__ = ("_finish", "add_done_callback", "appending", "done")

    def __init__(self, appending: Appending, finish: Callable[[list[AppendResult]], bytes | None]) -> None:
        """Wrap appends in progress. `finish` makes the response from their results."""
        self.appending = appending
        self._finish = finish
        self.done = appending.done
        self.add_done_callback = appending.add_done_callback

    def result(self) -> bytes | None:
        """The response, once the appends have their results; None if the client wants none. Raises: BadFrame."""
        return self._finish(self.appending.result())


def _append(
    frame: Frame, request: ProduceRequest, context: KafkaContext, admission: Admission
) -> _Appending | bytes | None:
    """Check a request's batches, and start to store them. Returns the response, or the appends that it waits for.

    Raises: TakesLong, before anything is appended.
    """
    appends, topics = _prepare(request, context, admission)
    if is_burst(context.broker, appends):
        raise TakesLong
    finished = partial(finish, frame, context, topics, request.acks != _NO_ACKS)
    if not appends:
        return finished([])
    try:
        return _Appending(_store(request, context, appends), finished)
    except LogMQError as refused:
        return finished([refused] * len(appends))


def _store(request: ProduceRequest, context: KafkaContext, appends: list[Append]) -> Appending:
    """Start to store the checked appends of a request.

    Appends that an outdated key layout has placed are refused, and those of a relay are checked against its fencing
    tokens.
    """
    if request.has_layout_versions and (refusals := _misplaced(request, context)):
        # Only the engine knows which of the batches an earlier attempt has stored.
        other = Throttled("another partition of the request was refused")
        refused = [replace(one, guard=refusing(refusals.get(one.partition, other))) for one in appends]
        return context.broker.led.append(refused)
    if request.fencing_tokens is None:
        if request.is_follow_up:
            appends = [replace(append, is_follow_up=True) for append in appends]
        return context.broker.records.append(appends)

    appending = context.broker.fences.append(appends, request.fencing_tokens)
    held = context.broker.key_layouts.hold(request.topics[0].name)  # a relay's requests have one topic
    appending.add_done_callback(lambda _: held.close())
    return appending


def _misplaced(request: ProduceRequest, context: KafkaContext) -> dict[TopicPartition, Throttled]:
    """Return an error for each partition whose keys LogMQ's client has placed by a key layout that is not in force."""
    refusals = {}
    for topic in request.topics:
        for one in topic.partitions:
            if one.layout_version and (error := context.broker.key_layouts.refusal(topic.name, one.layout_version)):
                refusals[TopicPartition(topic.name, one.partition)] = error
    return refusals


def _prepare(request: ProduceRequest, context: KafkaContext, admission: Admission) -> tuple[list[Append], Topics]:
    """Check the batches of a request. Returns the appends for the valid ones, and the outcome of each partition.

    If the request was not admitted, there are no appends, and each partition has the error. Raises: TakesLong.
    """
    appends: list[Append] = []
    topics: Topics = []
    error = admission.error or _request_error(request, context)
    allowance = Allowance(is_inline=True)
    for topic in request.topics:
        outcomes = []
        for one in topic.partitions:
            checked = error or _checked(topic, one, context, admission.guard, allowance)
            outcomes.append(_outcome(appends, topic.name, one, context, checked))
        topics.append((topic, outcomes))
    _charge_for_compressed(request, context)
    return appends, topics


async def _prepare_in_turns(
    request: ProduceRequest, context: KafkaContext, admission: Admission
) -> tuple[list[Append], Topics]:
    """Check the batches of a large request in turns. Returns its appends, and the outcome of each partition.

    What takes long is done on a thread.
    """
    appends: list[Append] = []
    topics: Topics = []
    error = admission.error or _request_error(request, context)
    inline = Allowance(is_inline=True)
    threaded = Allowance(is_inline=False)
    turns = Turns()
    async for topic in turns.over(request.topics):
        outcomes = []
        async for one in turns.over(topic.partitions):
            try:
                checked = error or _checked(topic, one, context, admission.guard, inline)
            except TakesLong:
                checked = await _checked_on_thread(topic, one, context, admission.guard, threaded)
                inline = Allowance(is_inline=True)  # other clients have had their turn
            outcomes.append(_outcome(appends, topic.name, one, context, checked))
        topics.append((topic, outcomes))
    _charge_for_compressed(request, context)
    return appends, topics


def _charge_for_compressed(request: ProduceRequest, context: KafkaContext) -> None:
    """Charge the produce quota for the bytes that LogMQ's client has saved by compression.

    `handle_frame` has already charged the size of the request itself.
    """
    if (bucket := context.session.rates.produce) is None:
        return
    for topic in request.topics:
        for one in topic.partitions:
            if len(one.records) >= HEADER_SIZE:
                size = one.original_size or header_at(one.records, 0).declared_size
                bucket.spend(max(0, size - len(one.records)))


def _request_error(request: ProduceRequest, context: KafkaContext) -> LogMQError | None:
    """The error that refuses the whole request, if any: an invalid `acks`, or no right to its transactional id."""
    if request.acks not in _ACKS:
        return InvalidRequiredAcks(request.acks)
    if request.transactional_id is not None:
        try:
            context.access.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
        except LogMQError as error:
            return error
    return None


def _checked(
    topic: TopicData, data: PartitionData, context: KafkaContext, guard: int, allowance: Allowance
) -> EncodedBatches | LogMQError:
    """Check the batches for one partition. Returns their append, or the error that refuses them. Raises: TakesLong."""
    if topic.topic_id and not topic.name:
        return UnknownTopicId(topic.topic_id)
    partition = TopicPartition(topic.name, data.partition)
    try:
        if topic.chosen_times and data.partition in topic.chosen_times:
            context.access.require(Operation.WRITE, ResourceType.TOPIC, topic.name)
            check_keeps_times(context.broker.topics.get(topic.name))
        return encode_batches(context, partition, data.records, guard, data.original_size, allowance)
    except LogMQError as refused:
        return refused


async def _checked_on_thread(
    topic: TopicData, data: PartitionData, context: KafkaContext, guard: int, allowance: Allowance
) -> EncodedBatches | LogMQError:
    """Check the batches for one partition on a thread. Returns their append, or the error that refuses them."""
    partition = TopicPartition(topic.name, data.partition)
    try:
        return await encode_batches_on_thread(context, partition, data.records, guard, data.original_size, allowance)
    except LogMQError as refused:
        return refused


def _outcome(
    appends: list[Append], name: str, data: PartitionData, context: KafkaContext, checked: EncodedBatches | LogMQError
) -> PartitionResult:
    """Note the outcome of one partition's check. If its batches are valid, add their append to `appends`."""
    if isinstance(checked, EncodedBatches):
        appends.append(checked.append)
        return PartitionResult(data.partition, len(appends) - 1, checked.append_time_ms, None, checked.plain_count)
    if isinstance(checked, RECORD_ERRORS) and (topic := context.broker.topics.by_name.get(name)) is not None:
        faults = records_at_fault(topic, data.records, checked, context.clock.now_ms())
        return PartitionResult(data.partition, -1, NO_APPEND_TIME, checked, faults=faults)
    return PartitionResult(data.partition, -1, NO_APPEND_TIME, checked)
