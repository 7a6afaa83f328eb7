"""Encodes the few wire types that hand-packed responses need."""

from __future__ import annotations

import struct

from logmq.limits import KIB
from logmq.protocols.kafka.framing import Frame, response_header

_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_SHORT = [bytes((number,)) for number in range(0x80)]
_LARGE_PIECE_SIZE = 64 * KIB
"""From this size on, sending a piece separately is cheaper than copying it."""


def count_of(count: int, flexible: bool) -> bytes:
    """The length of an array or of bytes, -1 for null; plus one as a varint if the version is flexible (KIP-482)."""
    return uvarint(count + 1) if flexible else _I32.pack(count)


def string_of(text: str | None, flexible: bool) -> bytes:
    """A string or null, with its length in front."""
    if text is None:
        return b"\x00" if flexible else b"\xff\xff"
    data = text.encode()
    return (uvarint(len(data) + 1) if flexible else _I16.pack(len(data))) + data


def uvarint(number: int) -> bytes:
    """An unsigned varint."""
    if number < 0x80:
        return _SHORT[number]
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def gathered(frame: Frame, parts: list[bytes]) -> list[bytes]:
    """Join small pieces, keep large ones as they are, and put the header in place of the first."""
    size = sum(map(len, parts))
    parts[0] = response_header(frame, size)
    if size < _LARGE_PIECE_SIZE:
        return [b"".join(parts)]
    pieces: list[bytes] = []
    small: list[bytes] = []
    for part in parts:
        if len(part) < _LARGE_PIECE_SIZE:
            small.append(part)
        else:
            pieces += (b"".join(small), part)
            small = []
    return [*pieces, b"".join(small)]
