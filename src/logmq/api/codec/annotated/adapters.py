"""Calls pydantic, and corrects two of its habits in a copy of the core schema. The user's classes stay as they are.

pydantic reads an `Iterable` as an iterator for one use, and validates its items only then. So in a field of
`str | Iterable[Part]` it takes a string for an iterable. It also drops the keys that a `TypedDict` does not declare.
No public interface makes it use the copy within a nested model. If an experiment shows that it does not, each value is
checked after it has been read.
"""

from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from functools import cache, cached_property, lru_cache, partial
from types import GenericAlias
from typing import Any

import msgspec

from logmq.api.codec.annotated.changes import is_builtin
from logmq.api.codec.annotated.iterators import listed, replace_iterators
from logmq.api.codec.annotated.plans import ANYTHING
from logmq.api.codec.annotated.schemas import (
    DATA_ENTRIES,
    Node,
    is_node,
    node_name,
    nodes_in,
    pydantic,
    takes,
)
from logmq.api.codec.annotated.unset.marked_json import decode_exactly
from logmq.api.codec.json_losses import is_equal, values_in
from logmq.api.codec.json_values import Decoder, Encoder, dump_options, is_model, model_encoder
from logmq.api.codec.plans import overrides

_MODELS_MAX = 1024


class _Core:
    """The validator and the serializer of one of pydantic's adapters, with the corrections that its schema needs."""

    def __init__(self, adapter: Any, *, is_in_model: bool) -> None:
        schema = dict(adapter.core_schema)
        nodes = list(nodes_in(schema))
        self.has_iterables = any(map(_is_iterable, nodes))
        self.has_typed_dicts = not is_in_model and any(node["type"] == "typed-dict" for node in nodes)
        self.has_tables = any(is_table(node.get("cls")) for node in nodes)

        self.validator = adapter.validator
        self.serializer = adapter.serializer
        if self.has_iterables or self.has_typed_dicts:
            from pydantic_core import SchemaSerializer, SchemaValidator  # noqa: PLC0415 - it is optional

            corrected = _corrected(schema, is_in_model=is_in_model)
            self.validator = _compiled(SchemaValidator, corrected)
            self.serializer = _compiled(SchemaSerializer, corrected)


class Adapter:
    """pydantic's `TypeAdapter` for one annotation, with the corrections. Thread-safe."""

    def __init__(self, kind: Any) -> None:
        """Build pydantic's adapter for a type. Raises: ImportError; TypeError: pydantic does not know a part of it."""
        try:
            self._adapter = pydantic().TypeAdapter(kind)
        except pydantic().PydanticUserError as error:
            raise TypeError(error.message) from error
        self._is_model = is_model(kind)

    @property
    def schema(self) -> Node:
        """The core schema, without the corrections. Raises: whatever pydantic raises for an undefined class."""
        return dict(self._adapter.core_schema)  # which builds a schema that is only a placeholder

    @cached_property
    def _core(self) -> _Core:
        """Built at the first use, since a class may refer to others that are defined after the task."""
        return _Core(self._adapter, is_in_model=self._is_model)

    def accepted(self, value: object) -> object:
        """Check that a value has the type, and return what to encode. Raises: whatever a validator raises."""
        return self._in_order_of(value, self._core.validator.validate_python(value, strict=True))

    def encoder(self, **dumping: Any) -> Encoder:
        """The function that writes the JSON of a value. `dumping` are options for pydantic."""
        return partial(self._core.serializer.to_json, **dumping)

    def load(self, stored: bytes, **validation: Any) -> Any:
        """The value with this JSON. `validation` are options for pydantic. Raises: whatever a validator raises."""
        value = self.completed(self._core.validator.validate_json(stored, **validation, by_name=True), stored)
        return self._in_order_of(msgspec.json.decode(stored), value) if self._core.has_typed_dicts else value

    def completed(self, value: object, stored: bytes) -> Any:
        """Finish what a model's own `__init__` or schema has made of the JSON. Raises: RuntimeError, ValueError."""
        if self._core.has_tables:
            _convert_rows(value)
        if not self._core.has_iterables:
            return value
        if _corrects_nested_models():
            return replace_iterators(value, ANYTHING)

        cause = None
        try:
            value = replace_iterators(value, ANYTHING)
            encoders = [self.encoder(by_alias=by_alias, round_trip=True, warnings=False) for by_alias in (True, False)]
            if not any(_is_split(decode_exactly(stored), decode_exactly(encode(value))) for encode in encoders):
                return value
        except ValueError as error:  # the characters of a string may be invalid as items
            cause = error
        problem = f"pydantic {pydantic().VERSION} cannot read this value where a nested model has an Iterable"
        raise RuntimeError(f"{problem}; install pydantic 2.13 or newer, or declare the field as a list") from cause

    def _in_order_of(self, given: object, valid: object) -> object:
        """Validation sorts the keys of a `TypedDict`. If it has done no more than that, the input is kept."""
        is_same = self._core.has_typed_dicts and is_builtin(given) and is_builtin(valid) and is_equal(given, valid)
        return given if is_same else valid


@cache
def _corrects_nested_models() -> bool:
    """Whether the installed pydantic reads a nested model by the corrected schema. 2.11 and 2.12 do not."""
    model = pydantic().create_model("Experiment", parts=(str | Iterable[str], ...))
    validator = _Core(pydantic().TypeAdapter(GenericAlias(list, model)), is_in_model=False).validator
    return [one.parts for one in validator.validate_json('[{"parts": "ab"}, {"parts": ["ab"]}]')] == ["ab", ["ab"]]


def _is_split(stored: Any, written: Any) -> bool:
    """Whether a string or an object in the stored JSON has become an array, of its characters or of its keys."""
    if type(stored) is type(written) is dict:
        return any(_is_split(part, written.get(key)) for key, part in stored.items())
    if type(stored) is type(written) is list:
        return any(map(_is_split, stored, written, strict=False))
    return type(stored) in (str, dict) and type(written) is list


def _compiled(compiler: Callable[..., Any], schema: Node) -> Any:
    """Unless it is told not to, pydantic uses a model's own schema in place of ours. Before 2.13, it cannot be told."""
    return compiler(schema, _use_prebuilt=False) if takes(compiler, "_use_prebuilt") else compiler(schema)


def _corrected(part: Any, *, is_in_model: bool) -> Any:
    if type(part) in (list, tuple):
        return type(part)(_corrected(item, is_in_model=is_in_model) for item in part)
    if type(part) is not dict:
        return part

    is_in_model = is_in_model or is_model(part.get("cls"))
    kept = DATA_ENTRIES if is_node(part) else ()
    node = {name: entry if name in kept else _corrected(entry, is_in_model=is_in_model) for name, entry in part.items()}
    if _is_iterable(node):
        return _as_list(node)
    if node.get("type") == "typed-dict" and not is_in_model and not _forbids_other_keys(node):
        node["extra_behavior"] = "allow"
    return node


def _is_iterable(node: Node) -> bool:
    return node.get("type") in (node_name(Iterable[int]), node_name(Generator[int]))


def _as_list(generator: Node) -> Node:
    """Reads only an array from JSON, and accepts any iterable from a caller, apart from a string."""
    from pydantic_core import core_schema  # noqa: PLC0415 - it is optional

    items: Any = {name: entry for name, entry in generator.items() if name != "ref"} | {"type": "list"}
    from_caller = core_schema.no_info_before_validator_function(listed, items)
    return dict(core_schema.json_or_python_schema(items, from_caller, ref=generator.get("ref")))


def _forbids_other_keys(typed_dict: Node) -> bool:
    return "forbid" in (typed_dict.get("extra_behavior"), typed_dict.get("config", {}).get("extra_fields_behavior"))


# -- the tables of SQLModel --------------------------------------------------------------------------------------------


def is_table(kind: Any) -> bool:
    """Whether a class is a table of SQLModel."""
    return is_model(kind) and bool(kind.model_config.get("table"))


def _convert_rows(value: object) -> None:
    """Give the fields of all rows within a value their annotated types. SQLModel does not validate rows."""
    rows: list[Any] = [part for part in values_in(value) if is_table(type(part))]
    for row in rows:
        fields = vars(row)
        for name in row.model_fields_set:
            with suppress(Exception):  # a row may have any value in any field, and the sender reports a change
                fields[name] = _column_adapter(row.__class__, name).load(msgspec.json.encode(fields[name]), strict=True)


@lru_cache(maxsize=_MODELS_MAX)
def _column_adapter(table: Any, name: str) -> Adapter:
    return Adapter(table.model_fields[name].annotation)


# -- the models within a value that msgspec converts -------------------------------------------------------------------


def pydantic_decoder(kind: Any) -> Decoder:
    """The function that decodes a model, or another type that msgspec leaves to pydantic."""
    return partial(_load_model, kind) if is_model(kind) else Adapter(kind).load


def _load_model(model: type, stored: bytes) -> Any:
    return _model_decoder(model)(stored)


@lru_cache(maxsize=_MODELS_MAX)
def _model_decoder(model: Any) -> Decoder:
    """A model that overrides `model_validate_json` does not get our options, unless it takes them."""
    adapter = _model_adapter(model)
    if not overrides(model, "model_validate_json"):
        return adapter.load
    options = {"by_name": True} if takes(model.model_validate_json, "by_name") else {}
    return lambda stored: adapter.completed(model.model_validate_json(stored, **options), stored)


def pydantic_encoder(model: Any, **dumping: Any) -> Encoder:
    """The function that encodes a model, with lists in its `Iterable` fields. `dumping` are options for pydantic."""
    if overrides(model, "model_dump_json"):
        return model_encoder(model, **dumping)
    return _model_adapter(model).encoder(**dump_options(model) | dumping)


@lru_cache(maxsize=_MODELS_MAX)
def _model_adapter(model: Any) -> Adapter:
    model.model_rebuild()  # which does nothing unless the model refers to a class that was defined after it
    return Adapter(model)
