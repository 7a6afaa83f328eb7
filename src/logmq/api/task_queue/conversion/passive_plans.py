"""Writes and reads the marks of passive models (passive_models.py) in one pass, by a plan for each class.

Both directions give pydantic the whole JSON as input. They report failure if that does not give exactly the right
value, and the trials of unset_fields.py then find out what does.
"""

from __future__ import annotations

from datetime import datetime
from enum import Enum
from functools import lru_cache
from itertools import repeat
from typing import Any

from logmq.api.arguments.json_values import contains, is_model
from logmq.api.arguments.plans import SCALARS, plan_of
from logmq.api.task_queue.conversion.changes import has_zone_rules, is_intact
from logmq.api.task_queue.conversion.fields import has_factory, is_constant_default
from logmq.api.task_queue.conversion.marked_json import SUFFIXES, Mark, decode_with_suffixes, mark_count

_SET = b'":'
_DEFAULT = bytes(Mark.DEFAULT.value)
_OWN = bytes(Mark.OWN.value)
_NO_CONSTANT = object()


def marked(sent: object, arrived: object, whole: bytes) -> bytes | None:
    """The JSON `whole` with the marks of `sent`; None unless `arrived`, which was decoded from it, is an exact copy."""
    marks: list[bytes] = []
    if not _collect_marks(sent, arrived, marks):
        return None
    if _DEFAULT not in marks and _OWN not in marks:
        return whole

    pieces = whole.split(_SET)
    if len(pieces) != len(marks) + 1:  # a string has what looks like the end of a key
        return None
    parts = pieces + marks
    parts[::2] = pieces
    parts[1::2] = marks
    return b"".join(parts)


def restore(value: object, stored: bytes) -> bool:
    """Unset the marked fields in a value that was decoded from all of `stored`. Returns whether that was enough."""
    return _unset_fields(value, decode_with_suffixes(stored)) == mark_count(stored)


def _collect_marks(sent: Any, arrived: Any, marks: list[bytes]) -> bool:
    """Append the ending of each key in a value's JSON, in their order. Returns whether the value has arrived intact."""
    kind: Any = type(sent)
    if kind is not type(arrived):
        return is_intact(sent, arrived)
    if kind in SCALARS:
        return bool(sent == arrived)
    if kind is datetime:
        return sent == arrived and not has_zone_rules(sent)
    if (plan := _model_plan(sent.__class__)) is not None:
        return plan.collect_marks(sent, arrived, marks)

    if kind is list or kind is tuple:
        return len(sent) == len(arrived) and (not sent or all(map(_collect_marks, sent, arrived, repeat(marks))))
    if kind is dict and is_intact(list(sent), list(arrived)):
        for key, part in sent.items():
            marks.append(_SET)
            if not _collect_marks(part, arrived[key], marks):
                return False
        return True
    return is_intact(sent, arrived)


def _unset_fields(value: Any, tree: Any) -> int:
    """Unset the fields that are marked in the result of `decode_with_suffixes`, and return their number."""
    kind: Any = type(value)
    if (plan := _model_plan(kind)) is not None:
        return plan.unset_fields(value, tree)
    if kind not in (list, tuple, dict) or len(value) != len(tree):
        return 0
    if kind is dict:
        return sum(map(_unset_fields, value.values(), tree.values()))
    return sum(map(_unset_fields, value, tree))


class _ModelPlan:
    """What to do with each field of one passive model."""

    def __init__(self, model: Any) -> None:
        plan = plan_of(model)
        assert plan is not None
        self._names = plan.names
        self._infos = {field.name: field.info for field in plan.fields}
        self._constants = {field.name: _simple_constant(field.info) for field in plan.fields}

        # These three map the keys that `decode_with_suffixes` makes to the names of fields.
        self._default_keys: dict[str, str] = {}
        self._own_keys: dict[str, str] = {}
        self._nested_keys: dict[str, str] = {}
        for name, alias, info in plan.fields:
            own_key = alias + SUFFIXES[Mark.OWN]
            if self._constants[name] is not _NO_CONSTANT:
                self._default_keys[alias + SUFFIXES[Mark.DEFAULT]] = name
            if not info.is_required():
                self._own_keys[own_key] = name
            if contains(info.annotation, is_model):
                self._nested_keys |= {alias: name, own_key: name}

    def collect_marks(self, sent: Any, arrived: Any, marks: list[bytes]) -> bool:
        fields = sent.__dict__
        copies = arrived.__dict__
        set_names = sent.__pydantic_fields_set__
        if tuple(fields) != self._names or not set_names <= arrived.__pydantic_fields_set__:
            return False  # as after `model_copy` with an unknown field
        if sent.__pydantic_extra__:
            return False

        for name, constant in self._constants.items():
            value = fields[name]
            if name in set_names:
                marks.append(_SET)
            elif value is constant or (type(value) is type(constant) and value == constant):
                marks.append(_DEFAULT)
                continue  # the reader makes its own
            else:
                marks.append(_DEFAULT if is_constant_default(self._infos[name], value) else _OWN)

            copy = copies[name]
            kind = type(value)
            if kind in SCALARS and kind is type(copy) and value == copy:  # which saves most fields a call
                continue
            if not _collect_marks(value, copy, marks):
                return False
        return True

    def unset_fields(self, model: Any, tree: dict[str, Any]) -> int:
        fields = model.__dict__
        set_names = model.__pydantic_fields_set__
        count_before = len(set_names)
        for key, name in self._default_keys.items():
            constant = self._constants[name]
            if key in tree and type(fields[name]) is type(constant) and fields[name] == constant:
                set_names.discard(name)
                if fields[name] is not constant and type(constant) in SCALARS and str(fields[name]) == str(constant):
                    fields[name] = constant  # a task may test for a sentinel with `is`
        for key, name in self._own_keys.items():
            if key in tree:
                set_names.discard(name)

        count = count_before - len(set_names)
        for key, name in self._nested_keys.items():
            if key in tree:
                count += _unset_fields(fields[name], tree[key])
        return count


@lru_cache(maxsize=1024)
def _model_plan(kind: Any) -> _ModelPlan | None:
    return _ModelPlan(kind) if is_model(kind) else None


def _simple_constant(field: Any) -> object:
    """A field's constant default, if it has no parts, so that any equal value of its class can stand for it."""
    if field.is_required() or has_factory(field):
        return _NO_CONSTANT
    default = field.default if field.default_factory is None else field.default_factory()
    is_scalar = type(default) in SCALARS or (isinstance(default, Enum) and type(default.value) in SCALARS)
    is_empty = type(default) in (list, dict, tuple, set, frozenset) and not default
    return default if (is_scalar and is_intact(default, default)) or is_empty else _NO_CONSTANT  # NaN is not
