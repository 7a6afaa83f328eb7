"""Checks that a request is large enough for the arrays that it claims to have, before kio decodes it.

kio allocates memory for as many items as an array's count says, so thirty bytes could claim gigabytes and crash the
process. This module walks through the request by kio's schema without decoding it, and limits how many items it has.
"""

import struct
from functools import cache
from typing import Any, NamedTuple

from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.protocols.kafka.schemas import SchemaField, fields_of
from logmq.wire.kafka_reader import KafkaReader, MalformedMessage

_I8 = struct.Struct(">b")
_FIXED_SIZES = {
    "bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8, "uuid": 16,
    "timedelta_i32": 4, "timedelta_i64": 8, "error_code": 2, "datetime_i64": 8, "uint8": 1, "uint32": 4, "uint64": 8,
}  # fmt: skip
_WITH_LENGTH = ("string", "bytes", "records")


class MessageLayout(NamedTuple):
    """The fields of a message in order, and the tagged ones by tag."""

    fields: list[SchemaField]
    tagged: dict[int, SchemaField]


def check_bounds(message_type: Any, data: bytes, position: int) -> None:
    """Check that the request's fields fit into its data. Raises: MalformedMessage."""
    reader = KafkaReader(data, position, KAFKA_REQUEST_ITEMS_MAX, flexible=message_type.__flexible__)
    _skip_message(reader, message_type)


def _skip_message(reader: KafkaReader, message_type: Any) -> None:
    layout = _layout(message_type)
    for field in layout.fields:
        _skip_field(reader, field)

    for _ in reader.tags():
        tag = reader.uvarint()
        size = reader.uvarint()
        if tag not in layout.tagged:
            reader.skip(size)
            continue
        # With a wrong size, kio might go on at another position than the one that is checked next.
        end = reader.position + size
        _skip_field(reader, layout.tagged[tag])
        if reader.position != end:
            raise MalformedMessage(f"tagged field {tag} does not have its stated size")


def _skip_field(reader: KafkaReader, field: SchemaField) -> None:
    count = 1
    if field.is_array:
        count = len(reader.array(nullable=field.nullable))
    elif field.nested is not None and field.nullable and reader.unpack(_I8)[0] < 0:
        return

    if field.nested is not None:
        for _ in range(count):
            _skip_message(reader, field.nested)
    elif field.kind in _WITH_LENGTH:
        for _ in range(count):
            reader.skip(max(reader.length(of_string=field.kind == "string"), 0))
    else:
        reader.skip(count * _FIXED_SIZES[field.kind])


@cache
def _layout(message_type: Any) -> MessageLayout:
    fields = fields_of(message_type)
    return MessageLayout(
        fields=[field for field in fields if field.tag is None],
        tagged={field.tag: field for field in fields if field.tag is not None},
    )
