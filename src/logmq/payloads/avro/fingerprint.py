"""What identifies a schema in Avro's single-object encoding: the CRC-64-AVRO of its Parsing Canonical Form.

That form is JSON without white space, with full names, and with only the attributes that matter for reading, in a fixed
order. Source: Avro 1.12, "Parsing Canonical Form for Schemas" and "Schema Fingerprints".
"""

from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec

from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.source import PRIMITIVES

_POLYNOMIAL = 0xC15D213AA4D7A795
"""Also the fingerprint of nothing."""

type Definitions = Mapping[str, dict[str, Any]]
"""The schemas of named types, by their full names."""


def fingerprint_of(schema: Any, definitions: Definitions) -> bytes:
    """The 8-byte fingerprint, in the byte order in which it precedes a value. The schema must be valid."""
    table, crc = _table(), _POLYNOMIAL
    for byte in msgspec.json.encode(_CanonicalForm(definitions).of(schema, "")):
        crc = crc >> 8 ^ table[(crc ^ byte) & 0xFF]
    return crc.to_bytes(8, "little")


@cache
def _table() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [each >> 1 ^ (_POLYNOMIAL if each & 1 else 0) for each in table]
    return table


class _CanonicalForm:
    """Writes the canonical form. A named type is written out where it first occurs, even if another file defines it."""

    def __init__(self, definitions: Definitions) -> None:
        self._definitions = definitions
        self._written: set[str] = set()

    def of(self, schema: Any, space: str) -> Any:
        if isinstance(schema, str):
            return schema if schema in PRIMITIVES else self._named(resolved(schema, space, self._definitions))
        if isinstance(schema, list):
            return [self.of(each, space) for each in schema]
        match kind := schema["type"]:
            case "array" | "map":
                part = "items" if kind == "array" else "values"
                return {"type": kind, part: self.of(schema[part], space)}
            case "record" | "error" | "enum" | "fixed":
                return self._named(full_name(schema, space))
        return self.of(kind, space)

    def _named(self, name: str) -> Any:
        if name in self._written:
            return name
        self._written.add(name)
        schema, space = self._definitions[name], name.rpartition(".")[0]
        match kind := schema["type"]:
            case "enum":
                return {"name": name, "type": kind, "symbols": schema["symbols"]}
            case "fixed":
                return {"name": name, "type": kind, "size": schema["size"]}
        fields = [{"name": each["name"], "type": self.of(each["type"], space)} for each in schema["fields"]]
        return {"name": name, "type": "record", "fields": fields}
