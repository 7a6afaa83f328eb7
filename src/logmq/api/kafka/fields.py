"""The types of Kafka's protocol in its flexible versions (KIP-482), from which requests.py declares its messages.

    string, bytes, array    unsigned varint of the length plus 1 (0 is null), then the contents
    structure               its fields in order, then tagged fields, which this client neither sends nor reads

A structure is written from a dict and read into a namespace. Source: https://kafka.apache.org/protocol
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from types import SimpleNamespace
from typing import Any, NamedTuple

_NULL = _NO_TAGS = b"\x00"
_ONE_BYTE = [bytes([number]) for number in range(0x80)]


class FieldCodec(NamedTuple):
    """A type. `read` takes the data and a position, and returns the value and the position after it."""

    write: Callable[[Any], bytes]
    read: Callable[[bytes, int], tuple[Any, int]]


def _fixed(layout: str) -> FieldCodec:
    packing = Struct(f">{layout}")
    unpack, size = packing.unpack_from, packing.size
    return FieldCodec(packing.pack, lambda data, position: (unpack(data, position)[0], position + size))


def unsigned(number: int) -> bytes:
    """An unsigned varint."""
    if number < 0x80:
        return _ONE_BYTE[number]
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def read_unsigned(data: bytes, position: int) -> tuple[int, int]:
    """The unsigned varint at `position`, and the position after it."""
    number = shift = 0
    while (byte := data[position]) >= 0x80:
        number |= (byte & 0x7F) << shift
        position, shift = position + 1, shift + 7
    return number | byte << shift, position + 1


def _write_bytes(value: bytes | None) -> bytes:
    return _NULL if value is None else unsigned(len(value) + 1) + value


def _read_bytes(data: bytes, position: int) -> tuple[bytes, int]:
    size, position = read_unsigned(data, position)
    end = position + max(size - 1, 0)
    return data[position:end], end


def _read_string(data: bytes, position: int) -> tuple[str, int]:
    value, position = _read_bytes(data, position)
    return value.decode(errors="replace"), position


BOOL, INT8, INT16, INT32, INT64, UUID = map(_fixed, ("?", "b", "h", "i", "q", "16s"))
BYTES = FieldCodec(_write_bytes, _read_bytes)
STRING = FieldCodec(lambda text: _NULL if text is None else _write_bytes(text.encode()), _read_string)
"""Null bytes, strings and arrays are read as empty ones."""


def array(item: FieldCodec) -> FieldCodec:
    """A list of items."""

    def write(values: list[Any] | None) -> bytes:
        return _NULL if values is None else unsigned(len(values) + 1) + b"".join(map(item.write, values))

    def read(data: bytes, position: int) -> tuple[list[Any], int]:
        count, position = read_unsigned(data, position)
        values = []
        for _ in range(count - 1):
            value, position = item.read(data, position)
            values.append(value)
        return values, position

    return FieldCodec(write, read)


def always(field: FieldCodec, value: object) -> FieldCodec:
    """A field of a request that has the same value every time, so that callers leave it out."""
    encoded = field.write(value)
    return FieldCodec(lambda _: encoded, field.read)


def nullable(field: FieldCodec) -> FieldCodec:
    """A structure in a response, after a byte that is -1 if it is absent."""
    return FieldCodec(field.write, lambda data, at: (None, at + 1) if data[at] == 0xFF else field.read(data, at + 1))


def structure(**fields: FieldCodec) -> FieldCodec:
    """Named fields in order. A field that is missing from the dict is written as null."""
    writers = [(name, field.write) for name, field in fields.items()]
    readers = [(name, field.read) for name, field in fields.items()]

    def write(values: dict[str, Any]) -> bytes:
        return b"".join([*[write_field(values.get(name)) for name, write_field in writers], _NO_TAGS])

    def read(data: bytes, position: int) -> tuple[SimpleNamespace, int]:
        found = SimpleNamespace()
        values = found.__dict__
        for name, read_field in readers:
            values[name], position = read_field(data, position)
        return found, after_tags(data, position)

    return FieldCodec(write, read)


def after_tags(data: bytes, position: int) -> int:
    """The position after the tagged fields that begin at `position`."""
    if not data[position]:
        return position + 1
    count, position = read_unsigned(data, position)
    for _ in range(count):
        _, position = read_unsigned(data, position)
        size, position = read_unsigned(data, position)
        position += size
    return position
