"""Replaces the iterators within a value by lists, since the first look at an iterator would use it up.

pydantic keeps even a list as an iterator if its field is an `Iterable`. Nothing can read an iterator and leave it as it
was, so the list takes its place in the object that held it. That object can then be used, or enqueued, again.

Copies of a model share pydantic's iterator, and a model that is built from another's field wraps it. If the items come
from a list or a tuple, the innermost iterator is therefore set back to where it was. No public interface leads to that
iterator, so an experiment shows whether it can be found. If it cannot, a field without items is refused.
"""

import gc
import os
import sys
from collections import deque
from collections.abc import Iterable, Iterator, MutableMapping
from functools import cache, partial
from itertools import islice
from operator import length_hint
from threading import RLock
from typing import Any, NoReturn

import msgspec

from logmq.api.codec.annotated.changes import UsedUp, is_builtin, is_only_iterable
from logmq.api.codec.annotated.plans import ANYTHING, TypePlan, field_plans
from logmq.api.codec.annotated.schemas import pydantic
from logmq.api.codec.json_losses import fields_of
from logmq.api.codec.json_values import is_model
from logmq.api.codec.plans import SCALARS

_REWINDABLE: tuple[type, ...] = (type(iter([])), type(iter(())))
_WITH_ITEMS = (list, deque, MutableMapping)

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
        # Another thread may have replaced the iterator.
        current = holder[key] if isinstance(holder, _WITH_ITEMS) else getattr(holder, key)
        if not isinstance(current, Iterator):
            return current
        try:
            items = _read(current)
        except Exception as error:  # pydantic validates an item only now
            _put(holder, key, iter(partial(_fail, error), None))  # or a second attempt would send the remaining items
            raise
        _put(holder, key, items)
        return items


def listed(value: Any) -> Any:
    """The items of a value that has nothing more to it, or else the value. Raises: what an iterator raises."""
    if not _is_from_pydantic(value):
        return list(value) if is_only_iterable(value) and type(value) is not UsedUp else value
    with _lock:
        return _read(value)


def _read(iterator: Any) -> list[Any]:
    layers = _layers_of(iterator)
    source = layers[-1]
    if source is not iterator and type(source) in _REWINDABLE and (count := length_hint(source)):
        *_, position = source.__reduce__()
        try:
            return list(islice(iterator, count))  # an iterator that has reported its end cannot be set back
        finally:
            source.__setstate__(position)

    if (items := list(iterator)) or not _is_from_pydantic(iterator):
        return items
    if not _can_look_inside():
        problem = f"pydantic {pydantic().VERSION} does not show whether an Iterable without items has been used up"
        raise RuntimeError(f"{problem}; declare the field as a list")
    return UsedUp() if any(layer.index for layer in layers if _is_from_pydantic(layer)) else items


@cache
def _can_look_inside() -> bool:
    """Whether pydantic shows what its iterators wrap, and counts their items. It does not promise that."""
    source = iter([1])
    iterator = _wrapped(_wrapped(source))
    next(iterator)
    return _layers_of(iterator)[-1] is source and getattr(iterator, "index", None) == 1


def _layers_of(iterator: Any) -> list[Any]:
    """An iterator, and those that pydantic has wrapped in it. Only the garbage collector can name them."""
    if not _is_from_pydantic(iterator):
        return [iterator]
    inner = [one for one in gc.get_referents(iterator) if isinstance(one, Iterator)]
    return [iterator, *_layers_of(inner[0])] if inner else [iterator]


def _is_from_pydantic(value: object) -> bool:
    has_pydantic_2 = hasattr(sys.modules.get("pydantic"), "TypeAdapter")
    return has_pydantic_2 and type(value) is _iterator_class()


@cache
def _iterator_class() -> type:
    return type(_wrapped(iter([1])))


def _wrapped(items: Iterator[int]) -> Any:
    """What pydantic keeps in a field that is declared as an `Iterable`."""
    return pydantic().TypeAdapter(Iterable[int]).validate_python(items)


def _fail(error: Exception) -> NoReturn:
    raise error


def _put(holder: Any, key: Any, value: object) -> None:
    """Works on frozen objects too, runs no validator, and leaves the field of a model unset."""
    if isinstance(holder, _WITH_ITEMS):
        holder[key] = value
    elif is_model(type(holder)):
        fields = vars(holder) if key in vars(holder) else holder.model_extra
        fields[key] = value
    elif isinstance(holder, msgspec.Struct):
        msgspec.structs.force_setattr(holder, key, value)
    else:
        object.__setattr__(holder, key, value)
