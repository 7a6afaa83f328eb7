"""Turns received bytes into requests, wherever the chunks are cut. No I/O, no clock.

    parser.feed(chunk)
    while (request := parser.next_request()) is not None: ...

Requests are parsed one by one, not a whole chunk at once: input that has to wait stays bytes instead of becoming
objects ten times as large. Memory is bounded by the chunk, and by the longest line or message allowed while it is
unfinished. One that is too long is refused as soon as that is known, and its rest is skipped without being stored.

    LINES --"WRITE t 5"--> BODY --5 bytes and a newline--> LINES
      |                      `--no newline--> LOST
      `--message too large--> SKIP_BODY --its bytes and a newline--> LINES
      |                      `--no newline--> LOST
      `--malformed WRITE or SEND--> LOST
      `--other line too long--> SKIP_LINE --newline--> LINES

A client sends a message without waiting for the answer to its line. In LOST the parser cannot tell the text of that
message from commands, so it drops all further input, and the connection is closed.
"""

from codecs import BOM_UTF8
from collections.abc import Callable
from enum import Enum

from msgspec.structs import replace

from logmq.errors import LogMQError, MessageTooLarge
from logmq.limits import COMMAND_LINE_SIZE_MAX
from logmq.model import TopicPartition
from logmq.protocols.text.arguments import parse_partition
from logmq.protocols.text.commands import parse_line
from logmq.protocols.text.errors import LineTooLong, MessageLineTooLong, MissingNewline, UnfinishedLine
from logmq.protocols.text.requests import AnnouncedWrite, Blank, Invalid, ProduceMessages, Request, Send
from logmq.protocols.text.runs import REACH_MIN, take_consumes, take_produces


class _Mode(Enum):
    LINES = "lines"
    BODY = "body"
    SKIP_BODY = "skip body"
    SKIP_LINE = "skip line"
    LOST = "lost"


_LINES = _Mode.LINES
_BLANK = Blank()


class Parser:
    """One connection's parser.

    `message_size_max` returns the largest size in bytes of a topic's messages. It is not called for single short lines.
    """

    __slots__ = (
        "_begun_count", "_data", "_last", "_left", "_line_size_limit", "_message_size_max", "_mode", "_pending",
        "_position", "_reach", "_single_until", "_skipped_size", "_target", "is_busy",
    )  # fmt: skip

    def __init__(self, message_size_max: Callable[[str], int]) -> None:
        self._message_size_max = message_size_max
        self._mode = _LINES
        self._data = b""
        """The received bytes, to be parsed from `_position` on; `_last` is their last newline."""
        self._position = 0
        self._last = -1
        self._pending: bytearray | None = None
        """The beginning of an unfinished line or body. While there is one, `_data` is empty."""
        self._begun_count = 0
        self._target: TopicPartition | Send | None = None
        """The partition or the request for the body that is being received."""
        self._left = 0
        """The size of that body; of a refused body, the bytes still to come."""
        self._skipped_size = 0
        """The size of the last refused body."""
        self._line_size_limit = 0
        """The size that the last long line was allowed to have."""
        self._reach = REACH_MIN
        self._single_until = 0
        """CONSUME lines before this position are parsed one by one, because their run has lines of another form."""
        self.is_busy = False
        """Whether the next byte continues a line or body, as of the last time that `next_request` returned None."""

    @property
    def has_input(self) -> bool:
        """Whether there are bytes that `next_request` has not parsed yet."""
        return self._position < len(self._data)

    @property
    def unparsed_size(self) -> int:
        """Bytes that have been received and are not yet part of a request."""
        return len(self._data) - self._position + self.pending_size

    @property
    def has_line(self) -> bool:
        """Whether there is a complete line that `next_request` has not parsed yet."""
        return self._position <= self._last

    @property
    def awaits_body(self) -> bool:
        """Whether a WRITE line has come but not all of its bytes."""
        return self._mode is _Mode.BODY

    @property
    def pending_size(self) -> int:
        """Bytes of the unfinished line or body."""
        return 0 if self._pending is None else len(self._pending)

    @property
    def pending_size_max(self) -> int:
        """The size that the unfinished line or body may reach. Only for a line that is longer than any command."""
        return self._left if self._mode is _Mode.BODY else self._line_size_limit

    @property
    def begun_count(self) -> int:
        """The number of lines and bodies so far that were not finished in the chunk in which they began."""
        return self._begun_count

    def feed(self, chunk: bytes) -> None:
        """Add received bytes."""
        if self._pending is not None:
            if not self._is_finished_by(chunk):
                self._pending += chunk
                return
            chunk = b"".join((self._pending, chunk))
            self._pending = None
        elif self._position < len(self._data):
            chunk = self._data[self._position :] + chunk
        self._data = chunk
        self._position = self._single_until = 0
        self._last = chunk.rfind(b"\n")

    def next_request(self) -> Request | None:
        """The next request; None if there is no complete one."""
        while self._position < len(self._data):
            request = self._next_line() if self._mode is _LINES else self._next_of_body()
            if request is not None:
                return request
        self._data = b""  # an idle connection must not keep its last chunk
        self._position = 0
        self._last = -1
        if self._pending is not None and len(self._pending) > COMMAND_LINE_SIZE_MAX and self._mode is _LINES:
            refused = self._refuse_pending(len(self._pending))
            if refused is not None:
                return refused
        self.is_busy = self._pending is not None or self._mode is not _LINES
        return None

    def end(self) -> Request | None:
        """The client has closed its side. Returns an error if a line or body is unfinished."""
        unfinished = self._pending is not None or self._mode is _Mode.BODY
        self._pending = None
        return Invalid(UnfinishedLine()) if unfinished else None

    # -- lines -------------------------------------------------------------------------------------------------------

    def _next_line(self) -> Request | None:
        data = self._data
        position = self._position
        last = self._last
        if position > last:
            self._set_aside()
            return None
        request: Request | None
        first = data[position]
        if first in b"Pp" and data[position + 1] in b"Rr":
            request, self._position, self._reach = take_produces(data, position, last, self._reach, self._line_size_max)
            if request is not None:
                return request
        elif first in b"Cc" and position >= self._single_until:
            request, end, self._reach = take_consumes(data, position, last, self._reach)
            if request is not None:
                self._position = end
                return request
            self._single_until = end
        return self._single_line(data.find(b"\n", self._position))

    def _single_line(self, newline: int) -> Request | None:
        """Parse the line that ends at `newline` by the grammar. Returns None for a valid WRITE, whose body follows."""
        start = self._position
        self._position = newline + 1
        if newline - start > COMMAND_LINE_SIZE_MAX:
            beginning = self._data[start : start + COMMAND_LINE_SIZE_MAX]
            error = self._too_long(beginning, newline - start)
            if error is not None:
                return self._refuse_long(error, beginning)
        line = self._data[start:newline].removesuffix(b"\r")
        if not line or line.isspace():
            return _BLANK
        try:
            parsed = parse_line(line)
        except LogMQError as error:
            error.with_traceback(None)  # a traceback would keep the chunk alive
            return self._give_up(error) if _may_announce_body(line) else Invalid(error)
        if isinstance(parsed, AnnouncedWrite):
            return self._begin_body(parsed)
        return parsed

    def _set_aside(self) -> None:
        """Keep the unfinished rest of the chunk until more arrives."""
        self._pending = bytearray(memoryview(self._data)[self._position :])
        self._begun_count += 1
        self._data = b""
        self._position = 0
        self._last = -1

    def _is_finished_by(self, chunk: bytes) -> bool:
        if self._mode is _Mode.BODY:
            return self.pending_size + len(chunk) > self._left
        return self._mode is _Mode.SKIP_BODY or b"\n" in chunk

    def _refuse_pending(self, size: int) -> Request | None:
        assert self._pending is not None
        beginning = bytes(self._pending[:COMMAND_LINE_SIZE_MAX])
        error = self._too_long(beginning, size)
        if error is None:
            return None
        self._pending = None
        self._mode = _Mode.SKIP_LINE
        return self._refuse_long(error, beginning)

    def _refuse_long(self, error: LogMQError, beginning: bytes) -> Invalid:
        """Refuse a line that is too long, of which only the beginning is looked at."""
        if _may_announce_body(beginning) and not _has_message_in_line(beginning):
            return self._give_up(error)
        return Invalid(error)

    def _give_up(self, error: LogMQError) -> Invalid:
        """Refuse a request whose end is unknown, and drop all further input."""
        self._mode = _Mode.LOST
        return Invalid(error, ends_connection=True)

    def _too_long(self, head: bytes, size: int) -> LogMQError | None:
        """The error of a line of more than COMMAND_LINE_SIZE_MAX bytes, if any, by its beginning and size so far."""
        word, _, rest = head.partition(b" ")
        if word.upper() not in {b"PRODUCE", b"SEND"}:
            return LineTooLong(COMMAND_LINE_SIZE_MAX)
        try:
            partition = parse_partition(rest.partition(b" ")[0])
        except LogMQError as error:
            return error.with_traceback(None)
        self._line_size_limit = self._line_size_max(partition)
        if size > self._line_size_limit:
            return MessageLineTooLong(self._message_size_max(partition.topic))
        return None

    def _line_size_max(self, partition: TopicPartition) -> int:
        return COMMAND_LINE_SIZE_MAX + self._message_size_max(partition.topic)

    # -- bodies ------------------------------------------------------------------------------------------------------

    def _begin_body(self, announced: AnnouncedWrite) -> Request | None:
        limit = self._message_size_max(announced.target.topic)
        if announced.length > limit:
            self._mode = _Mode.SKIP_BODY
            self._left = self._skipped_size = announced.length
            return Invalid(MessageTooLarge(announced.length, limit))
        self._target = announced.target
        self._left = announced.length
        self._mode = _Mode.BODY
        self._begun_count += 1
        return None

    def _next_of_body(self) -> Request | None:
        if self._mode is _Mode.BODY:
            return self._take_body()
        if self._mode is _Mode.SKIP_BODY:
            return self._skip_body()
        if self._mode is _Mode.SKIP_LINE:
            self._skip_line()
        else:
            self._position = len(self._data)
        return None

    def _skip_body(self) -> Request | None:
        """Skip some bytes of a refused body, or the end of its line. Returns an error if the length proves wrong."""
        if self._left:
            skipped = min(self._left, len(self._data) - self._position)
            self._left -= skipped
            self._position += skipped
            return None

        after = self._data[self._position : self._position + 2]
        if after == b"\r":
            self._set_aside()
            return None
        if after[:1] != b"\n" and after != b"\r\n":
            return self._give_up(MissingNewline(self._skipped_size))
        self._skip_line()
        return None

    def _skip_line(self) -> None:
        newline = self._data.find(b"\n", self._position)
        if newline < 0:
            self._position = len(self._data)
        else:
            self._position = newline + 1
            self._mode = _LINES

    def _take_body(self) -> Request | None:
        start = self._position
        end = self._position + self._left
        after = self._data[end : end + 2]
        if after in {b"", b"\r"}:
            self._set_aside()
            return None
        if after[:1] != b"\n" and after != b"\r\n":
            return self._give_up(MissingNewline(self._left))
        assert self._target is not None
        self._position = self._data.index(b"\n", end) + 1
        self._mode = _LINES
        if isinstance(self._target, Send):
            return replace(self._target, message=self._data[start:end])
        return ProduceMessages([self._target], [[self._data[start:end]]], None, self._position - start)


def _may_announce_body(line: bytes) -> bool:
    """Whether a line is meant as a WRITE or SEND, even if it is indented or has tabs or a byte order mark."""
    words = line.removeprefix(BOM_UTF8).split(maxsplit=1)
    return bool(words) and words[0].upper() in {b"WRITE", b"SEND"}


def _has_message_in_line(beginning: bytes) -> bool:
    """Whether a line begins as a well-formed SEND whose message is the rest of that line."""
    try:
        return b" -- " in beginning and isinstance(parse_line(beginning), Send)
    except LogMQError:
        return False
