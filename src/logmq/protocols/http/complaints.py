"""Rewords msgspec's complaints about an input, which name no field and use Python's types.

    Expected `float` >= 1e-06         'rate' must be at least 0.000001
    Expected `int | null`, got `str`  'partitions' must be a whole number or null, not a string

msgspec's errors offer nothing but their text.
"""

import re
from decimal import Decimal

from msgspec import inspect

from logmq.errors import shown

_TYPES = {
    "int": "a whole number",
    "float": "a number",
    "str": "a string",
    "bytes": "a string",
    "bool": "true or false",
    "array": "an array",
    "object": "an object",
}
_BOUNDS = {">=": "at least", "<=": "at most", ">": "more than", "<": "less than"}

_WRONG_TYPE = re.compile(r"Expected `([^`]+)`, got `(\w+)`")
_OUT_OF_RANGE = re.compile(r"Expected `(?:int|float)` ([<>]=?) ([-+.\de]+)")
_WRONG_LENGTH = re.compile(r"Expected `(\w+)` of length ([<>]=) (\d+)")


def in_plain_words(complaint: str, field: str) -> str:
    """The complaint as a sentence that names the field at fault. An empty `field` stands for the whole body."""
    subject = shown(field) if field else "the body"

    if match := _WRONG_TYPE.fullmatch(complaint):
        expected = " or ".join(_TYPES.get(name, name) for name in match[1].split(" | "))
        given = "a number with a fraction" if match[2] == "float" else _TYPES.get(match[2], match[2])
        return f"{subject} must be {expected}, not {given}"
    if match := _OUT_OF_RANGE.fullmatch(complaint):
        return f"{subject} must be {_BOUNDS[match[1]]} {Decimal(match[2]).normalize():f}"
    if match := _WRONG_LENGTH.fullmatch(complaint):
        unit = "character" if match[1] == "str" else "item"
        return f"{subject} must have {_BOUNDS[match[2]]} {match[3]} {unit}{'' if match[3] == '1' else 's'}"

    if complaint.startswith("Object missing required field"):
        return f"the required field {subject} is missing"
    if complaint.startswith("Object contains unknown field"):
        return f"unknown field {subject}"
    if complaint.startswith("Invalid enum value"):
        return f"{subject} cannot be {complaint.removeprefix('Invalid enum value ')}"
    return f"{subject} is not valid: {complaint}" if field else complaint


def with_accepted_values(query: type, name: str, text: str) -> str | None:
    """Say what a parameter takes instead of `text`, if the parameter has choices or a pattern; else None."""
    struct = inspect.type_info(query)
    assert isinstance(struct, inspect.StructType)
    refusal = f"{shown(name)} cannot be {shown(text)}"

    kinds = [(field.type, "") for field in struct.fields if field.encode_name == name]
    while kinds:
        kind, description = kinds.pop()
        match kind:
            case inspect.Metadata():
                kinds.append((kind.type, (kind.extra_json_schema or {}).get("description", description)))
            case inspect.UnionType():
                kinds += [(one, description) for one in kind.types]
            case inspect.LiteralType():
                return f"{refusal}; use one of {', '.join(map(str, kind.values))}"
            case inspect.StrType(pattern=str(pattern)) if description and not re.search(pattern, text):
                return f"{refusal} ({description})"
            case _:
                pass
    return None
