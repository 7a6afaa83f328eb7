"""What pydantic's core schemas say about how values are converted. The answers for a model are worked out once."""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from logmq.api.arguments.json_values import is_model
from logmq.api.arguments.plans import ClassPlan, PlanCache, plan_of

Node = dict[str, Any]
"""One step of a core schema, such as `{"type": "int", "gt": 0}`."""

DATA_ENTRIES = frozenset({"config", "custom_error_context", "default", "expected", "members", "metadata"})
"""These entries of a node have the user's values, which may look like nodes."""

_SERIALIZER_ENTRIES = ("serialization", "serialization_exclude_if", "computed_fields")
_VALIDATOR_ENTRIES = ("function", "custom_init", "post_init", "validate_default", "default_factory_takes_data")

# Whatever these three lists lack, such as a feature of a later pydantic, is assumed to change values.
_PLAIN_TYPES = frozenset({
    "any", "bool", "bytes", "date", "datetime", "decimal", "default", "definition-ref", "definitions", "dict", "enum",
    "float", "frozenset", "int", "list", "literal", "model", "model-field", "model-fields", "none", "nullable", "set",
    "str", "time", "timedelta", "tuple", "union", "uuid",
})  # fmt: skip
_PLAIN_ENTRIES = frozenset({
    "choices", "cls", "config", "default", "default_factory", "definitions", "expected", "fields", "frozen",
    "generic_origin", "items_schema", "keys_schema", "members", "metadata", "microseconds_precision", "missing",
    "model_name", "ref", "schema", "schema_ref", "serialization_alias", "strict", "sub_type", "type",
    "validation_alias", "values_schema", "variadic_item_index",
})  # fmt: skip
_PLAIN_SETTINGS = frozenset({
    "extra_fields_behavior", "from_attributes", "hide_input_in_errors", "populate_by_name", "serialize_by_alias",
    "strict", "title", "validate_by_alias", "validate_by_name",
})  # fmt: skip
_CONSTRAINTS = frozenset({
    "allow_inf_nan", "decimal_places", "ge", "gt", "le", "lt", "max_digits", "max_length", "min_length", "multiple_of",
    "now_op", "pattern", "tz_constraint", "version",
})  # fmt: skip
"""These entries can refuse a value, but never change one."""


def is_node(part: object) -> bool:
    """Whether a part of a schema is a node. The fields of a model are a dict too, and one may be named "type"."""
    return type(part) is dict and type(part.get("type")) is str


def nodes_in(schema: Any) -> Iterator[Node]:
    """The nodes of a core schema. The placeholder of a schema that is not built yet has none."""
    pending = [schema]
    while pending:
        part = pending.pop()
        if is_node(part):
            yield part
            pending += [entry for name, entry in part.items() if name not in DATA_ENTRIES]
        elif type(part) is dict:
            pending += part.values()
        elif type(part) in (list, tuple):
            pending += part


def built(schema: Mapping[str, Any]) -> Node:
    """A core schema in place of its placeholder. Raises: whatever pydantic raises for an undefined class."""
    return dict(schema)


def has_node(schema: Any, node_type: str) -> bool:
    """Whether a core schema has a node of this type."""
    return any(node["type"] == node_type for node in nodes_in(schema))


@cache
def by_name() -> dict[str, Any]:
    """The option that accepts the name of a field as well as its alias. It exists since pydantic 2.11."""
    try:
        from pydantic import TypeAdapter  # noqa: PLC0415 - it is optional
    except ImportError:  # the program uses pydantic 1 for something else
        return {}

    return {"by_name": True} if "by_name" in inspect.signature(TypeAdapter.validate_json).parameters else {}


def overrides(model: type, *methods: str) -> bool:
    """Whether a model has its own version of any of these methods of pydantic."""
    from pydantic import BaseModel  # noqa: PLC0415 - it is optional

    return any(name in vars(base) for base in model.__mro__ if base not in BaseModel.__mro__ for name in methods)


class ModelPlan:
    """The fields of one model, and what takes part in converting them and the models within them."""

    def __init__(self, model: Any) -> None:
        plan = plan_of(model)
        assert plan is not None
        self.fields = [(field.name, field.alias, field.info.default, field) for field in plan.fields]
        self.names = plan.names
        self.shares_keys = _shares_keys(plan)

        nodes = list(nodes_in(model.__pydantic_core_schema__))
        models = [node["cls"] for node in nodes if is_model(node.get("cls"))]
        is_regular = bool(models) and all(map(_is_regular, models))
        has_serializers = any(node.get(entry) for node in nodes for entry in _SERIALIZER_ENTRIES)
        has_validators = any(node.get(entry) for node in nodes for entry in _VALIDATOR_ENTRIES)

        self.keys = tuple(plan.aliases.values()) if is_regular and not has_serializers else None
        """The keys of its JSON; None if its fields alone do not decide on them."""
        self.has_fixed_rules = is_regular and not has_validators
        """Whether a field that has accepted some JSON always will."""
        self.valid_defaults: dict[str, Any] = {}
        """The JSON of the constants that such fields have accepted, by key."""
        self.is_plain = is_regular and all(map(_is_plain, nodes))
        """Whether no function or setting can change a value, or tell that a default was input."""
        self.has_constraints = any(not _CONSTRAINTS.isdisjoint(node) for node in nodes)


def _is_plain(node: Node) -> bool:
    others = node.keys() - _PLAIN_ENTRIES - _CONSTRAINTS
    settings = node.get("config", {})
    is_read_by_alias = settings.get("validate_by_alias", True)
    has_plain_settings = _PLAIN_SETTINGS.issuperset(settings) and is_read_by_alias
    return node["type"] in _PLAIN_TYPES and has_plain_settings and not any(node[entry] for entry in others)


def _is_regular(model: Any) -> bool:
    """Whether pydantic's own methods convert a model, and read each field from the key that they write it to."""
    if not model.__pydantic_complete__ or overrides(
        model, "model_dump_json", "model_validate_json", "__getattribute__"
    ):
        return False
    if (plan := plan_of(model)) is None or _shares_keys(plan):
        return False
    return all((info.validation_alias or name) == alias for name, alias, info in plan.fields)


def _shares_keys(plan: ClassPlan) -> bool:
    keys = [key for name, alias, _ in plan.fields for key in {name, alias}]
    return len(keys) != len(set(keys))


def _new_plan(kind: Any) -> ModelPlan | None:
    return ModelPlan(kind) if is_model(kind) and not kind.__pydantic_root_model__ else None


model_plan = PlanCache(_new_plan).__getitem__
"""Returns the plan of a model; None for a `RootModel` and for any other class. Thread-safe."""
