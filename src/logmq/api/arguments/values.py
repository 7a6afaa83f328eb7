"""Checks names, durations and the arguments of `send`, which become an `Outgoing` message.

An argument of the wrong type raises TypeError. Nothing is converted silently, except text to UTF-8.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from logmq.errors import InvalidGroupName
from logmq.limits import GROUP_NAME_SIZE_MAX, JOB_DEDUP_ID_SIZE_MAX, JOB_DELAY_MAX_MS, JOB_PRIORITY_MAX
from logmq.model import check_topic_name
from logmq.records import job_headers
from logmq.values.arguments import Duration as Duration  # noqa: PLC0414 - the API's modules take it from here
from logmq.values.arguments import check_seconds, checked, payload_bytes

NO_HEADERS = b"\x00"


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
            self.body = self.body[: -self.optional_size] + NO_HEADERS
            self.optional_size = 0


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


def fixed_headers(headers: object) -> object:
    """The `headers` argument in a form that the caller's later changes do not affect. Raises: TypeError."""
    return headers if headers is None or type(headers) is OptionalHeaders else header_bytes(headers)


def milliseconds(time: datetime) -> int:
    """Milliseconds since 1970. A naive time is local time."""
    return round(time.timestamp() * 1_000_000) // 1000
