"""Turns bytes into text: as UTF-8 with or without a byte-order mark, or in an encoding that the user has named."""

import codecs
import io


class NotText(ValueError):
    """The bytes are not text in the expected encoding. The caller adds what the user can do about that."""

    wanted = "UTF-8"
    """What the text should be instead, for that advice."""


class HasNul(NotText):
    """The bytes can be decoded, but have a NUL. UTF-16 without a byte-order mark would otherwise pass for UTF-8."""

    wanted = "UTF-8 without NUL characters"


class TextDecoder:
    """Decodes a text that arrives in chunks."""

    def __init__(self, encoding: str | None = None, *, translates_line_ends: bool = False) -> None:
        """`encoding` names a Python codec. With `translates_line_ends`, CRLF and CR become LF."""
        self._encoding = encoding
        decoder = codecs.getincrementaldecoder(encoding or "utf-8-sig")()
        self._decoder = io.IncrementalNewlineDecoder(decoder, translate=True) if translates_line_ends else decoder
        self._line_number = 1
        self._is_at_start = True

    def decode(self, chunk: bytes, *, last: bool = False) -> str:
        """The characters that are complete after this chunk. `last` ends the text. Raises: NotText."""
        try:
            text = self._decoder.decode(chunk, last)
        except UnicodeDecodeError as error:
            raise self._refusal(error.object.count(b"\n", 0, error.start)) from None
        except UnicodeError:  # the codec of UTF-16 misses its byte-order mark
            raise self._refusal(0) from None
        if (position := text.find("\0")) >= 0:
            line_number = self._line_number + text.count("\n", 0, position)
            raise HasNul(f"line {line_number:,} has a NUL character, which is a sign of binary data or UTF-16")

        if self._is_at_start and text:  # most codecs leave the mark in the text
            self._is_at_start = False
            text = text.removeprefix("\ufeff")
        if not last:
            self._line_number += text.count("\n")
        return text

    def _refusal(self, line_count: int) -> NotText:
        """The error for a bad byte that follows `line_count` whole lines of the current chunk."""
        encoding = self._encoding
        expected = "UTF-8 (Windows often saves UTF-16 or cp1252)" if encoding is None else f"text in {encoding}"
        return NotText(f"line {self._line_number + line_count:,} is not {expected}")


def decode_text(data: bytes, encoding: str | None = None) -> str:
    """Decode a whole text, without its byte-order mark. Raises: NotText."""
    return TextDecoder(encoding).decode(data, last=True)
