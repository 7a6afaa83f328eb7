"""Turns a linked file into a `FileDescriptorProto`. Of the custom options, only Confluent's own are kept."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from google.protobuf import message_factory, text_encoding, text_format

from logmq.payloads.protobuf.descriptors import pool_of, well_known
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.literals import INTEGER, integer
from logmq.schemas.protobuf.writing import value_text

# Unlike those of `descriptor_pb2`, these classes know Confluent's options.
_POOL = pool_of([well_known("confluent/meta.proto")])
FileProto = message_factory.GetMessageClass(_POOL.FindMessageTypeByName("google.protobuf.FileDescriptorProto"))
FieldProto = message_factory.GetMessageClass(_POOL.FindMessageTypeByName("google.protobuf.FieldDescriptorProto"))


def compiled(path: str, file: tree.File, types: Mapping[str, object]) -> Any:
    """The descriptor of a file. `types` has what the file's type names stand for. Raises: InvalidSchema."""
    descriptor = FileProto(name=path, package=file.package or None)
    try:
        _Compiler(file.syntax, types).file(file, descriptor)
    except ValueError as error:  # such as a number that has more than 32 bits
        raise InvalidSchema(f"the Protobuf schema is invalid: {error}") from None
    return descriptor


class _Compiler:
    """Each method fills the empty descriptor `out` from a declaration."""

    def __init__(self, syntax: str, types: Mapping[str, object]) -> None:
        self._syntax = syntax
        self._types = types

    def file(self, file: tree.File, out: Any) -> None:
        if file.syntax.isdigit():
            out.syntax, out.edition = "editions", f"EDITION_{file.syntax}"
        elif file.syntax == "proto3":
            out.syntax = file.syntax
        for index, (path, modifier) in enumerate({each.path: each.modifier for each in file.imports}.items()):
            out.dependency.append(path)
            if modifier:
                getattr(out, f"{modifier}_dependency").append(index)
        self._declarations(file, file.package, out, out.message_type)
        for service in file.services:
            _service(service, out.service.add())

    def _declarations(self, owner: tree.File | tree.Message, scope: str, out: Any, messages: Any) -> None:
        _set_options(owner.options, out)
        for message in owner.messages:
            self._message(message, scope, messages.add())
        for enum in owner.enums:
            self._enum(enum, out.enum_type.add())
        for extend in owner.extends:
            for field in extend.fields:
                self._field(field, scope, out.extension.add(extendee=extend.name), messages)

    def _message(self, message: tree.Message, outer_scope: str, out: Any) -> None:
        out.name, scope = message.name, tree.joined(outer_scope, message.name)
        # The types of maps and groups come after the declared ones, whose positions are in records.
        self._declarations(message, scope, out, out.nested_type)
        for field in message.fields:
            self._field(field, scope, out.field.add(), out.nested_type)
        for index, oneof in enumerate(message.oneofs):
            _set_options(oneof.options, out.oneof_decl.add(name=oneof.name))
            for field in oneof.fields:
                self._field(field, scope, out.field.add(oneof_index=index), out.nested_type)
        _add_optional_oneofs(out)
        _set_reserved(message.reserved, out, end_offset=1)
        for items, options in message.extension_ranges:
            for item in items:
                assert isinstance(item, tree.Range)
                _set_options(options, out.extension_range.add(**_ends(item, 1)))

    def _field(self, field: tree.Field, scope: str, out: Any, messages: Any) -> None:
        out.name, out.number = field.name, field.number
        out.label = f"LABEL_{field.label.upper() or 'OPTIONAL'}"
        if field.label == "optional" and self._syntax == "proto3":
            out.proto3_optional = True
        if field.key_type:
            entry = _map_entry(field)
            self._message(entry, scope, messages.add())
            out.label, out.type, out.type_name = "LABEL_REPEATED", "TYPE_MESSAGE", f".{scope}.{entry.name}"
        elif field.group is not None:
            self._message(field.group, scope, messages.add())
            out.type, out.type_name = "TYPE_GROUP", field.type
        elif field.type in tree.SCALARS:
            out.type = f"TYPE_{field.type.upper()}"
        else:
            is_enum = isinstance(self._types[field.type.removeprefix(".")], tree.Enum)
            out.type, out.type_name = "TYPE_ENUM" if is_enum else "TYPE_MESSAGE", field.type
        _set_options(field.options, out)
        for name, value in field.options:
            if name == "json_name" and isinstance(value, bytes):
                out.json_name = value.decode()
            elif name == "default" and self._syntax != "proto3":
                out.default_value = _default(value, field.type)

    def _enum(self, enum: tree.Enum, out: Any) -> None:
        out.name = enum.name
        _set_options(enum.options, out)
        _set_reserved(enum.reserved, out, end_offset=0)
        # Google's library wants zero first in proto3, whereas Confluent accepts it in any place.
        for each in sorted(enum.constants, key=lambda each: self._syntax == "proto3" and each.number != 0):
            _set_options(each.options, out.value.add(name=each.name, number=each.number))


def _map_entry(field: tree.Field) -> tree.Message:
    fields = [tree.Field("", field.key_type, "key", 1), tree.Field("", field.type, "value", 2)]
    name = "".join(word[:1].upper() + word[1:] for word in field.name.split("_"))
    return tree.Message(f"{name}Entry", fields, [tree.Option("map_entry", "true")])


def _add_optional_oneofs(message: Any) -> None:
    """In a descriptor, each optional field of proto3 is in a oneof of its own."""
    taken = {each.name for each in (*message.field, *message.oneof_decl)}
    for field in message.field:
        if field.proto3_optional:
            name = "_" + field.name.removeprefix("_")
            while name in taken:
                name = f"X{name}"
            taken.add(name)
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=name)


def _default(value: tree.Value, kind: str) -> str:
    if isinstance(value, bytes):
        return str(text_encoding.CEscape(value, as_utf8=False)) if kind == "bytes" else value.decode()
    text = value_text(value)
    return str(integer(text)) if INTEGER.fullmatch(text) else text


def _set_reserved(statements: Sequence[tree.Ranges], out: Any, end_offset: int) -> None:
    for items, _ in statements:
        for item in items:
            if isinstance(item, bytes):
                out.reserved_name.append(item.decode())
            else:
                out.reserved_range.add(**_ends(item, end_offset))


def _ends(numbers: tree.Range, end_offset: int) -> dict[str, int]:
    return {"start": numbers.first, "end": (numbers.first if numbers.last is None else numbers.last) + end_offset}


def _service(service: tree.Service, out: Any) -> None:
    out.name = service.name
    _set_options(service.options, out)
    for method in service.methods:
        added = out.method.add(
            name=method.name,
            input_type=method.request.type,
            output_type=method.response.type,
            client_streaming=method.request.is_stream or None,
            server_streaming=method.response.is_stream or None,
        )
        _set_options(method.options, added)


def _set_options(options: Sequence[tree.Option], out: Any) -> None:
    """Options that the library does not know, or whose values it cannot use, are left out."""
    for name, value in options:
        text = value_text(value)
        for part in reversed(tree.name_parts(name)):
            text = f"{{{part}: {text}}}"
        with suppress(text_format.ParseError):
            out.options.MergeFrom(text_format.Parse(text[1:-1], type(out.options)()))
