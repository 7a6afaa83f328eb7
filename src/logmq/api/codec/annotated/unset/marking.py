"""Marks the unset fields in the JSON of any value, whatever its models do when they write or read it."""

from collections.abc import Callable
from typing import Any

from logmq.api.codec.annotated.changes import is_exact_copy
from logmq.api.codec.annotated.fields import is_constant_default, parts_of, reads_key, without_root
from logmq.api.codec.annotated.schemas import ModelPlan, model_plan
from logmq.api.codec.annotated.unset.marked_fields import (
    invalid_keys,
    marked_fields,
    paired_extras,
    paired_items,
    refused_keys,
)
from logmq.api.codec.annotated.unset.marked_json import (
    BRANCHES,
    Mark,
    Unset,
    decode_exactly,
    marked_json,
    unset_in,
)
from logmq.api.codec.plans import SCALARS, FieldPlan

_DEFAULT = Mark.DEFAULT  # looking up a member of an enum is slow
_ARRAYS = (list, tuple, set, frozenset)


class _ReshapedError(Exception):
    """The JSON of a value may not have the value's shape, so only pydantic knows where its unset fields are."""


class Marking:
    """The `tree` of a value's JSON, with a mark on each unset field. It is None if the JSON needs no marks."""

    def __init__(self, value: object, whole: bytes, dump_only_set: Callable[[Any], bytes]) -> None:
        self.own_values: dict[Unset, object] = {}
        """The unset fields that do not have a constant default."""
        self.is_ambiguous = False
        """Whether such a field may share its key, and thus its mark, with another."""
        self._has_marks = False
        self._expects_same_shape = True
        tree = decode_exactly(whole)
        try:
            self._mark(value, tree)
        except _ReshapedError:
            only_set = dump_only_set(value)
            self.own_values.clear()
            self._has_marks = only_set != whole
            self._expects_same_shape = False
            if self._has_marks:
                tree = decode_exactly(whole)
                _mark_missing(tree, decode_exactly(only_set))
                self._mark(value, tree)
        self.tree = tree if self._has_marks else None

    def _mark(self, value: Any, tree: Any) -> None:
        kind: Any = type(value)
        if type(tree) not in BRANCHES or (kind in _ARRAYS and _is_flat_array(tree)):
            return
        if type(tree) is dict and (plan := model_plan(kind)) is not None:
            self._mark_fields(plan, value, tree)
        elif (pairs := paired_items(value, tree)) is not None:
            for part, branch in pairs:
                self._mark(part, branch)
        elif self._expects_same_shape:
            raise _ReshapedError
        elif (content := without_root(value)) is not value:
            self._mark(content, tree)
        else:
            for part in parts_of(value, tree):
                self._mark(part.value, tree[part.key])

    def _mark_fields(self, plan: ModelPlan, model: Any, tree: dict[str, Any]) -> None:
        if self._expects_same_shape and tuple(tree) != plan.keys:
            raise _ReshapedError

        set_names = model.__pydantic_fields_set__
        untried = {}
        for name, key, default, field in plan.fields:
            if key not in tree and (key := name) not in tree:
                continue
            branch = tree[key]
            value = model.__dict__.get(name)
            if name in set_names:
                if type(branch) in BRANCHES:
                    self._mark(value, branch)
                continue

            self._has_marks = True
            unset = tree[key] = branch if type(branch) is Unset else Unset(_DEFAULT, branch)
            is_simple_default = value is default and type(value) in SCALARS  # which saves most fields the call
            if not (is_simple_default or is_constant_default(field.info, value)):
                self.is_ambiguous |= plan.shares_keys
                self._mark_own(field, value, tree, key)
            elif key not in plan.valid_defaults or plan.valid_defaults[key] != unset.tree:
                untried[key] = unset

        if model.__pydantic_extra__:
            for part, branch in paired_extras(model, tree):
                self._mark(part, branch)
        if untried:
            _mark_invalid(plan, model, tree, untried)

    def _mark_own(self, field: FieldPlan, value: object, tree: dict[str, Any], key: str) -> None:
        unset = tree[key]
        unset.mark = Mark.OWN
        self.own_values[unset] = value
        if not reads_key(field.name, field.info.validation_alias, key):
            tree[field.name] = tree.pop(key)
        self._mark(value, unset.tree)


def _is_flat_array(tree: Any) -> bool:
    return type(tree) is list and BRANCHES.isdisjoint(map(type, tree))


def _mark_missing(whole: Any, only_set: Any) -> None:
    """Mark the keys of a tree that the tree without unset fields lacks."""
    if type(whole) is type(only_set) is list and len(whole) == len(only_set):
        for pair in zip(whole, only_set, strict=True):
            _mark_missing(*pair)
    elif type(whole) is type(only_set) is dict:
        for key, part in whole.items():
            if key not in only_set:
                whole[key] = Unset(_DEFAULT, part)
            elif type(part) in BRANCHES:
                _mark_missing(part, only_set[key])


def _mark_invalid(plan: ModelPlan, model: Any, tree: dict[str, Any], constants: dict[str, Unset]) -> None:
    refused = invalid_keys(model, tree)
    for key, unset in constants.items():
        if key in refused:
            unset.mark = Mark.INVALID
        elif plan.has_fixed_rules:
            plan.valid_defaults[key] = unset.tree


# -- fields that cannot be input ---------------------------------------------------------------------------------------


def with_inexact_marks(marking: Marking, decode: Callable[[bytes], Any]) -> bytes:
    """The JSON of a value that has not come back intact. Trials show which of its unset fields cannot be input."""
    tree = marking.tree
    own_values = dict(marking.own_values)
    stored = marked_json(tree)
    while own_values and (inexact := _inexact(tree, own_values, stored, decode)):
        for unset in inexact:
            unset.mark = Mark.INEXACT
            del own_values[unset]
        stored = marked_json(tree)
    return stored


def as_inexact(stored: bytes) -> bytes:
    """Turn the marks of unset fields into inexact ones, so that decoding runs the factories of those fields."""
    return stored.replace(bytes(Mark.OWN.value), bytes(Mark.INEXACT.value))


def _inexact(tree: Any, own_values: dict[Unset, object], stored: bytes, decode: Callable[[bytes], Any]) -> list[Unset]:
    """The given fields that validation refuses or changes. The innermost are blamed first."""
    try:
        arrived = decode(stored)
    except Exception as error:  # the user's validators may raise anything
        keys = refused_keys(error)
        found = {unset for key, unset in unset_in(tree) if unset in own_values and key in keys}
    else:
        copies = [(unset, getattr(model, field.name, None)) for unset, model, _, field in marked_fields(arrived, tree)]
        found = {unset for unset, copy in copies if unset in own_values and not is_exact_copy(own_values[unset], copy)}
    return [unset for unset in found if not any(inner in found for _, inner in unset_in(unset))]
