"""Turns text as people save it into UTF-8: the one place that knows byte-order marks and UTF-16.

EF BB BF      UTF-8      Notepad, Excel                        the mark is removed
FF FE         UTF-16     PowerShell's >, Excel's Unicode text  converted
FE FF         UTF-16     the same with the bytes swapped       converted
00 in turn    UTF-16     without a mark                        refused: it might also be binary
all others                                                     unchanged, whether they are UTF-8 or not
"""

from __future__ import annotations

import codecs
import re

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins with the mark of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_LOOKED_AT_SIZE = 64
_LINE_ENDS = re.compile(r"[\t\r\n]")


class WrongEncoding(ValueError):
    """The bytes are not valid in the encoding of their byte-order mark, or in the one that was named."""


class Utf8Stream:
    """Converts a stream of chunks to UTF-8. Unless an encoding is named, the byte-order mark decides."""

    def __init__(self, encoding: str | None = None) -> None:
        """`encoding` is the name of a Python codec. Raises: LookupError: it is not a text encoding."""
        self._start: bytes | None = b"" if encoding is None else None
        self._decoder: codecs.IncrementalDecoder | None = None
        self._encoding = encoding or ""
        self._begun = False
        if encoding is not None:
            b"-".decode(encoding, "replace")  # refuses codecs that are not for text, such as hex
            self._decoder = codecs.getincrementaldecoder(encoding)()

    def feed(self, data: bytes, *, last: bool = False) -> bytes:
        """Return the complete characters so far as UTF-8. `last` ends the stream. Raises: WrongEncoding."""
        if self._start is not None:
            data = self._start + data
            if not last and any(len(mark) > len(data) and mark.startswith(data) for mark, _ in _MARKS):
                self._start = data
                return b""
            self._start = None
            data = self._begin(data)
        if self._decoder is None:
            return data
        try:
            text = self._decoder.decode(data, last)
            if text and not self._begun:  # a mark stays if the encoding was named
                self._begun, text = True, text.removeprefix("\ufeff")
            return text.encode()
        except UnicodeError:
            raise WrongEncoding(f"this is not text in {self._encoding.upper()}") from None

    def _begin(self, data: bytes) -> bytes:
        """Choose the encoding, and remove the mark."""
        mark, encoding = next((each for each in _MARKS if data.startswith(each[0])), (b"", "utf-8"))
        if encoding != "utf-8":
            self._encoding = encoding
            self._decoder = codecs.getincrementaldecoder(encoding)()
        elif unmarked := _unmarked_utf16(data):
            raise WrongEncoding(f"this looks like {unmarked.upper()} without a byte-order mark")
        return data[len(mark) :]


def as_utf8(data: bytes) -> bytes:
    """The UTF-8 of a whole text. Raises: WrongEncoding."""
    return Utf8Stream().feed(data, last=True)


def _unmarked_utf16(data: bytes) -> str:
    """Detect UTF-16 without a byte-order mark from two Latin characters. Returns the encoding, or an empty string."""
    start = data[: min(len(data), _LOOKED_AT_SIZE) & ~1]
    low, high = start[::2], start[1::2]
    for encoding, letters, zeros in (("utf-16-le", low, high), ("utf-16-be", high, low)):
        if len(start) >= 4 and not any(zeros) and _LINE_ENDS.sub("", letters.decode("latin-1")).isprintable():
            return encoding
    return ""
