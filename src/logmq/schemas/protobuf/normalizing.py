"""Removes the differences between linked files that have no meaning, as Confluent does for `normalize=true`.

Fields, options, imports and reserved numbers are sorted. Messages are not, because records name their type by its
position.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal

from logmq.schemas.protobuf import tree
from logmq.schemas.protobuf.literals import INTEGER, integer

_FRACTION = re.compile(r"-?(?:\d++\.?\d*|\.\d+)(?:[eE][-+]?\d{1,2})?")


def normalized(file: tree.File) -> tree.File:
    """The normal form of a linked file."""
    return replace(
        file,
        syntax="" if file.syntax == "proto2" else file.syntax,
        imports=sorted(set(file.imports)),
        options=_options(file.options),
        messages=[_message(each, file.package) for each in file.messages],
        enums=[_enum(each) for each in file.enums],
        extends=_extends(file.extends, file.package),
        services=[_service(each) for each in file.services],
    )


def positions(owner: tree.File | tree.Message) -> list[object]:
    """Where the message types are. Normalizing removes the entry types of maps, which moves those after them."""
    return [(index, positions(each)) for index, each in enumerate(owner.messages) if not _is_map_entry(each)]


def _message(message: tree.Message, outer_scope: str) -> tree.Message:
    scope = tree.joined(outer_scope, message.name)
    entries = {f".{scope}.{each.name}": each for each in message.messages if _is_map_entry(each)}
    fields = [_as_map(each, entries) for each in message.fields]
    replaced = {entries[old.type].name for old, new in zip(message.fields, fields, strict=True) if old is not new}
    oneofs = [tree.Block(each.name, _fields(each.fields, scope), _options(each.options)) for each in message.oneofs]
    return tree.Message(
        name=message.name,
        fields=_fields(fields, scope),
        options=_options(message.options),
        oneofs=sorted(oneofs, key=lambda oneof: [field.number for field in oneof.fields]),
        reserved=_ranges(message.reserved),
        extension_ranges=_ranges(message.extension_ranges),
        extends=_extends(message.extends, scope),
        messages=[_message(each, scope) for each in message.messages if each.name not in replaced],
        enums=[_enum(each) for each in message.enums],
    )


def _is_map_entry(message: tree.Message) -> bool:
    return ("map_entry", "true") in message.options and [field.name for field in message.fields] == ["key", "value"]


def _as_map(field: tree.Field, entries: Mapping[str, tree.Message]) -> tree.Field:
    """In a descriptor, a map is a repeated field whose type has a key and a value."""
    if field.label != "repeated" or field.type not in entries:
        return field
    key, value = entries[field.type].fields
    return replace(field, label="", key_type=key.type, type=value.type)


def _fields(fields: Iterable[tree.Field], scope: str) -> list[tree.Field]:
    return [
        replace(field, options=_options(field.options), group=field.group and _message(field.group, scope))
        for field in sorted(fields, key=lambda field: field.number)
    ]


def _extends(extends: Sequence[tree.Block], scope: str) -> list[tree.Block]:
    fields: dict[str, list[tree.Field]] = {}
    for extend in extends:
        fields.setdefault(extend.name, []).extend(extend.fields)
    return [tree.Block(name, _fields(fields[name], scope)) for name in fields]


def _enum(enum: tree.Enum) -> tree.Enum:
    # Negative numbers go last, because proto3 wants zero first.
    constants = sorted(enum.constants, key=lambda each: (each.number < 0, each.number, each.name))
    constants = [replace(each, options=_options(each.options)) for each in constants]
    return tree.Enum(enum.name, constants, _ranges(enum.reserved), _options(enum.options))


def _ranges(statements: Sequence[tree.Ranges]) -> list[tree.Ranges]:
    """One statement for each range or name."""
    numbers = [
        (tree.Range(item.first) if item.first == item.last else item, options)
        for items, options in statements
        for item in items
        if isinstance(item, tree.Range)
    ]
    names = sorted(item for items, _ in statements for item in items if isinstance(item, bytes))
    numbers.sort(key=lambda each: each[0].first)
    return [*(tree.Ranges([item], _options(options)) for item, options in numbers), *(tree.Ranges([n]) for n in names)]


def _service(service: tree.Service) -> tree.Service:
    methods = [replace(each, options=_options(each.options)) for each in service.methods]
    return tree.Service(service.name, methods, _options(service.options))


def _options(options: Sequence[tree.Option]) -> list[tree.Option]:
    """Sort options, and join those that set parts of one message, such as `(range).min` and `(range).max`."""
    merged: dict[str, tree.Value] = {}
    for name, value in options:
        _set(merged, tree.name_parts(name), _value(value))
    return [
        tree.Option(name.replace("[", "(").replace("]", ")"), _value(part))
        for name in sorted(merged, key=lambda name: (not name.startswith("["), name))
        for part in tree.as_list(merged[name])
    ]


def _set(message: dict[str, tree.Value], path: list[str], value: tree.Value) -> None:
    name, *rest = path
    if rest:
        if not isinstance(inner := message.get(name), dict):
            tree.add_member(message, name, inner := {})
        _set(inner, rest, value)
    else:
        tree.add_member(message, name, value)


def _value(value: tree.Value) -> tree.Value:
    if isinstance(value, dict):
        return {name: _value(value[name]) for name in sorted(value) if value[name] != []}
    if isinstance(value, list):
        parts = [_value(part) for part in value]
        if len(parts) == 1:
            return parts[0]
        is_map = all(isinstance(part, dict) and list(part) == ["key", "value"] for part in parts)
        return sorted(parts, key=repr) if is_map else parts
    if isinstance(value, str) and INTEGER.fullmatch(value):
        return str(integer(value))
    if isinstance(value, str) and _FRACTION.fullmatch(value):
        return f"{Decimal(value).normalize():f}"
    return value
