"""Text that comes in parts, which may end inside a character or between the two bytes of a line end.

Programs that stream the output of a model append its bytes as they come, and a part is what was there at the time. A
client that decodes each part alone would see two broken characters, and two line ends for one.
"""

import codecs

CUT_SIZE_MAX = 3
"""The most bytes of a character that an earlier part can have."""
_CONTINUES = frozenset({0x0A, *range(0x80, 0xC0)})
"""Bytes that may belong to the one before: a line feed, and all but the first of a character (RFC 3629)."""


def may_continue(content: bytes) -> bool:
    """Whether the first byte may belong to what is before it."""
    return content[:1] != b"" and content[0] in _CONTINUES


def character_end(content: bytes, end: int) -> int:
    """The last position up to `end` that is not inside a character; `end` itself if the content is no UTF-8."""
    for position in range(end, max(0, end - CUT_SIZE_MAX) - 1, -1):
        if content[position] & 0xC0 != 0x80:
            return position
    return end


class PartialText:
    """Decodes one part after the other, as UTF-8. What is no character is replaced (U+FFFD)."""

    def __init__(self, before: bytes = b"") -> None:
        """`before` is the end of an earlier part, which the client has."""
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")
        self._after_return = False
        self.add(before, ends=False)

    def add(self, content: bytes, *, ends: bool) -> bytes:
        """What a part adds to the text. The start of a character waits for its rest, unless the text ends here."""
        text = self._decoder.decode(content, ends)
        if not text:
            return b""
        rest = text.removeprefix("\n") if self._after_return else text
        self._after_return = text.endswith("\r")
        return rest.encode()
