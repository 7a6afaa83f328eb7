"""Turns the arguments of `send` into bytes, and stored values into the topic's type.

An argument of the wrong type raises TypeError. Nothing is converted silently, except text to UTF-8.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from logmq.api.arguments.conversions import TOO_DEEP, Conversions
from logmq.api.kafka.batches import NULL, VARINTS
from logmq.api.record import Record, UndecodableMessage
from logmq.client.errors import DecodeError
from logmq.errors import InvalidGroupName
from logmq.limits import GROUP_NAME_SIZE_MAX, JOB_DEDUP_ID_SIZE_MAX, JOB_DELAY_MAX_MS, JOB_PRIORITY_MAX
from logmq.model import check_topic_name
from logmq.records import job_headers
from logmq.values.arguments import Duration as Duration  # noqa: PLC0414 - the API's modules take it from here
from logmq.values.arguments import check_count, check_seconds, checked, payload_bytes
from logmq.wire.follow_ups import is_in_job

_NO_HEADERS = b"\x00"
_OVERHEAD_SIZE = 150
"""The memory that a message takes beside its bytes."""
_EXCLUSIVE_NAME = job_headers.EXCLUSIVE.encode()
_LIMIT_NAME = job_headers.LIMIT.encode()


class OptionalHeaders(dict[str, str]):
    """All headers of a message, if it is to go without them where its topic cannot store any."""


class Outgoing(msgspec.Struct, gc=False):
    """A message on its way to the broker. `owner` learns its outcome, and `number` is its place among the owner's.

    The garbage collector does not see these objects, which saves `send_many` a third of its processor time. So no cycle
    may outlast the sending: a failed message loses its owner, whose error leads back to the message.
    """

    owner: Any
    number: int
    key: bytes | None
    body: bytes
    """Key, value and headers as they stand in a record."""
    timestamp_ms: int
    partition: int | None
    has_chosen_time: bool = False
    """Whether the caller gave the timestamp."""
    is_follow_up: bool = False
    """Whether a running job sends it."""
    optional_size: int = 0
    """The size of the `OptionalHeaders` at the end of the body, unless a plain topic refuses the message anyway."""
    exclusive_key: bytes | None = None
    """A job's exclusive key, from its headers. It chooses the partition if nothing else does."""
    heir: Any = None
    """Becomes the owner if the time is up while the broker may have stored the message. See repeating.py."""

    def drop_optional_headers(self) -> None:
        """Leave them out, if it has any."""
        if self.optional_size:
            self.body = self.body[: -self.optional_size] + _NO_HEADERS
            self.optional_size = 0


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
        encoded_headers = _NO_HEADERS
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


def topic_name(name: object) -> str:
    """Return `name` if a topic can have it. Raises: TypeError, InvalidTopicName."""
    return check_topic_name(checked(name, str, "a topic name"))


def group_name(name: object) -> str:
    """Return `name` if a group can have it. Raises: TypeError, InvalidGroupName."""
    text: str = checked(name, str, "a group name")
    if not text.isprintable() or not 0 < len(text.encode()) <= GROUP_NAME_SIZE_MAX:
        raise InvalidGroupName(text)
    return text


def bytes_of(value: object, name: str) -> bytes:
    """A key or a header's value. Text that `Record` has escaped becomes the same bytes again. Raises: TypeError."""
    if isinstance(value, str):
        return value.encode("utf-8", "surrogateescape")
    return payload_bytes(value, name)


def with_job_headers(headers: Any, delay: object, due: object, dedup_id: object, priority: object) -> Any:
    """The headers of a message together with those for its arguments as a job. Raises: TypeError, ValueError."""
    if delay is None and due is None and dedup_id is None and priority is None:
        return headers
    pairs = [] if headers is None else list(_header_pairs(headers))
    if delay is not None and due is not None:
        raise ValueError("use either delay= or due=, not both")
    if delay is not None:
        pairs.append((job_headers.DELAY, f"{duration_ms(delay, 'delay', 0, JOB_DELAY_MAX_MS)}ms"))
    if due is not None:
        pairs.append((job_headers.DUE, str(milliseconds(checked(due, datetime, "due")))))
    if dedup_id is not None:
        if not 0 < len(raw_id := bytes_of(dedup_id, "dedup_id")) <= JOB_DEDUP_ID_SIZE_MAX:
            raise ValueError(f"dedup_id must have 1 to {JOB_DEDUP_ID_SIZE_MAX} bytes, not {len(raw_id)}")
        pairs.append((job_headers.DEDUP_ID, raw_id))
    if priority is not None and (number := checked(priority, int, "priority")):
        if abs(number) > JOB_PRIORITY_MAX:
            raise ValueError(f"priority must be from {-JOB_PRIORITY_MAX} to {JOB_PRIORITY_MAX}, not {number}")
        pairs.append((job_headers.PRIORITY, f"{number:d}"))
    return pairs


def duration_ms(duration: object, name: str, least_ms: int, most_ms: int) -> int:
    """The milliseconds of a `Duration` that must lie in a range. Raises: TypeError, ValueError."""
    seconds = check_seconds(duration, name)
    if not least_ms <= seconds * 1000 <= most_ms:
        raise ValueError(f"{name} must be from {least_ms / 1000:g} to {most_ms // 1000} seconds, not {seconds:g}")
    return round(seconds * 1000)


def wait_seconds(timeout: object) -> float | None:
    """The seconds of a timeout that is a `Duration` or None. Raises: TypeError, ValueError."""
    return None if timeout is None else check_seconds(timeout, "timeout")


def _header_pairs(headers: object) -> Sequence[tuple[Any, Any]]:
    if type(headers) is dict or isinstance(headers, Mapping):  # the first test is much faster
        return list(headers.items())
    if not isinstance(headers, list | tuple) or not all(isinstance(one, tuple) and len(one) == 2 for one in headers):
        raise TypeError(f"headers must be a dict or a list of (name, value) tuples, not {type(headers).__name__}")
    return headers


def header_bytes(headers: object) -> list[tuple[str, bytes | None]]:
    """The `headers` argument as pairs with bytes as their values. Raises: TypeError."""
    return [
        (checked(name, str, "a header's name"), None if value is None else bytes_of(value, f"header {name!r}"))
        for name, value in _header_pairs(headers)
    ]


def fixed_headers(headers: object) -> object:
    """The `headers` argument in a form that the caller's later changes do not affect. Raises: TypeError."""
    return headers if headers is None or type(headers) is OptionalHeaders else header_bytes(headers)


def _line_key(headers: Any, encoded: bytes) -> bytes | None:
    """The exclusive key of a job, or else its key in a limit. The jobs that wait in one line share a partition."""
    if encoded.rfind(_EXCLUSIVE_NAME) < 0 and encoded.rfind(_LIMIT_NAME) < 0:  # saves most messages the next step
        return None
    by_name = dict(header_bytes(headers))
    return by_name.get(job_headers.LINE) or by_name.get(job_headers.EXCLUSIVE) or by_name.get(job_headers.LIMIT_KEY)


def _headers(headers: object) -> bytes:
    pairs = _header_pairs(headers)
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


def milliseconds(time: datetime) -> int:
    """Milliseconds since 1970. A naive time is local time."""
    return round(time.timestamp() * 1_000_000) // 1000


# -- the types of values -----------------------------------------------------------------------------------------------


def _conversions(topic: str, kind: Any, name: str) -> Conversions:
    """How to encode and decode values of a type. Raises: TypeError."""
    if kind is bytes:
        return Conversions(bytes, _raw, bytes.__bytes__, bytes)
    if kind is str:
        return Conversions(str, lambda value: checked(value, str, "the value"), str.encode, bytes.decode)
    from logmq.api.arguments import json_values, unions  # noqa: PLC0415 - topics of bytes and text do not need them

    try:
        conversions = json_values.json_conversions(kind, name)
    except json_values.UNRESOLVED as error:
        raise TypeError(
            f"the types within {name} of topic {topic} must exist at run time: {error}"
        ) from None
    except RecursionError:
        raise TypeError(f"the type {name} of topic {topic} has a recursive alias, which needs pydantic") from None
    unions.warn_if_untagged(topic, kind)
    return conversions


def _raw(value: object) -> bytes:
    try:
        return payload_bytes(value, "the value")
    except TypeError as error:
        raise TypeError(f"{error}; for JSON, use mq.topic(name, type={type(value).__name__})") from None
