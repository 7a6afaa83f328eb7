"""What an annotation says about each part of its values: the classes it asks for, and whether JSON can change them."""

import dataclasses
from collections.abc import Generator, Iterable, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from functools import cached_property
from types import NoneType
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin
from uuid import UUID

import msgspec

from logmq.api.codec.annotated.annotations import (
    annotations_in,
    class_of,
    field_annotations,
    has_fields,
    is_declared_in_full,
    is_subclass,
    is_unresolved,
    members_in,
)
from logmq.api.codec.annotated.schemas import model_plan
from logmq.api.codec.json_values import is_model, is_typed_dict
from logmq.api.codec.plans import PlanCache

_JSON_SCALARS = frozenset({NoneType, bool, int, float, str})
_SAFE_CLASSES = frozenset({NoneType, bool, int, str, UUID, date})
"""JSON keeps every value of these classes."""
_CHECKED_CLASSES = frozenset({float, Decimal, datetime, time, timedelta, list, set, frozenset, dict})
"""JSON keeps most values of these classes, but not NaN, for example."""
_CLASSES_OF_INTERFACES: dict[Any, type] = {Iterable: list, Sequence: list, Mapping: dict}


class TypePlan:
    """The annotations of one place in a value. It has several if a union leads to it.

    The plans of its parts are made at their first use, since a type may contain itself. Thread-safe: at worst, two
    threads make the same plan.
    """

    def __init__(self, *annotations: Any) -> None:
        self._annotations = annotations
        self._members = [member for one in annotations for member in members_in(one) if not is_unresolved(member)]
        self._parts: dict[object, TypePlan] = {}

        self.choices = [one for member in self._members if get_origin(member) is Literal for one in get_args(member)]
        self.classes = {class_of(member) for member in self._members}
        self.is_open = not all(map(is_declared_in_full, self._members))
        self.takes_iterable = not self.classes.isdisjoint({Iterable, Generator})

        self.exact_classes = frozenset(kind for member in self._members for kind in _exact_classes(member))
        """The classes whose values may arrive as they are, if the whole annotation is lossless."""
        self.safe_classes = _SAFE_CLASSES & (_JSON_SCALARS if Any in self._members else self.classes)
        """The classes whose values always arrive as they are."""
        self.safe_classes -= set(map(type, self.choices))

    # -- parts ---------------------------------------------------------------------------------------------------------

    def of_item(self, index: int) -> TypePlan:
        """The plan for an item of a list, a tuple or a set that is here."""
        index = min(index, self._fixed_length)
        if index not in self._parts:
            self._parts[index] = TypePlan(*[kind for member in self._members for kind in _item_types(member, index)])
        return self._parts[index]

    def of_entry(self, key: object) -> TypePlan:
        """The plan for the value under a key of a dict that is here."""
        name = key if isinstance(key, str) and key in self._named_entries else None
        if name not in self._parts:
            named = [] if name is None else self._named_entries[name]
            kinds = named + [arguments[-1] for arguments in self._mapping_arguments]
            is_unknown_key = not kinds and self._named_entries
            self._parts[name] = ANYTHING if is_unknown_key else TypePlan(*kinds)
        return self._parts[name]

    @cached_property
    def of_items(self) -> TypePlan:
        """The plan for all items of a collection without a fixed length."""
        return self.of_item(0)

    @cached_property
    def of_entries(self) -> TypePlan:
        """The plan for all values of a dict that is not a `TypedDict`."""
        return self.of_entry(None)

    @cached_property
    def of_keys(self) -> TypePlan:
        """The plan for the keys of a dict that is here."""
        return TypePlan(*[arguments[0] for arguments in self._mapping_arguments])

    @cached_property
    def _fixed_length(self) -> int:
        return max((len(_positions(member) or ()) for member in self._members), default=0)

    @cached_property
    def _named_entries(self) -> dict[str, list[Any]]:
        entries: dict[str, list[Any]] = {}
        for typed_dict in filter(is_typed_dict, self.classes):
            for name, annotation in field_annotations(typed_dict).items():
                entries.setdefault(name, []).append(annotation)
        return entries

    @cached_property
    def _mapping_arguments(self) -> list[tuple[Any, ...]]:
        mappings = [one for one in self._members if _may_be(one, Mapping) and not is_typed_dict(class_of(one))]
        return [get_args(one) if len(get_args(one)) == 2 else (Any, Any) for one in mappings]

    # -- the whole annotation ------------------------------------------------------------------------------------------

    @cached_property
    def _all_annotations(self) -> list[Any]:
        return [part for one in self._annotations for part in annotations_in(one)]

    @cached_property
    def is_lossless(self) -> bool:
        """Whether the annotation alone decides what is read: no function has a part in it, and no choice in a union."""
        return all(map(_is_lossless, self._all_annotations))

    @cached_property
    def has_constraints(self) -> bool:
        """Whether a value of the right classes may still be refused, as by `Field(gt=0)`."""
        return any(map(_has_constraints, self._all_annotations))

    @cached_property
    def declares_models(self) -> bool:
        """Whether a part of a value may arrive as a pydantic model."""
        return any(is_model(one) or is_unresolved(one) for one in self._all_annotations)

    @cached_property
    def may_have_iterators(self) -> bool:
        """Whether a part is declared as an `Iterable`, or may be a model that has such a field."""
        return any(
            class_of(one) in (Iterable, Generator) or is_unresolved(one) or not is_declared_in_full(one)
            for one in self._all_annotations
        )


def _new_field_plans(owner: type) -> dict[str, TypePlan]:
    return {name: TypePlan(annotation) for name, annotation in field_annotations(owner).items()}


field_plans = PlanCache(_new_field_plans).__getitem__
"""Returns the plans for the fields of a class, by name."""


def _may_be(member: Any, interface: type) -> bool:
    return member is Any or member is object or isinstance(member, TypeVar) or is_subclass(member, interface)


def _positions(member: Any) -> Sequence[Any] | None:
    """The annotations of the items of a tuple with a fixed length."""
    owner, arguments = class_of(member), get_args(member)
    if owner is tuple and arguments and ... not in arguments:
        return arguments
    if has_fields(owner) and issubclass(owner, tuple):
        return list(field_annotations(owner).values())
    return None


def _item_types(member: Any, index: int) -> Sequence[Any]:
    if (positions := _positions(member)) is not None:
        return positions[index : index + 1]
    is_no_array = has_fields(class_of(member)) or is_subclass(member, str | bytes | Mapping)
    if is_no_array or not _may_be(member, Iterable):
        return []
    return get_args(member)[:1] or [Any]


# -- what JSON cannot change -------------------------------------------------------------------------------------------


def _exact_classes(member: Any) -> Iterable[type]:
    if member is Any:
        return (*_JSON_SCALARS, list, dict)
    if member is float:
        return (float, int)
    if get_origin(member) is Literal:
        return _only_text_or_numbers(get_args(member))

    owner = _CLASSES_OF_INTERFACES.get(class_of(member), class_of(member))
    if not isinstance(owner, type) or is_typed_dict(owner):
        return ()
    if issubclass(owner, Enum):
        is_exact = not issubclass(owner, Flag) and bool(_only_text_or_numbers([one.value for one in owner]))
    elif issubclass(owner, tuple):
        is_exact = owner is tuple and ... in get_args(member)
    else:
        is_exact = owner in _SAFE_CLASSES or owner in _CHECKED_CLASSES or has_fields(member)
    return (owner,) if is_exact else ()


def _only_text_or_numbers(values: Iterable[object]) -> set[type]:
    classes = set(map(type, values))
    return classes if classes in ({str}, {int}) else set()


def _is_lossless(kind: Any) -> bool:
    """Judges one annotation, without its parts."""
    owner = class_of(kind)
    if owner is Union:
        members = [member for member in get_args(kind) if member is not NoneType]
        return len(members) == 1 or all(isinstance(one, type) and one in _JSON_SCALARS for one in members)
    if is_model(owner):
        return (plan := model_plan(owner)) is not None and plan.is_plain
    return _is_plain_class(owner) if has_fields(owner) else not is_unresolved(kind)


def _is_plain_class(owner: Any) -> bool:
    """Whether msgspec writes exactly the fields of a class, and calls none of its methods when it reads them."""
    if hasattr(owner, "__post_init__"):
        return False
    if issubclass(owner, msgspec.Struct):
        settings = owner.__struct_config__
        return not (settings.array_like or settings.omit_defaults or settings.tag is not None)
    if not dataclasses.is_dataclass(owner):
        return False
    return all(field.init and not field.name.startswith("_") for field in dataclasses.fields(owner))


def _has_constraints(kind: Any) -> bool:
    if is_model(kind):
        return (plan := model_plan(kind)) is None or plan.has_constraints
    return get_origin(kind) is Annotated


ANYTHING = TypePlan(Any)
"""The plan of a place without an annotation. Each change of a class counts there."""
UNCONSTRAINED = TypePlan()
"""The plan of a place whose annotation is unknown, and is assumed to ask for whatever has arrived."""
