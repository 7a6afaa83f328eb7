"""Calls pydantic, and corrects two of its habits in a copy of the core schema. The user's classes stay as they are.

pydantic reads an `Iterable` as an iterator for one use, and validates its items only then. So in a field of
`str | Iterable[Part]` it takes a string for an iterable. It also drops the keys that a `TypedDict` does not declare.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, lru_cache, partial
from inspect import signature
from typing import Any, NamedTuple

import msgspec

from logmq.api.arguments.json_losses import is_equal
from logmq.api.arguments.json_values import Decoder, Encoder, dump_options, is_model, model_encoder
from logmq.api.task_queue.conversion.changes import is_builtin, is_only_iterable
from logmq.api.task_queue.conversion.iterators import replace_iterators
from logmq.api.task_queue.conversion.plans import ANYTHING
from logmq.api.task_queue.conversion.schemas import DATA_ENTRIES, Node, built, by_name, has_node, is_node, overrides

_MODELS_MAX = 1024


class _Core(NamedTuple):
    validator: Any
    serializer: Any
    has_iterables: bool
    has_typed_dicts: bool


class Adapter:
    """pydantic's `TypeAdapter` for one annotation, with the corrections. Thread-safe."""

    def __init__(self, kind: Any) -> None:
        """Build pydantic's adapter for a type. Raises: ImportError; TypeError: pydantic does not know a part of it."""
        from pydantic import PydanticUserError, TypeAdapter  # noqa: PLC0415 - it is optional

        try:
            self._adapter = TypeAdapter(kind)
        except PydanticUserError as error:
            raise TypeError(error.message) from error
        self._is_model = is_model(kind)

    @property
    def schema(self) -> Node:
        """The core schema, without the corrections. Raises: whatever pydantic raises for an undefined class."""
        return built(self._adapter.core_schema)

    @cached_property
    def _core(self) -> _Core:
        """Built at the first use, since a class may refer to others that are defined after the task."""
        from pydantic_core import SchemaSerializer, SchemaValidator  # noqa: PLC0415 - it is optional

        schema = self.schema
        has_iterables = has_node(schema, "generator")
        has_typed_dicts = has_node(schema, "typed-dict") and not self._is_model
        if not (has_iterables or has_typed_dicts):
            return _Core(self._adapter.validator, self._adapter.serializer, has_iterables, has_typed_dicts)

        corrected = _corrected(schema, is_in_model=self._is_model)
        validator = _compiled(SchemaValidator, corrected)
        return _Core(validator, _compiled(SchemaSerializer, corrected), has_iterables, has_typed_dicts)

    def accepted(self, value: object) -> object:
        """Check that a value has the type, and return what to encode. Raises: whatever a validator raises."""
        return self._in_order_of(value, self._core.validator.validate_python(value, strict=True))

    def dump(self, value: object, **dumping: Any) -> bytes:
        """The JSON of a value. `dumping` are options for pydantic."""
        encoded: bytes = self._core.serializer.to_json(value, **dumping)
        return encoded

    def load(self, stored: bytes, **validation: Any) -> Any:
        """The value with this JSON. `validation` are options for pydantic. Raises: whatever a validator raises."""
        value = self._core.validator.validate_json(stored, **validation, **by_name())
        if self._core.has_iterables:  # a model with its own `__init__` uses its own schema
            value = replace_iterators(value, ANYTHING)
        return self._in_order_of(msgspec.json.decode(stored), value) if self._core.has_typed_dicts else value

    def _in_order_of(self, given: object, valid: object) -> object:
        """Validation sorts the keys of a `TypedDict`. If it has done no more than that, the input is kept."""
        is_same = self._core.has_typed_dicts and is_builtin(given) and is_builtin(valid) and is_equal(given, valid)
        return given if is_same else valid


def _compiled(compiler: Callable[..., Any], schema: Node) -> Any:
    """Unless it is told not to, pydantic uses a model's own schema in place of ours. Before 2.13, it cannot be told."""
    return compiler(schema, _use_prebuilt=False) if _takes(compiler, "_use_prebuilt") else compiler(schema)


def _corrected(part: Any, *, is_in_model: bool) -> Any:
    if type(part) in (list, tuple):
        return type(part)(_corrected(item, is_in_model=is_in_model) for item in part)
    if type(part) is not dict:
        return part
    if not is_node(part):
        return {name: _corrected(entry, is_in_model=is_in_model) for name, entry in part.items()}

    is_in_model = is_in_model or part["type"] == "model"
    node = {
        name: entry if name in DATA_ENTRIES else _corrected(entry, is_in_model=is_in_model)
        for name, entry in part.items()
    }
    if node["type"] == "generator":
        return _as_list(node)
    if node["type"] == "typed-dict" and not is_in_model and not _forbids_other_keys(node):
        node["extra_behavior"] = "allow"
    return node


def _as_list(generator: Node) -> Node:
    """Reads only an array from JSON, and accepts any iterable from a caller, apart from a string."""
    from pydantic_core import core_schema  # noqa: PLC0415 - it is optional

    items: Any = {name: entry for name, entry in generator.items() if name != "ref"} | {"type": "list"}
    from_caller = core_schema.no_info_before_validator_function(_listed, items)
    return dict(core_schema.json_or_python_schema(items, from_caller, ref=generator.get("ref")))


def _listed(value: Any) -> object:
    return list(value) if is_only_iterable(value) else value


def _forbids_other_keys(typed_dict: Node) -> bool:
    return "forbid" in (typed_dict.get("extra_behavior"), typed_dict.get("config", {}).get("extra_fields_behavior"))


# -- the models within a value that msgspec converts -------------------------------------------------------------------


def pydantic_decoder(kind: Any) -> Decoder:
    """The function that decodes a model, or another type that msgspec leaves to pydantic."""
    return partial(_load_model, kind) if is_model(kind) else Adapter(kind).load


def _load_model(model: type, stored: bytes) -> Any:
    return _model_decoder(model)(stored)


@lru_cache(maxsize=_MODELS_MAX)
def _model_decoder(model: Any) -> Decoder:
    """A model that overrides `model_validate_json` does not get our options, unless it takes them."""
    options = by_name() if _takes(model.model_validate_json, *by_name()) else {}
    decode: Decoder = partial(model.model_validate_json, **options)
    if (adapter := _adapter_for_iterables(model)) is None:
        return decode
    if overrides(model, "model_validate_json"):
        return lambda stored: replace_iterators(decode(stored), ANYTHING)
    return adapter.load


def pydantic_encoder(model: Any, **dumping: Any) -> Encoder:
    """The function that encodes a model, with lists in its `Iterable` fields. `dumping` are options for pydantic."""
    if overrides(model, "model_dump_json"):
        return model_encoder(model, **dumping)
    adapter = _adapter_for_iterables(model)
    dump = model.__pydantic_serializer__.to_json if adapter is None else adapter.dump
    return partial(dump, **dump_options(model) | dumping)


@lru_cache(maxsize=_MODELS_MAX)
def _adapter_for_iterables(model: Any) -> Adapter | None:
    return Adapter(model) if has_node(built(model.__pydantic_core_schema__), "generator") else None


def _takes(function: Callable[..., object], *options: str) -> bool:
    try:
        signature(function).bind_partial(**dict.fromkeys(options))
    except (TypeError, ValueError):  # the latter if it has no signature
        return False
    return True
