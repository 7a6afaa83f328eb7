"""Version 3's stream: records arrive as concatenated JSON, and reports on them are returned in the same way.

A record is reported as soon as it is durable, so that a client can wait for that before it sends the next one. An
invalid record does not prevent others from being stored: its report has the error.
"""

from collections.abc import AsyncIterator, Sequence

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from logmq.broker.producing.contents import Content
from logmq.errors import LogMQError
from logmq.limits import HTTP_RECORDS_AT_ONCE_MAX
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import Fault
from logmq.protocols.http.records.new_records import only_record
from logmq.protocols.http.records.producing import PendingRecords, RecordWriter
from logmq.protocols.http.records.slices import ObjectSplitter, Slices, slices_of
from logmq.protocols.http.requests.bodies import decoded
from logmq.protocols.http.rest_proxy import v3
from logmq.protocols.http.rest_proxy.errors import EmptyBody, RestProxyError, error_of
from logmq.security.session import Session
from logmq.wire.http.producing import Placed

_encode = msgspec.json.Encoder().encode
_RECORD = msgspec.json.Decoder(v3.Record)


class Delivery:
    """A record of a request and its outcome: either it is part of an append in progress, or it has an error."""

    __slots__ = ("content", "error", "number", "pending", "record", "sent_ms")

    def __init__(self, body: bytes) -> None:
        self.record = v3.Record()
        self.content = Content(None)
        self.error: LogMQError | None = None
        self.pending: PendingRecords | None = None
        self.number = 0
        """Its number among the records of `pending`."""
        self.sent_ms = 0
        try:
            self.record = decoded(body, _RECORD)
            self.content = v3.content_of(self.record)
        except LogMQError as error:
            self.error = error


class RestProducer:
    """Stores the records of one request, slice by slice."""

    def __init__(self, context: HttpContext, session: Session, topic_name: str) -> None:
        self._context = context
        self._topic_name = topic_name
        self._writer = RecordWriter(context, session, topic_name)

    async def store(self, bodies: Sequence[bytes]) -> bytes:
        """Store the records of a slice; returns the reports on them.

        Durability: those reported with 200 survive as the sync mode promises when this returns.
        """
        deliveries = [Delivery(body) for body in bodies]
        await self._begin([delivery for delivery in deliveries if delivery.error is None])
        placed: dict[PendingRecords, list[Placed] | LogMQError] = {}
        for pending in {delivery.pending for delivery in deliveries if delivery.pending is not None}:
            await pending.appending
            try:
                placed[pending] = pending.placed()
            except LogMQError as error:
                placed[pending] = error
        return b"".join([self._report(delivery, placed) + b"\n" for delivery in deliveries])

    async def _begin(self, deliveries: Sequence[Delivery]) -> None:
        """Begin to store the records: all in one call, or one by one if one of them is invalid."""
        if not deliveries:
            return
        try:
            pending = await self._writer.begin([delivery.content for delivery in deliveries], only_record)
        except LogMQError as error:
            for delivery in deliveries:
                if isinstance(error, Fault) and len(deliveries) > 1:
                    await self._begin([delivery])
                else:
                    delivery.error = error
        else:
            for number, delivery in enumerate(deliveries):
                delivery.pending, delivery.number, delivery.sent_ms = pending, number, pending.now_ms

    def _report(self, delivery: Delivery, placed: dict[PendingRecords, list[Placed] | LogMQError]) -> bytes:
        places = delivery.error if delivery.pending is None else placed[delivery.pending]
        if not isinstance(places, list):
            assert places is not None, "a record that was not sent has an error"
            return _encode(error_of(places))
        time_ms = delivery.sent_ms if delivery.content.timestamp_ms is None else delivery.content.timestamp_ms
        place = places[delivery.number]
        cluster_id = self._context.broker.cluster_id
        at = (place.partition, place.offset, time_ms)
        return _encode(v3.report_of(cluster_id, self._topic_name, delivery.record, delivery.content, at))


class Reports(Response):
    """The response to a stream of records, which begins before the request has ended."""

    media_type = v3.MEDIA_TYPE

    def __init__(self, request: Request, topic_name: str) -> None:
        super().__init__()
        del self.headers["content-length"]
        self._request = request
        self._context = context_of(request)
        self._producer = RestProducer(self._context, session_of(request), topic_name)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Read, store and report, until the body ends or a disconnect. Raises: RestProxyError, ClientDisconnect."""
        record_size_max = self._context.config.http_body_size_max_bytes
        async with slices_of(self._request, ObjectSplitter(), record_size_max) as slices:
            first = await _first(slices)
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
            async for reports in self._run(first, slices):
                await send({"type": "http.response.body", "body": reports, "more_body": True})
            await send({"type": "http.response.body", "body": b"", "more_body": False})

    async def _run(self, bodies: list[bytes], slices: Slices) -> AsyncIterator[bytes]:
        while bodies:
            for first in range(0, len(bodies), HTTP_RECORDS_AT_ONCE_MAX):
                yield await self._producer.store(bodies[first : first + HTTP_RECORDS_AT_ONCE_MAX])
            try:
                bodies = await slices.next()
            except ClientDisconnect:
                return
            except LogMQError as error:
                yield _encode(error_of(error)) + b"\n"
                return


async def _first(slices: Slices) -> list[bytes]:
    """The first records. Raises: RestProxyError, if there are none; ClientDisconnect."""
    try:
        if found := await slices.next():
            return found
        raise EmptyBody("the body is empty; send at least one record")
    except LogMQError as error:
        raise RestProxyError(error, v3.MEDIA_TYPE) from error
