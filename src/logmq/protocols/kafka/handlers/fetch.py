"""Fetch (1): return committed batches, and wait for new ones as long as the client wants.

A fetch that waits is demand for one response. It has no task: the commit that brings its records calls it. Consumers
that keep up repeat their request with new offsets, and many of them ask for the same records. So such a request is
compared instead of decoded, and a response is built once for all who want it.

A consumer may have a session (fetch_sessions.py). If it has many partitions, only those that have changed are read.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import compress
from operator import attrgetter
from uuid import UUID

from kio.schema.errors import ErrorCode
from msgspec import Struct
from msgspec.structs import replace

from logmq.errors import LogMQError
from logmq.limits import MIB, RECENT_COMMIT_SIZE_MAX
from logmq.model import TopicPartition
from logmq.protocols.kafka.api import FETCH
from logmq.protocols.kafka.client_software import PYTHON_CLIENT_ID
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.counting import count_error
from logmq.protocols.kafka.dispatch import LARGE_REQUEST_SIZE, Answer, LongPoll, Response
from logmq.protocols.kafka.fetch_reading import (
    TURN_PARTITION_COUNT,
    ZSTD_SINCE,
    Reading,
    ReadOptions,
    Requested,
    WouldWait,
    read_all,
    requested_partitions,
    sync_if_at_end,
)
from logmq.protocols.kafka.fetch_request import FetchRequest, FetchShape, FetchTopic, read_fetch
from logmq.protocols.kafka.fetch_response import NO_SESSION, NO_TAGS, Fetched, pack, with_session_id
from logmq.protocols.kafka.fetch_sessions import FetchSession, SessionRefused, concerns_session, is_short
from logmq.protocols.kafka.framing import Frame, response_to
from logmq.protocols.kafka.gaps import LATE_S
from logmq.protocols.kafka.leader_hints import LeaderHints
from logmq.protocols.kafka.named_topics import Named, look_up
from logmq.runtime.turns import run_now
from logmq.security.access import Operation, ResourceType

_HINTS_SINCE = 16
_LEADER_TAG = 1
_NO_ERROR = ErrorCode.none
_READ_COMMITTED = 1
"""An isolation level. Like `_NO_ERROR` it is a constant, since each access to an enumeration costs a call."""
_SHARED_COUNT_MAX = 32
_SHARED_S = 0.05
"""How many responses are kept for other consumers, and for how long. Those that keep up are a few commits apart."""
_high_watermark = attrgetter("high_watermark")

RESPONSE_SIZE_MAX = 16 * MIB
"""The size of the records in one response, give or take one batch, whatever the client asks for. So a thousand
consumers that do not read occupy at most 16 GiB. Larger responses do not make consumers faster."""


class FetchPlan(Struct, frozen=True):
    """A valid request of a single broker for a few partitions, but for its offsets. Any record is enough for it."""

    shape: FetchShape | None
    """None in a session, whose requests name only what has changed."""
    request: FetchRequest
    requested: list[Requested]
    partitions: list[TopicPartition]
    topics_version: int
    may_share: bool
    """Whether a partition's records stay the same while its bounds do, which compaction does not promise."""


def handle_frame(frame: Frame, context: KafkaContext) -> Answer:
    """Answer when there are enough records, or the client's time limit has passed."""
    plan = context.repeats.fetch
    if plan is not None and (offsets := plan.shape.offsets_in(frame)) is not None:
        return _Fetch(frame, context, plan.request, plan, offsets).start()
    if len(frame.data) > LARGE_REQUEST_SIZE:
        return _Fetch(frame, context, None).start()

    request = read_fetch(frame)
    if concerns_session(frame, request):
        context.repeats.fetch = None
        return _fetch_in_session(frame, request, context)
    plan = context.repeats.fetch = _plan_for(frame, request, context, in_session=False)
    return _Fetch(frame, context, request, plan, _offsets_of(plan)).start()


def _fetch_in_session(frame: Frame, request: FetchRequest, context: KafkaContext) -> Answer:
    """Apply a short request to its session at once, so that a small session can be served by a plan."""
    if not is_short(request):
        return _Fetch(frame, context, request).start()
    try:
        session = run_now(context.shared.fetch_sessions.begin(frame, request, context))
    except SessionRefused as refusal:
        return _refusal(frame, refusal, context)

    plan = None
    if session is not None and session.is_small:
        plan = _plan_for(frame, session.as_full_request(request), context, in_session=True)
    return _Fetch(frame, context, request, plan, _offsets_of(plan), session).start()


def _refusal(frame: Frame, refusal: SessionRefused, context: KafkaContext) -> list[bytes]:
    count_error(FETCH, refusal.code, context)
    return pack(frame, refusal.code, (), iter(()))


def _offsets_of(plan: FetchPlan | None) -> list[int]:
    return [] if plan is None else [one.offset for one in plan.requested]


def _plan_for(frame: Frame, request: FetchRequest, context: KafkaContext, *, in_session: bool) -> FetchPlan | None:
    broker = context.broker
    count = len(request.topics) + request.partition_count
    is_usual = frame.version >= ZSTD_SINCE and request.size_min == 1
    if not (is_usual and broker.alone and count < TURN_PARTITION_COUNT):
        return None
    found = run_now(requested_partitions(request, context))
    requested = [one for one in found if one is not None and one.epoch in (-1, broker.epochs.current)]
    if not requested or len(requested) < len(found):
        return None
    partitions = [one.partition for one in requested]
    topics = [broker.topics.by_name.get(partition.topic) for partition in partitions]
    may_share = not any(topic is None or topic.settings.is_compacted for topic in topics)
    shape = None if in_session else FetchShape(frame, request)
    return FetchPlan(shape, request, requested, partitions, broker.topics.version, may_share)


class _Fetch(LongPoll):
    """One request until it is answered. It reads, and if that finds too little, it watches its partitions."""

    __slots__ = (
        "_appended", "_context", "_deadline_s", "_frame", "_loop", "_missing_size", "_offsets", "_plan", "_reading",
        "_request", "_session", "_timer", "_watched",
    )  # fmt: skip

    def __init__(
        self,
        frame: Frame,
        context: KafkaContext,
        request: FetchRequest | None,
        plan: FetchPlan | None = None,
        offsets: Sequence[int] = (),
        session: FetchSession | None = None,
    ) -> None:
        """`request` is None if it is too large to be decoded here. With a `plan`, it may have earlier `offsets`."""
        super().__init__()
        self._frame = frame
        self._context = context
        self._request = request
        self._plan = plan
        self._offsets = offsets
        self._loop = asyncio.get_running_loop()
        self._deadline_s = self._loop.time() + (0 if request is None else request.wait_ms / 1000)
        self._reading: asyncio.Task[None] | None = None
        self._session = session
        self._timer: asyncio.TimerHandle | None = None
        """Set while it waits."""
        self._watched: Sequence[TopicPartition] = ()
        self._missing_size = 0
        self._appended: dict[TopicPartition, int] = {}
        """While more than one record may be missing: the bytes that each partition had got when they were counted."""

    def start(self) -> Answer:
        """The response, or this object if that has to wait."""
        self._look()
        return self.result() if self.done() else self

    def stop(self) -> None:
        """Stop waiting for records and cancel any read, so that the fetch is never answered."""
        self._stop_watching()
        if self._reading is not None:
            self._reading.cancel()

    # -- reading -----------------------------------------------------------------------------------------------------

    def _look(self) -> None:
        """Answer or watch, if possible without a task."""
        if self._plan is not None and not self._may_need_sync(self._plan.request):
            with suppress(WouldWait, LogMQError):  # the task reads from the disk, or puts the error into the response
                self._look_now(self._plan)
                return
        self._reading = self._loop.create_task(self._look_in_task())

    def _may_need_sync(self, request: FetchRequest) -> bool:
        """Whether the request does not wait for records that are acknowledged, but not visible yet."""
        return self._context.broker.has_sync_interval and (request.wait_ms <= 0 or request.size_min <= 0)

    def _look_now(self, plan: FetchPlan) -> None:
        """Answer the fetch without waiting for a read, or watch its partitions if it is at their ends.

        Raises: WouldWait; LogMQError, if a partition or a right is missing.
        """
        context = self._context
        session = context.session
        if plan.topics_version != context.broker.topics.version:
            context.repeats.fetch = None
            raise WouldWait
        if session.rates.fetch is not None:
            raise WouldWait
        if session.access.limited:
            for partition in plan.partitions:
                session.access.require(Operation.READ, ResourceType.TOPIC, partition.topic)

        bounds = tuple(map(context.broker.led.bounds, plan.partitions))
        is_at_end = self._offsets == list(map(_high_watermark, bounds))
        if is_at_end and (left_s := self._deadline_s - self._loop.time()) > 0:
            self._watch(plan.partitions, left_s)
            return

        key = (self._frame.version, self._terms(plan), plan.topics_version, bounds, self._is_python_api)
        if not is_at_end and (response := context.shared.fetch_responses.get(key)) is not None:
            self._finish_in_full(self._adopt(response))
            return

        requested = [replace(one, offset=offset) for one, offset in zip(plan.requested, self._offsets, strict=True)]
        read, pieces = run_now(self._read(plan.request, requested, may_wait=False))
        if pieces is not None:
            if plan.may_share and read.has_records and not read.is_final and read.size <= RECENT_COMMIT_SIZE_MAX:
                self._share(key, b"".join(pieces))
            self._finish_in_full(pieces)

    def _terms(self, plan: FetchPlan) -> object:
        """What the client wants. Requests with equal terms can get the same records in the same form."""
        if self._session is None:
            return bytes(self._frame.data[self._frame.position :])
        names = tuple([topic.name_or_id for topic in plan.request.topics])
        return plan.request.isolation_level, plan.request.size_max, names, tuple(plan.requested)

    def _adopt(self, response: bytes) -> Response:
        """The response that another consumer has got, for this request."""
        if self._session is None:
            return response_to(self._frame, response)
        return with_session_id(self._frame, response, self._session.id)

    def _finish_in_full(self, response: Response) -> None:
        if self._session is not None:
            self._session.note_full_response()
        self.finish(response)

    @property
    def _is_python_api(self) -> bool:
        return self._frame.client_id == PYTHON_CLIENT_ID

    def _share(self, key: object, response: bytes) -> None:
        shared = self._context.shared.fetch_responses
        if not shared:
            self._loop.call_later(_SHARED_S, shared.clear)
        shared[key] = response
        if len(shared) > _SHARED_COUNT_MAX:
            del shared[next(iter(shared))]

    async def _look_in_task(self) -> None:
        try:
            pieces = await self._read_request()
        except Exception as error:
            self._reading = None
            self.finish(error)
        else:
            self._reading = None
            if pieces is not None:
                self.finish(pieces)

    async def _read_request(self) -> list[bytes] | None:
        frame = self._frame
        context = self._context
        if self._request is None:
            self._request = await asyncio.to_thread(read_fetch, frame)
            self._deadline_s += self._request.wait_ms / 1000
        elif self._plan is not None:
            self._request = read_fetch(frame)  # the plan's may have other offsets
        request = self._request
        if self._session is None and concerns_session(frame, request):
            try:
                self._session = await context.shared.fetch_sessions.begin(frame, request, context)
            except SessionRefused as refusal:
                return _refusal(frame, refusal, context)
        if self._may_need_sync(request):
            await sync_if_at_end(request if self._session is None else self._session.as_full_request(request), context)
        if self._session is not None:
            self._plan = None  # from now on the session decides what is read
            request = replace(request, topics=self._session.due_topics(request))
        if not context.broker.alone:
            await look_up(map(_named, request.topics), context.broker)

        # Topics are looked up each time, so that an id does not lead to a new topic of the same name.
        requested = await requested_partitions(request, context)
        if self._session is not None:
            requested = await self._session.in_reading_order(requested)
            await self._session.watch(requested, counts_bytes=request.size_min > 1)
        _, pieces = await self._read(request, requested, may_wait=True)
        return pieces

    async def _read(
        self, request: FetchRequest, requested: Sequence[Requested | None], *, may_wait: bool
    ) -> tuple[Reading, list[bytes] | None]:
        """Read all partitions once, and make the response. If there is too little for one, watch them instead."""
        context = self._context
        size_max = min(request.size_max, RESPONSE_SIZE_MAX)
        if (bucket := context.session.rates.fetch) is not None:  # at most the quota of one second
            size_max = min(size_max, int(bucket.rate))
        options = ReadOptions(
            self._frame.version,
            request.isolation_level == _READ_COMMITTED,
            may_wait,
            wants_first_bytes=self._is_python_api,
        )
        read = await read_all(requested, size_max, options, context)

        left_s = self._deadline_s - self._loop.time()
        if read.size and not read.has_records:
            read.size = 0
            left_s += LATE_S
        session = self._session if self._plan is None else None
        is_empty = not requested if session is None else session.is_empty
        if read.size >= request.size_min or left_s <= 0 or read.is_final or is_empty:
            return read, await self._respond(request, requested, read)

        self._missing_size = request.size_min - read.size
        if session is None:
            self._watch([one.partition for one in requested if one is not None], left_s)  # an unknown one is final
            self._count_from(read)
        else:
            self._watch_session(session, left_s)
        return read, None

    async def _respond(
        self, request: FetchRequest, requested: Sequence[Requested | None], read: Reading
    ) -> list[bytes]:
        frame = self._frame
        context = self._context
        fetched = read.fetched
        tags = NO_TAGS
        if frame.version >= _HINTS_SINCE and not context.broker.alone:
            hints = LeaderHints(context, _LEADER_TAG)
            fetched = list(map(partial(_with_hint, hints), requested, fetched, strict=False))
            tags = hints.of_response()

        topics = request.topics
        session_id = NO_SESSION
        if (session := self._session) is not None:
            session_id = session.id
            if self._plan is None:
                topics, fetched = await session.report(fetched)
            else:
                session.is_behind = read.is_final

        throttle_time_ms = 0
        if (bucket := context.session.rates.fetch) is not None:
            bucket.spend(read.size)
            throttle_time_ms = bucket.delay_ms()

        packed = partial(pack, frame, _NO_ERROR, topics, iter(fetched), throttle_time_ms, tags, session_id)
        if len(fetched) > TURN_PARTITION_COUNT:
            return await asyncio.to_thread(packed)
        return packed()

    # -- waiting -----------------------------------------------------------------------------------------------------

    def _watch(self, partitions: Sequence[TopicPartition], timeout_s: float) -> None:
        self._watched = partitions
        for partition in partitions:
            self._context.broker.led.watch(partition, self._on_commit)
        self._timer = self._loop.call_later(timeout_s, self._on_timer)

    def _watch_session(self, session: FetchSession, timeout_s: float) -> None:
        session.on_change = self._on_commit
        self._appended = session.appended
        if session.has_changed:  # while its partitions were read
            self._timer = self._loop.call_later(0, self._look_again)
        else:
            self._timer = self._loop.call_later(timeout_s, self._on_timer)

    def _count_from(self, read: Reading) -> None:
        """Note how much has to be appended before it is worth reading again."""
        store = self._context.broker.led
        self._appended = {}
        try:
            bounds = list(map(store.bounds, self._watched))
        except LogMQError:
            bounds = []
        if bounds != [one.bounds for one in read.fetched]:  # a partition has changed while others were read
            self._loop.call_soon(self._on_commit, self._watched[0])
        elif self._missing_size > 1:
            # The end of an open transaction can make much visible with a few bytes, so any commit counts there.
            decided = compress(self._watched, [one.last_stable_offset == one.high_watermark for one in bounds])
            self._appended = {partition: store.statistics(partition).appended_bytes for partition in decided}

    def _on_commit(self, partition: TopicPartition) -> None:
        if self._timer is not None and not (partition in self._appended and self._lacks_bytes(partition)):
            self._look_again()

    def _lacks_bytes(self, partition: TopicPartition) -> bool:
        """Count what has been appended to a partition, and return whether that is still too little."""
        try:
            appended_size = self._context.broker.led.statistics(partition).appended_bytes
        except LogMQError:
            return False
        growth = appended_size - self._appended[partition]
        self._appended[partition] = appended_size
        self._missing_size -= growth
        return growth > 0 and self._missing_size > 0

    def _on_timer(self) -> None:
        self._deadline_s = min(self._deadline_s, self._loop.time())  # a timer may be slightly early
        self._look_again()

    def _look_again(self) -> None:
        self._stop_watching()
        try:
            self._look()
        except Exception as error:
            self.finish(error)

    def _stop_watching(self) -> None:
        for partition in self._watched:
            self._context.broker.led.unwatch(partition, self._on_commit)
        self._watched = ()
        if self._session is not None:
            self._session.on_change = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def _with_hint(hints: LeaderHints, requested: Requested | None, fetched: Fetched) -> Fetched:
    if fetched.code is not ErrorCode.not_leader_or_follower or requested is None:
        return fetched
    return replace(fetched, hint=hints.of_partition(requested.partition))


def _named(topic: FetchTopic) -> Named:
    highest = max([one.index for one in topic.partitions], default=0)
    if isinstance(topic.name_or_id, bytes):
        return UUID(bytes=topic.name_or_id), highest
    return topic.name_or_id, highest
