"""Reads the JSON of an Avro schema and of its references, and finds the named types in them."""

import re
from dataclasses import dataclass
from typing import Any

from logmq.errors import shown
from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.schema import is_json_schema
from logmq.payloads.avro.source import PRIMITIVES
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.json_text import read_json, write_json
from logmq.schemas.values import Source

RECORDS = ("record", "error")
NAMED = (*RECORDS, "enum", "fixed")
CONTENT = {"array": "items", "map": "values"}
"""The attribute that has the type of a collection's elements."""

_STRING_OR_COMMENT = re.compile(r'("(?:[^"\\]|\\.)*+"?)|//[^\n]*|/\*.*?(?:\*/|\Z)', re.DOTALL)
_NAME = re.compile(r"[^\W\d]\w*")

type Definitions = dict[str, dict[str, Any]]


@dataclass(frozen=True, slots=True)
class Types:
    """A schema whose parts all have the right JSON types, and whose names can all be resolved."""

    root: Any
    definitions: Definitions
    """The named types of the schema and its references, by their full names."""
    referenced: frozenset[str]
    """The full names of those that the references define."""
    repeated: list[tuple[str, dict[str, Any]]]
    """The later definitions of types that several of the texts define, with their full names."""


def read_types(source: Source) -> Types:
    """Read a schema and its references. Raises: InvalidSchema."""
    finder = _Finder()
    for text in dict.fromkeys(text for _, text in source.references):
        finder.visit_document(_read(text))
    referenced = frozenset(finder.definitions)
    root = _read(source.text)
    if is_json_schema(root):
        raise InvalidSchema('this is a JSON Schema, not an Avro schema; set "schemaType" to "JSON"')
    finder.visit_document(root)
    for name, space in finder.uses:
        if resolved(name, space, finder.definitions) not in finder.definitions:
            raise InvalidSchema(f"the type {shown(name)} is not defined in the schema or in its references")
    return Types(root, finder.definitions, referenced, finder.repeated)


def _read(text: str) -> Any:
    """Avro's Java library allows comments, so .avsc files have them."""
    return read_json(_STRING_OR_COMMENT.sub(lambda match: match[1] or " ", text))


class _Finder:
    """Collects the definitions and the uses of named types."""

    def __init__(self) -> None:
        self.definitions: Definitions = {}
        self.uses: list[tuple[str, str]] = []
        self.repeated: list[tuple[str, dict[str, Any]]] = []
        self._in_document: set[str] = set()

    def visit_document(self, schema: Any) -> None:
        self._in_document.clear()
        self.visit(schema, "")

    def visit(self, schema: Any, space: str) -> None:
        if isinstance(schema, str):
            if schema not in PRIMITIVES:
                self.uses.append((schema, space))
        elif isinstance(schema, list):
            for branch in schema:
                self.visit(branch, space)
        elif (kind := _attribute(schema, "type", str, "a type")) in NAMED:
            self._define(schema, space)
        elif kind in CONTENT:
            self.visit(_attribute(schema, CONTENT[kind], object, f"the {kind}"), space)
        else:
            self.visit(kind, space)

    def _define(self, schema: dict[str, Any], space: str) -> None:
        _attribute(schema, "name", str, f"the {schema['type']}")
        if schema.get("namespace") is None:
            schema.pop("namespace", None)
        else:
            _attribute(schema, "namespace", str, f"the {schema['type']}")
        name = full_name(schema, space)
        if name in self._in_document:
            raise InvalidSchema(f"the type {shown(name)} is defined twice")
        self._in_document.add(name)
        if self.definitions.setdefault(name, schema) is not schema:
            self.repeated.append((name, schema))
        owner = f"the {schema['type']} {shown(name)}"
        _check_name(name.rpartition(".")[2], owner)  # any namespace is accepted: many in use have hyphens
        _check_aliases(schema, owner)
        if schema["type"] == "enum":
            _attribute(schema, "symbols", list, owner)
        elif schema["type"] == "fixed":
            _attribute(schema, "size", int, owner)
        else:
            for field in _attribute(schema, "fields", list, owner):
                self._visit_field(field, name.rpartition(".")[0], owner)

    def _visit_field(self, field: Any, space: str, record: str) -> None:
        name = _attribute(field, "name", str, f"a field of {record}")
        owner = f"the field {shown(name)} of {record}"
        _check_name(name, owner)
        _check_aliases(field, owner)
        self.visit(_attribute(field, "type", object, owner), space)


def _attribute(schema: Any, name: str, kind: type, owner: str) -> Any:
    if not isinstance(schema, dict):
        raise InvalidSchema(f"expected {owner}, but found {shown(write_json(schema))}")
    if name not in schema:
        raise InvalidSchema(f'{owner} has no "{name}": {shown(write_json(schema))}')
    if not isinstance(value := schema[name], kind) or isinstance(value, bool):
        raise InvalidSchema(f'{owner} has an invalid "{name}": {shown(write_json(value))}')
    return value


def _check_name(name: str, owner: str) -> None:
    if not _NAME.fullmatch(name):
        raise InvalidSchema(f"{owner} has an invalid name: use letters, digits and _, and no digit first")


def _check_aliases(schema: dict[str, Any], owner: str) -> None:
    aliases = schema.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise InvalidSchema(f'the "aliases" of {owner} must be an array of strings')
