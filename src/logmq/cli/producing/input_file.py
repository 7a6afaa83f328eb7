"""Reads the input of `logmq produce`, a file or standard input: line by line, or as a whole."""

from __future__ import annotations

import os
import re
import stat
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

import msgspec

from logmq.errors import LogMQError
from logmq.records.json_input import syntax_problem
from logmq.values.utf8 import Utf8Stream, WrongEncoding

# -- splitting into lines ----------------------------------------------------------------------------------------------

AUTO, BYTES = "auto", "bytes"
NOT_UTF8 = "is not UTF-8; name the encoding, such as --encoding cp1252 for a file from Excel on Windows"
USE_WHOLE = "to send all of it as one message, use --format whole"
USE_ARRAY = "to send each element as a message, use --format array"
_FIRST_LINE_SIZE_MAX = 1024 * 1024
"""Bytes without an LF after which a text that has CRs is assumed to use them as line ends."""


class LineCutter:
    """Splits chunks into lines at `\\n` only, joining each line once, however long it is; the newline is removed."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def feed(self, chunk: bytes) -> list[bytes]:
        """The lines that `chunk` completes."""
        first, *others = chunk.split(b"\n")
        self._pieces.append(first)
        if not others:
            return []
        lines = [b"".join(self._pieces), *others]
        last = lines.pop()
        self._pieces = [last] if last else []
        return lines

    def finish(self) -> list[bytes]:
        """The rest after the last newline, if there is any."""
        rest = b"".join(self._pieces)
        self._pieces = []
        return [rest] if rest else []


class TextLines:
    """The lines of a text in UTF-8, without line ends and without a byte-order mark.

    Lines end with LF or CRLF. A CR alone ends a line if the text has no LF, or always with `cr_ends_lines`.

    `encoding` is `auto` (by the mark; without one bytes that are not UTF-8 stay as they are), the name of an encoding,
    or `bytes`, which changes nothing but the newline.
    """

    def __init__(self, encoding: str = AUTO, *, cr_ends_lines: bool = False) -> None:
        """Read lines in this encoding. Raises: LookupError: there is no such encoding."""
        self._cutter = LineCutter()
        self._stream = None if encoding == BYTES else Utf8Stream(None if encoding == AUTO else encoding)
        self._cr_ends_lines: bool | None = cr_ends_lines or None
        """Whether a carriage return alone ends a line; None until that is known."""
        self._held = b""
        """The start of the text until then; later a CR that an LF may follow."""
        self._count = 0
        self.lacks_last_line_end = False
        """Whether the text has ended in the middle of a line."""
        self.first_not_utf8: int | None = None
        """The number, from 1, of the first line that is not UTF-8 although it should be text."""

    def feed(self, chunk: bytes) -> list[bytes]:
        """The lines that `chunk` completes. Raises: WrongEncoding."""
        if self._stream is None:
            return self._cutter.feed(chunk)
        return self._checked(self._cutter.feed(self._with_lf(self._stream.feed(chunk), last=False)))

    def finish(self) -> list[bytes]:
        """The rest, if the last line has no end. Raises: WrongEncoding."""
        if self._stream is None:
            return self._cutter.finish()
        lines = self._cutter.feed(self._with_lf(self._stream.feed(b"", last=True), last=True))
        rest = self._cutter.finish()
        self.lacks_last_line_end = bool(rest)
        return self._checked([*lines, *rest])

    def _with_lf(self, data: bytes, *, last: bool) -> bytes:
        """The text with each line end as an LF, as far as it is clear what the line ends are."""
        data, self._held = self._held + data, b""
        if self._cr_ends_lines is None:
            if not (last or b"\n" in data or len(data) >= _FIRST_LINE_SIZE_MAX):
                self._held = data
                return b""
            self._cr_ends_lines = b"\n" not in data and b"\r" in data
        if b"\r" not in data:
            return data
        if data.endswith(b"\r"):
            data, self._held = (data + b"\n", b"") if last else (data[:-1], b"\r")
        data = data.replace(b"\r\n", b"\n")
        return data.replace(b"\r", b"\n") if self._cr_ends_lines else data

    def _checked(self, lines: list[bytes]) -> list[bytes]:
        if self.first_not_utf8 is None and not _is_utf8(b"\n".join(lines)):
            self.first_not_utf8 = next(self._count + n for n, line in enumerate(lines, 1) if not _is_utf8(line))
        self._count += len(lines)
        return lines


def _is_utf8(line: bytes) -> bool:
    if line.isascii():
        return True
    try:
        line.decode()
    except UnicodeDecodeError:
        return False
    return True


def format_advice(first_lines: Sequence[bytes]) -> str | None:
    """What to tell the user if the start of the input is plainly not one message per line."""
    start = b"\n".join(first_lines)
    if b"\0" in start or (_CONTROL.search(start) and not _is_utf8(start)):
        return f"looks binary, but is split into messages at each newline; {USE_WHOLE}"
    if _MULTI_LINE_JSON.match(start):
        advice = USE_ARRAY if start.lstrip().startswith(b"[") else USE_WHOLE
        return f"looks like JSON on several lines, but each line becomes a message; {advice}"
    return None


_CONTROL = re.compile(rb"[\x01-\x08\x0e-\x1a]")
_MULTI_LINE_JSON = re.compile(rb'\s*+[\[{][\[{ \t]*+(?:".*[,\[{] *+)?(?:\n|$)')
"""A first line that opens an array or object, and ends with an opening bracket or a comma."""


# -- reading -----------------------------------------------------------------------------------------------------------

CHUNK_SIZE = 1024 * 1024
"""Bytes read at a time. The lines of each read are sent at once: a typed line does not wait, and a file is sent in long
pipelined runs."""
WHOLE_SIZE_MAX = 256 * 1024 * 1024
"""The most input that is held in memory as one message or one array."""

_NOT_TEXT = {
    b"PK\x03\x04": "a workbook or a ZIP archive; save the sheet as CSV, or unpack the archive",
    b"\xd0\xcf\x11\xe0": "an Excel workbook; save the sheet as CSV",
    b"\x1f\x8b\x08": "compressed with gzip; unpack it, or pipe it through zcat",
    b"PAR1\x15": "a Parquet file; export it as CSV or JSON Lines",
    b"Obj\x01": "an Avro data file; export it as JSON Lines",
}
"""Common binary formats that are mistaken for text, by their magic bytes."""


class UnusableInput(LogMQError):
    """The input cannot be read as messages."""


class LineChunk(NamedTuple):
    """Lines that were read together."""

    size: int
    """Bytes of input that were read for them."""
    numbers: Sequence[int]
    """The number of each line in the input, from 1."""
    lines: Sequence[bytes]


class InputFile:
    """An open file or pipe with text, from its current position on."""

    def __init__(self, descriptor: int, name: str, encoding: str = AUTO) -> None:
        """`name` is for messages, and `encoding` is as for `TextLines`."""
        self._descriptor = descriptor
        self.name = name
        self.encoding = encoding
        self.is_terminal = os.isatty(descriptor)
        status = os.fstat(descriptor)
        self._start = os.lseek(descriptor, 0, os.SEEK_CUR) if stat.S_ISREG(status.st_mode) else None
        self.size = None if self._start is None else max(status.st_size - self._start, 0) or None
        """Bytes to read, if that is known."""

    def runs(self, text: TextLines | None = None) -> Iterator[LineChunk]:
        """The lines as they arrive. In a file, each call starts at the beginning again. Raises: UnusableInput."""
        text = text or TextLines(self.encoding)
        if self._start is not None:
            os.lseek(self._descriptor, self._start, os.SEEK_SET)
        number, more = 1, True
        while more:
            chunk = os.read(self._descriptor, CHUNK_SIZE)
            more = bool(chunk)
            try:
                lines = text.feed(chunk) if more else text.finish()
            except WrongEncoding as error:
                raise self._wrong_encoding(error) from None
            yield LineChunk(len(chunk), range(number, number + len(lines)), lines)
            number += len(lines)

    def whole(self) -> LineChunk:
        """All of the input as one message. It is converted only if its encoding was named. Raises: UnusableInput."""
        data = self._read_all()
        return LineChunk(len(data), [1], [data if self.encoding == AUTO else self._as_utf8(data)])

    def elements(self) -> LineChunk:
        """The elements of the JSON array that the input is, each on one line. Raises: UnusableInput."""
        data = self._read_all()
        text = self._as_utf8(data)
        if not _is_utf8(text):
            raise UnusableInput(f"{self.name} {NOT_UTF8}")
        if not text.lstrip().startswith(b"["):
            raise UnusableInput(
                f"{self.name} is not a JSON array; for one value per line, use --format jsonl; {USE_WHOLE}"
            )

        try:
            elements = msgspec.json.decode(text, type=list[msgspec.Raw])
            lines = [msgspec.json.format(element, indent=-1) for element in elements]
        except (msgspec.DecodeError, RecursionError) as error:
            raise UnusableInput(f"{self.name} is not one JSON array: {syntax_problem(text, error)}") from None
        return LineChunk(len(data), range(1, len(lines) + 1), lines)

    def _read_all(self) -> bytes:
        """Read the input to its end. Raises: UnusableInput: it is too large."""
        with open(self._descriptor, "rb", closefd=False) as file:
            data = file.read(WHOLE_SIZE_MAX + 1)
        if len(data) > WHOLE_SIZE_MAX:
            raise UnusableInput(
                f"{self.name} is larger than {WHOLE_SIZE_MAX >> 20} MiB, the limit for input that is read at once;"
                " split it, or convert it to one message per line"
            )
        return data

    def _as_utf8(self, data: bytes) -> bytes:
        """Convert the whole input to UTF-8, unless it is to stay bytes. Raises: UnusableInput."""
        if self.encoding == BYTES:
            return data
        try:
            return Utf8Stream(None if self.encoding == AUTO else self.encoding).feed(data, last=True)
        except WrongEncoding as error:
            raise self._wrong_encoding(error) from None

    def _wrong_encoding(self, error: WrongEncoding) -> UnusableInput:
        return UnusableInput(
            f"cannot read {self.name}: {error}; name its encoding, such as --encoding utf-16-le,"
            f" or use --encoding {BYTES}"
        )

    def check_is_text(self) -> None:
        """Refuse a file in a well-known binary format. A pipe is not checked. Raises: UnusableInput."""
        if self._start is None or self.encoding == BYTES:
            return
        start = os.read(self._descriptor, 8)
        os.lseek(self._descriptor, self._start, os.SEEK_SET)
        for magic, description in _NOT_TEXT.items():
            if start.startswith(magic):
                raise UnusableInput(f"{self.name} is {description}; {USE_WHOLE}")

    @contextmanager
    def rereadable(self) -> Iterator[InputFile]:
        """Yield the input as a file that can be read again. A pipe is read to its end first, into a temporary file."""
        if self._start is not None:
            yield self
            return
        with tempfile.TemporaryFile() as copy:
            while chunk := os.read(self._descriptor, CHUNK_SIZE):
                copy.write(chunk)
            copy.seek(0)
            yield InputFile(copy.fileno(), self.name, self.encoding)
