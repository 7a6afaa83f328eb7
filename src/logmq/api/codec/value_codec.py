"""Turns the arguments of `send` into bytes, and stored values into the topic's type."""

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any

import msgspec

from logmq.api.arguments.values import (
    NO_HEADERS,
    OptionalHeaders,
    Outgoing,
    bytes_of,
    header_bytes,
    header_pairs,
    milliseconds,
    topic_name,
)
from logmq.api.codec.conversions import TOO_DEEP, Conversions
from logmq.api.kafka.batches import NULL, VARINTS
from logmq.api.record import Record, UndecodableMessage
from logmq.client.errors import DecodeError
from logmq.records import job_headers
from logmq.values.arguments import check_count, checked, payload_bytes
from logmq.wire.follow_ups import is_in_job

_OVERHEAD_SIZE = 150
"""The memory that a message takes beside its bytes."""
_EXCLUSIVE_NAME = job_headers.EXCLUSIVE.encode()
_LIMIT_NAME = job_headers.LIMIT.encode()


class ValueCodec:
    """A topic's name, the type of its values, and the clock for its messages. Raises: InvalidTopicName, TypeError."""

    def __init__(self, topic: str, kind: Any, now_ms: Callable[[], int]) -> None:
        self.topic = topic_name(topic)
        self.kind = kind
        self.type_name: str = kind.__name__ if isinstance(kind, type) else str(kind)
        self.now_ms = now_ms
        self._conversions = _conversions(self.topic, kind, self.type_name)
        self.decode = self._conversions.read
        """Turns stored bytes into a value. Validators of the user's types may raise anything."""
        self.is_raw = kind is bytes

    def outgoing(
        self, owner: object, now_ms: int, value: Any, key: Any, headers: Any, timestamp: Any, partition: Any
    ) -> Outgoing:
        """Check and encode the arguments of `send`. `now_ms` is the default time. Raises: TypeError, ValueError."""
        messages: list[Outgoing] = []
        self.chunk(owner, now_ms, (value,), key, None, headers, timestamp, partition, messages.append, 0)
        return messages[0]

    def chunk(
        self,
        owner: object,
        now_ms: int,
        values: Iterable[Any],
        key: Any,
        key_of: Callable[[Any], Any] | None,
        headers: Any,
        timestamp: Any,
        partition: Any,
        keep: Callable[[Outgoing], bool | None],
        size_max: int,
    ) -> tuple[int, bool]:
        """Check and encode values, and pass each message to `keep` before taking the next value.

        `key_of` returns a value's key in place of `key`. The arguments after it are those of `send`, for all values.
        It stops early if `keep` returns True, or if the messages take more than `size_max` bytes of memory.

        Returns the memory of the messages, and whether it has stopped early.
        Raises: TypeError, ValueError, and the errors of `values` and `key_of`.
        """
        encoded_headers = NO_HEADERS
        optional_size = 0
        exclusive_key = None
        if headers is not None:
            encoded_headers = _headers(headers)
            optional_size = len(encoded_headers) if type(headers) is OptionalHeaders else 0
            exclusive_key = _line_key(headers, encoded_headers)
        if partition is not None:
            partition = check_count(partition, "partition")
        has_time = timestamp is not None
        time_ms = _ms(timestamp) if has_time else now_ms
        in_job = is_in_job.get()

        conversions = self._conversions
        exact_type = conversions.exact_type
        write, read, refuse_loss = conversions.write, conversions.read, conversions.refuse_loss
        size = 0
        for value in values:
            try:
                raw_key = key if key_of is None else key_of(value)
                if type(raw_key) is str:
                    raw_key = raw_key.encode("utf-8", "surrogateescape")
                elif raw_key is not None and type(raw_key) is not bytes:
                    raw_key = bytes_of(raw_key, "key")

                if value is None:
                    data, value_size = b"", NULL
                else:
                    data = write(value if type(value) is exact_type else conversions.accept(value))
                    if refuse_loss is not None:
                        refuse_loss(value, data, read)
                    value_size = VARINTS[len(data)]
            except RecursionError:
                raise TypeError(TOO_DEEP) from None

            if raw_key is None:
                body = b"".join((NULL, value_size, data, encoded_headers))
                droppable_size = 0 if value is None else optional_size
                message = Outgoing(
                    owner, 0, None, body, time_ms, partition, has_time, in_job, droppable_size, exclusive_key
                )
            else:
                body = b"".join((VARINTS[len(raw_key)], raw_key, value_size, data, encoded_headers))
                message = Outgoing(owner, 0, raw_key, body, time_ms, partition, has_time, in_job)

            size += len(body) + _OVERHEAD_SIZE
            if keep(message) or size > size_max:
                return size, True
        return size, False

    def encode(self, value: Any) -> bytes:
        """A value of the topic's type as bytes. Raises: TypeError, ValueError."""
        return self._conversions.encode(value)

    def typed(self, record: Record[Any]) -> Record[Any]:
        """The record, whose value is bytes, with a value of the topic's type."""
        if record.value is not None:
            try:
                record.value = self.decode(record.value)
            except Exception as cause:  # validators of the user's types may raise anything
                return self.undecodable(record, cause)
        return record

    def undecodable(self, record: Record[Any], cause: Exception) -> Record[Any]:
        """What a reader gets for a record whose bytes could not be decoded: reading its value raises."""
        reason = f"is not of type {self.type_name}: {cause}"
        record.value = DecodeError(record.topic, record.partition, record.offset, record.value, reason)
        record.value.__cause__ = cause.with_traceback(None)
        return UndecodableMessage(*msgspec.structs.astuple(record))


def _line_key(headers: Any, encoded: bytes) -> bytes | None:
    """The exclusive key of a job, or else its key in a limit. The jobs that wait in one line share a partition."""
    if encoded.rfind(_EXCLUSIVE_NAME) < 0 and encoded.rfind(_LIMIT_NAME) < 0:  # saves most messages the next step
        return None
    by_name = dict(header_bytes(headers))
    return by_name.get(job_headers.LINE) or by_name.get(job_headers.EXCLUSIVE) or by_name.get(job_headers.LIMIT_KEY)


def _headers(headers: object) -> bytes:
    pairs = header_pairs(headers)
    pieces = [VARINTS[len(pairs)]]
    for name, value in pairs:
        raw_name = checked(name, str, "a header's name").encode()
        pieces += VARINTS[len(raw_name)], raw_name
        if value is None:
            pieces.append(NULL)
        else:
            raw = bytes_of(value, f"header {name!r}")
            pieces += VARINTS[len(raw)], raw
    return b"".join(pieces)


def _ms(timestamp: object) -> int:
    time_ms = milliseconds(checked(timestamp, datetime, "timestamp"))
    if time_ms < 0:
        raise ValueError(f"timestamp must not be before 1970, but is {timestamp}")
    return time_ms


# -- the types of values -----------------------------------------------------------------------------------------------


def _conversions(topic: str, kind: Any, name: str) -> Conversions:
    """How to encode and decode values of a type. Raises: TypeError."""
    if kind is bytes:
        return Conversions(bytes, _raw, bytes.__bytes__, bytes)
    if kind is str:
        return Conversions(str, lambda value: checked(value, str, "the value"), str.encode, bytes.decode)
    from logmq.api.codec import events, json_values, unions  # noqa: PLC0415 - bytes and text do not need them

    try:
        conversions = events.event_conversions(kind, name)
    except json_values.UNRESOLVED as error:
        raise TypeError(f"the types within {name} of topic {topic} must exist at run time: {error}") from None
    except RecursionError:
        raise TypeError(f"the type {name} of topic {topic} has a recursive alias, which needs pydantic") from None
    unions.warn_if_untagged(topic, kind)
    return conversions


def _raw(value: object) -> bytes:
    try:
        return payload_bytes(value, "the value")
    except TypeError as error:
        raise TypeError(f"{error}; for JSON, use mq.topic(name, type={type(value).__name__})") from None
