"""The actions of Kafka clients and the answers that they got, for `history_checker`.

Every message contains its identity, so that a reader can recreate it and compare every byte.
"""

import re
from dataclasses import dataclass, field
from typing import NamedTuple
from zlib import crc32

_SIZES = (0, 40, 100, 300, 1_000, 4_000)
"""What a payload is filled up to."""
_HEAD = re.compile(rb"([\w-]+) (\d+) ")


class Partition(NamedTuple):
    """One partition of a topic."""

    topic: str
    number: int


class Message(NamedTuple):
    """A message's producer and number, which increases across all partitions."""

    producer: str
    number: int


def payload_of(message: Message) -> bytes:
    """The bytes of a message."""
    head = b"%b %d " % (message.producer.encode(), message.number)
    return head * max(1, _SIZES[crc32(head) % len(_SIZES)] // len(head))


def message_of(payload: bytes) -> Message:
    """Which message these bytes are. Raises: AssertionError if nobody sent them."""
    match = _HEAD.match(payload)
    assert match is not None, f"nobody sent {payload[:80]!r}"
    message = Message(match[1].decode(), int(match[2]))
    assert payload == payload_of(message), f"{message} is there, but not as it was sent"
    return message


@dataclass(slots=True)
class Reading:
    """The messages that one consumer polled from a partition, from one assignment to the next."""

    consumer: str
    partition: Partition
    committed_only: bool = True
    """Whether it wanted only messages of committed transactions (isolation.level=read_committed)."""
    polled: list[tuple[int, Message]] = field(default_factory=list)
    """Offsets and messages, in the order in which they arrived."""
    group: str | None = None
    """The readings that have this name must together have every message of the partition."""


@dataclass(frozen=True, slots=True)
class Commit:
    """A group's member committed an offset: sent, or acknowledged."""

    group: str
    partition: Partition
    offset: int
    acknowledged: bool


@dataclass(frozen=True, slots=True)
class Resumption:
    """A group's member read this offset first after it was assigned a partition."""

    group: str
    partition: Partition
    offset: int


@dataclass(frozen=True, slots=True)
class Restore:
    """The broker lost its newest data, and with it perhaps the latest commits of all groups."""


@dataclass(slots=True)
class History:
    """Everything that clients did. Several threads may add to it; it is checked when they are done."""

    sent: dict[Message, Partition] = field(default_factory=dict)
    acknowledged: dict[Message, int] = field(default_factory=dict)
    """The acknowledged offset of each message. One without an offset may be stored or not."""
    repeating: set[str] = field(default_factory=set)
    """Producers that retry without idempotence, so that their messages may be stored more than once."""
    transactions: dict[Message, str] = field(default_factory=dict)
    aborted: set[str] = field(default_factory=set)
    """Transactions that were certainly aborted."""
    committed: set[str] = field(default_factory=set)
    """Transactions whose commit was confirmed."""
    doubtful: set[Message] = field(default_factory=set)
    """Messages that a restore may have lost, whatever was said about them. A retry may store them at another offset."""
    copies: dict[Partition, Partition] = field(default_factory=dict)
    """Partitions to which a client copied another one in transactions: each message once and in order."""
    readings: list[Reading] = field(default_factory=list)
    group_events: list[Commit | Resumption | Restore] = field(default_factory=list)
    """In the order in which the clients saw them."""
    log_starts: dict[Partition, int] = field(default_factory=dict)
    """The final start of each partition, if it is not 0."""
    logs: dict[Partition, list[tuple[int, Message]]] = field(default_factory=dict)
    """The final contents of each partition: offsets and messages."""

    def confirmed(self) -> set[Message]:
        """The messages that were acknowledged or committed so far."""
        committed = {message for message, name in self.transactions.copy().items() if name in self.committed}
        return committed.union(self.acknowledged.copy())

    def roll_back(self, safe: set[Message]) -> None:
        """Note that a restore keeps the `safe` messages, and may lose all others that were sent so far."""
        self.doubtful |= self.sent.copy().keys() - safe
        self.group_events.append(Restore())
