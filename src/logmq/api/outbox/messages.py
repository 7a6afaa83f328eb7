"""The column `message` of an outbox table, which holds a job or an event."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from logmq.api import hooks
from logmq.api.arguments.values import header_bytes
from logmq.api.session.handles import TopicHandle
from logmq.errors import InvalidJobHeader
from logmq.records.job_headers import (
    DEDUP_ID,
    OUTBOX_ID,
    Headers,
    TreeMember,
    check_names,
    has_delay_or_expiry,
    with_remaining_durations,
)
from logmq.wire.job_records import as_uuid
from logmq.wire.trees import member_in

OWNER = "logmq-outbox-owner"
"""A last header, which names the row's application if the table has no column for that. It is not sent."""
ROOT = "logmq-outbox-root"
"""The uuid of the root, in a member of a tree. Only `OWNER` follows this header, so SQL can find it. It is not sent."""
ENQUEUED = "logmq-outbox-time"
"""When a row with a delay or an expiry was made, in milliseconds since the epoch. This header is not sent either."""
_UUID_POSITION = 6
MESSAGE_HEAD_SIZE = _UUID_POSITION + 36


class Message(msgspec.Struct, frozen=True):
    """A job in the table, where it is stored as MessagePack. A new field needs a default.

    `message_range` depends on the number of fields, with which the encoding begins.
    """

    id: str
    value: bytes
    key: bytes | None
    headers: list[tuple[str, bytes | None]]


class Event(msgspec.Struct, frozen=True, rename={"value": "event"}):
    """A message in the table that is not a job, so its topic gets no queue."""

    id: str
    value: bytes | None
    key: bytes | None
    headers: list[tuple[str, bytes | None]]


def encode_message(
    id: str,
    topic: TopicHandle[Any],
    value: bytes | None,
    key: bytes | None,
    headers: Any,
    kind: type = Message,
    *,
    owner: bytes | None = None,
) -> bytes:
    """The column `message` of a new row, whose `id` is unique. It carries the trace of the caller.

    Raises: InvalidJobHeader.
    """
    with hooks.sending(hooks.SendCall(topic, headers, value, is_deferred=True)) as call:
        pairs = header_bytes(call.headers or [])
    check_names(pairs)  # the broker takes a row for a stored message, and so does not check

    pairs.append((OUTBOX_ID, id.encode()))
    if all(name != DEDUP_ID for name, _ in pairs):
        pairs.append((DEDUP_ID, id.encode()))
    if has_delay_or_expiry(pairs):
        pairs.append((ENQUEUED, b"%d" % topic._codec.now_ms()))
    if (member := member_in(pairs)) is not None:
        pairs.append((ROOT, member.root.encode()))
    if owner is not None:
        pairs.append((OWNER, owner))
    return msgspec.msgpack.encode(kind(id, value, key, pairs))


def decode_message(data: bytes) -> Message | Event:
    """What is in the column `message`, without the headers `OWNER` and `ROOT`."""
    message = _decode(data)
    while message.headers and message.headers[-1][0] in {OWNER, ROOT}:
        message.headers.pop()
    return message


def root_mark(root: str) -> bytes:
    """The header `ROOT` as it is stored in the rows of a tree. It has the same size for every tree."""
    return msgspec.msgpack.encode((ROOT, root.encode()))


def member_of_row(data: bytes) -> TreeMember | None:
    """The tree of the message in the column `message`, if it is in one and can be decoded."""
    if ROOT.encode() not in data:
        return None
    try:
        return member_in(_decode(data).headers)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def headers_to_send(message: Message | Event, now_ms: int) -> Headers:
    """The headers with which a relay sends a message now. Its time in the outbox counts towards its delay and expiry.

    The broker gets durations, not times, so its clock need not agree with that of the application.
    """
    headers = tuple([header for header in message.headers if header[0] != ENQUEUED])
    enqueued = dict(message.headers).get(ENQUEUED) or b""
    if not enqueued.isdigit():
        return headers

    try:
        return with_remaining_durations(headers, age_ms=max(0, now_ms - int(enqueued)))
    except InvalidJobHeader:  # the broker refuses the message, and the relay reports that
        return headers


def _decode(data: bytes) -> Message | Event:
    try:
        return msgspec.msgpack.decode(data, type=Message)
    except msgspec.ValidationError:
        with suppress(msgspec.ValidationError):
            return msgspec.msgpack.decode(data, type=Event)
        raise


class Refused(NamedTuple):
    """The row of a job that the broker has refused."""

    topic: str
    delete: Callable[[], bool]
    """Blocks, and returns False if a relay has claimed the row again."""


class Unrelayed(NamedTuple):
    """A job that a lookup has found in the table."""

    message: Message
    refused: Refused | None


def unrelayed_job(data: bytes, refused: Refused | None = None) -> Unrelayed | None:
    """The job in the column `message`; None for an event."""
    message = decode_message(data)
    return Unrelayed(message, refused) if isinstance(message, Message) else None


def message_range(id: str) -> tuple[bytes, bytes]:
    """Two values between which the column `message` of a job sorts. The id comes first in it, and has no column."""
    encoded = msgspec.msgpack.encode(Message(id, b"", None, []))
    prefix = encoded[: encoded.index(id.encode()) + len(id)]
    return prefix, prefix + b"\xff"


def uuid_in(head: bytes | None) -> str | None:
    """The id in the first `MESSAGE_HEAD_SIZE` bytes of the column `message`; None unless it is a uuid."""
    return as_uuid((head or b"")[_UUID_POSITION:MESSAGE_HEAD_SIZE].decode(errors="replace"))
