"""What callers pass in and get back."""

from typing import Literal, NamedTuple, get_args

import msgspec

SchemaType = Literal["AVRO", "PROTOBUF", "JSON"]
SCHEMA_TYPES: tuple[SchemaType, ...] = get_args(SchemaType)

Level = Literal["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]
LEVELS: tuple[Level, ...] = get_args(Level)


class Source(msgspec.Struct, frozen=True):
    """A schema with everything that it refers to."""

    type: SchemaType
    text: str
    """For Protobuf, either the text of a .proto file or a `FileDescriptorProto` in base64."""
    references: tuple[tuple[str, str], ...] = ()
    """The name and text of each schema that it refers to, directly or through others, in any order."""


class Forms(msgspec.Struct, frozen=True):
    """The texts of a valid schema. Two schemas with the same references are the same if their texts are equal."""

    canonical: str
    """Without the differences in layout. For Protobuf it is always the text of a .proto file."""
    normalized: str
    """For `normalize=true`: also without differences in order that have no meaning."""


class Problem(NamedTuple):
    """One reason why a reader's schema cannot read what was written with a writer's schema."""

    rule: str
    """Confluent's name for the rule, where it has one."""
    place: str
    """The path of the field; empty for the schema as a whole."""
    reason: str
    """It calls the two schemas "the reader" and "the writer"."""
