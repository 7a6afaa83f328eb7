"""Replaces the iterators within a value by lists, since the first look at an iterator would use it up.

pydantic keeps even a list as an iterator if its field is an `Iterable`. Nothing can read an iterator and leave it as it
was, so the list takes its place in the object that held it. That object can then be used, or enqueued, again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, MutableMapping
from itertools import chain
from typing import Any

import msgspec

from logmq.api.arguments.json_losses import fields_of
from logmq.api.arguments.json_values import is_model
from logmq.api.arguments.plans import SCALARS
from logmq.api.task_queue.conversion.changes import is_builtin
from logmq.api.task_queue.conversion.plans import ANYTHING, TypePlan, field_plans


def replace_iterators(value: Any, plan: TypePlan) -> Any:
    """The value with a list for each iterator that is declared as an `Iterable`. Raises: what an iterator raises."""
    if is_builtin(value):
        return value
    holder = [value]
    _replace_in(holder, 0, value, plan)
    return holder[0]


def _replace_in(holder: Any, key: Any, value: Any, plan: TypePlan) -> None:
    """`holder` has the value as an item, an entry or a field."""
    if type(value) in SCALARS:
        return
    if isinstance(value, Iterator) and (plan.takes_iterable or type(value).__name__ == "ValidatorIterator"):
        value = _drain(holder, key, value)

    if isinstance(value, tuple):
        items = list(value)
        _replace_in_parts(items, plan)
        if any(new is not old for new, old in zip(items, value, strict=True)):
            _put(holder, key, getattr(value, "_make", tuple)(items))
    else:
        _replace_in_parts(value, plan)


def _replace_in_parts(value: Any, plan: TypePlan) -> None:
    if isinstance(value, list | deque):
        for index, item in enumerate(list(value)):
            _replace_in(value, index, item, plan.of_item(index))
    elif isinstance(value, MutableMapping):
        for key, part in list(value.items()):
            _replace_in(value, key, part, plan.of_entry(key))
    elif (fields := fields_of(value)) is not None:
        plans = field_plans(type(value))
        for name, part in fields.items():
            _replace_in(value, name, part, plans.get(name, ANYTHING))


def _drain(holder: Any, key: Any, iterator: Iterator[Any]) -> list[Any]:
    items: list[Any] = []
    try:
        items.extend(iterator)
    except Exception as error:  # pydantic validates an item only now
        _put(holder, key, chain(items, _Failure(error)))  # or a second attempt would send the remaining items
        raise
    _put(holder, key, items)
    return items


class _Failure(Iterator[Any]):
    """Raises an error in place of each item."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    def __next__(self) -> Any:
        raise self._error


def _put(holder: Any, key: Any, value: object) -> None:
    """Works on frozen objects too, runs no validator, and leaves the field of a model unset."""
    if isinstance(holder, list | deque | MutableMapping):
        holder[key] = value
    elif is_model(type(holder)):
        fields = vars(holder) if key in vars(holder) else holder.model_extra
        fields[key] = value
    elif isinstance(holder, msgspec.Struct):
        msgspec.structs.force_setattr(holder, key, value)
    else:
        object.__setattr__(holder, key, value)
