"""Copies a topic, wholly or in part, into a new topic or one that exists. Clients may follow it as Server-Sent Events:

    event: progress    data: {"done": 5000, "total": 90000, "copied_records": 5000, "copied_bytes": 512000}
    event: end         data: the same, once all records are durable
    event: problem     data: a problem document: the copy is not complete, and a topic made for it is deleted again

The copy is cancelled if the client disconnects.
"""

import asyncio
from collections.abc import AsyncIterator

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.copying.conversion import Choose, Conversion, CopyRange
from logmq.broker.copying.topic_copy import TopicCopy, check_order
from logmq.broker.reporting.snapshots import topic_snapshots
from logmq.errors import LogMQError, Throttled, TopicExists, Unavailable, UnknownTopic
from logmq.limits import HTTP_COPIES_MAX
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.calls.auditing import about
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.handlers.topics import setting_text
from logmq.protocols.http.problems import Fault, InvalidInput, problem_of
from logmq.protocols.http.records.offsets import LATEST, resolve_offset
from logmq.protocols.http.records.open_transactions import wait_until_stable
from logmq.protocols.http.requests.bodies import EVENTS, JSON, answer_events, answer_json, event_of, json_of
from logmq.protocols.http.requests.long_poll import wait_for_client
from logmq.protocols.http.requests.negotiation import negotiate_type
from logmq.security.access import Operation, ResourceType
from logmq.security.session import Session
from logmq.wire.http.topics import CopyProgress, NewCopy, Position
from logmq.wire.partitioner import PARTITIONERS

_PROGRESS_INTERVAL_S = 0.2
_RETRY_AFTER_MS = 1000


async def copy_topic(request: Request) -> Response:
    """Copy a topic's records with keys, headers, times and their order. It is durable once `end` is reported."""
    body, context, session = await json_of(request, _NEW_COPY), context_of(request), session_of(request)
    source = context.broker.topics.get(request.path_params["topic"])
    about(request, f"{source.name} to {body.to}")
    _check_rights(session, source, body)
    await wait_until_stable(request, await _hidden_ends(context, source, body.until))

    source = context.broker.topics.get(source.name)  # it may have changed during the wait
    if len(context.copies) >= HTTP_COPIES_MAX:
        raise Throttled(f"{HTTP_COPIES_MAX} copies are running, which is the limit; retry later", _RETRY_AFTER_MS)
    spans = await _spans(context, source, body)
    target = await (_existing(context, source, body) if body.append else _created(context, source, body))
    conversion = Conversion(source, target, await _choice(context, source, target))
    copy = TopicCopy(context.broker, conversion, spans, context.clock)
    running = RunningCopy(context, session, copy, conversion, is_new=not body.append)
    if negotiate_type(request, (JSON, EVENTS)) == JSON:
        return answer_json(await running.result(request))
    return answer_events(running.events())


def _check_rights(session: Session, source: TopicMetadata, body: NewCopy) -> None:
    """Raise NotAuthorized unless the session may write the copy, and create its topic if that is new."""
    session.access.require(Operation.WRITE, ResourceType.TOPIC, body.to)
    if not body.append:
        session.access.require(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, source.name)
        session.access.require_create(body.to)


async def _hidden_ends(context: HttpContext, source: TopicMetadata, until: Position) -> dict[TopicPartition, int]:
    """Where the copy has to end, in those partitions in which an open transaction hides records before that end."""
    await context.broker.sync_acknowledged(source.partitions())
    ends = {}
    for snapshot in await topic_snapshots(context.broker, source):
        end = snapshot.bounds.high_watermark
        if snapshot.is_held_back and until != LATEST:
            end = min(end, await _resolved(context, snapshot.partition, "until", until, source.partition_count))
        if snapshot.bounds.last_stable_offset < end:
            ends[snapshot.partition] = end
    return ends


async def _spans(context: HttpContext, source: TopicMetadata, body: NewCopy) -> list[CopyRange]:
    """The offsets to copy of each partition. Raises: InvalidInput, Throttled."""
    await context.broker.refresh_bounds(source.partitions())  # first, since a transaction may end meanwhile
    stable_ends = {one.index: context.broker.records.bounds(one).last_stable_offset for one in source.partitions()}

    spans = []
    for partition in source.partitions():
        start, end = [
            await _resolved(context, partition, field, position, source.partition_count)
            for field, position in (("from", body.start), ("until", body.until))
        ]
        bounds = context.broker.records.bounds(partition)
        end = min(end, bounds.last_stable_offset)
        spans.append(CopyRange(partition, min(max(start, bounds.log_start_offset), end), end))
    check_order(context.broker, source, spans, stable_ends)
    return spans


async def _resolved(
    context: HttpContext, partition: TopicPartition, field: str, position: Position, partition_count: int
) -> int:
    if partition_count > 1 and str(position).isdecimal():
        raise InvalidInput(f"each of the {partition_count} partitions has its own offsets; use a time instead", field)
    return await resolve_offset(context, partition, str(position), field)


async def _existing(context: HttpContext, source: TopicMetadata, body: NewCopy) -> TopicMetadata:
    """The topic to which the records are added. Raises: LogMQError."""
    if body.partitions is not None or body.format is not None or body.settings:
        raise InvalidInput("partitions, format and settings cannot be used with append", "append")
    if body.to == source.name:
        raise InvalidInput("cannot append a topic to itself; choose another target", "to")
    try:
        await context.broker.topics.find(body.to)
    except UnknownTopic as error:
        raise Fault(error, "to") from None
    if source.format is Format.BATCH:
        await context.broker.topics.conversions.prepare_for_keys(body.to)
    return context.broker.check_producible(TopicPartition(body.to, 0), keyed=True)


async def _created(context: HttpContext, source: TopicMetadata, body: NewCopy) -> TopicMetadata:
    """Create the target topic, with the source's properties as defaults. Raises: LogMQError."""
    own = {name: "none" if value is None else str(value) for name, value in source.overrides.items()}
    chosen = {name: setting_text(value) for name, value in body.settings.items() if value is not None}
    kept = {name: text for name, text in own.items() if name not in body.settings}
    try:
        return await context.broker.topics.create(
            body.to,
            format=body.format or (None if source.format is Format.PLAIN else source.format),
            partition_count=source.partition_count if body.partitions is None else body.partitions,
            overrides=kept | chosen,
        )
    except TopicExists as error:
        raise Fault(error, "to") from None


async def _choice(context: HttpContext, source: TopicMetadata, target: TopicMetadata) -> Choose | None:
    """The partitioner for the copied records, by key as for producers; None if they keep their partition."""
    count, placement = target.partition_count, context.broker.key_placement
    source_hash, target_hash = await placement.hash_of(source), await placement.hash_of(target)
    are_alike = None in {source_hash, target_hash} or source_hash == target_hash
    if count == source.partition_count and are_alike:
        return None
    partition_of = PARTITIONERS[target_hash or source_hash or "murmur2"]
    return lambda key, here: here % count if key is None else partition_of(key, count)


class RunningCopy:
    """A copy in a task of its own, which outlives the request only to clean up."""

    def __init__(
        self, context: HttpContext, session: Session, copy: TopicCopy, conversion: Conversion, *, is_new: bool
    ) -> None:
        self._context = context
        self._session = session
        self._copy = copy
        self._conversion = conversion
        self._is_new = is_new
        self._task = asyncio.create_task(self._run())
        context.copies.add(self._task)
        self._task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._context.copies.discard(task)
        if not task.cancelled():
            task.exception()  # nobody may be left to report it to

    async def _run(self) -> None:
        """Copy, at the rates that the user may read and write. Raises: LogMQError."""
        try:
            async for size in self._copy.steps(is_new=self._is_new):
                for bucket in (self._session.rates.fetch, self._session.rates.produce):
                    if bucket is not None:
                        bucket.spend(size)
                        await bucket.paid(self._is_denied)
                self._check_rights()
        except BaseException:
            if self._is_new:
                await self._context.broker.drop_topic(self._conversion.target.name)
            raise

    def _is_denied(self) -> bool:
        try:
            self._check_rights()
        except LogMQError:
            return True
        return False

    def _check_rights(self) -> None:
        """Check again that the session may read the source and write the target.

        Raises: NotAuthorized, NotAuthenticated: a right or the login was revoked meanwhile.
        """
        self._session.access.require(Operation.READ, ResourceType.TOPIC, self._conversion.source.name)
        self._session.access.require(Operation.WRITE, ResourceType.TOPIC, self._conversion.target.name)

    async def result(self, request: Request) -> CopyProgress:
        """What was copied. Raises: LogMQError; Unavailable: the broker stops, or the client has gone."""

        async def finished() -> None:
            await self._task

        if not await wait_for_client(request, finished()):
            raise Unavailable("the broker is stopping")
        return self._progress()

    async def events(self) -> AsyncIterator[bytes]:
        """The progress, until the copy is complete or has failed."""
        try:
            while not self._task.done():
                yield event_of("progress", self._progress())
                await asyncio.wait([self._task], timeout=_PROGRESS_INTERVAL_S)
                if self._context.stopping.is_set():
                    self._task.cancel()
                    await asyncio.wait([self._task])
            yield self._outcome()
        finally:
            self._task.cancel()

    def _outcome(self) -> bytes:
        error = Unavailable("the broker is stopping") if self._task.cancelled() else self._task.exception()
        if error is None:
            return event_of("end", self._progress())
        if not isinstance(error, LogMQError):
            raise error
        return event_of("problem", problem_of(error))

    def _progress(self) -> CopyProgress:
        copy = self._copy
        return CopyProgress(copy.done, copy.total, copy.record_count, copy.size_bytes, copy.warning)


_NEW_COPY = msgspec.json.Decoder(NewCopy)
