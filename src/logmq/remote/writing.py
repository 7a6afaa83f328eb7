"""Stores the input of `logmq produce`, which may pause for hours if it is a pipe. All calls block.

Neither the text protocol nor HTTP recognizes a repeated message. So after each pause, a request without an effect
goes first, and it is this request that is repeated until a connection works. Input that goes on for a while moves
to Kafka's protocol where it can, so that the messages themselves can be repeated (api/sending/numbered_batches.py).
"""

from __future__ import annotations

import asyncio
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from logmq.client.address import Address
from logmq.client.connection import connect
from logmq.client.errors import ConnectionLost, ServerError
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.probe import probe
from logmq.client.records import key_in_base64, newest_record
from logmq.errors import LogMQError, RequestError
from logmq.model import TopicPartition
from logmq.remote.retries import connect_to_serving, retried
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Watchdog
from logmq.wire.http.broker import SHOW_HEALTH
from logmq.wire.http.producing import NO_RECORD, PRODUCE_RECORDS, NewRecords, Placed, ProduceQuery
from logmq.wire.http.records import KeyQuery

if TYPE_CHECKING:
    from logmq.api.sending.numbered_batches import NumberedBatches


_ACTION = "reach the broker"
_OUTAGE_MAX_S = 30.0
_PAUSE_S = 0.01
"""Input that takes longer to arrive is worth a round trip to check the connection."""
_SHORT_INPUT_S = 0.25
"""Input that ends so soon after its first lines is not worth loading another protocol."""
_OPENINGS_MAX = 2
_FIELD = re.compile(r"records\[(\d+)\]\.?(.*)")


class _Writer(ABC):
    """Begins with a connection of its own, and moves to Kafka's protocol once the input has proved to be long.

    Whatever that cannot store is left to its own connection, so that refusals are always reported in the same way.
    """

    def __init__(self, server: Address, topic: str, partition: int | None, *, is_piped: bool) -> None:
        self.stored_count = 0
        """The number of messages before the request that is under way or has failed."""
        self._server = server
        self._topic = topic
        self._partition = partition
        self._openings_left = _OPENINGS_MAX if is_piped else 0
        self._runner = asyncio.Runner()
        self._batches: NumberedBatches | None = None
        self._first_use_s = inf
        self._last_use_s = monotonic()
        """When its own connection last stored something; `-inf` while it is closed."""

    def close(self) -> None:
        """Close the connections."""
        if self._batches is not None:
            self._runner.run(self._batches.close())
        self._runner.run(self._disconnect())
        self._runner.close()

    @abstractmethod
    async def _ensure_connected(self) -> None:
        """Return once its own connection has just worked. Raises: ClientError."""

    @abstractmethod
    async def _disconnect(self) -> None:
        """Close its own connection until the next `_ensure_connected`."""

    def _note_stored(self, count: int) -> None:
        self.stored_count += count
        self._last_use_s = monotonic()
        self._first_use_s = min(self._first_use_s, self._last_use_s)

    async def _store_repeatably(
        self, count: int, store: Callable[[NumberedBatches], Awaitable[list[int]]]
    ) -> list[int]:
        """Store the first of `count` messages with Kafka's protocol, and prepare its own connection for the rest."""
        if self._batches is None and self._openings_left and monotonic() >= self._first_use_s + _SHORT_INPUT_S:
            await self._ensure_connected()
            await self._open_batches()
        if self._batches is not None and not self._batches.suits_topic:
            await self._batches.close()
            self._batches = None
            self._openings_left = 0

        offsets = [] if self._batches is None else await store(self._batches)
        self.stored_count += len(offsets)
        if len(offsets) < count:
            if monotonic() > self._last_use_s + _PAUSE_S:
                await self._ensure_connected()
        elif self._last_use_s != -inf:
            await self._disconnect()
            self._last_use_s = -inf
        return offsets

    async def _open_batches(self) -> None:
        from logmq.api.sending.numbered_batches import NumberedBatches  # noqa: PLC0415 - slow to load

        self._openings_left -= 1
        self._batches = NumberedBatches(self._server, self._topic, self._partition, _OUTAGE_MAX_S)
        try:
            await self._batches.open()
        except LogMQError:  # as on a port without Kafka's protocol
            await self._batches.close()
            self._batches = None


class ValueWriter(_Writer):
    """Stores messages that are only a value in one partition, beginning with the text protocol."""

    _partition: int

    def __init__(self, server: Address, target: TopicPartition, *, is_piped: bool = False) -> None:
        """Connect to the broker. Raises: ClientError."""
        super().__init__(server, target.topic, target.index, is_piped=is_piped)
        try:
            self._connection = self._runner.run(connect_to_serving(server))
        except BaseException:
            self._runner.close()
            raise

    def store_only(self, value: bytes) -> int:
        """Store the only message durably, and return its offset. Raises: ClientError."""
        if offsets := self._send_first(value):
            return offsets[0]
        return self._runner.run(self._connection.produce(self._topic, value, partition=self._partition))

    def store(self, values: Sequence[bytes]) -> list[int]:
        """Store messages durably, in order, and return their offsets. Raises: ProduceError, ClientError."""
        count = len(values)
        offsets = self._runner.run(self._store_repeatably(count, lambda to: to.store([None] * count, values, ())))
        if len(offsets) == count:
            return offsets

        if not self.stored_count:
            offsets = self._send_first(values[0])
            self.stored_count = len(offsets)
        rest = values[len(offsets) :]
        offsets += self._runner.run(self._connection.produce_many(self._topic, rest, partition=self._partition))
        self._note_stored(len(rest))
        return offsets

    def _send_first(self, value: bytes) -> list[int]:
        """Store the first message with SEND, so that a new topic can also take keys. Returns its offset.

        Returns nothing if it is refused. PRODUCE then stores it, or says why not.
        """
        try:
            return [self._runner.run(self._connection.send(self._topic, value, partition=self._partition))]
        except ServerError as error:
            if not isinstance(error, RequestError):
                raise
            return []

    async def _ensure_connected(self) -> None:
        watchdog = Watchdog(probe)
        try:
            async with watchdog.watching(self._connection.address, inf, ConnectionLost):
                await self._connection.ping()
        except ConnectionLost:
            await retried(_ACTION, _OUTAGE_MAX_S, self._reconnect)
        finally:
            await watchdog.close()

    async def _reconnect(self) -> None:
        await self._connection.close()
        self._connection = await connect(self._connection.address)
        await self._connection.ping()  # a proxy also accepts connections while the broker is down

    async def _disconnect(self) -> None:
        await self._connection.close()


@dataclass
class RecordRefused(Exception):
    """The broker has refused a request because of its record with this index. `field` and `code` may be empty."""

    index: int
    reason: str
    field: str = ""
    code: str = ""


class RecordWriter(_Writer):
    """Stores records with the fields of `NewRecord`, beginning with HTTP."""

    def __init__(self, server: Address, topic: str, partition: int | None, *, is_piped: bool) -> None:
        """`partition` is None if keys choose it. Piped records must be dictionaries that all have the same headers."""
        super().__init__(server, topic, partition, is_piped=is_piped)
        self._link = HttpLink(server)

    def ask[T](self, question: Callable[[HttpLink, str], Coroutine[Any, Any, T]]) -> T:
        """Call a function with the connection and the topic, and wait for its result."""
        return self._runner.run(question(self._link, self._topic))

    def store(self, records: Sequence[Any]) -> list[Placed]:
        """Store records durably, in order, and return their places. Raises: RecordRefused, ClientError."""

        def store_in(batches: NumberedBatches) -> Awaitable[list[int]]:
            keys = [_bytes_of(record["key"]) if "key" in record else None for record in records]
            headers = [(one["name"], one["value"]) for one in records[0].get("headers", ())]
            return batches.store(keys, [_bytes_of(record["value"]) for record in records], headers)

        offsets = self._runner.run(self._store_repeatably(len(records), store_in))
        places = [Placed(self._partition or 0, offset) for offset in offsets]
        if len(offsets) < len(records):
            places += self._store_over_http(records[len(offsets) :])
        return places

    def _store_over_http(self, records: Sequence[Any]) -> list[Placed]:
        request = PRODUCE_RECORDS(NewRecords(records=list(records)), topic=self._topic)
        try:
            places = self._runner.run(self._link.call(request)).offsets
        except RequestRefused as error:
            if error.code != "BODY_TOO_LARGE":
                at_fault = _FIELD.fullmatch(error.field)
                index, field = (0, "") if at_fault is None else (int(at_fault[1]), at_fault[2])
                raise RecordRefused(index, str(error), field, error.code) from None
            if half := len(records) // 2:
                return self._store_over_http(records[:half]) + self._store_over_http(records[half:])
            places = [self._store_large(records[0])]
        self._note_stored(len(places))
        return places

    def _store_large(self, record: object) -> Placed:
        from logmq.remote.large_record import store_large_record  # noqa: PLC0415 - slow to load, and rarely needed

        try:
            return store_large_record(self._server, self._topic, record)
        except ServerError as error:
            raise RecordRefused(0, error.reason) from None

    async def _ensure_connected(self) -> None:
        if self.stored_count:  # a broker that is missing from the start is an error at once
            with suppress(RequestRefused):  # that is an answer too
                await retried(_ACTION, _OUTAGE_MAX_S, lambda: self._link.call(SHOW_HEALTH()))

    async def _disconnect(self) -> None:
        await self._link.close()


async def store_if(
    link: HttpLink, topic: str, partition: int | None, key: bytes | None, records: list[Any], query: ProduceQuery
) -> list[Placed]:
    """Store records together if the condition in `query` holds, whose `if_last` lacks the key's partition.

    Raises: ServerError, CannotConnect, ConnectionLost.
    """
    if query.if_last not in {None, NO_RECORD}:
        if partition is None:
            found = await newest_record(link, topic, key_in_base64(key or b""), KeyQuery(base64=True))
            partition = 0 if found is None else found.partition  # without a message, any gives a conflict
        query = replace(query, if_last=f"{partition}-{query.if_last}")

    return (await link.call(PRODUCE_RECORDS(query, NewRecords(records=records), topic=topic))).offsets


def _bytes_of(field: Any) -> bytes:
    """The bytes of a key or value, which is text or has them under "base64"."""
    return field.encode() if isinstance(field, str) else bytes(field["base64"])
