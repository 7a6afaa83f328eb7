"""Where a record says which schema wrote it. Confluent's serializers name one of their registry:

    00 | schema id, 4 bytes, big-endian | data                in the key or value itself
    header __key_schema_id, __value_schema_id:                in newer versions; the last one counts
    01 | GUID of the schema, 16 bytes                         followed by the data's message indexes, for Protobuf
    00 | schema id                                            the same

Protobuf's data begins with the message indexes, which lead to the message type within the schema's file: their count,
then one for each level, all as zigzag varints. A count of 0 stands for the first message.

Avro's single-object encoding needs no registry:

    C3 01 | fingerprint of the schema, 8 bytes | data
"""

from collections.abc import Sequence
from typing import NamedTuple
from uuid import UUID

from logmq.payloads.budget import UndecodablePayload
from logmq.records.records import MalformedRecord, varint_at

_ID_SIZE, _GUID_SIZE = 5, 17
_INDEXES_MAX = 100
_SINGLE_OBJECT = b"\xc3\x01"
SINGLE_OBJECT_HEADER_SIZE = 10


class Framed(NamedTuple):
    """Data, with the path of its schema in the registry: `ids/12` or `guids/...`."""

    schema: str
    data: bytes


def framed(field: bytes, headers: Sequence[tuple[str, bytes | None]], header: str) -> Framed | None:
    """Find the schema id of a key or value, in the named header or in its first bytes. None if it has none."""
    if not headers or not (value := dict(headers).get(header)):
        return _after_id(field)
    if len(value) >= _GUID_SIZE and value[0] == 1:
        return Framed(f"guids/{UUID(bytes=value[1:_GUID_SIZE])}", value[_GUID_SIZE:] + field)
    if (in_header := _after_id(value)) is not None:
        return Framed(in_header.schema, in_header.data + field)
    return _after_id(field)


def _after_id(data: bytes) -> Framed | None:
    if len(data) < _ID_SIZE or data[0] != 0:
        return None
    number = int.from_bytes(data[1:_ID_SIZE], "big", signed=True)
    return Framed(f"ids/{number}", data[_ID_SIZE:]) if number > 0 else None


def begins_with_unlikely_id(field: bytes) -> bool:
    """Whether the schema id in a key or value would be above 16 million. Registries count up from small ids."""
    return len(field) >= _ID_SIZE and field[0] == 0 and field[1] != 0


def fingerprint_in(field: bytes) -> bytes | None:
    """The fingerprint of the schema, if the key or value is in Avro's single-object encoding."""
    if len(field) < SINGLE_OBJECT_HEADER_SIZE or not field.startswith(_SINGLE_OBJECT):
        return None
    return field[len(_SINGLE_OBJECT) : SINGLE_OBJECT_HEADER_SIZE]


def message_indexes(data: bytes) -> tuple[list[int], bytes]:
    """The message indexes at the start of Protobuf's data, and what follows them. Raises: UndecodablePayload."""
    try:
        count, position = varint_at(data, 0)
        if not 0 <= count <= _INDEXES_MAX:
            raise UndecodablePayload(f"it cannot have {count} message indexes")
        indexes = []
        for _ in range(count):
            index, position = varint_at(data, position)
            indexes.append(index)
    except IndexError, MalformedRecord:
        raise UndecodablePayload("its message indexes are cut off") from None
    return indexes or [0], data[position:]
