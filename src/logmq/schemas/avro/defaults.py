"""Whether a reader can use a field's default for a record that lacks the field.

Many schemas in use have defaults that Avro's standard forbids but that do no harm. So these are the wider rules of
the reader in Avro's Java library 1.12, which throws an exception for any other default.
"""

import re
from decimal import Decimal
from typing import Any

from logmq.payloads.avro.names import full_name, resolved
from logmq.schemas.avro.types import CONTENT, NAMED, Definitions

_JSON_TYPES: dict[str, tuple[type, ...]] = {
    "null": (type(None),),
    "boolean": (bool,),
    **dict.fromkeys(("int", "long", "float", "double"), (int, Decimal)),
    **dict.fromkeys(("string", "bytes"), (str,)),
}
_NUMBER = re.compile(r"\s*([-+]?(?:NaN|Infinity|(?:\d++\.?\d*|\.\d+)(?:[eE][-+]?\d{1,9})?))[fFdD]?\s*")


def default_of(field: dict[str, Any]) -> Any:
    """The default of a field that has one. That of a float or a double may be written as a string or an integer."""
    kind = field["type"]
    if isinstance(kind, dict):
        kind = kind["type"]
    if kind in ("float", "double") and (number := _NUMBER.fullmatch(str(field["default"]))):
        return Decimal(number[1])
    return field["default"]


class Defaults:
    """Checks the defaults in one schema."""

    def __init__(self, definitions: Definitions) -> None:
        self._definitions = definitions
        self._verdicts: dict[int, bool] = {}

    def is_usable(self, field: dict[str, Any], space: str) -> bool:
        """Whether a field of a record in this namespace has a default that fits its type."""
        if "default" not in field:
            return False
        if id(field) not in self._verdicts:
            self._verdicts[id(field)] = False  # in a recursive type, a default can depend on itself
            self._verdicts[id(field)] = self._fits(default_of(field), field["type"], space)
        return self._verdicts[id(field)]

    def _fits(self, value: Any, schema: Any, space: str) -> bool:
        if isinstance(schema, list):
            if value is None and "null" in schema:
                return True
            return any(self._fits(value, branch, space) for branch in schema)
        if isinstance(schema, str):
            if schema in _JSON_TYPES:
                return type(value) in _JSON_TYPES[schema]
            return self._fits_named(value, resolved(schema, space, self._definitions))

        kind = schema["type"]
        if kind in NAMED:
            return self._fits_named(value, full_name(schema, space))
        if kind not in CONTENT:
            return self._fits(value, kind, space)

        if isinstance(value, dict):
            return all(self._fits(each, schema[CONTENT[kind]], space) for each in value.values())
        if isinstance(value, list):
            return all(kind == "array" and self._fits(each, schema["items"], space) for each in value)
        return True  # Java reads any other value as an empty collection

    def _fits_named(self, value: Any, name: str) -> bool:
        schema = self._definitions[name]
        if schema["type"] == "enum":
            return value in schema["symbols"]
        if schema["type"] == "fixed":
            return isinstance(value, str)

        space = name.rpartition(".")[0]
        for field in schema["fields"]:
            if isinstance(value, dict) and field["name"] in value:
                fits = self._fits(value[field["name"]], field["type"], space)
            else:
                fits = self.is_usable(field, space)
            if not fits:
                return False
        return True
