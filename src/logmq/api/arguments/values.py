"""Checks names, durations and the arguments of `send`, which become `Outgoing` messages.

An argument of the wrong type raises TypeError. Nothing is converted silently, except text to UTF-8.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar, final

import msgspec

from logmq.api.kafka.batches import NULL
from logmq.errors import InvalidGroupName
from logmq.limits import GROUP_NAME_SIZE_MAX, JOB_DEDUP_ID_SIZE_MAX, JOB_DELAY_MAX_MS, JOB_PRIORITY_MAX
from logmq.model import check_topic_name
from logmq.records import job_headers
from logmq.values.arguments import Duration as Duration  # noqa: PLC0414 - the API's modules take it from here
from logmq.values.arguments import check_seconds, checked, payload_bytes

NO_HEADERS = b"\x00"
_NO_KEY_OR_VALUE = NULL + NULL
"""The first bytes of a body without a key and a value."""


class OptionalHeaders(dict[str, str]):
    """All headers of a message, if it is to go without them where its topic cannot store any."""


class _Messages(msgspec.Struct, gc=False):
    """One or more messages on their way to the broker. `owner` learns their outcome.

    The garbage collector does not see these objects, which saves a buffer much of its processor time. So no cycle may
    outlast the sending: failed messages lose their owner, whose error leads back to the messages.
    """

    owner: Any
    timestamp_ms: int
    partition: int | None
    has_chosen_time: bool
    """Whether the caller gave the timestamp."""
    is_follow_up: bool
    """Whether a running job sends them."""
    optional_size: int
    """The size of the `OptionalHeaders` at the end of each body, unless a plain topic refuses all messages anyway."""
    exclusive_key: bytes | None
    """A job's exclusive key, from its headers. It chooses the partition if nothing else does."""


@final
class Single(_Messages):
    """A message of `send`, of a buffer or of a transaction."""

    key: bytes | None
    body: bytes
    """Key, value and headers as they stand in a record."""
    number: int = 0
    """Its place among the owner's messages."""
    heir: Any = None
    """Becomes the owner if the time is up while the broker may have stored the message. See repeating.py."""

    def drop_optional_headers(self) -> None:
        """Leave them out. The message must have some."""
        self.body = _without_headers(self.body, self.optional_size)
        self.optional_size = 0


@final
class Run(_Messages):
    """One or more messages of `send_many`, with a column for each field in which they differ. See sending/runs.py."""

    keys: Sequence[bytes | None]
    bodies: Sequence[bytes]
    numbers: Sequence[int] = ()
    """In ascending order."""
    heir: ClassVar[None] = None

    def drop_optional_headers(self) -> None:
        """Leave them out of the messages that a plain topic could store. The run must have some."""
        self.bodies = [_without_headers(body, self.optional_size) if _is_plain(body) else body for body in self.bodies]
        self.optional_size = 0


type Outgoing = Single | Run


class Envelope(msgspec.Struct, frozen=True):
    """What all messages of one `send_many` have in common. The fields after `headers` are those of a `Run`."""

    headers: bytes
    """As they stand in a record."""
    partition: int | None
    is_follow_up: bool
    optional_size: int
    exclusive_key: bytes | None

    def run(self, owner: object, keys: list[bytes | None], bodies: list[bytes], time_ms: int) -> Run:
        """The run of the messages with these columns."""
        return Run(
            owner=owner,
            timestamp_ms=time_ms,
            partition=self.partition,
            has_chosen_time=False,
            is_follow_up=self.is_follow_up,
            optional_size=self.optional_size if self.optional_size and any(map(_is_plain, bodies)) else 0,
            exclusive_key=self.exclusive_key,
            keys=keys,
            bodies=bodies,
        )


def _without_headers(body: bytes, headers_size: int) -> bytes:
    return body[:-headers_size] + NO_HEADERS


def _is_plain(body: bytes) -> bool:
    """Whether a message has a value and no key, as those of a plain topic have."""
    return body.startswith(NULL) and not body.startswith(_NO_KEY_OR_VALUE)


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


def key_bytes(key: object) -> bytes | None:
    """A message's key, which may be None. Raises: TypeError."""
    if type(key) is str:
        return key.encode("utf-8", "surrogateescape")  # as `bytes_of` would, but most keys are spared that call
    return key if key is None or type(key) is bytes else bytes_of(key, "key")


def key_function(key: Any) -> Callable[[Any], Any]:
    """The `key` argument of `send_many` as a function that returns the key of a value."""
    return key if callable(key) else lambda _: key


def with_job_headers(headers: Any, delay: object, due: object, dedup_id: object, priority: object) -> Any:
    """The headers of a message together with those for its arguments as a job. Raises: TypeError, ValueError."""
    if delay is None and due is None and dedup_id is None and priority is None:
        return headers
    pairs = [] if headers is None else list(header_pairs(headers))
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


def header_pairs(headers: object) -> Sequence[tuple[Any, Any]]:
    """The `headers` argument as pairs of a name and a value. Raises: TypeError."""
    if type(headers) is dict or isinstance(headers, Mapping):  # the first test is much faster
        return list(headers.items())
    if not isinstance(headers, list | tuple) or not all(isinstance(one, tuple) and len(one) == 2 for one in headers):
        raise TypeError(f"headers must be a dict or a list of (name, value) tuples, not {type(headers).__name__}")
    return headers


def header_bytes(headers: object) -> list[tuple[str, bytes | None]]:
    """The `headers` argument as pairs with bytes as their values. Raises: TypeError."""
    return [
        (checked(name, str, "a header's name"), None if value is None else bytes_of(value, f"header {name!r}"))
        for name, value in header_pairs(headers)
    ]


def milliseconds(time: datetime) -> int:
    """Milliseconds since 1970. A naive time is local time."""
    return round(time.timestamp() * 1_000_000) // 1000
