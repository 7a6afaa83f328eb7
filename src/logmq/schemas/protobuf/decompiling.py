"""Turns a `FileDescriptorProto` into declarations. Of the custom options, only Confluent's own are kept."""

import base64
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any

from google.protobuf.message import DecodeError, Message

from logmq.payloads.protobuf.descriptors import well_known
from logmq.payloads.protobuf.fields import is_repeated
from logmq.schemas.errors import InvalidSchema
from logmq.schemas.limits import PROTOBUF_FILES_KEPT
from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.compiling import FieldProto, FileProto
from logmq.schemas.protobuf.literals import unquoted
from logmq.schemas.protobuf.writing import text_of


def decompiled(encoded: str) -> str:
    """The .proto text of a descriptor in base64, which may not be valid. Raises: InvalidSchema."""
    try:
        return text_of(_file(FileProto.FromString(base64.b64decode(encoded + "=="))))
    except ValueError, DecodeError, LookupError, TypeError, AttributeError:  # names that are not UTF-8 are bytes
        raise InvalidSchema("the Protobuf schema is neither a .proto file nor a file descriptor in base64") from None


@lru_cache(maxsize=PROTOBUF_FILES_KEPT)
def well_known_file(path: str) -> tree.File | None:
    """One of Google's or Confluent's files that schemas may import without a reference."""
    descriptor = well_known(path)
    return None if descriptor is None else _file(FileProto.FromString(descriptor.SerializeToString()))


def _file(file: Any) -> tree.File:
    if not file.ListFields():
        raise ValueError
    syntax = file.syntax
    if syntax == "editions":
        syntax = FileProto.DESCRIPTOR.fields_by_name["edition"].enum_type.values_by_number[file.edition].name
    modifiers = dict.fromkeys(file.public_dependency, "public") | dict.fromkeys(file.weak_dependency, "weak")
    scope = _Scope(syntax, file.package, file.message_type)
    extends = scope.extends(file.extension)
    return tree.File(
        syntax=syntax.removeprefix("EDITION_"),
        package=file.package,
        imports=[tree.Import(modifiers.get(index, ""), str(path)) for index, path in enumerate(file.dependency)],
        options=_options(file),
        messages=scope.remaining_messages(),
        enums=[_enum(each) for each in file.enum_type],
        extends=extends,
        services=[_service(each) for each in file.service],
    )


class _Scope:
    """A file or a message. A group is among its messages in a descriptor, but part of its field in a .proto file."""

    def __init__(self, syntax: str, name: str, messages: Iterable[Any]) -> None:
        self._syntax = syntax
        self._name = name
        self._messages = list(messages)

    def remaining_messages(self) -> list[tree.Message]:
        return [self._message(each) for each in self._messages]

    def extends(self, fields: Iterable[Any]) -> list[tree.Block]:
        by_message: dict[str, list[tree.Field]] = {}
        for field in fields:
            by_message.setdefault(field.extendee, []).append(self._field(field))
        return [tree.Block(name, fields) for name, fields in by_message.items()]

    def _message(self, message: Any) -> tree.Message:
        inner = _Scope(self._syntax, tree.joined(self._name, message.name), message.nested_type)
        fields: list[tree.Field] = []
        oneofs: list[list[tree.Field]] = [[] for _ in message.oneof_decl]
        for field in message.field:
            (oneofs[field.oneof_index] if _is_in_oneof(field) else fields).append(inner._field(field))
        return tree.Message(
            name=message.name,
            fields=fields,
            options=_options(message),
            oneofs=[
                tree.Block(oneof.name, members, _options(oneof))
                for oneof, members in zip(message.oneof_decl, oneofs, strict=True)
                if members
            ],
            reserved=_reserved(message, end_offset=1),
            extension_ranges=[tree.Ranges([_range(each, 1)], _options(each)) for each in message.extension_range],
            extends=inner.extends(message.extension),
            messages=inner.remaining_messages(),
            enums=[_enum(each) for each in message.enum_type],
        )

    def _field(self, field: Any) -> tree.Field:
        kind = field.type_name or FieldProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        options = _options(field)
        if field.HasField("default_value") and self._syntax != "proto3":
            options.append(tree.Option("default", _default(field.default_value, kind)))
        if field.HasField("json_name"):
            options.append(tree.Option("json_name", field.json_name.encode()))
        group = None
        if field.type == FieldProto.TYPE_GROUP:
            index = [each.name for each in self._messages].index(kind.rpartition(".")[2])
            group = self._message(self._messages.pop(index))
        return tree.Field(self._label(field), kind, field.name, field.number, options, group=group)

    def _label(self, field: Any) -> str:
        is_written = self._syntax in ("", "proto2") and not _is_in_oneof(field)
        if is_written or field.proto3_optional or field.label == FieldProto.LABEL_REPEATED:
            return str(FieldProto.Label.Name(field.label).removeprefix("LABEL_").lower())
        return ""


def _is_in_oneof(field: Any) -> bool:
    return field.HasField("oneof_index") and not field.proto3_optional


def _default(text: str, kind: str) -> tree.Value:
    if kind == "bytes":
        return unquoted(f'"{text}"')
    return text.encode() if kind == "string" else text


def _enum(enum: Any) -> tree.Enum:
    constants = [tree.Constant(each.name, each.number, _options(each)) for each in enum.value]
    return tree.Enum(enum.name, constants, _reserved(enum, end_offset=0), _options(enum))


def _reserved(owner: Any, end_offset: int) -> list[tree.Ranges]:
    """The end of a range is exclusive in a message, but inclusive in an enum."""
    return [
        *(tree.Ranges([_range(each, end_offset)]) for each in owner.reserved_range),
        *(tree.Ranges([name.encode()]) for name in owner.reserved_name),
    ]


def _range(numbers: Any, end_offset: int) -> tree.Range:
    last = numbers.end - end_offset
    return tree.Range(numbers.start, None if last == numbers.start else last)


def _service(service: Any) -> tree.Service:
    methods = [
        tree.Method(
            each.name,
            tree.Argument(each.input_type, each.client_streaming),
            tree.Argument(each.output_type, each.server_streaming),
            _options(each),
        )
        for each in service.method
    ]
    return tree.Service(service.name, methods, _options(service))


def _options(owner: Any) -> list[tree.Option]:
    return [
        tree.Option(f"({field.full_name})" if field.is_extension else field.name, _value(field, part))
        for field, value in _members(owner.options)
        if field.name != "uninterpreted_option"
        for part in (value if is_repeated(field) else [value])
    ]


def _members(message: Any) -> Sequence[tuple[Any, Any]]:
    """The fields that are set, in the order of their declaration, and then the extensions."""
    return sorted(message.ListFields(), key=lambda each: each[0].number if each[0].is_extension else each[0].index)


def _value(field: Any, value: Any) -> tree.Value:
    if isinstance(value, Message):
        return {
            member.name: [_value(member, each) for each in part] if is_repeated(member) else _value(member, part)
            for member, part in _members(value)
        }
    if field.enum_type is not None:
        return str(field.enum_type.values_by_number[value].name)
    if isinstance(value, (str, bytes)):
        return value.encode() if isinstance(value, str) else value
    return str(value).lower()
