"""What a conversion to JSON needs to know about a class. It is worked out once, and serves all values of the class."""

import dataclasses
from collections.abc import Callable, Iterable
from datetime import date, time, timedelta
from decimal import Decimal
from operator import attrgetter
from types import NoneType
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

SCALARS = frozenset({NoneType, bool, int, float, str, bytes, Decimal, UUID, date, time, timedelta})
"""The classes without parts whose equal values are interchangeable. Equal datetimes may have different zones."""
_PLANS_MAX = 4096


class FieldPlan(NamedTuple):
    """One field of a class."""

    name: str
    alias: str
    """The key under which it is usually written."""
    info: Any = None
    """Its `FieldInfo`, if the class is a pydantic model."""


class ClassPlan:
    """The fields of a dataclass, an attrs class, a msgspec struct or a pydantic model."""

    def __init__(self, fields: Iterable[FieldPlan], *, is_model: bool = False) -> None:
        self.fields = tuple(fields)
        self.names = tuple(field.name for field in self.fields)
        self.aliases = {field.name: field.alias for field in self.fields}
        self.is_model = is_model
        self.values_of = _getter(self.names)
        """Returns the values of an instance's fields. Raises: AttributeError."""


def _new_plan(kind: Any) -> ClassPlan | None:
    if hasattr(kind, "model_validate_json"):
        fields = [FieldPlan(name, info.serialization_alias or name, info) for name, info in kind.model_fields.items()]
        return ClassPlan(fields, is_model=True)
    if dataclasses.is_dataclass(kind):
        return ClassPlan(FieldPlan(field.name, field.name) for field in dataclasses.fields(kind))
    if issubclass(kind, msgspec.Struct):
        return ClassPlan(map(FieldPlan, kind.__struct_fields__, kind.__struct_encode_fields__, strict=False))
    if hasattr(kind, "__attrs_attrs__"):
        return ClassPlan(FieldPlan(field.name, field.name) for field in kind.__attrs_attrs__)
    return None


class PlanCache[T](dict[type, T]):
    """Caches plans, except for a model with unresolved annotations, whose fields pydantic will replace."""

    def __init__(self, new_plan: Callable[[type], T]) -> None:
        self._new_plan = new_plan

    def __missing__(self, kind: type) -> T:
        if not getattr(kind, "__pydantic_complete__", True):
            return self._new_plan(kind)
        if len(self) >= _PLANS_MAX:
            self.clear()
        return self.setdefault(kind, self._new_plan(kind))


plan_of: Callable[[type], ClassPlan | None] = PlanCache(_new_plan).__getitem__
"""Returns the plan of a class; None if it is not of a kind that has fields. Thread-safe."""


def generic_origin(kind: Any) -> Any:
    """The class `Page` for a generic pydantic model `Page[Item]`. Any other class is its own origin."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def overrides(model: type, *methods: str) -> bool:
    """Whether a model has its own version of any of these methods of pydantic."""
    own_classes = [base for base in model.__mro__ if base is not object and base.__module__ != "pydantic.main"]
    return any(name in vars(base) for base in own_classes for name in methods)


def _getter(names: tuple[str, ...]) -> Callable[[object], Iterable[Any]]:
    if len(names) > 1:  # only then does it return a tuple
        return attrgetter(*names)
    return lambda value: [getattr(value, name) for name in names]
