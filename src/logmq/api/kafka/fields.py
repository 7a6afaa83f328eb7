"""The types from which requests.py declares its messages, all of which have flexible versions (KIP-482).

A structure is written from a dict and read into a namespace. This client neither sends nor reads tagged fields.
"""

from collections.abc import Callable
from functools import partial
from itertools import groupby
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
    layout: str = ""
    """Its format for the module `struct`, if it has a fixed size."""
    constant: bytes | None = None
    """Its bytes, if they are the same in every request."""


def response_reader(data: bytes) -> KafkaReader:
    """A reader of a response's body, given everything after its correlation id. Raises: MalformedMessage."""
    reader = KafkaReader(data, 0, items_max=len(data))
    reader.skip_tags()
    return reader


def _fixed(layout: str) -> FieldCodec:
    packing = Struct(f">{layout}")
    return FieldCodec(packing.pack, lambda reader: reader.unpack(packing)[0], layout)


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
    return FieldCodec(lambda _: encoded, field.read, field.layout, encoded)


def nullable(field: FieldCodec) -> FieldCodec:
    """A structure in a response, after a byte that is -1 if it is absent."""
    return FieldCodec(field.write, lambda reader: None if INT8.read(reader) < 0 else field.read(reader))


def structure(**fields: FieldCodec) -> FieldCodec:
    """Named fields in order. A field that is missing from the dict is written as null."""
    template = [*[field.constant or b"" for field in fields.values()], _NO_TAGS]
    writers = [(place, name, field.write) for place, (name, field) in enumerate(fields.items()) if not field.constant]
    readers = _readers(list(fields.values()))

    def write(values: dict[str, Any]) -> bytes:
        parts = template.copy()
        for place, name, write_field in writers:
            parts[place] = write_field(values.get(name))
        return b"".join(parts)

    def read(reader: KafkaReader) -> SimpleNamespace:
        values: list[Any] = []
        for step in readers:
            if isinstance(step, Struct):
                values += reader.unpack(step)
            else:
                values.append(step(reader))
        reader.skip_tags()

        found = SimpleNamespace()
        found.__dict__.update(zip(fields, values, strict=True))
        return found

    return FieldCodec(write, read)


def _readers(fields: list[FieldCodec]) -> list[Struct | Callable[[KafkaReader], Any]]:
    """The steps that read these fields. Neighbors of a fixed size are read in one."""
    steps: list[Struct | Callable[[KafkaReader], Any]] = []
    for is_fixed, run in groupby(fields, key=lambda field: bool(field.layout)):
        if is_fixed:
            steps.append(Struct(">" + "".join([field.layout for field in run])))
        else:
            steps += [field.read for field in run]
    return steps
