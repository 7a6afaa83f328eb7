"""Protobuf's strings and numbers ("Protocol Buffers Language Specification", "Lexical Elements")."""

import re

from logmq.errors import shown
from logmq.schemas.errors import InvalidSchema

_LETTERS = dict(zip("abfnrtv\\'\"", "\a\b\f\n\r\t\v\\'\"", strict=True))
_ESCAPES = {
    **{code: f"\\{code:03o}" for code in (*range(32), 127)},
    **{0xDC00 + byte: f"\\{byte:03o}" for byte in range(128, 256)},  # bytes that are not UTF-8
    **{ord(character): f"\\{letter}" for letter, character in _LETTERS.items()},
}
_ESCAPE = re.compile(rb"\\(?:([0-7]{1,3})|[xX]([0-9a-fA-F]{1,2})|(u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})|(.))")
INTEGER = re.compile(r"-?(?:0[xX][0-9a-fA-F]+|0[0-7]*|[1-9][0-9]*)")
_DIGITS_MAX = 100


def integer(text: str) -> int:
    """The value of a decimal, octal or hexadecimal number. Raises: InvalidSchema."""
    if len(text) > _DIGITS_MAX or not INTEGER.fullmatch(text):
        raise InvalidSchema(f"the Protobuf schema has the invalid number {shown(text)}")
    return int(text, 16 if "x" in text.lower() else 8 if text.lstrip("-").startswith("0") else 10)


def quoted(content: bytes) -> str:
    """A string literal with this content."""
    return f'"{content.decode(errors="surrogateescape").translate(_ESCAPES)}"'


def unquoted(literal: str) -> bytes:
    """The content of a string literal. Raises: InvalidSchema."""
    try:
        return _ESCAPE.sub(_unescaped, literal[1:-1].encode())
    except ValueError, OverflowError:
        raise InvalidSchema(f"the Protobuf schema has an invalid escape in the string {shown(literal)}") from None


def _unescaped(match: re.Match[bytes]) -> bytes:
    octal, hexadecimal, unicode, letter = match.groups()
    if letter:
        return _LETTERS.get(letter.decode(), letter.decode()).encode()
    if unicode:
        return chr(int(unicode[1:], 16)).encode()
    return bytes([int(octal, 8) if octal else int(hexadecimal, 16)])
