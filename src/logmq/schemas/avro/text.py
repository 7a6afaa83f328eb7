"""Writes an Avro schema as Avro's Java library does: attributes in a fixed order, and names as short as possible.

A named type is written out where it first occurs, unless a reference defines it.
"""

from typing import Any

from logmq.errors import shown
from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.source import PRIMITIVES
from logmq.schemas.avro.defaults import default_of
from logmq.schemas.avro.types import CONTENT, NAMED, Types
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.json_text import with_doubles, with_sorted_keys, write_json

_OF_TYPES = frozenset({"doc", "fields", "items", "name", "namespace", "size", "symbols", "values", "type", "aliases"})
_OF_ENUMS = _OF_TYPES | {"default"}
_OF_FIELDS = frozenset({"default", "doc", "name", "order", "type", "aliases"})
"""The attributes that Avro defines. All others are properties, which are kept."""


def text_of(types: Types, *, normalize: bool) -> str:
    """The text of a valid schema. To normalize it is to sort its properties and aliases."""
    return write_json(_Writer(types, normalize, set(types.referenced)).type(types.root, ""))


def written_out(types: Types) -> str:
    """The text with the types of its references in it."""
    return write_json(_Writer(types, False, set()).type(types.root, ""))


def comparable_text(types: Types, *, loose: bool) -> str:
    """The written-out text without the differences in how clients spell it."""
    value = with_doubles(_ComparableWriter(types, loose, set()).type(types.root, ""), loose=loose)
    return write_json(with_sorted_keys(value) if loose else value)


def check_repeated(types: Types) -> None:
    """Check that all definitions of one type agree. Raises: InvalidSchema.

    As in Java, they may differ only in documentation and aliases.
    """
    writer = _ComparableWriter(types, True, set(types.definitions))

    def essentials(name: str, schema: dict[str, Any]) -> Any:
        written = writer.definition(name, schema, "")
        for part in (written, *written.get("fields", ())):
            part.pop("doc", None)
            part.pop("aliases", None)
        return with_doubles(written, loose=True)

    for name, schema in types.repeated:
        if essentials(name, schema) != essentials(name, types.definitions[name]):
            raise InvalidSchema(f"the type {shown(name)} is defined twice, and the definitions differ")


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
        return self.definition(name, self._definitions[name], outer_space)

    def definition(self, name: str, schema: dict[str, Any], outer_space: str) -> dict[str, Any]:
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
        if (order := str(field.get("order", "ascending")).lower()) != "ascending":
            written["order"] = order
        return written | self._aliases(field.get("aliases", [])) | self._properties(field, _OF_FIELDS)

    def _aliases(self, aliases: list[str]) -> dict[str, Any]:
        distinct = list(dict.fromkeys(aliases))
        return {"aliases": sorted(distinct) if self._normalize else distinct} if distinct else {}

    def _properties(self, schema: dict[str, Any], reserved: frozenset[str]) -> dict[str, Any]:
        properties = {key: value for key, value in schema.items() if key not in reserved}
        return with_sorted_keys(properties) if self._normalize else properties


class _ComparableWriter(_Writer):
    """Writes a schema with the changes that Java's parser makes. Stored texts lack those, and must stay as they are."""

    def _field(self, field: dict[str, Any], space: str) -> dict[str, Any]:
        if "default" in field:
            field = field | {"default": default_of(field)}
        return super()._field(field, space)

    def _aliases(self, aliases: list[str]) -> dict[str, Any]:
        return super()._aliases([alias.removeprefix(".") for alias in aliases])


def _doc(schema: dict[str, Any]) -> dict[str, Any]:
    return {"doc": schema["doc"]} if isinstance(schema.get("doc"), str) else {}


def _relative(name: str, space: str) -> str:
    own_space, _, short_name = name.rpartition(".")
    return short_name if own_space == space and short_name not in PRIMITIVES else name
