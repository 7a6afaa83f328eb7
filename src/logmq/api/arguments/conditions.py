"""Turns the arguments `if_last` and `if_end` into a condition."""

from collections.abc import Sequence
from enum import Enum
from typing import Any, Final

from msgspec.structs import replace

from logmq.api.arguments.values import Outgoing, Single
from logmq.api.kafka.produce import SENDERS_TIME
from logmq.api.record import Receipt, Record
from logmq.values.arguments import check_count
from logmq.wire.conditions import Condition, EndsAt, HasValue, LastIs, SeenOffsets
from logmq.wire.http.records import split_seen


class Unconditional(Enum):
    """The default of `if_last`, where `None` means that the key has no message."""

    ANY = "any"

    def __repr__(self) -> str:
        return "..."


ANY: Final = Unconditional.ANY

type Last = Record[Any] | Receipt | Unconditional | None


class DatedReceipt(Receipt):
    """The receipt of a send. Like a message, it is not mistaken for a later one at the same offset."""

    timestamp_ms: int | None = None
    _had_condition = True
    """False if the sender has learnt nothing about the key's other messages."""
    _seen: SeenOffsets | None = ()
    """The `LastIs.seen` of a condition or a read that continues from it."""

    def __repr__(self) -> str:
        return repr(Receipt(*self))


def receipt_of(message: Outgoing, partition: int, offset: int, append_time_ms: int | None) -> Receipt:
    """The receipt of a send without a condition. `append_time_ms` is that of a `ProduceResult`."""
    receipt = DatedReceipt(partition, offset)
    receipt.timestamp_ms = message.timestamp_ms if append_time_ms == SENDERS_TIME else append_time_ms
    receipt._had_condition = False
    return receipt


def condition_of(topic: str, messages: Sequence[Single], if_last: object, if_end: object) -> Condition:
    """The condition for some messages, at least one. Raises: TypeError, ValueError."""
    if if_end is not None:
        if if_last is not ANY:
            raise ValueError("use either if_last= or if_end=, not both")
        return EndsAt(check_count(if_end, "if_end"))

    if not isinstance(if_last, Record | Receipt | None):
        raise TypeError(f"if_last must be a message, a receipt or None, not {type(if_last).__name__}")
    key = messages[0].key
    if key is None:
        raise ValueError("if_last= needs a key; for a condition on the end of a partition, use if_end=")
    if any(message.key != key for message in messages):
        raise ValueError("with if_last=, all messages must have the same key")
    if if_last is None:
        return HasValue(key, expected=False)

    if isinstance(if_last, Record) and (if_last.topic, if_last.raw_key) != (topic, key):
        raise ValueError(f"if_last has the key {if_last.key!r} in topic {if_last.topic}, but this message has another")
    if messages[0].partition not in {None, if_last.partition}:
        raise ValueError(f"if_last is in partition {if_last.partition}, not {messages[0].partition}")
    return last_is(key, if_last, "if_last")


def last_is(key: bytes, last: Record[Any] | Receipt, argument: str) -> LastIs:
    """What tells a message from all others. Raises: TypeError, ValueError."""
    timestamp_ms = last.timestamp_ms if isinstance(last, Record | DatedReceipt) else None
    partition = check_count(last.partition, f"the partition of {argument}")
    return LastIs(key, partition, check_count(last.offset, f"the offset of {argument}"), timestamp_ms, _seen_with(last))


def as_followed(place: LastIs, after: object) -> LastIs:
    """The place at which a follower starts. A late write cannot stop a follower that has read no history."""
    if isinstance(after, DatedReceipt) and not after._had_condition:
        return replace(place, seen=None)
    return place


def _seen_with(last: Record[Any] | Receipt) -> SeenOffsets | None:
    """None for a message that is not from a history: reading it again in the same way would show nothing new."""
    if isinstance(last, Receipt):
        return last._seen if isinstance(last, DatedReceipt) else ()
    return split_seen(last._cursor_id)[1] if isinstance(last._cursor_id, str) else None
