"""Reads Avro's primitive types from the bytes of one value.

int, long        zigzag varint            boolean   one byte
float, double    4 or 8 bytes, little-endian        null   nothing
bytes, string    their size as a long, then the bytes
"""

import struct
from collections.abc import Callable, Mapping
from typing import Any

from logmq.payloads.budget import DecodingBudget, UndecodablePayload, shown_number, shown_single
from logmq.payloads.plain import binary
from logmq.records.records import MalformedRecord, varint_at

_FLOAT, _DOUBLE = struct.Struct("<f"), struct.Struct("<d")


class AvroInput:
    """The bytes of one value, which are read from start to end."""

    __slots__ = ("_data", "_position", "budget")

    def __init__(self, data: bytes, budget: DecodingBudget) -> None:
        self._data = data
        self._position = 0
        self.budget = budget

    @property
    def size_left(self) -> int:
        """The number of unread bytes."""
        return len(self._data) - self._position

    def take(self, size: int) -> bytes:
        """The next `size` bytes. Raises: UndecodablePayload."""
        start, end = self._position, self._position + size
        if size < 0 or end > len(self._data):
            raise UndecodablePayload("it ends too early, or was written by another schema")
        self._position = end
        return self._data[start:end]

    def long(self) -> int:
        """The next number. Raises: UndecodablePayload."""
        try:
            value, self._position = varint_at(self._data, self._position)
        except IndexError, MalformedRecord:
            raise UndecodablePayload("a number in it has no end, so it is cut off or another schema wrote it") from None
        return value

    def octets(self) -> bytes:
        """Read a length, and then that many bytes. Raises: UndecodablePayload."""
        data = self.take(self.long())
        self.budget.spend(len(data))
        return data


type Reader = Callable[[AvroInput], Any]
"""Reads one value of some type, in a form that JSON can hold. Raises: UndecodablePayload."""


def _boolean(source: AvroInput) -> bool:
    value = source.take(1)[0]
    if value > 1:
        raise UndecodablePayload(f"a boolean in it is {value}, so another schema wrote it")
    return value == 1


def _string(source: AvroInput) -> str:
    try:
        return source.octets().decode()
    except UnicodeDecodeError:
        raise UndecodablePayload("a string in it is not UTF-8, or was written by another schema") from None


PRIMITIVES: Mapping[str, Reader] = {
    "null": lambda _: None,
    "boolean": _boolean,
    "int": lambda source: shown_number(source.long()),  # a writer's `long` reads as an `int` too
    "long": lambda source: shown_number(source.long()),
    "float": lambda source: shown_single(_FLOAT.unpack(source.take(4))[0]),
    "double": lambda source: shown_number(_DOUBLE.unpack(source.take(8))[0]),
    "bytes": lambda source: binary(source.octets()),
    "string": _string,
}
