"""What pydantic's core schemas say about how values are converted. The answers for a model are worked out once."""

from collections.abc import Callable, Iterator
from functools import cache
from importlib import import_module
from typing import Any

from logmq.api.codec.json_values import is_model
from logmq.api.codec.plans import ClassPlan, PlanCache, overrides, plan_of
from logmq.values.signatures import signature_of

type Node = dict[str, Any]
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


@cache
def node_name(kind: Any) -> str:
    """What the installed pydantic calls the node for an annotation. Another version may have another name."""
    return str(pydantic().TypeAdapter(kind).core_schema["type"])


def pydantic() -> Any:
    """The module, which is optional. Raises: ImportError."""
    return import_module("pydantic")


def takes(function: Callable[..., object], *options: str) -> bool:
    """Whether a function has parameters of these names."""
    try:
        signature_of(function).bind_partial(**dict.fromkeys(options))
    except TypeError, ValueError:  # the latter if it has no signature
        return False
    return True


def is_from_pydantic(error: BaseException) -> bool:
    """Whether an error has one of pydantic's classes."""
    return type(error).__module__.startswith("pydantic")


def validation_error_in(error: BaseException | None) -> Any:
    """pydantic's `ValidationError`, which another error may have wrapped; or else None."""
    while error is not None and not (is_from_pydantic(error) and hasattr(error, "errors")):
        error = error.__context__
    return error


class ModelPlan:
    """The fields of one model, and what takes part in converting them and the models within them."""

    def __init__(self, model: Any) -> None:
        plan = plan_of(model)
        assert plan is not None
        self.fields = [(field.name, field.alias, field.info.default, field) for field in plan.fields]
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
    has_own_methods = overrides(model, "model_dump_json", "model_validate_json", "__getattribute__")
    if has_own_methods or not model.__pydantic_complete__ or (plan := plan_of(model)) is None or _shares_keys(plan):
        return False
    return all((info.validation_alias or name) == alias for name, alias, info in plan.fields)


def _shares_keys(plan: ClassPlan) -> bool:
    keys = [key for name, alias, _ in plan.fields for key in {name, alias}]
    return len(keys) != len(set(keys))


def _new_plan(kind: Any) -> ModelPlan | None:
    return ModelPlan(kind) if is_model(kind) and not kind.__pydantic_root_model__ else None


model_plan = PlanCache(_new_plan).__getitem__
"""Returns the plan of a model; None for a `RootModel` and for any other class. Thread-safe."""
