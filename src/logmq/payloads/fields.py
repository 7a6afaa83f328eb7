"""Decodes one key or value, as a pure function of its bytes and its schema.

The encoding of the topic says what it is. With `auto` that is found out:

    the number of a schema, as Confluent's serializers write it     what that schema says; JSON without a registry, too
    Avro's single-object encoding                                   Avro, by the schema file with its fingerprint
    the header content-type: application/msgpack                    MessagePack
    an object or a list                                             JSON
    what people could have written                                  text
    everything else                                                 binary
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from logmq.config.payload_encoding import PayloadEncoding
from logmq.payloads import plain
from logmq.payloads.avro import AvroSchema
from logmq.payloads.budget import DecodingBudget, UndecodablePayload
from logmq.payloads.framing import (
    SINGLE_OBJECT_HEADER_SIZE,
    Framed,
    begins_with_unlikely_id,
    fingerprint_in,
    framed,
    message_indexes,
)
from logmq.payloads.schemas import Schema, SchemaFailure
from logmq.records.records import BatchRecord, varint

_MSGPACK_TYPES = frozenset({b"application/msgpack", b"application/x-msgpack", b"application/vnd.msgpack"})

_HIDING = frozenset({"msgpack", "integer", "float"})
"""Encodings without a schema that people cannot read."""


class Fingerprint(NamedTuple):
    """Names the Avro schema of a single object. `file` is the schema that the topic names, if any."""

    value: bytes
    file: str

    def __str__(self) -> str:
        return f"fingerprint {self.value.hex()}"


type SchemaKey = str | PayloadEncoding | Fingerprint
"""The place of a schema in the registry, the encoding that names its file, or its fingerprint."""


class DecodedPayload(msgspec.Struct, frozen=True, gc=False):
    """A key or value for display. If there is a `problem`, it holds the stored bytes as text or binary."""

    value: msgspec.Raw
    """As JSON, which takes a tenth of the memory that its objects did."""
    encoding: str | None
    """None if the field is null."""
    schema: str | None = None
    """The name of its schema, and where that is from."""
    problem: str | None = None


class Payload(msgspec.Struct, frozen=True, gc=False):
    """A key or value to be decoded."""

    data: bytes | None
    encoding: PayloadEncoding
    framed: Framed | None = None
    schema_key: SchemaKey | None = None
    """The schema that it needs; None if it needs none."""


def key_of(record: BatchRecord, encoding: PayloadEncoding) -> Payload:
    """The key of a record."""
    return _field(record.key, encoding, record, "__key_schema_id")


def value_of(record: BatchRecord, encoding: PayloadEncoding) -> Payload:
    """The value of a record."""
    if encoding.name == "auto":
        for name, value in record.headers:
            if name.lower() == "content-type" and value in _MSGPACK_TYPES:
                return Payload(record.value, PayloadEncoding("msgpack"))
    return _field(record.value, encoding, record, "__value_schema_id")


def shows_more(record: BatchRecord, keys: PayloadEncoding, values: PayloadEncoding) -> bool:
    """Whether the record's decoded form may have text that its stored bytes lack."""
    return any(
        field.schema_key is not None or field.encoding.name in _HIDING
        for field in (key_of(record, keys), value_of(record, values))
    )


def _field(data: bytes | None, encoding: PayloadEncoding, record: BatchRecord, header: str) -> Payload:
    """A key or value with the schema that it needs. `header` is the one that may have the id of that schema."""
    frame = None if data is None else framed(data, record.headers, header)
    may_be_avro = frame is None and encoding.name in {"auto", "avro"}

    schema_key: SchemaKey | None = None
    if may_be_avro and (fingerprint := fingerprint_in(data or b"")) is not None:
        schema_key = Fingerprint(fingerprint, encoding.file)
    elif encoding.file:
        schema_key = encoding
    elif frame is not None and encoding.name == "auto":
        schema_key = frame.schema
    return Payload(data, encoding, frame, schema_key)


def decode(field: Payload, schema: Schema | SchemaFailure | None, budget: DecodingBudget) -> DecodedPayload:
    """Decode a key or value for display. `schema` belongs to its `schema_key`; it is None without a registry."""
    if field.data is None:
        return DecodedPayload(_json(None), None)
    try:
        if isinstance(schema, SchemaFailure):
            raise UndecodablePayload(schema.reason)
        if schema is not None:
            return _by_schema(field, schema, budget)
        if field.encoding.name != "auto":
            return _by_name(field, budget)
    except UndecodablePayload as error:
        return replace(_guessed(field, budget), problem=str(error))
    found = _guessed(field, budget)
    if field.framed is None or found.encoding == "json":
        return found
    return replace(found, problem=f"{_place(field.framed.schema)} of a schema registry wrote it; set schema_registry")


def _by_schema(field: Payload, schema: Schema, budget: DecodingBudget) -> DecodedPayload:
    """Decode a key or value with its schema. Raises: UndecodablePayload."""
    key, data, place = field.schema_key, field.data, field.encoding.file
    assert data is not None
    if isinstance(key, str):
        assert field.framed is not None
        data, place = _as_avro(field.framed.data, schema), _place(key)
    elif isinstance(key, Fingerprint):
        assert isinstance(schema, AvroSchema)
        if schema.fingerprint != key.value:  # no file has it, so it may be a value that happens to begin so
            with suppress(UndecodablePayload):
                return _decoded(data, schema, place, budget)
            raise UndecodablePayload(f"it was not written by {place}, but by an Avro schema with the {key}")
        data, place = data[SINGLE_OBJECT_HEADER_SIZE:], str(key)
    elif field.framed is not None:  # a serializer may have written the number of the schema before it
        if begins_with_unlikely_id(data):  # bare Avro may begin with a zero byte too, and both readings may fit
            with suppress(UndecodablePayload):
                return _decoded(data, schema, place, budget)
        with suppress(UndecodablePayload):
            body = field.framed.data
            body = message_indexes(body)[1] if schema.encoding == "protobuf" else _as_avro(body, schema)
            return _decoded(body, schema, place, budget)
    return _decoded(data, schema, place, budget)


def _as_avro(data: bytes, schema: Schema) -> bytes:
    """Add the length that Confluent's serializers leave out before a value of the Avro schema `"bytes"`."""
    return varint(len(data)) + data if isinstance(schema, AvroSchema) and schema.is_bytes else data


def _decoded(data: bytes, schema: Schema, place: str, budget: DecodingBudget) -> DecodedPayload:
    """Decode bare data, and name its type and schema. Raises: UndecodablePayload."""
    value = _within_budget(schema.decode, data, budget)
    return DecodedPayload(value, schema.encoding, ", ".join(filter(None, (schema.type_of(data), place))))


def _by_name(field: Payload, budget: DecodingBudget) -> DecodedPayload:
    """Decode with the encoding that the topic or the request names. Raises: UndecodablePayload."""
    name, data = field.encoding.name, field.data
    assert data is not None
    if name == "json" and field.framed is not None:
        data = field.framed.data
    return DecodedPayload(_within_budget(_PLAIN[name], data, budget), name)


def _guessed(field: Payload, budget: DecodingBudget) -> DecodedPayload:
    """Decode as JSON, text or binary, whichever the bytes look like."""
    data = field.data
    assert data is not None
    for body in (data,) if field.framed is None else (data, field.framed.data):
        if body.lstrip().startswith(_JSON_STARTS):
            try:
                return DecodedPayload(_within_budget(plain.json, body, budget), "json")
            except UndecodablePayload:
                continue
    if plain.is_text(data):
        return DecodedPayload(_json(data.decode()), "text")
    return DecodedPayload(_json(plain.binary(data)), "binary")


def _within_budget(read: Callable[[bytes, DecodingBudget], Any], data: bytes, budget: DecodingBudget) -> msgspec.Raw:
    """Decode to JSON, and charge the budget for what the reader's estimate has missed. Raises: UndecodablePayload."""
    budget.begin_value()
    spent_before = budget.spent
    value = _json(read(data, budget))
    missed_size = len(value) - (budget.spent - spent_before)
    if missed_size > 0:
        budget.spend(missed_size)
    return value


def _json(value: Any) -> msgspec.Raw:
    return value if isinstance(value, msgspec.Raw) else msgspec.Raw(msgspec.json.encode(value))


def _place(schema: str) -> str:
    """A schema's path in the registry as it is shown: `id 12`."""
    return schema.replace("s/", " ")


_JSON_STARTS = (b"{", b"[")
_PLAIN: Mapping[str, Callable[[bytes, DecodingBudget], Any]] = {
    "json": plain.json,
    "text": plain.text,
    "msgpack": plain.msgpack,
    "binary": lambda data, _: plain.binary(data),
    "integer": plain.integer,
    "float": plain.float_number,
}
