"""JSON that has a schema.

Serializers check what they write, so the schema of a registry only gives a record its name. Other producers may write
anything: a schema file is for checking what they did.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from logmq.payloads import plain
from logmq.payloads.budget import DecodingBudget, MissingPackages, UndecodablePayload

if TYPE_CHECKING:
    from jsonschema_rs import ValidationError, Validator

_REASON_SIZE_MAX = 200
"""Characters of a reason: it may repeat the whole value."""
_NO_ALTERNATIVE = "logmq: no alternative"
"""A constant that no value equals; an error that names it stands for one of `anyOf` or `oneOf`."""
_REFERENCES = ("$ref", "$dynamicRef", "$recursiveRef")
_WITHOUT_CONDITIONS = ("draft-04", "draft-06")


class JsonSchema:
    """Decodes the values that were written by one schema."""

    encoding = "json"

    def __init__(self, text: str | bytes) -> None:
        """Parse the schema. Raises: UndecodablePayload."""
        try:
            self._schema = msgspec.json.decode(text)
        except (msgspec.DecodeError, RecursionError) as error:
            raise UndecodablePayload(f"the JSON schema is not JSON: {error}") from None
        title = self._schema.get("title") if isinstance(self._schema, dict) else None
        self._title = title if isinstance(title, str) else ""

    def type_of(self, _: bytes) -> str:
        """The title of the schema."""
        return self._title

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The value. Raises: UndecodablePayload."""
        return plain.json(data, budget)


class CheckedJson(JsonSchema):
    """Refuses values that do not match the schema."""

    def __init__(self, text: bytes, read: Callable[[str], bytes]) -> None:
        """`read` returns the file of a schema to which this one refers. Raises: UndecodablePayload."""
        super().__init__(text)
        self._validator = _validator(self._schema, read, lambda schema: schema)
        self._explainer: Validator | None = None
        with suppress(UndecodablePayload, RecursionError):  # as if it refers to one of its alternatives
            self._explainer = _validator(self._schema, read, _with_one_error)

    def decode(self, data: bytes, budget: DecodingBudget) -> Any:
        """The value. Raises: UndecodablePayload."""
        shown = super().decode(data, budget)
        value = plain.parsed_json(data, DecodingBudget())
        plain.readable(value, DecodingBudget())  # refuses what is nested too deep for the validator
        if self._validator.is_valid(value):
            return shown
        if self._explainer is not None:
            from jsonschema_rs import ValidationError  # noqa: PLC0415

            try:
                self._explainer.validate(value)
            except ValidationError as error:
                raise UndecodablePayload(f"it does not match its schema at {_place(error)}: {_reason(error)}") from None
        raise UndecodablePayload("it does not match its schema")


def _validator(schema: Any, read: Callable[[str], bytes], prepare: Callable[[Any], Any]) -> Validator:
    """`prepare` is applied to the schema and to those that it refers to. Raises: UndecodablePayload."""
    try:
        import jsonschema_rs  # noqa: PLC0415 - it is large and optional
    except ImportError:
        raise MissingPackages("JSON Schema") from None

    reasons: list[str] = []

    def retrieve(uri: str) -> Any:
        file = uri.rpartition("/")[2]  # whatever the address is, nothing is fetched
        try:
            return prepare(msgspec.json.decode(read(file)))
        except ValueError as error:
            reasons.append(f"{file}, to which it refers: {error}")
            raise

    try:
        return jsonschema_rs.validator_for(
            prepare(schema),
            retriever=retrieve,
            pattern_options=jsonschema_rs.RegexOptions(),  # the engine whose time does not explode
        )
    except ValueError as error:
        raise UndecodablePayload(next(iter(reasons), f"it is not a JSON Schema: {_first_line(error)}")) from None


def _with_one_error(schema: Any) -> Any:
    """Rewrite a schema into a form for which the library finds the first error in linear time and memory.

    To say whether a value is valid, the library visits each part of it once for each schema. To say why not, it
    collects all errors of all alternatives and follows each reference anew, which in a recursive schema doubles with
    every level of the value. Under `if` it only asks whether, so alternatives and references are moved there.
    """
    if isinstance(schema, list):
        return [_with_one_error(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    kept: dict[str, Any] = {}
    conditions: list[dict[str, Any]] = []
    for name, part in schema.items():
        if name in {"anyOf", "oneOf"} and isinstance(part, list):
            conditions.append({"if": {name: part}, "else": {"const": _NO_ALTERNATIVE}})
        elif name in _REFERENCES and isinstance(part, str):
            conditions.append({"if": {name: part}, "else": {name: part}})
        elif name == "$schema" and isinstance(part, str) and any(draft in part for draft in _WITHOUT_CONDITIONS):
            kept[name] = "http://json-schema.org/draft-07/schema#"
        else:
            kept[name] = _with_one_error(part)
    if conditions and isinstance(others := kept.get("allOf", []), list):
        kept["allOf"] = [*others, *conditions]
    return kept


def _place(error: ValidationError) -> str:
    return "".join(f"[{each}]" if isinstance(each, int) else f".{each}" for each in error.instance_path) or "its top"


def _reason(error: ValidationError) -> str:
    if getattr(error.kind, "expected_value", None) == _NO_ALTERNATIVE:
        return "it matches none of the alternatives of anyOf, or not exactly one of oneOf"
    return _first_line(error)


def _first_line(error: ValueError) -> str:
    line = str(error).partition("\n")[0]
    return line if len(line) <= _REASON_SIZE_MAX else f"{line[: _REASON_SIZE_MAX - 3]}..."
