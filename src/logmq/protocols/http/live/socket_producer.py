"""Handles messages from a WebSocket's client: records to store.

    {"type": "produce", "id": 7, "records": [{"value": "hello"}]}
    {"type": "produced", "id": 7, "offsets": [{"partition": 0, "offset": 41}]}
    {"type": "problem", "id": 7, "code": "INVALID_INPUT", "title": ..., "status": 400, "detail": ..., "field": ...}

Responses have the order of the messages. Several are stored at a time, so that they share a commit.
"""

import asyncio

import msgspec
from starlette.websockets import WebSocket, WebSocketDisconnect

from logmq.errors import LogMQError
from logmq.limits import HTTP_SOCKET_MESSAGE_SIZE_MAX, HTTP_SOCKET_PRODUCES_MAX
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.live.events import problem_message
from logmq.protocols.http.problems import InvalidInput, problem_of
from logmq.protocols.http.records.new_records import contents_of
from logmq.protocols.http.records.producing import check_record_count, produce_contents
from logmq.protocols.http.requests.bodies import check_object_count, decoded
from logmq.security.session import Session
from logmq.wire.http.producing import NewRecord, Placed

_NO_ID = msgspec.Raw(b"null")


class Produce(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="produce", tag_field="type"):
    """A client's message."""

    records: list[NewRecord]
    id: msgspec.Raw = _NO_ID


class Produced(msgspec.Struct, frozen=True, omit_defaults=True, tag="produced", tag_field="type"):
    """Its response: the records are durable, at these offsets."""

    id: msgspec.Raw
    offsets: list[Placed]


class _Identified(msgspec.Struct, frozen=True):
    id: msgspec.Raw = _NO_ID


_PRODUCE = msgspec.json.Decoder(Produce)
_IDENTIFIED = msgspec.json.Decoder(_Identified)


class SocketProducer:
    """Stores the records that one WebSocket client sends, and acknowledges them in order."""

    def __init__(
        self, socket: WebSocket, context: HttpContext, session: Session, topic_name: str, partition: int | None
    ) -> None:
        """Records that name no partition go to `partition`. Clients above their rate wait for their responses."""
        self._socket = socket
        self._context = context
        self._session = session
        self._rates = session.rates
        self._topic_name = topic_name
        self._partition = partition
        self._answers: asyncio.Queue[asyncio.Task[bytes]] = asyncio.Queue(HTTP_SOCKET_PRODUCES_MAX)

    async def listen(self) -> None:
        """Receive and answer messages until the client is gone. When cancelled, it still answers those received."""
        answering = asyncio.ensure_future(self._answer())
        try:
            while (message := await self._socket.receive())["type"] != "websocket.disconnect":
                await self._take(message.get("text"))
        finally:
            await self._answers.join()
            answering.cancel()

    async def _take(self, text: str | None) -> None:
        """Begin to store a message. Wait for a large one, so that not many of them are in memory."""
        if self._rates.produce is not None:
            await self._rates.produce.paid()
            self._rates.produce.spend(len(text or ""))
        task = asyncio.ensure_future(self._store(text))
        await self._answers.put(task)
        if len(text or "") > HTTP_SOCKET_MESSAGE_SIZE_MAX // HTTP_SOCKET_PRODUCES_MAX:
            await asyncio.wait({task})

    async def _answer(self) -> None:
        while True:
            task = await self._answers.get()
            try:
                await self._socket.send_text((await task).decode())
            except WebSocketDisconnect, RuntimeError:
                pass  # the client has gone; its messages are stored nevertheless
            finally:
                self._answers.task_done()

    async def _store(self, text: str | None) -> bytes:
        """Process a message; returns the response."""
        try:
            if text is None:
                raise InvalidInput("binary messages are not supported; send text")
            data = text.encode()
            check_object_count(data)
            message = decoded(data, _PRODUCE)
            if not message.records:
                raise InvalidInput("there is nothing to store; send at least one record", "records")
            check_record_count(len(message.records))
            contents = contents_of(message.records)
            placed = await produce_contents(
                self._context, self._session, self._topic_name, contents, partition=self._partition
            )
            return msgspec.json.encode(Produced(message.id, placed))
        except LogMQError as error:
            return problem_message(problem_of(error), _id_of(text))


def _id_of(text: str | None) -> msgspec.Raw:
    """The id of a message that may be invalid otherwise."""
    try:
        return _IDENTIFIED.decode(text or "").id
    except msgspec.DecodeError, RecursionError:
        return _NO_ID
