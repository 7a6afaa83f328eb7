"""Writes an Avro schema as Avro's Java library does: attributes in a fixed order, and names as short as possible.

A named type is written out where it first occurs, unless a reference defines it.
"""

from __future__ import annotations

from typing import Any

from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.source import PRIMITIVES
from logmq.schemas.avro.types import CONTENT, NAMED, Types
from logmq.schemas.json_text import with_sorted_keys, write_json

_OF_TYPES = frozenset({"doc", "fields", "items", "name", "namespace", "size", "symbols", "values", "type", "aliases"})
_OF_ENUMS = _OF_TYPES | {"default"}
_OF_FIELDS = frozenset({"default", "doc", "name", "order", "type", "aliases"})
"""The attributes that Avro defines. All others are properties, which are kept."""


def text_of(types: Types, *, normalize: bool) -> str:
    """The text of a valid schema. To normalize it is to sort its properties and aliases."""
    return write_json(_Writer(types, normalize, set(types.referenced)).type(types.root, ""))


def written_out(types: Types) -> str:
    """The normalized text with the types of its references in it."""
    return write_json(_Writer(types, True, set()).type(types.root, ""))


class _Writer:
    def __init__(self, types: Types, normalize: bool, written: set[str]) -> None:
        self._definitions = types.definitions
        self._written = written
        self._normalize = normalize

    def type(self, schema: Any, space: str) -> Any:
        if isinstance(schema, list):
            return [self.type(branch, space) for branch in schema]
        if isinstance(schema, str):
            return schema if schema in PRIMITIVES else self._named(resolved(schema, space, self._definitions), space)
        if (kind := schema["type"]) in NAMED:
            return self._named(full_name(schema, space), space)
        properties = self._properties(schema, _OF_TYPES)
        if kind in CONTENT:
            return {"type": kind, CONTENT[kind]: self.type(schema[CONTENT[kind]], space), **properties}
        return {"type": kind, **properties} if kind in PRIMITIVES and properties else self.type(kind, space)

    def _named(self, name: str, outer_space: str) -> Any:
        if name in self._written:
            return _relative(name, outer_space)
        self._written.add(name)
        schema = self._definitions[name]
        space, _, short_name = name.rpartition(".")
        written = {"type": schema["type"], "name": short_name}
        if space != outer_space:
            written["namespace"] = space
        written |= _doc(schema)
        if schema["type"] == "enum":
            written |= {key: schema[key] for key in ("symbols", "default") if schema.get(key) is not None}
        elif schema["type"] == "fixed":
            written["size"] = schema["size"]
        else:
            written["fields"] = [self._field(field, space) for field in schema["fields"]]
        written |= self._properties(schema, _OF_ENUMS if schema["type"] == "enum" else _OF_TYPES)
        return written | self._aliases([_relative(alias, space) for alias in schema.get("aliases", ())])

    def _field(self, field: dict[str, Any], space: str) -> dict[str, Any]:
        written = {"name": field["name"], "type": self.type(field["type"], space), **_doc(field)}
        if "default" in field:
            written["default"] = field["default"]
        if (order := field.get("order", "ascending").lower()) != "ascending":
            written["order"] = order
        return written | self._aliases(field.get("aliases", [])) | self._properties(field, _OF_FIELDS)

    def _aliases(self, aliases: list[str]) -> dict[str, Any]:
        distinct = list(dict.fromkeys(aliases))
        return {"aliases": sorted(distinct) if self._normalize else distinct} if distinct else {}

    def _properties(self, schema: dict[str, Any], reserved: frozenset[str]) -> dict[str, Any]:
        properties = {key: value for key, value in schema.items() if key not in reserved}
        return with_sorted_keys(properties) if self._normalize else properties


def _doc(schema: dict[str, Any]) -> dict[str, Any]:
    return {"doc": schema["doc"]} if isinstance(schema.get("doc"), str) else {}


def _relative(name: str, space: str) -> str:
    own_space, _, short_name = name.rpartition(".")
    return short_name if own_space == space and short_name not in PRIMITIVES else name
