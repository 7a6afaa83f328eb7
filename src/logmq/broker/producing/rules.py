"""The rules that a topic has for each record: size, key, timestamp, and what the plain format can hold."""

from threading import Lock
from typing import Protocol

from logmq.diagnostics.log_relay import logger
from logmq.errors import InvalidTimestamp, KeyMissing, LogMQError, MessageTooLarge, ValuesOnly
from logmq.model import TopicMetadata

_log = logger(__name__)

WARNING_INTERVAL_MS = 3_600_000
"""Time between two warnings about the same topic."""
WARNINGS_MAX = 20
"""Topics that are warned about in that time."""

_warned: dict[str, int] = {}
"""When there was a warning about a topic."""
_warned_lock = Lock()
"""Large batches, and the messages for an embedded broker, are checked outside the event loop."""


class Fields(Protocol):
    """The fields of a record that the rules check."""

    @property
    def key(self) -> bytes | None:
        """Its key."""
        ...

    @property
    def value(self) -> bytes | None:
        """Its value."""
        ...

    @property
    def headers(self) -> tuple[tuple[str, bytes | None], ...]:
        """Its headers."""
        ...


class RecordRefused(Exception):
    """One of several records cannot be stored, so none is."""

    def __init__(self, cause: LogMQError, number: int) -> None:
        super().__init__(str(cause))
        self.cause = cause
        self.number = number
        """Its position among those that were given together."""


def check_size(topic: TopicMetadata, size: int) -> None:
    """Check the size of a record against `max.message.bytes`. Raises: MessageTooLarge."""
    limit = topic.settings.message_size_max_bytes
    if size > limit:
        raise MessageTooLarge(size, limit)


def room_for_headers(topic: TopicMetadata, record: Fields) -> int:
    """The bytes of `max.message.bytes` that a record's key and value leave."""
    return topic.settings.message_size_max_bytes - len(record.key or b"") - len(record.value or b"")


def check_keyed(topic: TopicMetadata, keyed: bool) -> None:
    """`keyed` says whether all records have a key. Raises: KeyMissing."""
    if not keyed and topic.settings.is_compacted:
        raise KeyMissing(topic.name)


def check_value_only(topic: TopicMetadata, record: Fields, *, dated: bool = False) -> None:
    """Check a record for a plain topic; `dated` means that the client gave a timestamp. Raises: ValuesOnly."""
    if record.key is not None:
        raise ValuesOnly(topic.name, "keys", "key")
    if record.headers:
        raise ValuesOnly(topic.name, "headers, delays or priorities", "headers")
    if record.value is None:
        raise ValuesOnly(topic.name, "null values", "value")
    if dated:
        raise ValuesOnly(topic.name, "times", "timestamp_ms")


def check_times(topic: TopicMetadata, first_ms: int, latest_ms: int, now_ms: int) -> None:
    """Compare the times of records with the broker's. Records without a time have -1. Raises: InvalidTimestamp.

    Records that are older than the topic keeps them are accepted, as in Kafka, and soon deleted: the log says so.
    """
    settings = topic.settings
    if latest_ms > now_ms + settings.message_timestamp_after_max_ms:
        limit_ms = settings.message_timestamp_after_max_ms
        raise InvalidTimestamp(latest_ms, "message.timestamp.after.max.ms", limit_ms)
    if 0 <= first_ms < now_ms - settings.message_timestamp_before_max_ms:
        limit_ms = settings.message_timestamp_before_max_ms
        raise InvalidTimestamp(first_ms, "message.timestamp.before.max.ms", limit_ms)
    retention_ms = settings.retention_ms
    if retention_ms is not None and latest_ms < now_ms - retention_ms and settings.may_delete:
        _warn(topic.name, latest_ms, retention_ms, now_ms)


def _warn(topic: str, latest_ms: int, retention_ms: int, now_ms: int) -> None:
    with _warned_lock:
        if topic in _warned or len(_warned) >= WARNINGS_MAX:
            for name in [name for name, ms in _warned.items() if abs(now_ms - ms) >= WARNING_INTERVAL_MS]:
                del _warned[name]
            if topic in _warned or len(_warned) >= WARNINGS_MAX:
                return
        _warned[topic] = now_ms
    _log.warning(
        "records have timestamps older than retention.ms and will be deleted soon; fix them or raise retention.ms",
        extra={"topic": topic, "timestamp_ms": latest_ms, "retention_ms": retention_ms},
    )
