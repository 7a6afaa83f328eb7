"""Reads and writes the JSON of schemas. Numbers with a fraction are `Decimal`s, so that they keep their digits."""

import json
import math
from decimal import Decimal
from typing import Any, NoReturn

import msgspec

from logmq.schemas.errors import InvalidSchema
from logmq.schemas.limits import DEPTH_MAX

_ENCODER = msgspec.json.Encoder(decimal_format="number")


def read_json(text: str) -> Any:
    """The value of a JSON text, which may begin with a byte order mark. Raises: InvalidSchema."""
    try:
        value = json.loads(text.removeprefix("\ufeff"), parse_float=Decimal, parse_constant=_refuse)
        _check_depth(value)
        _ENCODER.encode(value)  # fails for half of a surrogate pair
    except RecursionError:
        raise _too_deep() from None
    except (ValueError, ArithmeticError) as error:
        raise InvalidSchema(f"the schema is not valid JSON: {error}") from None
    return value


def write_json(value: Any) -> str:
    """The JSON text of a value, without white space."""
    return _ENCODER.encode(value).decode()


def with_sorted_keys(value: Any) -> Any:
    """A copy of a JSON value with the members of all objects in alphabetical order."""
    if isinstance(value, dict):
        return {key: with_sorted_keys(value[key]) for key in sorted(value)}
    return [with_sorted_keys(each) for each in value] if isinstance(value, list) else value


def with_doubles(value: Any, *, loose: bool) -> Any:
    """A copy of a JSON value with its fractions as a client's parser reads them. With `loose`, 1.0 also becomes 1."""
    if isinstance(value, dict):
        return {key: with_doubles(part, loose=loose) for key, part in value.items()}
    if isinstance(value, list):
        return [with_doubles(part, loose=loose) for part in value]
    if not isinstance(value, Decimal):
        return value

    number = float(value) or 0.0  # not all clients keep the sign of zero
    if not math.isfinite(number):
        return json.dumps(number)  # Java writes it as a string
    return int(number) if loose and number.is_integer() else number


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} must be in quotes")


def _check_depth(value: Any) -> None:
    level = [value]
    for _ in range(DEPTH_MAX + 1):
        if not (containers := [each for each in level if isinstance(each, (dict, list))]):
            return
        level = [part for each in containers for part in (each.values() if isinstance(each, dict) else each)]
    raise _too_deep()


def _too_deep() -> InvalidSchema:
    return InvalidSchema(f"the schema is nested too deeply; the limit is {DEPTH_MAX} levels of objects and arrays")
