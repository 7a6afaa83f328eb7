"""Lets Avro's Python library validate schemas and decide whether one can read another, and explains its refusals.

The library is given only what matters for reading, with all names in full. It knows no references, and fails on some
valid schemas otherwise: those with errors, relative aliases, or types outside any namespace.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import Any

import avro.compatibility
import avro.errors
import avro.name
import avro.schema

from logmq.payloads.avro.names import full_name, resolved
from logmq.payloads.avro.source import PRIMITIVES
from logmq.schemas.avro.defaults import Defaults
from logmq.schemas.avro.types import CONTENT, NAMED, RECORDS, Types
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.values import Problem

_NO_SPACE = "__."
"""The namespace that the library is told for types that have none."""
_UNUSABLE_DEFAULT = "unusable_default"
"""The property that marks a field whose default the library is not told."""


def library_schema(types: Types) -> avro.schema.Schema:
    """The schema as the library's objects. Raises: InvalidSchema."""
    names = avro.name.Names(validate_names=False)
    try:
        schema = avro.schema.make_avsc_object(_Essentials(types).type(types.root, ""), names, validate_names=False)
    except avro.errors.AvroException as error:
        cause: BaseException = error
        while cause.__context__ is not None:  # each enclosing type repeats its whole text
            cause = cause.__context__
        if isinstance(cause, (RecursionError, MemoryError)):
            raise cause from None
        raise InvalidSchema(f"the Avro schema is invalid: {str(cause).replace(_NO_SPACE, '')}") from None
    for named in names.names.values():
        if named.type == "record":
            named.__class__ = _Record
    return schema


class _Record(avro.schema.RecordSchema):
    @cached_property
    def fields_dict(self) -> dict[str, Any]:
        """The library builds this again for each field that it looks up."""
        return {field.name: field for field in self.fields}


class _Checker(avro.compatibility.ReaderWriterCompatibilityChecker):
    def calculate_compatibility(self, reader: Any, writer: Any, location: list[str]) -> Any:
        """The library compares the fields of records even if their names differ, as most in two large unions do."""
        if reader.type == writer.type == "record" and not _is_named_alike(reader, writer):
            return avro.compatibility.check_schema_names(reader, writer, location)
        result = super().calculate_compatibility(reader, writer, location)
        del result.incompatibilities[1:]  # it has one for each path to a mismatch, and types can be used many times
        return result


class _Essentials:
    """Writes a schema with the types of its references in it."""

    def __init__(self, types: Types) -> None:
        self._definitions = types.definitions
        self._defaults = Defaults(types.definitions)
        self._written: set[str] = set()

    def type(self, schema: Any, space: str) -> Any:
        if isinstance(schema, list):
            return self._union(schema, space)
        if isinstance(schema, str):
            return schema if schema in PRIMITIVES else self._named(resolved(schema, space, self._definitions))
        if (kind := schema["type"]) in CONTENT:
            return {"type": kind, CONTENT[kind]: self.type(schema[CONTENT[kind]], space)}
        return self._named(full_name(schema, space)) if kind in NAMED else self.type(kind, space)

    def _union(self, schema: list[Any], space: str) -> list[Any]:
        branches = [self.type(branch, space) for branch in schema]
        names = [str(each.get("name", each["type"]) if isinstance(each, dict) else each) for each in branches]
        if len(set(names)) < len(names):
            raise InvalidSchema(f"a union has the same type twice: {', '.join(names).replace(_NO_SPACE, '')}")
        return branches

    def _named(self, name: str) -> Any:
        if name in self._written:
            return _in_full(name, "")
        if name in PRIMITIVES:
            raise InvalidSchema(f"a type may not be named {name}")
        self._written.add(name)
        schema, space = self._definitions[name], name.rpartition(".")[0]
        written = {key: schema[key] for key in ("type", "symbols", "size", "default") if schema.get(key) is not None}
        if schema["type"] in RECORDS:
            written = {"type": "record", "fields": [self._field(field, space) for field in schema["fields"]]}
        aliases = [_in_full(alias, space) for alias in schema.get("aliases", ())]
        return written | {"name": _in_full(name, ""), "aliases": aliases}

    def _field(self, field: dict[str, Any], space: str) -> dict[str, Any]:
        written: dict[str, Any] = {key: field[key] for key in ("name", "aliases") if key in field}
        if self._defaults.is_usable(field, space):
            written["default"] = field["default"]
        elif "default" in field:
            written[_UNUSABLE_DEFAULT] = True
        return written | {"type": self.type(field["type"], space), "order": str(field.get("order", "ignore")).lower()}


def _in_full(name: str, space: str) -> str:
    name = full_name({"name": name}, space).removeprefix(".")
    return name if "." in name else _NO_SPACE + name


def problems(reader: avro.schema.Schema, writer: avro.schema.Schema) -> Iterator[Problem]:
    """Why `reader` cannot read all that was written with `writer`."""
    return _Explanation().of(reader, writer, "")


class _Explanation:
    """Follows the library's refusal down to the fields that cause it. Its own messages do not say where they apply."""

    def __init__(self) -> None:
        self._checker = _Checker()  # type: ignore[no-untyped-call]
        self._explained: set[tuple[int, int]] = set()

    def of(self, reader: Any, writer: Any, place: str) -> Iterator[Problem]:
        verdict = self._checker.get_compatibility(reader, writer).compatibility
        if verdict is avro.compatibility.SchemaCompatibilityType.compatible:
            return
        if writer.type == "union":
            for branch in writer.schemas:
                yield from self.of(reader, branch, place)
        elif reader.type == "union":
            yield from self._of_union(reader, writer, place)
        elif reader.type != writer.type:
            yield Problem("TYPE_MISMATCH", place, f"the reader's {_name(reader)} cannot read {_name(writer)}")
        elif reader.type in CONTENT:
            part = CONTENT[reader.type]
            yield from self.of(getattr(reader, part), getattr(writer, part), f"{place}[]")
        elif (id(reader), id(writer)) not in self._explained:
            self._explained.add((id(reader), id(writer)))
            yield from self._of_named(reader, writer, place or reader.name)

    def _of_union(self, reader: Any, writer: Any, place: str) -> Iterator[Problem]:
        for branch in reader.schemas:
            if branch.type == writer.type and (branch.type in CONTENT or _is_named_alike(branch, writer)):
                yield from self.of(branch, writer, place)
                return
        yield Problem("MISSING_UNION_BRANCH", place, f"the reader's union has no type that can read {_name(writer)}")

    def _of_named(self, reader: Any, writer: Any, place: str) -> Iterator[Problem]:
        if not _is_named_alike(reader, writer):
            reason = f"the reader's {_name(reader)} has neither the name of {_name(writer)} nor an alias for it"
            yield Problem("NAME_MISMATCH", place, reason)
        if reader.type == "record":
            yield from self._of_fields(reader, writer, place)
        elif reader.type == "fixed" and reader.size != writer.size:
            reason = f"the reader expects {reader.size} bytes, but the writer has {writer.size}"
            yield Problem("FIXED_SIZE_MISMATCH", place, reason)
        elif (
            reader.type == "enum"
            and reader.get_prop("default") is None
            and (lost := {*writer.symbols} - {*reader.symbols})
        ):
            reason = f"the reader's {_name(reader)} lacks {', '.join(sorted(lost))}, and has no default"
            yield Problem("MISSING_ENUM_SYMBOLS", place, reason)

    def _of_fields(self, reader: Any, writer: Any, place: str) -> Iterator[Problem]:
        for field in reader.fields:
            if (written := avro.compatibility.lookup_writer_field(writer, field)) is not None:
                yield from self.of(field.type, written.type, f"{place}.{field.name}")
            elif not field.has_default:
                fault = "no default value"
                if field.get_prop(_UNUSABLE_DEFAULT):
                    fault = f"a default that is not a valid {_name(field.type)}"
                reason = f"the reader's field '{field.name}' has {fault}, and the writer lacks it"
                yield Problem("READER_FIELD_MISSING_DEFAULT_VALUE", f"{place}.{field.name}", reason)


def _is_named_alike(reader: Any, writer: Any) -> bool:
    return avro.compatibility.schema_name_equals(reader, writer)


def _name(schema: Any) -> str:
    return f"{schema.type} {schema.fullname.removeprefix(_NO_SPACE)}" if schema.type in NAMED else str(schema.type)
