"""Records given field by field: the records of a request for one partition become one append.

They are one batch, or several if it would be too large; on plain topics, frames.
"""

from collections.abc import Sequence
from itertools import accumulate

from msgspec import Struct
from msgspec.structs import replace

from logmq.broker.producing.rules import (
    RecordRefused,
    check_keyed,
    check_size,
    check_times,
    check_value_only,
    room_for_headers,
)
from logmq.broker.producing.runs import runs
from logmq.errors import LogMQError
from logmq.limits import HTTP_BATCH_SIZE
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.records.batches import LOG_APPEND_TIME
from logmq.records.job_headers import accept_headers, counts_from_arrival, with_arrival
from logmq.records.records import batch_of, encode_fields
from logmq.storage.engine import Append

type Headers = tuple[tuple[str, bytes | None], ...]

_OVERHEAD_SIZE = 32
"""The most that a record without headers adds to its fields in a batch."""


class Content(Struct, frozen=True, gc=False):
    """The bytes to store for a record, and where to store them."""

    value: bytes | None
    key: bytes | None = None
    headers: Headers = ()
    partition: int | None = None
    timestamp_ms: int | None = None

    @property
    def size(self) -> int:
        """Bytes of key, value and headers."""
        size = len(self.key or b"") + len(self.value or b"")
        for name, value in self.headers:
            size += len(name.encode()) + len(value or b"")
        return size

    @property
    def is_value_only(self) -> bool:
        """Whether a plain topic can store it."""
        return self.value is not None and self.key is None and not self.headers and self.timestamp_ms is None


def append_of(topic: TopicMetadata, partition: TopicPartition, contents: Sequence[Content], now_ms: int) -> Append:
    """The append of these records, at least one. Raises: RecordRefused."""
    contents = _checked(topic, contents, now_ms)
    if topic.format is Format.PLAIN:
        data, starts = frames.encode([content.value or b"" for content in contents])
        return Append(partition, data, starts, starts, len(data))
    sizes = [content.size + _OVERHEAD_SIZE * (1 + len(content.headers)) for content in contents]
    groups = list(runs(contents, sizes, min(HTTP_BATCH_SIZE, topic.settings.message_size_max_bytes)))
    encoded = [_encode(group, now_ms, stamps=topic.settings.stamps_records) for group in groups]
    starts = list(accumulate([len(data) for data, _ in encoded], initial=0))
    offsets = list(accumulate(map(len, groups), initial=0))
    data = encoded[0][0] if len(encoded) == 1 else b"".join([data for data, _ in encoded])
    latest_ms = max(timestamp_ms for _, timestamp_ms in encoded)
    return Append(partition, data, starts[:-1], offsets[:-1], len(contents), latest_ms)


def check_sizes(topic: TopicMetadata, contents: Sequence[Content]) -> None:
    """Call this before keys are placed: hashing a megabyte takes a fifth of a second. Raises: RecordRefused."""
    for number, content in enumerate(contents):
        try:
            check_size(topic, content.size)
        except LogMQError as error:
            raise RecordRefused(error, number) from error


def one_batch(topic: TopicMetadata, contents: Sequence[Content], now_ms: int) -> bytes:
    """These records, at least one, as the single batch of a conditional append.

    Raises: RecordRefused, MessageTooLarge.
    """
    contents = _checked(topic, contents, now_ms)
    check_size(topic, sum([content.size for content in contents]))
    batch, _ = _encode(contents, now_ms, stamps=False)
    return batch


def _checked(topic: TopicMetadata, contents: Sequence[Content], now_ms: int) -> list[Content]:
    """The records, with due times and times of arrival in their job headers. Raises: RecordRefused."""
    checked = list(contents)
    is_plain = topic.format is Format.PLAIN
    needs_key = topic.settings.is_compacted
    keeps_times = not topic.settings.stamps_records
    for number, content in enumerate(contents):
        try:
            check_size(topic, content.size)
            if needs_key:
                check_keyed(topic, content.key is not None)
            if is_plain:
                check_value_only(topic, content, dated=content.timestamp_ms is not None)
            elif keeps_times and content.timestamp_ms is not None:
                check_times(topic, content.timestamp_ms, content.timestamp_ms, now_ms)
            if content.headers and (headers := _headers_of(topic, content, now_ms)) is not content.headers:
                checked[number] = replace(content, headers=headers)
        except LogMQError as error:
            raise RecordRefused(error, number) from error
    return checked


def _headers_of(topic: TopicMetadata, content: Content, now_ms: int) -> Headers:
    """A timestamp is optional here, so it is a date that the sender has chosen, as in an import, and not its clock."""
    headers = accept_headers(content.headers, now_ms)
    if (timestamp_ms := content.timestamp_ms) is None or not counts_from_arrival(headers):
        return headers
    return with_arrival(headers, timestamp_ms, timestamp_ms, room_for_headers(topic, content))


def _encode(contents: Sequence[Content], now_ms: int, *, stamps: bool) -> tuple[bytes, int]:
    """One batch and its latest timestamp. With `stamps`, all records get the time `now_ms`."""
    times = [now_ms if stamps or content.timestamp_ms is None else content.timestamp_ms for content in contents]
    base_ms = times[0]
    latest_ms = max(times)
    data = batch_of(
        body=encode_fields(
            [content.key for content in contents],
            [content.value for content in contents],
            [content.headers for content in contents],
            [time_ms - base_ms for time_ms in times],
            range(len(contents)),
        ),
        base_offset=0,
        last_offset_delta=len(contents) - 1,
        record_count=len(contents),
        base_timestamp_ms=base_ms,
        max_timestamp_ms=latest_ms,
        attributes=LOG_APPEND_TIME if stamps else 0,
    )
    return data, latest_ms
