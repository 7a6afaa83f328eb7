"""ShareFetch (78) and ShareAcknowledge (79): a share consumer acknowledges jobs, and takes the next ones.

Clients send them to the leader of a partition. Any broker serves them, because it is the group's coordinator that has
the queue. So a consumer loses no acknowledgement when a leader changes.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from kio.schema.errors import ErrorCode

from logmq.broker.groups.offsets import check_group_name
from logmq.errors import (
    GroupNotAuthorized,
    InvalidJobRequest,
    LogMQError,
    UnknownPartition,
    UnknownQueue,
)
from logmq.limits import JOB_LOCK_MAX_MS, JOBS_ACKNOWLEDGED_MAX, JOBS_TAKEN_MAX, JOBS_TAKEN_SIZE
from logmq.model import TopicMetadata, TopicPartition
from logmq.protocols.jobs import give_back, require_work, returns_of, take_for
from logmq.protocols.kafka.api import SHARE_FETCH
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import LARGE_REQUEST_SIZE
from logmq.protocols.kafka.errors import ApiError, UnknownTopicId, share_code
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.plain import at_last_bytes
from logmq.protocols.kafka.share_messages import (
    AckBatch,
    Answers,
    Failure,
    PartitionAnswer,
    ShareRequest,
    pack_response,
    parse_request,
)
from logmq.protocols.kafka.share_sessions import (
    CLOSING_EPOCH,
    OPENING_EPOCH,
    SESSION_PARTITIONS_MAX,
    ShareSession,
)
from logmq.security.access import Operation, ResourceType
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest, check_worker

_OUTCOMES = (Outcome.DONE, Outcome.DONE, Outcome.RETRY, Outcome.REJECT, Outcome.EXTEND)
"""By acknowledgement type: gap, accept, release, reject, renew."""


async def handle_frame(frame: Frame, context: KafkaContext) -> list[bytes]:
    """Apply the acknowledgements, then wait for jobs. Durability: the acknowledgements are stored when it returns."""
    is_large = len(frame.data) > LARGE_REQUEST_SIZE
    request = await asyncio.to_thread(parse_request, frame) if is_large else parse_request(frame)
    try:
        session = _session_of(request, frame.key == SHARE_FETCH, context)
        answers = await _Exchange(frame.key, request, session, context).run()
    except LogMQError as error:
        return pack_response(frame, _failure(error, frame.key, context), 0, {})
    lock_ms = context.broker.queues.settings_of(request.group).lock_ms
    bucket = context.session.rates.fetch
    throttle_time_ms = bucket.delay_ms() if bucket is not None and frame.key == SHARE_FETCH else 0
    return pack_response(frame, None, lock_ms, answers, throttle_time_ms)


def _session_of(request: ShareRequest, is_fetch: bool, context: KafkaContext) -> ShareSession:
    """Check a request, and open or continue its session. Raises: ApiError, RequestError, NotAuthorized."""
    require_work(context.access, request.group, ())
    _check(request)
    sessions = context.shared.share_sessions
    if request.epoch != OPENING_EPOCH:
        session = sessions.resume(request)
        if is_fetch:
            sessions.update(session, request)
        return session
    if not is_fetch:
        raise ApiError(ErrorCode.invalid_share_session_epoch, "only ShareFetch can open a share session")
    if request.has_acks:
        raise ApiError(ErrorCode.invalid_request, "a request that opens a share session cannot have acknowledgements")
    check_group_name(request.group)
    return sessions.open(request, context)


def _check(request: ShareRequest) -> None:
    """Check the member, the group and the limits of a request. Raises: ApiError, InvalidJobRequest."""
    check_worker(request.member)
    named = [*request.topics.values(), *request.forgotten.values()]
    if not request.group:
        reason = "the group id is missing"
    elif request.is_renew and (request.wait_ms or request.size_min or request.size_max or request.count_max):
        reason = "a request that renews locks cannot fetch: its wait time and its limits must be 0"
    elif max(len(named), sum(map(len, named))) > SESSION_PARTITIONS_MAX:
        reason = f"a request can name at most {SESSION_PARTITIONS_MAX} partitions"
    else:
        return
    raise ApiError(ErrorCode.invalid_request, reason)


def _failure(error: LogMQError, key: int, context: KafkaContext) -> Failure:
    code = share_code(error)
    count_error(key, code, context)
    return Failure(code, str(error))


class _Exchange:
    """One request of a session, and the answers for its partitions."""

    __slots__ = ("_acknowledged_count", "_answers", "_context", "_key", "_request", "_session")

    def __init__(self, key: int, request: ShareRequest, session: ShareSession, context: KafkaContext) -> None:
        self._key = key
        self._request = request
        self._session = session
        self._context = context
        self._acknowledged_count = 0
        self._answers: Answers = {id: {index: PartitionAnswer() for index in of} for id, of in request.topics.items()}

    async def run(self) -> Answers:
        """Do what the request asks for. Raises: GroupNotAuthorized if that right is revoked during the wait."""
        broker = self._context.broker
        request = self._request
        if not broker.alone:
            await self._learn_of_queues()
        if request.has_acks:
            await self._acknowledge()
        if request.forgotten:
            self._context.shared.share_sessions.return_forgotten(self._session, request)
        if request.epoch == CLOSING_EPOCH:
            await self._context.shared.share_sessions.close(self._session)
        elif request.count_max > 0:
            await self._fetch()
        return self._answers

    def _answer(self, id: bytes, index: int) -> PartitionAnswer:
        return self._answers.setdefault(id, {}).setdefault(index, PartitionAnswer())

    def _failure(self, error: LogMQError) -> Failure:
        return _failure(error, self._key, self._context)

    def _topic(self, id: bytes) -> TopicMetadata:
        """A topic for which the group has a queue. Raises: UnknownTopicId, NotAuthorized, UnknownQueue."""
        broker = self._context.broker
        access = self._context.access
        group = self._session.group
        topic = self._session.topic(id)
        if topic is None:
            raise UnknownTopicId(id)
        if access.limited:
            access.require(Operation.READ, ResourceType.TOPIC, topic.name)
        if topic.name not in broker.queue_registry.of_group(group):  # a heartbeat creates it
            raise UnknownQueue(group, topic.name)
        return topic

    async def _learn_of_queues(self) -> None:
        """Look for topics and queues that the request names, and that another broker may have just created."""
        broker = self._context.broker
        known = broker.queue_registry.of_group(self._session.group)
        for id, indexes in self._request.topics.items():
            topic = self._session.topic(id)
            if topic is None or topic.name not in known or max(indexes, default=0) >= topic.partition_count:
                with suppress(LogMQError):  # those that are still unknown are answered as such
                    await broker.groups.refresh_queues()
                return

    # -- acknowledging -----------------------------------------------------------------------------------------------

    async def _acknowledge(self) -> None:
        """Apply the request's acknowledgements."""
        acks: list[Ack] = []
        answers: list[PartitionAnswer] = []
        for id, partitions in self._request.topics.items():
            for index, batches in partitions.items():
                try:
                    found = self._acks_of(self._topic(id), index, batches) if batches else []
                except LogMQError as error:
                    self._answers[id][index].ack_failure = self._failure(error)
                    continue
                acks += found
                answers += [self._answers[id][index]] * len(found)
        for ack, answer, refusal in zip(acks, answers, await self._apply(acks) if acks else (), strict=True):
            if refusal is None:
                self._session.note_applied(ack)
            elif isinstance(refusal, InvalidJobRequest):  # the group does not allow renewals
                answer.ack_failure = self._failure(ApiError(ErrorCode.invalid_record_state, str(refusal)))
            elif answer.ack_failure is None:
                answer.ack_failure = self._failure(refusal)

    async def _apply(self, acks: list[Ack]) -> Sequence[LogMQError | None]:
        session = self._session
        queues = self._context.broker.queues
        try:
            return await queues.workers.acknowledge(session.group, session.member, list(map(session.for_queue, acks)))
        except LogMQError as error:
            return [error] * len(acks)

    def _acks_of(self, topic: TopicMetadata, index: int, batches: list[AckBatch]) -> list[Ack]:
        """The batches of a partition as one acknowledgement for each outcome. Raises: UnknownPartition, ApiError."""
        if not 0 <= index < topic.partition_count:
            raise UnknownPartition(topic.name, index, topic.partition_count)
        self._acknowledged_count += sum([max(0, last - first + 1) for first, last, _ in batches])
        if self._acknowledged_count > JOBS_ACKNOWLEDGED_MAX:
            reason = f"a request can acknowledge at most {JOBS_ACKNOWLEDGED_MAX} offsets"
            raise ApiError(ErrorCode.invalid_request, reason)
        by_outcome = _by_outcome(batches, may_renew=self._request.is_renew)
        return [Ack(topic.name, index, offsets, outcome) for outcome, offsets in by_outcome.items()]

    # -- fetching ----------------------------------------------------------------------------------------------------

    async def _fetch(self) -> None:
        """Take jobs from the session's partitions, waiting for the first as long as the client wants."""
        wanted, ids = self._wanted()
        if not wanted:
            return
        try:
            taken = await self._take(wanted)
        except GroupNotAuthorized:
            raise
        except LogMQError as error:
            for name, indexes in wanted.items():
                self._fail(ids[name], indexes or (), error)
            return
        for one in taken:
            self._session.tokens[ids[one.topic], one.partition] = one.token
            self._add(self._answer(ids[one.topic], one.partition), one)
        if (bucket := self._context.session.rates.fetch) is not None:
            bucket.spend(sum([len(one.data) for one in taken]))

    def _wanted(self) -> tuple[dict[str, list[int] | None], dict[str, bytes]]:
        """The session's valid partitions, and the ids of their topics. The others are answered with an error."""
        wanted: dict[str, list[int] | None] = {}
        ids = {}
        for id, indexes in self._session.partitions.items():
            try:
                topic = self._topic(id)
            except LogMQError as error:
                self._fail(id, indexes, error)
                continue
            valid = indexes
            count = topic.partition_count
            if indexes[0] < 0 or indexes[-1] >= count:
                valid = [index for index in indexes if 0 <= index < count]
                for index in sorted({*indexes}.difference(valid)):
                    self._fail(id, [index], UnknownPartition(topic.name, index, count))
            if valid:
                wanted[topic.name] = valid
                ids[topic.name] = id
        return wanted, ids

    def _fail(self, id: bytes, indexes: Iterable[int], error: LogMQError) -> None:
        failure = self._failure(error)
        for index in indexes:
            self._answer(id, index).failure = failure

    async def _take(self, wanted: dict[str, list[int] | None]) -> list[Taken]:
        """Take jobs from the wanted partitions for the share consumer, waiting for as long as its request allows.

        Raises: NotAuthorized if a right was revoked during the wait, and as `WorkerOperations.take`.
        """
        request = self._request
        session = self._session
        context = self._context
        if request.has_acks and context.broker.transit.answers.is_full:
            return []  # their answer must not wait for memory
        bucket = context.session.rates.fetch
        size_max = min(request.size_max, JOBS_TAKEN_SIZE, JOBS_TAKEN_SIZE if bucket is None else int(bucket.rate))
        count_max = min(request.count_max, JOBS_TAKEN_MAX)
        wait_ms = min(max(0, request.wait_ms), JOB_LOCK_MAX_MS)
        take = TakeRequest(wanted, session.member, count_max, wait_ms, size_max=max(1, size_max), is_kafka=True)
        taken = await take_for(context.broker, context.security, context.session, session.group, take)
        if taken and not session.is_open:  # closed on another connection
            await give_back(context.broker, session.group, returns_of(taken))
            return []
        return taken

    def _add(self, answer: PartitionAnswer, taken: Taken) -> None:
        answer.records, answer.offsets, answer.attempts = taken.data, taken.offsets, taken.attempts
        if taken.is_plain:
            answer.records, answer.offsets = at_last_bytes(taken.data, taken.offsets)
            count_max = 2 * self._context.broker.queues.settings_of(self._session.group).partition_locks_max
            offsets = dict(zip(answer.offsets, taken.offsets, strict=True))
            self._session.note_plain(TopicPartition(taken.topic, taken.partition), offsets, count_max)


def _by_outcome(batches: list[AckBatch], *, may_renew: bool) -> Mapping[Outcome, list[int]]:
    """The offsets of acknowledgement batches by their outcome. Raises: ApiError."""
    found: dict[Outcome, list[int]] = {}
    end = 0
    for first, last, types in batches:
        if not end <= first <= last:
            raise ApiError(ErrorCode.invalid_request, "acknowledged offsets must be ascending and must not overlap")
        end = last + 1
        if len(types) not in {1, end - first}:
            reason = f"offsets {first} to {last} need one acknowledgement type, or one each, not {len(types)}"
            raise ApiError(ErrorCode.invalid_request, reason)
        if max(types) >= len(_OUTCOMES) - (not may_renew):
            raise ApiError(ErrorCode.invalid_request, f"acknowledgement type {max(types)} is not valid in this request")
        if types.count(types[0]) == len(types):
            found.setdefault(_OUTCOMES[types[0]], []).extend(range(first, end))
        else:
            for offset, kind in enumerate(types, first):
                found.setdefault(_OUTCOMES[kind], []).append(offset)
    return found
