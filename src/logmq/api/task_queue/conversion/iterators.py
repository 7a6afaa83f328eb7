"""Replaces the iterators within a value by lists, since the first look at an iterator would use it up.

pydantic keeps even a list as an iterator if its field is an `Iterable`. Nothing can read an iterator and leave it as it
was, so the list takes its place in the object that held it. That object can then be used, or enqueued, again.

Copies of a model share pydantic's iterator, and a model that is built from another's field wraps it. If the items come
from a list or a tuple, the innermost iterator is therefore set back to where it was.
"""

from __future__ import annotations

import gc
import os
from collections import deque
from collections.abc import Iterable, Iterator, MutableMapping
from itertools import islice
from operator import length_hint
from threading import RLock
from typing import Any

import msgspec

from logmq.api.arguments.json_losses import fields_of
from logmq.api.arguments.json_values import is_model
from logmq.api.arguments.plans import SCALARS
from logmq.api.task_queue.conversion.changes import UsedUp, is_builtin
from logmq.api.task_queue.conversion.plans import ANYTHING, TypePlan, field_plans

_REWINDABLE: tuple[type, ...] = (type(iter([])), type(iter(())))

_lock = RLock()
"""Held while an iterator is read. All share this lock, since a busy wrapper does not tell what it wraps."""


def _renew_lock() -> None:
    global _lock  # noqa: PLW0603 - the thread that holds it may be missing in a child
    _lock = RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_renew_lock)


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
    if isinstance(value, Iterator) and (plan.takes_iterable or _is_from_pydantic(value)):
        value = _drain(holder, key)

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


def _drain(holder: Any, key: Any) -> Any:
    with _lock:
        current = _get(holder, key)  # another thread may have replaced the iterator
        if not isinstance(current, Iterator):
            return current
        try:
            items = _read(current)
        except Exception as error:  # pydantic validates an item only now
            _put(holder, key, _Failure(error))  # or a second attempt would send the remaining items
            raise
        _put(holder, key, items)
        return items


def items_of(iterable: Iterable[Any]) -> list[Any]:
    """The items of any iterable. Raises: what an iterator raises."""
    if not _is_from_pydantic(iterable):
        return iterable if type(iterable) is UsedUp else list(iterable)
    with _lock:
        return _read(iterable)


def _read(iterator: Any) -> list[Any]:
    layers = _layers_of(iterator)
    source = layers[-1]
    if source is not iterator and type(source) in _REWINDABLE and (count := length_hint(source)):
        *_, position = source.__reduce__()
        try:
            return list(islice(iterator, count))  # an iterator that has reported its end cannot be set back
        finally:
            source.__setstate__(position)

    items = list(iterator)
    was_used = any(layer.index for layer in layers if _is_from_pydantic(layer))
    return UsedUp() if was_used and not items else items


def _layers_of(iterator: Any) -> list[Any]:
    """An iterator, and those that pydantic has wrapped in it. Only the garbage collector can name them."""
    if not _is_from_pydantic(iterator):
        return [iterator]
    inner = [one for one in gc.get_referents(iterator) if isinstance(one, Iterator)]
    return [iterator, *_layers_of(inner[0])] if inner else [iterator]


def _is_from_pydantic(value: object) -> bool:
    return type(value).__name__ == "ValidatorIterator"


class _Failure(Iterator[Any]):
    """An iterator that raises a given error in place of each item."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    def __next__(self) -> Any:
        raise self._error


def _get(holder: Any, key: Any) -> Any:
    return holder[key] if isinstance(holder, list | deque | MutableMapping) else getattr(holder, key)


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
