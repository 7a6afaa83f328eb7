"""The types from which requests.py declares its messages, all of which have flexible versions (KIP-482).

A structure is written from a dict and read into a namespace. This client neither sends nor reads tagged fields.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from struct import Struct
from types import SimpleNamespace
from typing import Any, NamedTuple

from logmq.wire.kafka_reader import KafkaReader
from logmq.wire.kafka_writer import array_of, bytes_of, string_of

_NO_TAGS = b"\x00"


class FieldCodec(NamedTuple):
    """How to write and read the values of one type."""

    write: Callable[[Any], bytes]
    read: Callable[[KafkaReader], Any]


def response_reader(data: bytes) -> KafkaReader:
    """A reader of a response's body, given everything after its correlation id. Raises: MalformedMessage."""
    reader = KafkaReader(data, 0, items_max=len(data))
    reader.skip_tags()
    return reader


def _fixed(layout: str) -> FieldCodec:
    packing = Struct(f">{layout}")
    return FieldCodec(packing.pack, lambda reader: reader.unpack(packing)[0])


BOOL, INT8, INT16, INT32, INT64, UUID = map(_fixed, ("?", "b", "h", "i", "q", "16s"))
BYTES = FieldCodec(bytes_of, KafkaReader.octets)
STRING = FieldCodec(string_of, lambda reader: reader.octets().decode(errors="replace"))
"""Null bytes, strings and arrays are read as empty ones."""


def array(item: FieldCodec) -> FieldCodec:
    """A list of items."""
    return FieldCodec(partial(array_of, item.write), lambda reader: [item.read(reader) for _ in reader.array()])


def always(field: FieldCodec, value: object) -> FieldCodec:
    """A field of a request that has the same value every time, so that callers leave it out."""
    encoded = field.write(value)
    return FieldCodec(lambda _: encoded, field.read)


def nullable(field: FieldCodec) -> FieldCodec:
    """A structure in a response, after a byte that is -1 if it is absent."""
    return FieldCodec(field.write, lambda reader: None if INT8.read(reader) < 0 else field.read(reader))


def structure(**fields: FieldCodec) -> FieldCodec:
    """Named fields in order. A field that is missing from the dict is written as null."""
    writers = [(name, field.write) for name, field in fields.items()]
    readers = [(name, field.read) for name, field in fields.items()]

    def write(values: dict[str, Any]) -> bytes:
        return b"".join([*[write_field(values.get(name)) for name, write_field in writers], _NO_TAGS])

    def read(reader: KafkaReader) -> SimpleNamespace:
        found = SimpleNamespace()
        values = found.__dict__
        for name, read_field in readers:
            values[name] = read_field(reader)
        reader.skip_tags()
        return found

    return FieldCodec(write, read)
