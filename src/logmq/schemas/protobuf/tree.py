"""The declarations of a .proto file, without comments and layout."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

SCALARS = frozenset(
    {"double", "float", "bool", "string", "bytes"}
    | {f"{kind}{bits}" for kind in ("int", "uint", "sint", "fixed", "sfixed") for bits in (32, 64)}
)
FIELD_NUMBER_MAX = 2**29 - 1
ENUM_NUMBER_MAX = 2**31 - 1

type Value = str | bytes | list[Value] | dict[str, Value]
"""An option's value: a number or an identifier as it was written, the content of a string, a list, or a message."""


class Option(NamedTuple):
    """An option. The name is as it was written, such as `(my.option).part`."""

    name: str
    value: Value


class Range(NamedTuple):
    """Field or enum numbers, including the last."""

    first: int
    last: int | None = None
    """None if only one number was written."""


class Ranges(NamedTuple):
    """One `reserved` or `extensions` statement."""

    items: Sequence[Range | bytes]
    options: Sequence[Option] = ()


class Import(NamedTuple):
    """An import statement."""

    modifier: str
    """Empty, "public" or "weak"."""
    path: str


@dataclass(frozen=True, slots=True)
class Field:
    """A field. For a map, `type` is that of the values. For a group, it is the group's name."""

    label: str
    type: str
    name: str
    number: int
    options: Sequence[Option] = ()
    key_type: str = ""
    group: Message | None = None


@dataclass(frozen=True, slots=True)
class Block:
    """A `oneof`, or an `extend` with the name of the message that it extends."""

    name: str
    fields: Sequence[Field]
    options: Sequence[Option] = ()


@dataclass(frozen=True, slots=True)
class Constant:
    """A value of an enum."""

    name: str
    number: int
    options: Sequence[Option]


@dataclass(frozen=True, slots=True)
class Enum:
    """An enum type."""

    name: str
    constants: Sequence[Constant]
    reserved: Sequence[Ranges]
    options: Sequence[Option]


@dataclass(frozen=True, slots=True)
class Message:
    """A message type."""

    name: str
    fields: Sequence[Field]
    options: Sequence[Option] = ()
    oneofs: Sequence[Block] = ()
    reserved: Sequence[Ranges] = ()
    extension_ranges: Sequence[Ranges] = ()
    extends: Sequence[Block] = ()
    messages: Sequence[Message] = ()
    enums: Sequence[Enum] = ()

    @property
    def all_fields(self) -> list[Field]:
        """Its own fields, including those of its oneofs."""
        return [*self.fields, *(field for oneof in self.oneofs for field in oneof.fields)]


class Argument(NamedTuple):
    """What a method takes or returns."""

    type: str
    is_stream: bool


@dataclass(frozen=True, slots=True)
class Method:
    """A method of a service."""

    name: str
    request: Argument
    response: Argument
    options: Sequence[Option]


@dataclass(frozen=True, slots=True)
class Service:
    """A service."""

    name: str
    methods: Sequence[Method]
    options: Sequence[Option]


@dataclass(frozen=True, slots=True)
class File:
    """A whole file."""

    syntax: str
    """Empty, "proto2", "proto3", or the year of an edition."""
    package: str
    imports: Sequence[Import]
    options: Sequence[Option]
    messages: Sequence[Message]
    enums: Sequence[Enum]
    extends: Sequence[Block]
    services: Sequence[Service]


def name_parts(option_name: str) -> list[str]:
    """The members that an option's name leads through. Extensions are in brackets, as in a message literal."""
    return [part.replace("(", "[").replace(")", "]") for part in re.findall(r"\([^)]*\)|[^.()]+", option_name)]


def joined(scope: str, name: str) -> str:
    """The full name of what is declared in this package or message."""
    return f"{scope}.{name}" if scope else name


def declarations(owner: File | Message, scope: str) -> Iterator[tuple[str, Message | Enum | Field]]:
    """The types and extension fields in a file or a message at any depth, with their full names."""
    extensions = [field for extend in owner.extends for field in extend.fields]
    fields = [*extensions, *owner.all_fields] if isinstance(owner, Message) else extensions
    yield from ((joined(scope, field.name), field) for field in extensions)
    yield from ((joined(scope, enum.name), enum) for enum in owner.enums)
    for message in [*owner.messages, *(field.group for field in fields if field.group)]:
        yield joined(scope, message.name), message
        yield from declarations(message, joined(scope, message.name))


def add_member(message: dict[str, Value], name: str, value: Value) -> None:
    """Set a member of an option's message. The values of a member that is set several times become a list."""
    if name in message:
        value = [*as_list(message[name]), *as_list(value)]
    message[name] = value


def as_list(value: Value) -> list[Value]:
    """The values of a repeated member, which may be written without brackets if there is only one."""
    return value if isinstance(value, list) else [value]
