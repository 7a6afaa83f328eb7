r"""Answers of the text protocol: bytes in, values out, no I/O.

    OK 42\n                          PRODUCE, WRITE
    OK\n                             CREATE, ALTER, DROP, COMMIT, FORGET
    MESSAGE 42 5 he\no!\n            CONSUME, FOLLOW: the payload by its length, it may hold newlines
    EOF\n                            CONSUME at or beyond the end
    TOPIC, SETTING, PARTITION        the lines of TOPICS and DESCRIBE
    ACL allow User:alice ...         the lines of ACLS
    GROUP, OFFSET t/0 5 7 2          the lines of GROUPS and GROUP
    MEMBER 10.0.0.7 app id, READS t/0
    END 47\n                         what ends an answer of many lines
    OFFSET 42\n, NONE\n              COMMITTED
    PONG\n                           PING
    ERR UNKNOWN_TOPIC why\n          in place of any of them

Lines of TOPIC, SETTING, PARTITION and OFFSET with a partition may grow more words at their end; those are skipped.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from logmq.client.errors import ProtocolViolation
from logmq.errors import InvalidRule
from logmq.limits import GIB
from logmq.records.frames import HEADER_SIZE
from logmq.wire.acl import Rule, parse_rule

LINE_SIZE_MAX = 64 * 1024
"""Longer than any line except MESSAGE; more bytes without a newline are not from a broker."""

MESSAGE_SIZE_MAX = GIB
"""The largest limit that a broker can be configured with; a longer message is not from a broker."""

_MESSAGE_HEAD_SIZE_MAX = 64
"""`MESSAGE `, two numbers of at most 20 digits and their spaces."""

_NEWLINE = 0x0A


class Message(NamedTuple):
    """A message and the offset at which it is stored."""

    offset: int
    payload: bytes

    @property
    def next_offset(self) -> int:
        """Where to continue reading, and what to commit: reading returns the first message at or after an offset."""
        return self.offset + 1

    @property
    def end(self) -> int:
        """The offset after this message in a plain topic, where offsets are byte positions."""
        return self.offset + HEADER_SIZE + len(self.payload)


class Ok(NamedTuple):
    """`OK`: the request succeeded. For a stored message, it has the offset."""

    offset: int | None


class End(NamedTuple):
    """The end of an answer of many lines: the next offset, or the number of things listed."""

    number: int


class Failure(NamedTuple):
    """`ERR`: refused, and why."""

    code: str
    reason: str


class CommittedOffset(NamedTuple):
    """A group's committed offset; None if there is none."""

    offset: int | None


class EndOfLog(NamedTuple):
    """Nothing is stored at or after the offset yet."""


class NotEnforced(NamedTuple):
    """An access rule was stored, and has no effect while authentication is off."""


class Pong(NamedTuple):
    """The broker is alive."""


class Goodbye(NamedTuple):
    """The broker closes the connection."""


@dataclass(frozen=True, slots=True)
class TopicSummary:
    """A topic as it is listed. `format` is `batch` or `plain`."""

    name: str
    partition_count: int
    format: str


@dataclass(frozen=True, slots=True)
class SettingValue:
    """A topic setting. `origin` is `topic` if it was set for this topic, and otherwise `default`."""

    name: str
    value: str
    origin: str


@dataclass(frozen=True, slots=True)
class PartitionSummary:
    """A partition: its readable offsets `[log_start_offset, high_watermark)`, and its size on disk."""

    index: int
    log_start_offset: int
    high_watermark: int
    size_bytes: int
    segment_count: int


@dataclass(frozen=True, slots=True)
class GroupSummary:
    """A consumer group as it is listed. `state` is one of Kafka's group states, such as `Stable` or `Empty`."""

    name: str
    state: str
    member_count: int


@dataclass(frozen=True, slots=True)
class MemberLine:
    """A member of a group; `ReadsLine`s of its partitions follow. A space in its client id comes as an underscore."""

    member_id: str
    client_id: str
    host: str


@dataclass(frozen=True, slots=True)
class ReadsLine:
    """A partition that the member of the last `MemberLine` reads."""

    topic: str
    partition: int


@dataclass(frozen=True, slots=True)
class GroupOffset:
    """A group's committed offset in a partition and its lag, in bytes or, for format `batch`, in messages."""

    topic: str
    partition: int
    offset: int
    high_watermark: int
    lag: int


@dataclass(frozen=True, slots=True)
class UserSummary:
    """One line of USERS; `role` is `user` or `superuser`, `mechanisms` are those of SCRAM."""

    name: str
    role: str
    created_ms: int
    mechanisms: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TokenSummary:
    """One line of TOKENS; `expires_ms` is None if it never expires."""

    user: str
    name: str
    created_ms: int
    expires_ms: int | None


@dataclass(frozen=True, slots=True)
class Secret:
    """The answer to ADDTOKEN: the token itself, which is shown nowhere else."""

    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class AclLine:
    """One line of ACLS: an access rule."""

    rule: Rule


type Reply = (
    Message
    | AclLine
    | Ok
    | End
    | Failure
    | CommittedOffset
    | EndOfLog
    | NotEnforced
    | Pong
    | Goodbye
    | TopicSummary
    | SettingValue
    | PartitionSummary
    | GroupSummary
    | MemberLine
    | ReadsLine
    | GroupOffset
    | UserSummary
    | TokenSummary
    | Secret
)


class ReplyParser:
    """Parses the bytes of a connection into replies, wherever the network split them.

    Bytes are kept until their message is complete, so that a large one is joined once, not once per chunk.
    """

    __slots__ = ("_needed", "_pieces", "_size")

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._size = 0
        self._needed = 1

    def feed(self, data: bytes) -> list[Reply]:
        """The replies that are complete with `data`, in order.

        Raises:
            ProtocolViolation: the bytes are not those of a broker; the parser is of no use after that.
        """
        self._pieces.append(data)
        self._size += len(data)
        if self._size < self._needed:
            return []
        whole = data if len(self._pieces) == 1 else b"".join(self._pieces)
        replies, position, needed = _parse(whole)
        self._pieces = [whole[position:]] if position < len(whole) else []
        self._size = len(whole) - position
        self._needed = needed
        return replies


def _parse(data: bytes) -> tuple[list[Reply], int, int]:
    """Returns the replies, the position after them, and how many bytes the next one needs from there."""
    replies: list[Reply] = []
    position, end = 0, len(data)
    runs = True
    while position < end:
        if data.startswith(b"MESSAGE ", position):
            position, needed = _messages(data, position, replies)
            if needed:
                return replies, position, needed
            continue
        if runs and data.startswith(b"OK ", position):
            run_end = data.rfind(b"\n", position)
            runs = _ok_run(data, position, run_end, replies)
            if runs:
                position = run_end + 1
                continue
        newline = data.find(b"\n", position)
        if newline < 0:
            _check_line_size(end - position)
            return replies, position, end - position + 1
        replies.append(_line(data[position:newline]))
        position = newline + 1
    return replies, position, 1


def _messages(data: bytes, position: int, replies: list[Reply]) -> tuple[int, int]:
    """Parse the run of MESSAGE answers at `position`; returns where it ends, and the bytes needed there or 0."""
    append, find, end = replies.append, data.find, len(data)
    while data.startswith(b"MESSAGE ", position):
        first = find(b" ", position + 8)
        second = find(b" ", first + 1) if first >= 0 else -1
        if second < 0 or second - position > _MESSAGE_HEAD_SIZE_MAX:
            if end - position > _MESSAGE_HEAD_SIZE_MAX:
                raise _violation(data[position : position + 80])
            return position, end - position + 1
        try:
            offset, size = int(data[position + 8 : first]), int(data[first + 1 : second])
        except ValueError:
            raise _violation(data[position : position + 80]) from None
        newline = second + 1 + size
        if not 0 <= size <= MESSAGE_SIZE_MAX or (newline < end and data[newline] != _NEWLINE):
            raise _violation(data[position : position + 80])
        if newline >= end:
            return position, newline + 1 - position
        append(Message(offset, data[second + 1 : newline]))
        position = newline + 1
    return position, 0


def _ok_run(data: bytes, position: int, run_end: int, replies: list[Reply]) -> bool:
    """Parse the lines up to `run_end` as one run of `OK <offset>`, which is fast; False if they are not."""
    if run_end < 0:
        return False
    try:
        offsets = list(map(int, data[position + 3 : run_end].split(b"\nOK ")))
    except ValueError:
        return False
    replies.extend(map(Ok, offsets))
    return True


def _line(line: bytes) -> Reply:
    _check_line_size(len(line))
    words = line.decode(errors="replace").rstrip("\r").split(" ")
    try:
        return _LINES[words[0]](words)
    except KeyError, ValueError, IndexError, TypeError, InvalidRule:
        raise _violation(line) from None


def _ok(words: list[str]) -> Reply:
    return Ok(int(words[1].rpartition("-")[2]) if len(words) > 1 else None)  # SEND answers with <partition>-<offset>


def _offset(words: list[str]) -> Reply:
    if len(words) == 2:
        return CommittedOffset(int(words[1]))
    topic, _, partition = words[1].partition("/")
    return GroupOffset(topic, int(partition), *map(int, words[2:5]))


def _reads(words: list[str]) -> Reply:
    topic, _, partition = words[1].partition("/")
    return ReadsLine(topic, int(partition))


_LINES: dict[str, Callable[[list[str]], Reply]] = {
    "OK": _ok,
    "ERR": lambda words: Failure(words[1], " ".join(words[2:])),
    "EOF": lambda words: EndOfLog(),
    "END": lambda words: End(int(words[1])),
    "TOPIC": lambda words: TopicSummary(words[1], int(words[2]), words[3]),
    "SETTING": lambda words: SettingValue(words[1], words[2], words[3]),
    "PARTITION": lambda words: PartitionSummary(*map(int, words[1:6])),
    "OFFSET": _offset,
    "GROUP": lambda words: GroupSummary(" ".join(words[3:]), words[1], int(words[2])),
    "MEMBER": lambda words: MemberLine(" ".join(words[3:]), words[2], words[1]),
    "READS": _reads,
    "USER": lambda words: UserSummary(words[1], words[2], int(words[3]), tuple(filter(None, words[4].split(",")))),
    "TOKEN": lambda words: TokenSummary(
        words[1], words[2], int(words[3]), None if words[4] == "never" else int(words[4])
    ),
    "SECRET": lambda words: Secret(words[1]),
    "ACL": lambda words: AclLine(parse_rule(" ".join(words[1:]))),
    "NONE": lambda words: CommittedOffset(None),
    "NOT_ENFORCED": lambda words: NotEnforced(),
    "PONG": lambda words: Pong(),
    "BYE": lambda words: Goodbye(),
}


def _check_line_size(size: int) -> None:
    if size > LINE_SIZE_MAX:
        raise ProtocolViolation(f"received a line of more than {LINE_SIZE_MAX} bytes: this is not a LogMQ broker")


def _violation(line: bytes) -> ProtocolViolation:
    if line.startswith(b"HTTP/"):
        return ProtocolViolation("this port only answers in HTTP; for a broker behind a router, use wss://HOST")
    return ProtocolViolation(f"{line[:80]!r} is not an answer of a LogMQ broker")
