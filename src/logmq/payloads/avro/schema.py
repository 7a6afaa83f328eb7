"""Builds readers from Avro schemas (Avro 1.12, "Schema Declaration")."""

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

import msgspec

from logmq.payloads.avro.fingerprint import fingerprint_of
from logmq.payloads.avro.logical_types import number_reader, octets_reader
from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.source import PRIMITIVES, AvroInput, Reader
from logmq.payloads.budget import VALUE_SIZE, DecodingBudget, UndecodablePayload

_JSON_SCHEMA_KEYWORDS = frozenset({"$schema", "$ref", "$defs", "properties", "required", "allOf", "anyOf", "oneOf"})


class UnknownType(UndecodablePayload):
    """The schema names a type that it does not define."""

    def __init__(self, name: str) -> None:
        super().__init__(f"the Avro schema names a type {_short(name)}, which it does not define")
        self.name = name


class AvroSchema:
    """Decodes the values that were written by one schema."""

    encoding = "avro"

    def __init__(self, schema: Any, types: _Types) -> None:
        self._read = types.reader(schema, "")
        self._name = _name_of(schema)
        self._schema, self._definitions = schema, types.definitions
        self.is_bytes: bool = (schema["type"] if isinstance(schema, dict) else schema) == "bytes"
        """Whether a value is nothing but bytes."""

    @cached_property
    def fingerprint(self) -> bytes:
        """The fingerprint that identifies the schema in the single-object encoding."""
        return fingerprint_of(self._schema, self._definitions)

    def type_of(self, _: bytes) -> str:
        """The name of the outermost type."""
        return self._name

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The value in a form that JSON can hold. Raises: UndecodablePayload."""
        source = AvroInput(data, budget)
        value = self._read(source)
        if source.size_left:
            raise UndecodablePayload(f"{source.size_left} bytes are left over, so another schema wrote it")
        return value


def parse_avro(text: str | bytes, referenced: Iterable[str | bytes] = ()) -> AvroSchema:
    """Parse a schema from JSON. `referenced` has the schemas of the types that it does not define, innermost first.

    Raises: UndecodablePayload.
    """
    types = _Types()
    try:
        for other in referenced:
            types.reader(msgspec.json.decode(other), "")
        schema = msgspec.json.decode(text)
        if is_json_schema(schema):
            raise UndecodablePayload("it is a JSON Schema, not an Avro schema")
        return AvroSchema(schema, types)
    except msgspec.DecodeError as error:
        raise UndecodablePayload(f"the Avro schema is not JSON: {error}") from None
    except RecursionError:
        raise UndecodablePayload("the Avro schema is nested too deep") from None


def is_json_schema(schema: Any) -> bool:
    """Whether this parsed JSON is a JSON Schema and cannot be an Avro schema."""
    if not isinstance(schema, dict):
        return False
    if "type" not in schema:
        return not _JSON_SCHEMA_KEYWORDS.isdisjoint(schema)
    return "$schema" in schema or schema["type"] in ("object", "integer", "number")


def _name_of(schema: Any) -> str:
    """What to call a schema: the name of its outermost type."""
    if not isinstance(schema, dict):
        return schema if isinstance(schema, str) else "union"
    return full_name(schema, "") if "name" in schema else str(schema.get("type"))


class _Types:
    """The named types met so far."""

    def __init__(self) -> None:
        self._named: dict[str, Reader] = {}
        self.definitions: dict[str, dict[str, Any]] = {}

    def reader(self, schema: Any, space: str) -> Reader:
        """Build the reader for a schema within this namespace. Raises: UndecodablePayload."""
        if isinstance(schema, str):
            return PRIMITIVES.get(schema) or self._known(schema, space)
        if isinstance(schema, list):
            return _union([self.reader(each, space) for each in schema])
        if not isinstance(schema, dict) or "type" not in schema:
            raise UndecodablePayload(f"the Avro schema has {_short(schema)} where a type has to be")
        return self._described(schema, space)

    def _described(self, schema: dict[str, Any], space: str) -> Reader:
        match kind := schema["type"]:
            case "int" | "long":
                return number_reader(schema, kind)
            case "bytes":
                return octets_reader(schema, kind, AvroInput.octets)
            case "array":
                return _array(self.reader(_part(schema, "items"), space))
            case "map":
                return _map(self.reader(_part(schema, "values"), space))
            case "record" | "error" | "enum" | "fixed":
                return self._define(schema, space)
        return self.reader(kind, space)

    def _known(self, name: str, space: str) -> Reader:
        full = resolved(name, space, self._named)
        if full not in self._named:
            raise UnknownType(full)
        return self._named[full]

    def _define(self, schema: dict[str, Any], space: str) -> Reader:
        _part(schema, "name")
        name = full_name(schema, space)
        space, self.definitions[name] = name.rpartition(".")[0], schema
        if schema["type"] == "enum":
            reader = _enum([str(each) for each in _list(schema, "symbols")])
        elif schema["type"] == "fixed":
            reader = _fixed(schema)
        else:
            return self._record(name, schema, space)
        self._named[name] = reader
        return reader

    def _record(self, name: str, schema: dict[str, Any], space: str) -> Reader:
        fields: list[tuple[str, Reader]] = []
        # It is known before its fields are, which may contain it.
        reader = self._named[name] = _record(fields)
        for field in _list(schema, "fields"):
            if not isinstance(field, dict):
                raise UndecodablePayload(f"the Avro schema has {_short(field)} where a field has to be")
            fields.append((str(_part(field, "name")), self.reader(_part(field, "type"), space)))
        return reader


def _part(schema: dict[str, Any], name: str) -> Any:
    if name not in schema:
        raise UndecodablePayload(f'the Avro schema has a type without "{name}": {_short(schema)}')
    return schema[name]


def _list(schema: dict[str, Any], name: str) -> list[Any]:
    found = _part(schema, name)
    if not isinstance(found, list):
        raise UndecodablePayload(f'the Avro schema has "{name}" that is not a list: {_short(found)}')
    return found


def _short(schema: Any) -> str:
    text = msgspec.json.encode(schema).decode()
    return text if len(text) <= 60 else text[:57] + "..."


def _record(fields: Sequence[tuple[str, Reader]]) -> Reader:
    def read(source: AvroInput) -> dict[str, Any]:
        source.budget.enter()
        found: dict[str, Any] = {}
        for name, reader in fields:
            source.budget.spend(len(name) + VALUE_SIZE)
            found[name] = reader(source)
        source.budget.leave()
        return found

    return read


def _union(branches: Sequence[Reader]) -> Reader:
    return lambda source: _chosen(branches, source.long())(source)


def _enum(symbols: Sequence[str]) -> Reader:
    def read(source: AvroInput) -> str:
        symbol: str = _chosen(symbols, source.long())
        source.budget.spend(len(symbol))
        return symbol

    return read


def _chosen(choices: Sequence[Any], number: int) -> Any:
    if not 0 <= number < len(choices):
        raise UndecodablePayload(f"it selects alternative {number} of {len(choices)}, so another schema wrote it")
    return choices[number]


def _fixed(schema: dict[str, Any]) -> Reader:
    size = _part(schema, "size")
    if not isinstance(size, int) or size < 0:
        raise UndecodablePayload(f"the Avro schema has a size that is not a number: {_short(size)}")

    def octets(source: AvroInput) -> bytes:
        source.budget.spend(size)
        return source.take(size)

    return octets_reader(schema, "fixed", octets)


def _array(item: Reader) -> Reader:
    def read(source: AvroInput) -> list[Any]:
        source.budget.enter()
        found: list[Any] = []
        while count := _block(source):
            found += [item(source) for _ in range(count)]
        source.budget.leave()
        return found

    return read


def _map(value: Reader) -> Reader:
    name = PRIMITIVES["string"]

    def read(source: AvroInput) -> dict[str, Any]:
        source.budget.enter()
        found: dict[str, Any] = {}
        while count := _block(source):
            for _ in range(count):
                key = name(source)
                found[key] = value(source)
        source.budget.leave()
        return found

    return read


def _block(source: AvroInput) -> int:
    """Read the item count of the next block of an array or map. A negative count is followed by the size in bytes."""
    count = source.long()
    if count < 0:
        source.long()
    source.budget.spend(abs(count) * VALUE_SIZE)
    return abs(count)
