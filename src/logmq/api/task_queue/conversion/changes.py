"""Finds what a task would get differently than in a direct call, although its JSON is valid.

There are two causes: JSON has changed the type of a value, or the worker's version of a class lacks a field.
"""

from __future__ import annotations

import marshal
from collections import deque
from collections.abc import Iterable, Mapping, Set
from datetime import datetime
from enum import Enum
from typing import Any, NamedTuple

from logmq.api.arguments.json_losses import fields_of, is_equal
from logmq.api.arguments.plans import SCALARS, plan_of
from logmq.api.task_queue.conversion.annotations import open_fields
from logmq.values.arguments import native

_SEQUENCES = (list, tuple, deque)
_COLLECTIONS = (*_SEQUENCES, Set)


class Change(NamedTuple):
    """A part of a value, whose `path` is written as in `[0].id`, and what happens to it."""

    path: str
    what: str
    is_hidden: bool = False
    """Whether it is in what a model keeps beside its fields: which of them were set, or a private attribute."""


def find_change(sent: Any, arrived: Any, *, is_declared: bool) -> Change | None:
    """The first part of `sent` that `arrived` has in another form.

    If the type `is_declared` in full, the task has asked for that form, so a subclass of `str` may become a `str`, and
    a tuple a list.
    """
    if (is_builtin(sent) and is_equal(sent, arrived)) or is_intact(sent, arrived):
        return None

    sent = native(sent)
    if type(sent) is not type(arrived) and not _is_harmless(sent, arrived, is_declared=is_declared):
        return Change("", f"changes from {type(sent).__name__} to {type(arrived).__name__}")
    if isinstance(sent, datetime) and has_zone_rules(sent):
        return Change("", "keeps only the current offset of its time zone")
    if getattr(sent, "model_fields_set", None) != getattr(arrived, "model_fields_set", None):
        return Change("", "does not keep which of its fields were set", is_hidden=True)

    parts = _paired_parts(sent, arrived)
    if parts is None:
        return None if _is_same_scalar(sent, arrived) else Change("", "does not keep its value")

    owner: type = type(sent)
    open_names = frozenset() if isinstance(sent, (Mapping, *_COLLECTIONS)) else open_fields(owner)
    for step, before, after in parts:
        is_part_declared = is_declared and step.removeprefix(".") not in open_names
        if (change := find_change(before, after, is_declared=is_part_declared)) is not None:
            return change._replace(path=step + change.path, is_hidden=change.is_hidden or step.startswith("._"))
    return None


def is_intact(sent: object, arrived: object, *, allows_models: bool = True) -> bool:
    """Whether a value has certainly arrived without any loss or change. False for parts of unknown classes."""
    try:
        return _are_intact((sent,), (arrived,), allows_models)
    except AttributeError:  # an object lacks one of its fields
        return False


def _are_intact(sent: Iterable[Any], arrived: Iterable[Any], allows_models: bool) -> bool:
    """Compare two equally long rows of values. This loop sees every part of every argument, so it avoids calls."""
    for before, after in zip(sent, arrived):  # noqa: B905 - the keyword doubles the cost of a short loop
        kind = type(before)
        if kind is not type(after):
            is_same = kind is int and type(after) is float and before == after
        elif kind in SCALARS:
            is_same = before == after
        elif kind is list or kind is tuple:
            is_same = len(before) == len(after) and (not before or _are_intact(before, after, allows_models))
        elif kind is datetime:
            is_same = before == after and not has_zone_rules(before)
        elif kind is dict:
            entries = [*before, *before.values()], [*after, *after.values()]
            is_same = len(before) == len(after) and _are_intact(*entries, allows_models)
        elif (plan := plan_of(kind)) is None:
            is_same = (kind in (set, frozenset) or isinstance(before, Enum)) and before == after
        elif plan.is_model and not (allows_models and _has_same_state(before, after)):
            is_same = False
        else:
            is_same = _are_intact(plan.values_of(before), plan.values_of(after), allows_models)
        if not is_same:
            return False
    return True


def _has_same_state(sent: Any, arrived: Any) -> bool:
    """Whether two models certainly agree in what they keep beside their declared fields."""
    if sent.__pydantic_extra__ or sent.__pydantic_private__:
        before, after = [(model.__pydantic_extra__, model.__pydantic_private__) for model in (sent, arrived)]
        if not _are_intact(before, after, allows_models=True):
            return False
    return bool(sent.__pydantic_fields_set__ == arrived.__pydantic_fields_set__)


def is_exact_copy(sent: Any, arrived: Any) -> bool:
    """Whether two values are equal, and have the same types in all their parts. Private attributes do not count."""
    if type(sent) is not type(arrived):
        return _is_harmless(sent, arrived, is_declared=False) and is_equal(sent, arrived)
    if type(sent) in SCALARS:
        return bool(sent == arrived)
    if isinstance(sent, deque) and sent.maxlen != arrived.maxlen:
        return False
    if (fields := fields_of(sent)) is not None:
        return is_exact_copy(fields, fields_of(arrived))
    if (parts := _paired_parts(sent, arrived)) is None:
        return is_equal(sent, arrived)
    return len(sent) == len(arrived) and all(is_exact_copy(before, after) for _, before, after in parts)


def find_dropped_field(stored: Any, kept: list[Any]) -> str | None:
    """The path of the first field in the plain JSON `stored` that is in none of the JSON values `kept`."""
    parts: list[tuple[str, Any, list[Any]]] = []
    if isinstance(stored, dict) and (objects := [one for one in kept if isinstance(one, dict)]):
        parts = [(f".{name}", part, [one[name] for one in objects if name in one]) for name, part in stored.items()]
    elif isinstance(stored, list) and (lists := [one for one in kept if _is_list_like(one, stored)]):
        parts = [(f"[{index}]", part, [one[index] for one in lists]) for index, part in enumerate(stored)]

    for step, part, kept_parts in parts:
        if not kept_parts:
            return step
        if (path := find_dropped_field(part, kept_parts)) is not None:
            return step + path
    return None


def _is_list_like(value: object, other: list[Any]) -> bool:
    return isinstance(value, list) and len(value) == len(other)


def is_builtin(value: Any) -> bool:
    """Whether a value consists of built-in types, without subclasses. `marshal` checks that many times faster."""
    try:
        marshal.dumps(value)
    except ValueError:
        return False
    return True


def _is_harmless(sent: object, arrived: object, *, is_declared: bool) -> bool:
    """Whether a task cannot mind that a value has arrived with another type."""
    if type(sent) is int and type(arrived) is float:
        return True
    if not is_declared or fields_of(sent) is not None:
        return False
    are_collections = isinstance(sent, _COLLECTIONS) and isinstance(arrived, _COLLECTIONS)
    return are_collections or isinstance(sent, type(arrived))


def has_zone_rules(time: datetime) -> bool:
    """Whether a time's zone has several offsets, such as for daylight saving time."""
    return time.tzinfo is not None and time.tzinfo.utcoffset(None) is None


def _paired_parts(sent: Any, arrived: Any) -> Iterable[tuple[str, Any, Any]] | None:
    """For each part its step in a path, what was sent and what has arrived; None if it has to be compared whole."""
    if (fields := fields_of(sent)) is not None:
        fields.update(getattr(sent, "__pydantic_private__", None) or {})
        return ((f".{name}", part, getattr(arrived, name, None)) for name, part in fields.items())
    if isinstance(sent, Mapping):
        return _paired_entries(sent, arrived)
    if isinstance(sent, _COLLECTIONS) and isinstance(arrived, _SEQUENCES):
        return ((f"[{index}]", *pair) for index, pair in enumerate(zip(sent, arrived, strict=False)))
    return None


def _paired_entries(sent: Mapping[Any, Any], arrived: Mapping[Any, Any]) -> Iterable[tuple[str, Any, Any]]:
    """A key that has changed its type has kept its place."""
    for (key, part), key_in_place in zip(sent.items(), arrived, strict=False):
        arrived_key = key if key in arrived else key_in_place
        if key not in arrived or key == key_in_place:
            yield ".keys()", key, key_in_place
        yield f"[{native(key)!r}]", part, arrived[arrived_key]


def _is_same_scalar(sent: Any, arrived: Any) -> bool:
    if isinstance(arrived, Set):
        sent = set(sent)
    has_no_equality = type(sent).__eq__ is vars(object)["__eq__"]
    is_nan = not is_equal(sent, sent)
    return has_no_equality or is_nan or is_equal(sent, arrived)
