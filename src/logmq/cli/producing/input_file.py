"""Reads the input of `logmq produce`, a file or standard input: line by line, or as a whole."""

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
from logmq.values.text import NotText, TextDecoder

# -- splitting into lines ----------------------------------------------------------------------------------------------

BYTES = "bytes"
"""In place of an encoding, this changes nothing but the newline."""
USE_WHOLE = "to send all of it as one message, use --format whole"
USE_ARRAY = "to send each element as a message, use --format array"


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


def format_advice(first_lines: Sequence[bytes]) -> str | None:
    """What to tell the user if the start of the input is plainly not one message per line."""
    start = b"\n".join(first_lines)
    if _MULTI_LINE_JSON.match(start):
        advice = USE_ARRAY if start.lstrip().startswith(b"[") else USE_WHOLE
        return f"looks like JSON on several lines: {advice}; to send each line, use --format raw"
    return None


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

    def __init__(self, descriptor: int, name: str, encoding: str | None = None) -> None:
        """`name` is for messages. `encoding` names a codec or is `BYTES`; without it, text has to be UTF-8."""
        self._descriptor = descriptor
        self.name = name
        self.encoding = encoding
        self.is_terminal = os.isatty(descriptor)
        status = os.fstat(descriptor)
        self._start = os.lseek(descriptor, 0, os.SEEK_CUR) if stat.S_ISREG(status.st_mode) else None
        self.size = None if self._start is None else max(status.st_size - self._start, 0) or None
        """Bytes to read, if that is known."""
        self.lacks_last_line_end = False
        """Whether `runs` has reached the end of the input, and that was in the middle of a line."""

    def runs(self) -> Iterator[LineChunk]:
        """The lines as they arrive, in UTF-8 and without their ends. Raises: UnusableInput.

        In a file, each call starts at the beginning again.
        """
        self.lacks_last_line_end = False
        cutter = LineCutter()
        number = 1
        for size, data in self._chunks():
            lines = cutter.feed(data)
            if not size:
                rest = cutter.finish()
                self.lacks_last_line_end = bool(rest)
                lines += rest
            yield LineChunk(size, range(number, number + len(lines)), lines)
            number += len(lines)

    def check_encoding(self) -> None:
        """Read a file once, so that none of it is stored if it is not all text. Raises: UnusableInput."""
        if self._start is not None and self.encoding != BYTES:
            for _ in self._chunks():
                pass

    def _chunks(self) -> Iterator[tuple[int, bytes]]:
        """The size of each read, and its text with LF as the line end. The last read has the size 0."""
        if self._start is not None:
            os.lseek(self._descriptor, self._start, os.SEEK_SET)
        decoder = self._decoder(translates_line_ends=True)
        while chunk := os.read(self._descriptor, CHUNK_SIZE):
            yield len(chunk), self._as_utf8(decoder, chunk, last=False)
        yield 0, self._as_utf8(decoder, b"", last=True)

    def whole(self) -> LineChunk:
        """All of the input as one message. It is converted only if its encoding was named. Raises: UnusableInput."""
        data = self._read_all()
        return LineChunk(len(data), [1], [data if self.encoding is None else self._as_utf8(self._decoder(), data)])

    def elements(self) -> LineChunk:
        """The elements of the JSON array that the input is, each on one line. Raises: UnusableInput."""
        data = self._read_all()
        text = self._as_utf8(self._decoder() or TextDecoder(), data)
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

    def _decoder(self, *, translates_line_ends: bool = False) -> TextDecoder | None:
        """A new decoder; None if the input is to stay bytes."""
        return None if self.encoding == BYTES else TextDecoder(self.encoding, translates_line_ends=translates_line_ends)

    def _as_utf8(self, decoder: TextDecoder | None, data: bytes, *, last: bool = True) -> bytes:
        """Convert a chunk of the input to UTF-8, unless there is no decoder. Raises: UnusableInput."""
        try:
            return data if decoder is None else decoder.decode(data, last=last).encode()
        except NotText as error:
            raise UnusableInput(
                f"cannot read {self.name}: {error}; name its encoding, as in --encoding utf-16 or --encoding cp1252, or"
                f" save it as {error.wanted}. For binary data, use --format whole, or --encoding {BYTES} to store"
                " each line"
            ) from None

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
