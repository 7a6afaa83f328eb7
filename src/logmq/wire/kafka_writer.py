"""Writes the types of Kafka's protocol that have a length, for brokers and clients alike. See kafka_reader.py."""

import struct
from collections.abc import Callable, Sequence
from typing import Any

_I16 = struct.Struct(">h")
_I32 = struct.Struct(">i")
_SHORT = [bytes((number,)) for number in range(0x80)]


def count_of(count: int, flexible: bool = True) -> bytes:
    """The length of an array or of bytes, -1 for null; plus one as a varint if the version is flexible (KIP-482)."""
    return uvarint(count + 1) if flexible else _I32.pack(count)


def string_of(text: str | None, flexible: bool = True) -> bytes:
    """Encode a string or null, with its length in front."""
    if text is None:
        return b"\x00" if flexible else b"\xff\xff"
    data = text.encode()
    return (uvarint(len(data) + 1) if flexible else _I16.pack(len(data))) + data


def bytes_of(data: bytes | None, flexible: bool = True) -> bytes:
    """Bytes or null, with the length in front."""
    if data is None:
        return count_of(-1, flexible)
    return count_of(len(data), flexible) + data


def array_of(write_item: Callable[[Any], bytes], items: Sequence[Any] | None, flexible: bool = True) -> bytes:
    """An array or null, with the count in front."""
    if items is None:
        return count_of(-1, flexible)
    return count_of(len(items), flexible) + b"".join([write_item(item) for item in items])


def uvarint(number: int) -> bytes:
    """Encode a number as an unsigned varint."""
    if number < 0x80:
        return _SHORT[number]
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)
