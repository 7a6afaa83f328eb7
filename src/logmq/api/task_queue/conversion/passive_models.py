"""Decides whether the pydantic models of an annotation are passive: nothing in them acts on which fields were set.

A model's validator, a serializer or a union of models may do that, so only a trial shows what becomes of a value.
The validator of a single field cannot. Whatever is not known to be passive counts as active.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields
from datetime import datetime
from enum import Enum
from inspect import isfunction, ismethod
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from logmq.api.arguments.json_losses import values_in
from logmq.api.arguments.json_values import contains, is_model
from logmq.api.arguments.plans import SCALARS, FieldPlan, plan_of
from logmq.api.task_queue.conversion.annotations import annotations_in, is_declared_in_full, signature_of

_PASSIVE_SETTINGS = frozenset({
    "alias_generator", "extra", "from_attributes", "frozen", "json_schema_extra", "populate_by_name",
    "serialize_by_alias", "str_strip_whitespace", "strict", "title", "validate_assignment", "validate_by_alias",
    "validate_by_name",
})  # fmt: skip
_HOOKS = frozenset({
    "__eq__", "__get_pydantic_core_schema__", "__getattribute__", "__init__", "model_dump_json", "model_post_init",
    "model_validate_json",
})  # fmt: skip


def has_only_passive_models(kind: Any) -> bool:
    """Whether an annotation has pydantic models, and all of them are passive."""
    return contains(kind, is_model) and _is_passive(kind, set())


def has_validators(kind: Any) -> bool:
    """Whether reading a value of a passive annotation may call a validator of the application."""
    return any(map(_has_own_validator, annotations_in(kind)))


def _has_own_validator(part: Any) -> bool:
    from pydantic import AfterValidator, BeforeValidator  # noqa: PLC0415 - it is optional

    if not is_model(part):
        return type(part) in (AfterValidator, BeforeValidator)
    metadata = [one for info in part.model_fields.values() for one in info.metadata]
    return bool(part.__pydantic_decorators__.field_validators) or any(map(_has_own_validator, metadata))


def _is_passive(kind: Any, seen: set[type]) -> bool:
    if is_model(kind):
        return kind in seen or _is_passive_model(kind, seen)

    origin = get_origin(kind) or kind
    parts = [part for part in get_args(kind) if part not in (NoneType, ...)]
    if origin is Annotated:
        inner, *metadata = get_args(kind)
        return _is_passive(inner, seen) and all(_is_constraint(one, inner) for one in metadata)

    is_optional = origin in (Union, UnionType) and len(parts) == 1
    if is_optional or origin in (list, tuple, dict, Sequence, Mapping):
        return all(_is_passive(part, seen) for part in parts)
    if origin in (Union, UnionType, set, frozenset):
        return not contains(kind, is_model) and all(_is_passive(part, seen) for part in parts)
    return origin in (Any, Literal, datetime, *SCALARS) or (isinstance(kind, type) and issubclass(kind, Enum))


def _is_passive_model(model: Any, seen: set[type]) -> bool:
    from pydantic import BaseModel  # noqa: PLC0415 - it is optional

    seen.add(model)
    if not getattr(model, "__pydantic_complete__", False):
        return False
    if any(_HOOKS.intersection(vars(base)) for base in model.__mro__ if base not in BaseModel.__mro__):
        return False  # that includes a `RootModel`, and a model with private attributes

    decorators = model.__pydantic_decorators__
    if any(getattr(decorators, group.name) for group in fields(decorators) if group.name != "field_validators"):
        return False
    for validator in decorators.field_validators.values():
        checked = [info for name, info in model.model_fields.items() if {name, "*"} & set(validator.info.fields)]
        if validator.info.mode == "plain" or not all(_sees_no_model(validator.func, one.annotation) for one in checked):
            return False

    if not _PASSIVE_SETTINGS.issuperset(model.model_config) or model.model_config.get("extra") == "allow":
        return False

    plan = plan_of(model)
    assert plan is not None
    keys = [key for field in plan.fields for key in {field.name, field.alias}]
    return len(keys) == len(set(keys)) and all(_is_passive_field(field, seen) for field in plan.fields)


def _is_passive_field(field: FieldPlan, seen: set[type]) -> bool:
    info = field.info
    if info.exclude or getattr(info, "exclude_if", None) or info.validate_default or info.discriminator:
        return False
    if (info.validation_alias or field.name) != field.alias:
        return False
    if any(is_model(type(part)) for part in values_in(info.default)):  # a constant has no marks inside
        return False
    return all(_is_constraint(one, info.annotation) for one in info.metadata) and _is_passive(info.annotation, seen)


def _is_constraint(metadata: Any, kind: Any) -> bool:
    """Whether the metadata of an annotation only checks its values, as that of `Field(gt=0)` does."""
    from pydantic import AfterValidator, BeforeValidator, Field, Strict  # noqa: PLC0415 - it is optional

    if type(metadata) in (AfterValidator, BeforeValidator):
        return _sees_no_model(metadata.func, kind)
    (pattern,) = Field(pattern=".").metadata  # its class, which also holds other limits, has no public name
    is_limit = type(metadata).__module__ == "annotated_types" and not hasattr(metadata, "func")
    return is_limit or type(metadata) in (Strict, type(pattern))


def _sees_no_model(validator: Callable[..., object], kind: Any) -> bool:
    """Whether a validator gets only a value without models. A second parameter would show it the other fields."""
    if contains(kind, is_model) or not is_declared_in_full(kind):
        return False
    return (isfunction(validator) or ismethod(validator)) and len(signature_of(validator).parameters) == 1
