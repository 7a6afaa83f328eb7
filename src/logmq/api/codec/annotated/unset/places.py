"""Matches the parts of a value's JSON with the fields that its type declares, for a reader that has no value yet."""

from collections import defaultdict
from collections.abc import Mapping, Sequence, Set
from dataclasses import is_dataclass
from functools import cached_property
from typing import Any, NamedTuple, get_args

import msgspec

from logmq.api.codec.annotated.annotations import arguments_of, class_of, field_types, is_declared_in_full, is_subclass
from logmq.api.codec.annotated.fields import has_factory, reads_key
from logmq.api.codec.annotated.schemas import pydantic
from logmq.api.codec.plans import plan_of


class Place:
    """What the annotations say about one place in a value's JSON. The items of an array have the array's place.

    In a union, several types and fields share a place. Thread-safe: at worst, two threads compute the same thing.
    """

    def __init__(self, kinds: Sequence[Any], fields: Sequence[_Field] = (), parent: Place | None = None) -> None:
        members = _with_members(kinds)
        self._objects = list(filter(_is_object, members))
        self._parent = parent

        self.has_sets = any(is_subclass(kind, Set) for kind in members)
        self._declarations = fields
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
        return self._fields.get(key) or self._of_other_keys

    @cached_property
    def _of_other_keys(self) -> Place:
        values = [get_args(kind)[-1] for kind in self._objects if get_args(kind)]
        # A model's `alias_generator` also renames the fields of the dataclasses within it.
        dataclasses = [kind for kind in self._objects if isinstance(kind, type) and is_dataclass(kind)]
        renamed = [annotation for kind in dataclasses for annotation in field_types(kind).values()]
        return Place(values + renamed, parent=self)

    @cached_property
    def keys_without_factory(self) -> frozenset[str]:
        """The keys of those fields of an object here whose defaults are not made by the application's code."""
        return frozenset(key for key, place in self._fields.items() if not place.has_factory)

    def input_keys(self, key: str) -> set[str]:
        """The keys from which the classes that are here read the fields that they write under this key."""
        fields = self.at(key)._declarations
        readers = {
            one.owner for one in fields if one.info is None or reads_key(one.name, one.info.validation_alias, key)
        }
        return {key if one.owner in readers else one.name for one in fields} or {key}

    def forbids(self, key: str) -> bool:
        """Whether a model that is here refuses this key, and no other class has it."""
        if key in self._fields:
            return False
        return any(getattr(kind, "model_config", {}).get("extra") == "forbid" for kind in self._objects)

    @cached_property
    def _fields(self) -> dict[str, Place]:
        same = self._parent  # a recursive type reuses its places, or there would be no end of them
        while same is not None and same._objects != self._objects:
            same = same._parent
        if same is not None:
            return same._fields

        kinds = defaultdict[str, list[Any]](list)
        fields = defaultdict[str, list[_Field]](list)
        for kind in self._objects:
            owner = class_of(kind)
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


def _is_object(kind: Any) -> bool:
    """Whether the JSON of a type is an object."""
    owner = class_of(kind)
    if not isinstance(owner, type) or getattr(owner, "__pydantic_root_model__", False):
        return False
    if issubclass(owner, msgspec.Struct):
        return not owner.__struct_config__.array_like
    has_fields = is_dataclass(owner) or hasattr(owner, "model_fields") or hasattr(owner, "__attrs_attrs__")
    return has_fields or issubclass(owner, Mapping)


def _members_of(kind: Any) -> tuple[Any, ...]:
    """The types that share their place with a union, an array, an alias or another wrapper."""
    if isinstance(kind, type) and (issubclass(kind, tuple | msgspec.Struct) or hasattr(kind, "model_fields")):
        return tuple(field_types(kind).values())
    return (kind.__value__, *arguments_of(kind)) if hasattr(kind, "__value__") else arguments_of(kind)


def _has_hooks(field: _Field) -> bool:
    """Whether the application's code writes a field's JSON, or may note in private that the field was input."""
    decorators = field.owner.__pydantic_decorators__
    if decorators.model_serializers or field.owner.__private_attributes__:
        return True
    if any({field.name, "*"}.intersection(one.info.fields) for one in decorators.field_serializers.values()):
        return True
    return any(isinstance(one, pydantic().PlainSerializer | pydantic().WrapSerializer) for one in field.info.metadata)
