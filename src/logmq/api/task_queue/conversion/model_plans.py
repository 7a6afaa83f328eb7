"""Writes and reads the marks of unset fields (marked_json.py), by one plan for each class of pydantic model."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from contextlib import suppress
from itertools import repeat
from types import NoneType
from typing import Any, get_args, get_origin

from logmq.api.arguments.json_losses import values_in
from logmq.api.arguments.json_values import is_model, json_encoder
from logmq.api.arguments.plans import SCALARS, ClassPlan, FieldPlan, PlanCache, plan_of
from logmq.api.arguments.unions import members_of
from logmq.api.task_queue.conversion.changes import is_intact
from logmq.api.task_queue.conversion.fields import by_name, is_constant_default, parts_of, without_root
from logmq.api.task_queue.conversion.marked_json import (
    BRANCHES,
    Mark,
    Unset,
    decode_exactly,
    mark_count,
    plain_json,
    tree_of,
    unset_in,
)

MarkedField = tuple[Unset, Any, str, FieldPlan]
"""A mark, the model that has the field, the field's key in the JSON, and the field."""

_DEFAULT = Mark.DEFAULT  # looking up a member of an enum is slow
_ARRAYS = (list, tuple, set, frozenset)
_SERIALIZER_ENTRIES = ("serialization", "serialization_exclude_if", "computed_fields")
_VALIDATOR_ENTRIES = ("function", "custom_init", "post_init", "validate_default", "default_factory_takes_data")

encode_by_alias = json_encoder(by_alias=True)


class _ModelPlan:
    """The fields of one class, and whether functions take part in converting them, according to its core schema."""

    def __init__(self, model: Any) -> None:
        plan = plan_of(model)
        assert plan is not None
        self.fields = [(field.name, field.alias, field.info.default, field) for field in plan.fields]
        self.names = plan.names
        self.shares_keys = _shares_keys(plan)

        nodes = _nodes_in(model.__pydantic_core_schema__)
        models = [node["cls"] for node in nodes if is_model(node.get("cls"))]
        is_regular = bool(models) and all(map(_is_regular, models))
        has_serializers = any(node.get(entry) for node in nodes for entry in _SERIALIZER_ENTRIES)
        has_validators = any(node.get(entry) for node in nodes for entry in _VALIDATOR_ENTRIES)
        choices = [choice for node in nodes for choice in _nodes_in(node.get("choices"))]
        has_unions = any(choice.get("type") in ("model", "definition-ref") for choice in choices)

        self.keys = tuple(plan.aliases.values()) if is_regular and not has_serializers else None
        """The keys of its JSON; None if its fields alone do not decide on them."""
        self.has_fixed_rules = is_regular and not has_validators
        """Whether a field that has accepted some JSON always will."""
        self.valid_defaults: dict[str, Any] = {}
        """The JSON of the constants that such fields have accepted, by key."""
        self.observes_input = not is_regular or has_validators or has_serializers or has_unions


def _nodes_in(schema: object) -> list[dict[str, Any]]:
    """The dicts of a core schema. The placeholder of one that is not built yet has none."""
    return [node for node in values_in(schema) if type(node) is dict] if isinstance(schema, dict | list) else []


def _is_regular(model: Any) -> bool:
    """Whether pydantic's own methods convert a model, and read each field from the key that they write it to."""
    from pydantic import BaseModel  # noqa: PLC0415 - it is optional

    if not model.__pydantic_complete__:
        return False
    overridden = {name for base in model.__mro__ if base not in BaseModel.__mro__ for name in vars(base)}
    if (plan := plan_of(model)) is None or overridden & {"model_dump_json", "model_validate_json", "__getattribute__"}:
        return False
    return not _shares_keys(plan) and all((info.validation_alias or name) == alias for name, alias, info in plan.fields)


def _shares_keys(plan: ClassPlan) -> bool:
    keys = [key for name, alias, _ in plan.fields for key in {name, alias}]
    return len(keys) != len(set(keys))


def _new_plan(kind: Any) -> _ModelPlan | None:
    return _ModelPlan(kind) if is_model(kind) and not kind.__pydantic_root_model__ else None


_model_plan = PlanCache(_new_plan).__getitem__


def observes_input(kind: Any) -> bool:
    """Whether a function or a union in an annotation could tell that pydantic got a default as input."""
    if is_model(kind):
        return (plan := _model_plan(kind)) is None or plan.observes_input
    members = [member for member in members_of(kind) if member is not NoneType]
    if members != [kind]:
        return len(members) != 1 or observes_input(members[0])
    if get_origin(kind) in (list, tuple, dict, Sequence, Mapping):
        return any(observes_input(part) for part in get_args(kind) if part is not ...)
    return kind not in SCALARS


# -- writing -----------------------------------------------------------------------------------------------------------


class _ReshapedError(Exception):
    """The JSON of a value may not have the value's shape, so only pydantic knows where its unset fields are."""


class Marking:
    """The `tree` of a value's JSON, with a mark on each unset field. It is None if the JSON needs no marks."""

    def __init__(self, value: object, whole: bytes, dump_only_set: Callable[[Any], bytes], copy: object = None) -> None:
        """A `copy` that was decoded from all of `whole` is compared with the value in the same pass."""
        self.is_copy_intact = copy is not None
        self.own_values: dict[Unset, object] = {}
        """The unset fields that do not have a constant default."""
        self.is_ambiguous = False
        """Whether such a field may share its key, and thus its mark, with another."""
        self._has_marks = False
        self._expects_same_shape = True
        tree = decode_exactly(whole)
        try:
            self._mark(value, tree, copy)
        except _ReshapedError:
            only_set = dump_only_set(value)
            self.own_values.clear()
            self.is_copy_intact = False
            self._has_marks = only_set != whole
            self._expects_same_shape = False
            if self._has_marks:
                tree = decode_exactly(whole)
                _mark_missing(tree, decode_exactly(only_set))
                self._mark(value, tree)
        self.tree = tree if self._has_marks else None

    def _mark(self, value: Any, tree: Any, copy: Any = None) -> None:
        kind: Any = type(value)
        if type(tree) is dict and (plan := _model_plan(kind)) is not None:
            self._mark_fields(plan, value, tree, copy)
        elif type(tree) not in BRANCHES or (kind in _ARRAYS and _is_flat_array(tree)):
            self._compare(value, copy)
        elif (pairs := _paired_items(value, tree)) is not None:
            if type(copy) is not kind or len(copy) != len(value):
                self.is_copy_intact = False
            elif kind is dict:
                self._compare(list(value), list(copy))
                copy = copy.values()
            for (part, branch), item in zip(pairs, copy if self.is_copy_intact else repeat(None), strict=False):
                self._mark(part, branch, item)
        elif self._expects_same_shape:
            raise _ReshapedError
        elif (content := without_root(value)) is not value:
            self._mark(content, tree)
        else:
            for part in parts_of(value, tree):
                self._mark(part.value, tree[part.key])

    def _compare(self, value: object, copy: object) -> None:
        self.is_copy_intact = self.is_copy_intact and is_intact(value, copy, allows_models=False)

    def _mark_fields(self, plan: _ModelPlan, model: Any, tree: dict[str, Any], copy: Any) -> None:
        if self._expects_same_shape and tuple(tree) != plan.keys:
            raise _ReshapedError

        set_names = model.__pydantic_fields_set__
        if type(copy) is not type(model) or not set_names <= copy.__pydantic_fields_set__:
            self.is_copy_intact = False
        values = model.__dict__
        copies = copy.__dict__ if self.is_copy_intact else values
        valid_defaults = plan.valid_defaults
        untried = {}
        for name, key, default, field in plan.fields:
            if key not in tree and (key := name) not in tree:
                continue
            branch = tree[key]
            value = values.get(name)
            kind = type(value)
            if name in set_names:
                other = copies.get(name)
                if not (kind in SCALARS and kind is type(other) and value == other):
                    self._mark(value, branch, other)
                continue

            self._has_marks = True
            unset = tree[key] = branch if type(branch) is Unset else Unset(_DEFAULT, branch)
            is_empty = kind is list and type(default) is list and not value and not default
            if not (is_empty or (value is default and kind in SCALARS)):  # which saves most fields the calls
                if not is_constant_default(field.info, value):
                    self.is_ambiguous |= plan.shares_keys
                    self._mark_own(field, value, tree, key, copies.get(name))
                    continue
                self._compare(value, copies.get(name))
            if key not in valid_defaults or valid_defaults[key] != unset.tree:
                untried[key] = unset

        if model.__pydantic_extra__:
            for part, branch in _paired_extras(plan, model, tree):
                self._mark(part, branch)
        if untried:
            _mark_invalid(plan, model, tree, untried)

    def _mark_own(self, field: FieldPlan, value: object, tree: dict[str, Any], key: str, copy: object) -> None:
        unset = tree[key]
        unset.mark = Mark.OWN
        self.own_values[unset] = value
        alias = field.info.validation_alias
        if key != field.name and key not in (alias, *getattr(alias, "choices", ())):
            tree[field.name] = tree.pop(key)  # the model would not read it under that key
        self._mark(value, unset.tree, copy)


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


def _mark_invalid(plan: _ModelPlan, model: Any, tree: dict[str, Any], constants: dict[str, Unset]) -> None:
    refused = invalid_keys(model, tree)
    for key, unset in constants.items():
        if key in refused:
            unset.mark = Mark.INVALID
        elif plan.has_fixed_rules:
            plan.valid_defaults[key] = unset.tree


def invalid_keys(model: Any, tree: dict[str, Any]) -> set[str]:
    """The keys that a model refuses in its own JSON. Objects do not count, as they may have valid fields to keep."""
    from pydantic import ValidationError  # noqa: PLC0415 - it is optional

    with suppress(Exception):  # the user's validators may raise anything
        try:
            model.__pydantic_validator__.validate_json(plain_json(tree), **by_name())
        except ValidationError as error:
            refused = {step for problem in error.errors() for step in problem["loc"][:1]}
            return {key for key, part in tree.items() if key in refused and not _has_object(part)}
    return set()


def _has_object(tree: Any) -> bool:
    if isinstance(tree, Unset):
        return _has_object(tree.tree)
    return any(map(_has_object, tree)) if isinstance(tree, list) else isinstance(tree, dict)


# -- reading -----------------------------------------------------------------------------------------------------------


def restore_unset(value: object, stored: bytes) -> bool:
    """Unset the marked fields of a value that was decoded from all of `stored`. False if a default is not the same."""
    fields = marked_fields(value, tree_of(stored))
    for unset, model, _, (name, _, info) in fields:
        part = model.__dict__[name]
        if unset.mark is not _DEFAULT:
            if unset.mark is not Mark.OWN:
                return False
        elif part is not info.default:
            if not _is_plain_default(info, part):
                return False
            if type(part) not in (list, dict, set) and str(part) == str(info.default):
                model.__dict__[name] = info.default  # a task may test for a sentinel with `is`
        model.__pydantic_fields_set__.discard(name)
    return len(fields) == mark_count(stored)


def _is_plain_default(info: Any, value: object) -> bool:
    """Whether a value without parts can stand for a field's constant default."""
    if type(value) in SCALARS:
        return type(value) is type(info.default) and value == info.default
    return type(value) in (dict, *_ARRAYS) and not value and is_constant_default(info, value)


def marked_fields(value: object, tree: Any) -> list[MarkedField]:
    """The marked fields of a tree, in the models that were decoded from it."""
    found: list[MarkedField] = []
    _find_marked(value, tree, found)
    return found


def _find_marked(value: Any, tree: Any, found: list[MarkedField]) -> None:
    kind: Any = type(value)
    if type(tree) is dict and (plan := _model_plan(kind)) is not None:
        for name, key, _, field in plan.fields:
            branch = tree[key] if key in tree else tree.get(key := name)
            if type(branch) is Unset:
                found.append((branch, value, key, field))
                branch = branch.tree
            if branch and type(branch) in BRANCHES:
                _find_marked(getattr(value, name, None), branch, found)
        pairs: Any = _paired_extras(plan, value, tree) if value.__pydantic_extra__ else ()
    elif (pairs := _paired_items(value, tree)) is None:
        pairs = _paired_decoded_parts(value, tree)

    for part, branch in pairs:
        if type(branch) in BRANCHES:
            _find_marked(part, branch.tree if type(branch) is Unset else branch, found)


# -- pairing the parts of a value with the branches of its tree --------------------------------------------------------


def _paired_items(value: Any, tree: Any) -> zip[tuple[Any, Any]] | None:
    """The pairs of a plain list, tuple or dict; None for any other value."""
    if type(value) in (list, tuple) and type(tree) is list and len(value) == len(tree):
        return zip(value, tree)  # noqa: B905 - the keyword doubles the cost of a short loop
    if type(value) is type(tree) is dict and len(value) == len(tree):
        return zip(value.values(), tree.values(), strict=True)
    return None


def _paired_extras(plan: _ModelPlan, model: Any, tree: dict[str, Any]) -> list[tuple[Any, Any]]:
    names = [name for name in model.model_extra if name in tree and name not in plan.names]
    return [(getattr(model, name, None), tree[name]) for name in names]


def _paired_decoded_parts(value: Any, tree: Any) -> list[tuple[Any, Any]]:
    if (content := without_root(value)) is not value:
        return [(content, tree)]
    if isinstance(value, Set) and type(tree) is list and any(unset_in(tree)):  # decoding has changed its order
        by_json = {encode_by_alias(item): item for item in value if is_model(type(item))}
        return [(by_json.get(plain_json(branch)), branch) for branch in tree]
    return [(part.value, tree[part.key]) for part in parts_of(value, tree)]
