"""Finds the marked fields of some JSON in the models that were made of it, and those that the models refuse."""

from collections.abc import Set
from contextlib import suppress
from typing import Any

from logmq.api.codec.annotated.fields import parts_of, without_root
from logmq.api.codec.annotated.schemas import model_plan, pydantic, validation_error_in
from logmq.api.codec.annotated.unset.marked_json import BRANCHES, Unset, plain_json, unset_in
from logmq.api.codec.json_losses import values_in
from logmq.api.codec.json_values import is_model, json_encoder
from logmq.api.codec.plans import FieldPlan

type MarkedField = tuple[Unset, Any, str, FieldPlan]
"""A mark, the model that has the field, the field's key in the JSON, and the field."""

encode_by_alias = json_encoder(by_alias=True)


def marked_fields(value: object, tree: Any) -> list[MarkedField]:
    """The marked fields of a tree, in the models that were decoded from it."""
    found: list[MarkedField] = []
    _find_marked(value, tree, found)
    return found


def _find_marked(value: Any, tree: Any, found: list[MarkedField]) -> None:
    kind: Any = type(value)
    if type(tree) is dict and (plan := model_plan(kind)) is not None:
        for name, key, _, field in plan.fields:
            branch = tree[key] if key in tree else tree.get(key := name)
            if type(branch) is Unset:
                found.append((branch, value, key, field))
                branch = branch.tree
            if branch and type(branch) in BRANCHES:
                _find_marked(getattr(value, name, None), branch, found)
        pairs: Any = paired_extras(value, tree) if value.__pydantic_extra__ else ()
    elif (pairs := paired_items(value, tree)) is None:
        pairs = _paired_decoded_parts(value, tree)

    for part, branch in pairs:
        if type(branch) in BRANCHES:
            _find_marked(part, branch.tree if type(branch) is Unset else branch, found)


# -- pairing the parts of a value with the branches of its tree --------------------------------------------------------


def paired_items(value: Any, tree: Any) -> zip[tuple[Any, Any]] | None:
    """The pairs of a plain list, tuple or dict; None for any other value."""
    if type(value) in (list, tuple) and type(tree) is list and len(value) == len(tree):
        return zip(value, tree)  # noqa: B905 - the keyword doubles the cost of a short loop
    if type(value) is type(tree) is dict and len(value) == len(tree):
        return zip(value.values(), tree.values(), strict=True)
    return None


def paired_extras(model: Any, tree: dict[str, Any]) -> list[tuple[Any, Any]]:
    """The pairs of the fields that a model has beyond the declared ones."""
    return [(part.value, tree[part.key]) for part in parts_of(model, tree) if part.model is None]


def _paired_decoded_parts(value: Any, tree: Any) -> list[tuple[Any, Any]]:
    if (content := without_root(value)) is not value:
        return [(content, tree)]
    if isinstance(value, Set) and type(tree) is list and any(unset_in(tree)):  # decoding has changed its order
        by_json = {encode_by_alias(item): item for item in value if is_model(type(item))}
        return [(by_json.get(plain_json(branch)), branch) for branch in tree]
    return [(part.value, tree[part.key]) for part in parts_of(value, tree)]


# -- refusals ----------------------------------------------------------------------------------------------------------


def invalid_keys(model: Any, tree: dict[str, Any]) -> set[str]:
    """The keys that a model refuses in its own JSON. Objects do not count, as they may have valid fields to keep."""
    with suppress(Exception):  # the user's validators may raise anything
        try:
            model.__pydantic_validator__.validate_json(plain_json(tree), by_name=True)
        except pydantic().ValidationError as error:
            refused = {step for problem in error.errors() for step in problem["loc"][:1]}
            return {key for key, part in tree.items() if key in refused and dict not in map(type, values_in(part))}
    return set()


def refused_keys(error: BaseException) -> set[object]:
    """The steps of the paths in pydantic's error, which msgspec may have wrapped."""
    cause = validation_error_in(error)
    return set() if cause is None else {step for problem in cause.errors() for step in problem["loc"]}
