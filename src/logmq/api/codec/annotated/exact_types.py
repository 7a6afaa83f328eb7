"""The one walk over a value whose plan is lossless. If each part has exactly its declared class, JSON cannot change it.

The walk meets the keys in the order of the JSON, so it also notes which fields of models are unset. It only decides
whether a value has to be read back: whatever it does not know goes to writing.py, which stores the same bytes.
"""

from collections.abc import Callable, Collection
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite
from typing import Any

import msgspec

from logmq.api.codec.annotated.changes import has_zone_rules, is_intact
from logmq.api.codec.annotated.fields import default_of, is_constant_default
from logmq.api.codec.annotated.plans import TypePlan, field_plans
from logmq.api.codec.annotated.unset.marked_json import NO_MARK, Mark
from logmq.api.codec.plans import PlanCache, plan_of

_DEFAULT = bytes(Mark.DEFAULT.value)
_OWN = bytes(Mark.OWN.value)

_DEPTH_MAX = 32
"""Far below the depth at which pydantic refuses to read JSON."""
_EXACT_AS_FLOAT = range(-(2**53), 2**53)
_USUAL_DAYS = range(-1_000_000, 1_000_000)
_MINUTE = timedelta(minutes=1)

type _Check = Callable[[Any, TypePlan, list[bytes], int], bool]
"""Takes a value, its plan, the marks of the keys so far, and the depth. Returns whether JSON keeps the value."""


def exact_marks(value: object, plan: TypePlan) -> list[bytes] | None:
    """What follows each key in the JSON of a value. None if the value has to be read back."""
    marks: list[bytes] = []
    return marks if _is_exact(value, plan, marks, 0) else None


def _is_exact(value: Any, plan: TypePlan, marks: list[bytes], depth: int) -> bool:
    kind = type(value)
    if kind in plan.safe_classes:
        return True
    if kind not in plan.exact_classes or depth >= _DEPTH_MAX:
        return False
    if kind is float:
        return isfinite(value)
    return _check_for(kind)(value, plan, marks, depth + 1)


# -- values with parts -------------------------------------------------------------------------------------------------


def _are_items_exact(items: Collection[Any], plan: TypePlan, marks: list[bytes], depth: int) -> bool:
    if not items:
        return True
    item_plan = plan.of_items
    safe_classes = item_plan.safe_classes
    if float in item_plan.exact_classes and set(map(type, items)) == {float}:  # such as an embedding
        return all(map(isfinite, items))
    for item in items:  # noqa: SIM110 - a generator doubles the cost of a short loop
        if type(item) not in safe_classes and not _is_exact(item, item_plan, marks, depth):
            return False
    return True


def _are_entries_exact(entries: dict[object, object], plan: TypePlan, marks: list[bytes], depth: int) -> bool:
    if str not in plan.of_keys.safe_classes:
        return False
    entry_plan = plan.of_entries
    safe_classes = entry_plan.safe_classes
    for key, part in entries.items():
        marks.append(NO_MARK)
        if type(key) is not str or not (type(part) in safe_classes or _is_exact(part, entry_plan, marks, depth)):
            return False
    return True


class _Record:
    """Checks the instances of a dataclass or a struct."""

    def __init__(self, kind: type) -> None:
        self._plans = field_plans(kind)
        self._names = list(self._plans)
        self._has_dict = "__dict__" in dir(kind) and not issubclass(kind, msgspec.Struct)

    def is_exact(self, value: object, _plan: TypePlan, marks: list[bytes], depth: int) -> bool:
        if self._has_dict and list(vars(value)) != self._names:  # msgspec writes what is in there
            return False
        for name, plan in self._plans.items():
            marks.append(NO_MARK)
            part = getattr(value, name, msgspec.UNSET)
            if not (type(part) in plan.safe_classes or _is_exact(part, plan, marks, depth)):
                return False
        return True


class _Model:
    """Checks the instances of a pydantic model, and marks their unset fields as unset/marking.py does."""

    def __init__(self, kind: Any) -> None:
        plans = field_plans(kind)
        self._names = list(plans)
        self._name_set = frozenset(plans)
        self._infos = kind.model_fields
        self._fields = [(name, plan, *_simple_default(self._infos[name], plan)) for name, plan in plans.items()]

    def is_exact(self, model: Any, _plan: TypePlan, marks: list[bytes], depth: int) -> bool:
        values = model.__dict__
        set_names = model.__pydantic_fields_set__
        if list(values) != self._names or not set_names <= self._name_set or model.__pydantic_extra__:
            return False

        for name, plan, default, empty_class in self._fields:
            part = values[name]
            if name in set_names:
                marks.append(NO_MARK)
            elif part is default or (type(part) is empty_class and not part):
                marks.append(_DEFAULT)
                continue
            elif not is_constant_default(self._infos[name], part):
                marks.append(_OWN)
            elif _is_default_exact(self._infos[name], part, plan, marks, depth):
                continue
            else:
                return False

            kind = type(part)
            if kind is float and float in plan.exact_classes and isfinite(part):  # which saves a call
                continue
            if kind not in plan.safe_classes and not _is_exact(part, plan, marks, depth):
                return False
        return True


def _simple_default(field: Any, plan: TypePlan) -> tuple[object, type | None]:
    """The defaults that need no further look: a valid one without parts, and the class of an empty collection."""
    empty_class = next((kind for kind in (list, dict) if is_constant_default(field, kind())), None)
    has_parts = isinstance(field.default, list | tuple | set | frozenset | dict) or plan_of(type(field.default))
    is_simple = not has_parts and exact_marks(field.default, plan) is not None
    return field.default if is_simple else object(), empty_class if empty_class in plan.exact_classes else None


def _is_default_exact(field: Any, value: object, plan: TypePlan, marks: list[bytes], depth: int) -> bool:
    inner_marks: list[bytes] = []
    is_exact = _is_exact(value, plan, inner_marks, depth) and is_intact(default_of(field), value)
    marks += [_DEFAULT, *[NO_MARK] * len(inner_marks)]  # a default has no marks inside
    return is_exact


# -- values without parts ----------------------------------------------------------------------------------------------


def _is_time_exact(moment: datetime | time, _plan: TypePlan, _marks: list[bytes], _depth: int) -> bool:
    if moment.tzinfo is None:
        return not moment.fold
    if moment.tzinfo is UTC:
        return True
    offset = moment.utcoffset()
    return offset is not None and not offset % _MINUTE and not has_zone_rules(moment)


def _is_int_exact(number: int, plan: TypePlan, _marks: list[bytes], _depth: int) -> bool:
    """Here the annotation is a `Literal` or `float`."""
    return number in (plan.choices or _EXACT_AS_FLOAT)


_CHECKS: dict[type, _Check] = {
    **dict.fromkeys((list, tuple, set, frozenset), _are_items_exact),
    dict: _are_entries_exact,
    datetime: _is_time_exact,
    time: _is_time_exact,
    int: _is_int_exact,
    str: lambda text, plan, _marks, _depth: text in plan.choices,
    Decimal: lambda number, _plan, _marks, _depth: number.is_finite(),
    timedelta: lambda duration, _plan, _marks, _depth: duration.days in _USUAL_DAYS,
}


def _new_check(kind: type) -> _Check:
    if issubclass(kind, Enum):
        return lambda member, _plan, _marks, _depth: kind.__members__.get(member.name) is member
    if (plan := plan_of(kind)) is None:
        return _CHECKS[kind]
    return (_Model if plan.is_model else _Record)(kind).is_exact


_check_for = PlanCache(_new_check).__getitem__
