"""Matches the parts of a value's JSON with the parts of that value, or with the fields that its type declares."""

from __future__ import annotations

import inspect
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import is_dataclass
from functools import cache, cached_property
from typing import Annotated, Any, Literal, NamedTuple, TypeVar, get_args, get_origin

import msgspec

from logmq.api.arguments.json_losses import fields_of
from logmq.api.arguments.plans import plan_of
from logmq.api.arguments.unions import field_types
from logmq.api.task_queue.conversion.annotations import is_declared_in_full
from logmq.api.task_queue.conversion.changes import is_exact_copy

_EMPTY_COLLECTIONS = (list, dict, set, frozenset, tuple)
"""As default factories, these are only another way to write a constant."""


def has_factory(field: Any) -> bool:
    """Whether the application's code makes the default of a field of a pydantic model."""
    return field.default_factory is not None and field.default_factory not in _EMPTY_COLLECTIONS


def is_constant_default(field: Any, value: object) -> bool:
    """Whether a field of a pydantic model has a constant default, which is equal to a value."""
    if field.default_factory is None:
        default = field.default
    elif has_factory(field):
        return False
    else:
        default = field.default_factory()
    if type(value) in _EMPTY_COLLECTIONS and not value:
        return type(default) is type(value) and not default
    return value is default or is_exact_copy(default, value)


@cache
def by_name() -> dict[str, Any]:
    """The option that accepts the name of a field as well as its alias. It exists since pydantic 2.11."""
    try:
        from pydantic import TypeAdapter  # noqa: PLC0415 - it is optional
    except ImportError:  # the program uses pydantic 1 for something else
        return {}

    return {"by_name": True} if "by_name" in inspect.signature(TypeAdapter.validate_json).parameters else {}


# -- values ------------------------------------------------------------------------------------------------------------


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

    @property
    def default(self) -> Any:
        """The default of its field, which must not have a factory of the application."""
        field = self.field
        return field.default if field.default_factory is None else field.default_factory()

    @property
    def is_constant_default(self) -> bool:
        """Whether its field has a constant default, which is equal to it."""
        return is_constant_default(self.field, self.value)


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
    if isinstance(value, Mapping | list | tuple | deque | Set):
        if len(value) == len(tree):
            keys = list(tree) if isinstance(tree, dict) else range(len(tree))
            yield from map(Part, keys, value.values() if isinstance(value, Mapping) else value)
    elif isinstance(tree, dict):
        yield from _stored_fields(value, tree)
    elif isinstance(value, msgspec.Struct):  # with `array_like`
        first = 0 if value.__struct_config__.tag is None else 1
        yield from map(Part, range(first, len(tree)), msgspec.structs.astuple(value))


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


# -- types -------------------------------------------------------------------------------------------------------------


class Place:
    """What the annotations say about one place in a value's JSON. The items of an array have the array's place.

    In a union, several types and fields share a place. Thread-safe: at worst, two threads compute the same thing.
    """

    def __init__(self, kinds: Sequence[Any], fields: Sequence[_Field] = (), parent: Place | None = None) -> None:
        members = _with_members(kinds)
        self._objects = list(filter(_is_object, members))
        self._parent = parent
        self._by_key: dict[str, Place] | None = None
        self._of_other_keys: Place | None = None

        self.has_sets = any(_is_subclass(kind, Set) for kind in members)
        self.alias = next((one.alias for one in fields), None)
        """The name under which its field is usually written."""
        of_models = [one for one in fields if one.info is not None]
        self.has_factory = any(has_factory(one.info) for one in of_models)
        self.has_default = any(not one.info.is_required() for one in of_models)
        self.defaults_to_none = any(one.info.default is None for one in of_models)
        self.is_exact = all(is_declared_in_full(one.info.annotation) and not _has_hooks(one) for one in of_models)
        """Whether the annotation alone decides on the JSON, and on what is made of that."""

    def at(self, key: str) -> Place:
        """The place under a key of an object that is here."""
        if (place := self._fields().get(key)) is not None:
            return place
        if self._of_other_keys is None:
            values = [get_args(kind)[-1] for kind in self._objects if get_args(kind)]
            # A model's `alias_generator` also renames the fields of the dataclasses within it.
            dataclasses = [kind for kind in self._objects if isinstance(kind, type) and is_dataclass(kind)]
            renamed = [annotation for kind in dataclasses for annotation in field_types(kind).values()]
            self._of_other_keys = Place(values + renamed, parent=self)
        return self._of_other_keys

    @cached_property
    def keys_without_factory(self) -> frozenset[str]:
        """The keys of those fields of an object here whose defaults are not made by the application's code."""
        return frozenset(key for key, place in self._fields().items() if not place.has_factory)

    def forbids(self, key: str) -> bool:
        """Whether a model that is here refuses this key, and no other class has it."""
        if key in self._fields():
            return False
        return any(getattr(kind, "model_config", {}).get("extra") == "forbid" for kind in self._objects)

    def _fields(self) -> dict[str, Place]:
        if self._by_key is None:
            same = self._parent  # a recursive type reuses its places, or there would be no end of them
            while same is not None and same._objects != self._objects:
                same = same._parent
            self._by_key = self._new_fields() if same is None else same._fields()
        return self._by_key

    def _new_fields(self) -> dict[str, Place]:
        kinds = defaultdict[str, list[Any]](list)
        fields = defaultdict[str, list[_Field]](list)
        for kind in self._objects:
            owner = get_origin(kind) or kind
            plan = plan_of(owner)
            aliases = {} if plan is None else plan.aliases
            for name, annotation in field_types(owner).items():
                field = _Field(owner, name, aliases.get(name, name), getattr(owner, "model_fields", {}).get(name))
                for key in {name, field.alias}:
                    kinds[key] += [annotation, *get_args(kind)]  # the annotation may name a type parameter
                    fields[key].append(field)
        return {key: Place(kinds[key], fields[key], self) for key in fields}


class _Field(NamedTuple):
    owner: Any
    name: str
    alias: str
    info: Any
    """The `FieldInfo`, if the owner is a pydantic model."""


def _with_members(kinds: Sequence[Any]) -> list[Any]:
    found = list(kinds)
    for kind in found:  # the list grows
        if not _is_object(kind):
            found += [member for member in _members_of(kind) if member not in found]
    return found


def _is_subclass(kind: Any, base: Any) -> bool:
    owner = get_origin(kind) or kind
    return isinstance(owner, type) and issubclass(owner, base)


def _is_object(kind: Any) -> bool:
    """Whether the JSON of a type is an object."""
    owner = get_origin(kind) or kind
    if not isinstance(owner, type) or getattr(owner, "__pydantic_root_model__", False):
        return False
    if issubclass(owner, msgspec.Struct):
        return not owner.__struct_config__.array_like
    has_fields = is_dataclass(owner) or hasattr(owner, "model_fields") or hasattr(owner, "__attrs_attrs__")
    return has_fields or issubclass(owner, Mapping)


def _members_of(kind: Any) -> tuple[Any, ...]:
    """The types that share their place with a union, an array, an alias or another wrapper."""
    origin = get_origin(kind)
    if origin is Literal:
        return ()
    if origin is Annotated:
        return get_args(kind)[:1]
    if isinstance(kind, TypeVar):
        return (kind.__bound__, *kind.__constraints__)
    if isinstance(kind, type) and (issubclass(kind, tuple | msgspec.Struct) or hasattr(kind, "model_fields")):
        return tuple(field_types(kind).values())
    wrapped = [getattr(kind, name) for name in ("__value__", "__supertype__") if hasattr(kind, name)]
    return (*wrapped, *get_args(kind))


def _has_hooks(field: _Field) -> bool:
    """Whether the application's code writes a field's JSON, or may note in private that the field was input."""
    from pydantic import PlainSerializer, WrapSerializer  # noqa: PLC0415 - it is optional

    decorators = field.owner.__pydantic_decorators__
    if decorators.model_serializers or field.owner.__private_attributes__:
        return True
    if any({field.name, "*"}.intersection(one.info.fields) for one in decorators.field_serializers.values()):
        return True
    return any(isinstance(one, PlainSerializer | WrapSerializer) for one in field.info.metadata)
