"""What kio's schemas say of the fields of a message, for the code that checks requests and encodes responses."""

from __future__ import annotations

import dataclasses
from typing import Any, NamedTuple, get_args, get_type_hints


class Field(NamedTuple):
    """A field of a message; of an array, `kind` and `nested` describe its items."""

    name: str
    kind: str
    """kio's name of the type; empty for a nested message."""
    nested: Any
    """The type of a nested message, else None."""
    is_array: bool
    nullable: bool
    tag: int | None
    default: Any
    """`dataclasses.MISSING` if there is none."""


def fields_of(message_type: Any) -> list[Field]:
    """The fields in the order of their bytes."""
    hints = get_type_hints(message_type)
    return [_field(field, hints[field.name]) for field in dataclasses.fields(message_type)]


def _field(field: dataclasses.Field[Any], hint: Any) -> Field:
    outer = [hint, *get_args(hint)]
    options = [*outer, *(inner for option in outer for inner in get_args(option))]
    return Field(
        field.name,
        field.metadata.get("kafka_type", ""),
        next(filter(dataclasses.is_dataclass, options), None),
        any(getattr(option, "__origin__", None) is tuple for option in options),
        type(None) in outer,
        field.metadata.get("tag"),
        field.default,
    )
