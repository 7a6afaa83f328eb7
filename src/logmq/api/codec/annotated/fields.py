"""Matches the parts of a value's JSON with the parts of that value."""

from collections import deque
from collections.abc import Iterator, Mapping, Set
from typing import Any, NamedTuple

import msgspec

from logmq.api.codec.annotated.changes import is_exact_copy
from logmq.api.codec.json_losses import fields_of
from logmq.api.codec.plans import plan_of

_EMPTY_COLLECTIONS = (list, dict, set, frozenset, tuple)
"""As default factories, these are only another way to write a constant."""


def has_factory(field: Any) -> bool:
    """Whether the application's code makes the default of a field of a pydantic model."""
    return field.default_factory is not None and field.default_factory not in _EMPTY_COLLECTIONS


def default_of(field: Any) -> Any:
    """The default of a field of a pydantic model, which must not have a factory of the application."""
    return field.default if field.default_factory is None else field.default_factory()


def is_constant_default(field: Any, value: object) -> bool:
    """Whether a field of a pydantic model has a constant default, which is equal to a value."""
    if has_factory(field):
        return False
    default = default_of(field)
    if type(value) in _EMPTY_COLLECTIONS and not value:
        return type(default) is type(value) and not default
    return value is default or is_exact_copy(default, value)


def reads_key(name: str, validation_alias: object, key: str) -> bool:
    """Whether pydantic reads a field from a key. It does not if the key is only the `serialization_alias`."""
    return key in (name, validation_alias, *getattr(validation_alias, "choices", ()))


def is_input_alias(value: object, key: str) -> bool:
    """Whether a value is a pydantic model or dataclass that reads one of its fields from this key."""
    kind = type(value)
    fields = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    aliases = [field.validation_alias for field in fields.values()]
    choices = [choice for alias in aliases for choice in getattr(alias, "choices", [alias])]
    return any(key == getattr(choice, "path", [choice])[0] for choice in choices)


class Part(NamedTuple):
    """A part of a value, with its key or index in the value's JSON."""

    key: Any
    value: Any
    model: Any = None
    """The pydantic model of which it is the field `name`, if there is one."""
    name: str = ""
    field: Any = None
    """The `FieldInfo` in its model."""

    @property
    def is_unset(self) -> bool:
        """Whether it is a model's field that was not set."""
        return self.model is not None and self.name not in self.model.model_fields_set


def without_root(value: Any) -> Any:
    """A `RootModel` has the JSON of its content."""
    while getattr(value, "__pydantic_root_model__", False):
        value = value.root
    return value


def has_set(value: object) -> bool:
    """Whether a value is a set, or has one at any depth."""
    if isinstance(value, str | int | float):
        return False
    if isinstance(value, list | tuple):
        return any(map(has_set, value))
    parts = value if isinstance(value, dict) else fields_of(value)
    return isinstance(value, Set) if parts is None else any(map(has_set, parts.values()))


def parts_of(value: Any, tree: Any) -> Iterator[Part]:
    """The parts of a value that its decoded JSON has. The items of a collection must be in the same order."""
    if not isinstance(tree, dict | list | tuple):
        return

    value = without_root(value)
    if isinstance(value, Mapping) and isinstance(tree, dict) and value.keys() == tree.keys():
        yield from (Part(key, value[key]) for key in tree)  # pydantic reorders the keys of a TypedDict
    elif isinstance(value, Mapping | list | tuple | deque | Set):
        if len(value) == len(tree):
            keys = list(tree) if isinstance(tree, dict) else range(len(tree))
            yield from map(Part, keys, value.values() if isinstance(value, Mapping) else value, strict=False)
    elif isinstance(tree, dict):
        yield from _stored_fields(value, tree)
    elif isinstance(value, msgspec.Struct):  # with `array_like`
        first = 0 if value.__struct_config__.tag is None else 1
        yield from map(Part, range(first, len(tree)), msgspec.structs.astuple(value), strict=False)


def _stored_fields(value: Any, tree: dict[str, Any]) -> Iterator[Part]:
    if (plan := plan_of(type(value))) is None:
        return
    model = value if plan.is_model else None
    for name, alias, info in plan.fields:
        key = alias if alias in tree else name
        if key in tree:
            yield Part(key, getattr(value, name, None), model, name, info)
    if plan.is_model and value.model_extra:
        extras = [name for name in value.model_extra if name in tree and name not in plan.names]
        yield from (Part(name, getattr(value, name, None), None, name) for name in extras)
