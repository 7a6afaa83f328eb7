"""Turns the arguments of `send` into bytes, and stored values into the topic's type."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec

from logmq.api.arguments.values import (
    NO_HEADERS,
    Envelope,
    OptionalHeaders,
    Single,
    bytes_of,
    header_bytes,
    header_pairs,
    key_bytes,
    milliseconds,
    topic_name,
)
from logmq.api.codec.conversions import Conversions
from logmq.api.kafka.batches import NULL, VARINTS
from logmq.api.record import Record, UndecodableMessage
from logmq.client.errors import DecodeError
from logmq.records import job_headers
from logmq.values.arguments import check_count, checked, payload_bytes
from logmq.wire.follow_ups import is_in_job

_WITHOUT_HEADERS = (NO_HEADERS, 0, None)
_EXCLUSIVE_NAME = job_headers.EXCLUSIVE.encode()
_LIMIT_NAME = job_headers.LIMIT.encode()


class ValueCodec:
    """A topic's name, the type of its values, and the clock for its messages. Raises: InvalidTopicName, TypeError."""

    def __init__(self, topic: str, kind: Any, now_ms: Callable[[], int]) -> None:
        self.topic = topic_name(topic)
        self.kind = kind
        self.type_name: str = kind.__name__ if isinstance(kind, type) else str(kind)
        self.now_ms = now_ms
        self.conversions = _conversions(self.topic, kind, self.type_name)
        self.decode = self.conversions.read
        """Turns stored bytes into a value. Validators of the user's types may raise anything."""
        self.is_raw = kind is bytes

    def outgoing(
        self, owner: object, now_ms: int, value: Any, key: Any, headers: Any, timestamp: Any, partition: Any
    ) -> Single:
        """Check and encode the arguments of `send`. `now_ms` is the default time. Raises: TypeError, ValueError."""
        encoded_headers, optional_size, exclusive_key = _WITHOUT_HEADERS if headers is None else _header_fields(headers)
        if partition is not None:
            partition = check_count(partition, "partition")
        has_time = timestamp is not None
        time_ms = _ms(timestamp) if has_time else now_ms
        key = key_bytes(key)

        if value is None:
            data, value_size = b"", NULL
        else:
            data = self.conversions.encode(value)
            value_size = VARINTS[len(data)]

        if key is None:
            body = b"".join((NULL, value_size, data, encoded_headers))
        else:
            body = b"".join((VARINTS[len(key)], key, value_size, data, encoded_headers))
        if key is not None or value is None:
            optional_size = 0
        in_job = is_in_job.get()
        return Single(owner, time_ms, partition, has_time, in_job, optional_size, exclusive_key, key, body)

    def encode(self, value: Any) -> bytes:
        """A value of the topic's type as bytes. Raises: TypeError, ValueError."""
        return self.conversions.encode(value)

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


def envelope_of(headers: Any, partition: Any) -> Envelope:
    """Check and encode the arguments that `send_many` has for all messages. Raises: TypeError, ValueError."""
    encoded_headers, optional_size, exclusive_key = _WITHOUT_HEADERS if headers is None else _header_fields(headers)
    if partition is not None:
        partition = check_count(partition, "partition")
    return Envelope(encoded_headers, partition, is_in_job.get(), optional_size, exclusive_key)


def _header_fields(headers: Any) -> tuple[bytes, int, bytes | None]:
    """The headers as they stand in a record, and the `optional_size` and `exclusive_key` of their messages."""
    encoded = _headers(headers)
    optional_size = len(encoded) if type(headers) is OptionalHeaders else 0
    return encoded, optional_size, _line_key(headers, encoded)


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
