"""Turns bytes into text: as UTF-8 with or without a byte-order mark, or in an encoding that the user has named."""

from __future__ import annotations

import codecs
import io


class NotText(ValueError):
    """The bytes are not text in the expected encoding. The caller adds what the user can do about that."""

    def __init__(self, line_number: int, encoding: str | None) -> None:
        expected = "UTF-8 (Windows often saves UTF-16 or cp1252)" if encoding is None else f"text in {encoding}"
        super().__init__(f"line {line_number:,} is not {expected}")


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
            raise NotText(self._line_number + error.object.count(b"\n", 0, error.start), self._encoding) from None
        except UnicodeError:  # the codec of UTF-16 misses its byte-order mark
            raise NotText(self._line_number, self._encoding) from None
        if (position := text.find("\0")) >= 0:  # as in UTF-16 without a mark, which is otherwise valid UTF-8
            raise NotText(self._line_number + text.count("\n", 0, position), self._encoding)

        if self._is_at_start and text:  # most codecs leave the mark in the text
            self._is_at_start = False
            text = text.removeprefix("\ufeff")
        if not last:
            self._line_number += text.count("\n")
        return text


def decode_text(data: bytes, encoding: str | None = None) -> str:
    """Decode a whole text, without its byte-order mark. Raises: NotText."""
    return TextDecoder(encoding).decode(data, last=True)
