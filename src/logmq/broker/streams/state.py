"""A stream's state besides its records, and the rules for idempotent producers. No I/O, no clock."""

import asyncio
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

import msgspec

DEFAULT_TYPE = "application/octet-stream"


class StreamProducer(NamedTuple):
    """An idempotent producer, and the number of its append."""

    id: str
    epoch: int
    seq: int


class Fork(msgspec.Struct, frozen=True):
    """The place where a stream branched off."""

    source: str
    source_log_id: int
    offset: int
    sub_offset: int


class Row(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="kind", tag="stream"):
    """A stream as stored. A row replaces the previous one; `gone` deletes the stream."""

    stream: str
    log_id: int
    """The log id of its topic, which distinguishes it from a later topic of the same name."""
    content_type: str = ""
    ttl_s: int | None = None
    expires_ms: int | None = None
    closed: bool = False
    closed_by: StreamProducer | None = None
    seq: str | None = None
    """The last `Stream-Seq`."""
    fork: Fork | None = None
    base: int = 0
    """Added to the topic's offsets for clients: a fork lacks records that its source had already lost."""
    deleted: bool = False
    """Its records are deleted, but its name stays taken until its forks are deleted too."""
    gone: bool = False


class ProducerRow(msgspec.Struct, frozen=True, tag_field="kind", tag="producer"):
    """The progress of an idempotent producer in a stream."""

    stream: str
    log_id: int
    producer: StreamProducer


@dataclass(slots=True, eq=False)
class DurableStream:
    """A stream in its current state."""

    row: Row
    touched_ms: int
    """When it was last read or written, for streams that expire when idle."""
    producers: dict[str, tuple[int, int]] = field(default_factory=dict)
    """Epoch and last sequence number of each producer; the most recently active is last."""
    readers: int = 0
    """Live reads in progress."""
    closing: bool = False
    """Whether it is being closed, after which nothing may be appended."""
    appending: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held by appends that depend on earlier ones."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when it is closed or deleted, to wake its readers."""

    @property
    def name(self) -> str:
        """The partition of its topic."""
        return self.row.stream

    @property
    def is_json(self) -> bool:
        """Whether it consists of JSON messages rather than bytes."""
        return is_json_type(self.row.content_type)

    @property
    def is_text(self) -> bool:
        """Whether Server-Sent Events can carry its content unencoded."""
        return self.is_json or media_type(self.row.content_type).startswith("text/")

    def is_expired(self, now_ms: int) -> bool:
        """Whether it has expired."""
        if self.row.expires_ms is not None:
            return now_ms >= self.row.expires_ms
        return self.row.ttl_s is not None and not self.readers and now_ms - self.touched_ms >= self.row.ttl_s * 1000


def is_json_type(content_type: str) -> bool:
    """Whether a stream of this type consists of JSON messages."""
    return media_type(content_type) == "application/json"


def media_type(content_type: str) -> str:
    """A content type without its parameters, in lower case."""
    return content_type.partition(";")[0].strip().lower()


class Verdict(Enum):
    """What to do with an idempotent producer's append."""

    NEW = "new"
    DUPLICATE = "duplicate"
    STALE_EPOCH = "stale epoch"
    NOT_FROM_ZERO = "not from zero"
    GAP = "gap"


def verdict_on(producer: StreamProducer, last: tuple[int, int] | None) -> Verdict:
    """Check an append; `last` has the producer's current epoch and sequence number."""
    if last is None or producer.epoch > last[0]:
        if producer.seq == 0:
            return Verdict.NEW
        return Verdict.GAP if last is None else Verdict.NOT_FROM_ZERO
    epoch, seq = last
    if producer.epoch < epoch:
        return Verdict.STALE_EPOCH
    if producer.seq <= seq:
        return Verdict.DUPLICATE
    return Verdict.NEW if producer.seq == seq + 1 else Verdict.GAP
