"""The values of topics that store JSON: dicts, dataclasses, msgspec structs, pydantic models, and unions of them.

Each value is decoded again when it is sent, and refused unless the result is equal to it. That one rule catches
everything that an encoder would silently drop, mask or convert, and every value on which readers would fail.
"""

from __future__ import annotations

import dataclasses
import reprlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from enum import Enum
from types import UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin, is_typeddict

import msgspec
from msgspec import inspect

from logmq.arguments import checked, native


class Conversions(NamedTuple):
    """How the values of one type become bytes, and back."""

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]


def json_conversions(kind: Any, name: str) -> Conversions:
    """The conversions for a type, of which `encode` refuses what would not be read back. Raises: TypeError."""
    encode, decode = _unchecked(kind, name)
    is_class = isinstance(kind, type) and get_origin(kind) is None and not is_typeddict(kind)
    required = kind if is_class and kind not in (Any, float) else object

    def encode_checked(value: object) -> bytes:
        encoded = encode(value if type(value) is required else checked(value, required, "the value"))
        try:
            decoded = decode(encoded)
        except (ValueError, msgspec.ValidationError) as error:  # pydantic raises a kind of ValueError
            raise TypeError(f"the value is not a valid {name}: {error}") from None
        if not _is_equal(value, decoded) and (change := _change(value, decoded, "value")) is not None:
            raise TypeError(f"{change}; convert it yourself, or give the topic a type that can hold it")
        return encoded

    return Conversions(encode_checked, decode)


# -- encoding and decoding ---------------------------------------------------------------------------------------------


def _unchecked(kind: Any, name: str) -> Conversions:
    if _is_pydantic(kind):
        return Conversions(_dump, kind.model_validate_json)
    try:
        is_supported = kind is not None and not isinstance(inspect.type_info(kind), inspect.CustomType)
        decoder = msgspec.json.Decoder(kind, dec_hook=_decode_nested)
    except TypeError:  # msgspec allows only one type of object in a union, unless they are tagged structs
        if _contains_pydantic(kind):
            from pydantic import TypeAdapter  # noqa: PLC0415 - the program has imported it already

            return Conversions(_encode, TypeAdapter(kind).validate_json)
        if get_origin(kind) in (Union, UnionType):
            return _union([msgspec.json.Decoder(member, dec_hook=_decode_nested) for member in get_args(kind)])
        raise
    if not is_supported:
        raise TypeError(f"type must be bytes, str, dict, a dataclass, a msgspec or pydantic type; not {name}")
    return Conversions(_encode, decoder.decode)


def _union(decoders: list[msgspec.json.Decoder[Any]]) -> Conversions:
    """A value becomes the first of the types that keep the most of its fields."""

    def decode(raw: bytes) -> Any:
        values, reasons = [], []
        for decoder in decoders:
            try:
                values.append(decoder.decode(raw))
            except msgspec.ValidationError as error:
                reasons.append(str(error))
        if not values:
            raise ValueError("; ".join(reasons))
        if len(values) == 1 or not isinstance(stored := msgspec.json.decode(raw), dict):
            return values[0]

        def mismatch(value: object) -> tuple[int, int]:
            fields = msgspec.json.decode(_encode(value))
            return len(stored.keys() - fields.keys()), len(_parts(value) or ())

        return min(values, key=mismatch)

    return Conversions(_encode, decode)


def _is_pydantic(kind: object) -> bool:
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def _contains_pydantic(kind: object) -> bool:
    return _is_pydantic(kind) or any(map(_contains_pydantic, get_args(kind)))


def _dump(model: Any) -> bytes:
    """A model that does not ignore unknown fields cannot read its own computed fields, so they are left out."""
    is_strict = model.model_config.get("extra") in ("forbid", "allow")
    encoded: bytes = model.model_dump_json(by_alias=True, round_trip=is_strict, warnings=False).encode()
    return encoded


def _encode_nested(value: Any) -> object:
    """What to encode instead of a value that msgspec does not know."""
    if _is_pydantic(type(value)):
        return msgspec.Raw(_dump(value))
    for method in ("to_pydatetime", "to_pytimedelta"):  # pandas' Timestamp and Timedelta
        if isinstance(value, datetime | timedelta) and hasattr(value, method) and value == value:  # noqa: PLR0124 - NaT
            return getattr(value, method)()
    if (plain := native(value)) is value:
        raise TypeError(f"{type(value).__name__} cannot be encoded as JSON")
    return plain


def _decode_nested(kind: Any, value: object) -> object:
    if not _is_pydantic(kind):
        raise TypeError(f"{kind} cannot be decoded from JSON")
    return kind.model_validate_json(msgspec.json.encode(value))


_encode = msgspec.json.Encoder(enc_hook=_encode_nested).encode

# -- comparing ---------------------------------------------------------------------------------------------------------

_short = reprlib.Repr()
_short.maxstring = _short.maxother = 80


def _is_equal(sent: object, decoded: object) -> bool:
    try:
        return bool(sent == decoded)
    except ValueError:  # NumPy compares arrays element by element
        return False


def _change(sent: Any, decoded: Any, path: str) -> str | None:
    """Describe the first part in which two unequal values differ. None if only their `==` is too strict."""
    before, after = _parts(sent), _parts(decoded)
    if before is None or after is None:
        if _is_same_scalar(sent, decoded):
            return None
    elif before.keys() == after.keys() and (type(sent) is type(decoded) or _are_builtin_alike(sent, decoded)):
        unequal = [step for step in before if not _is_equal(before[step], after[step])]
        return next(filter(None, (_change(before[step], after[step], path + step) for step in unequal)), None)
    return f"{path} is {_short.repr(sent)}, but would be read back as {_short.repr(decoded)}"


def _are_builtin_alike(sent: object, decoded: object) -> bool:
    """Whether a value is of a subclass of `dict` or `list`, which compares equal to its base class."""
    return type(decoded) in (dict, list) and isinstance(sent, type(decoded))


def _parts(value: Any) -> dict[str, object] | None:
    """The items or fields of a value by their path, such as `[0]` or `.id`. None if it has no parts."""
    if isinstance(value, Mapping):
        return {f"[{native(key)!r}]": part for key, part in value.items()}
    if isinstance(value, list | tuple) or (type(value).__name__ == "ndarray" and value.ndim):
        return {f"[{index}]": part for index, part in enumerate(value)}
    if _is_pydantic(type(value)):
        return {f".{name}": part for name, part in value}
    if dataclasses.is_dataclass(value):
        return {f".{field.name}": getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if isinstance(value, msgspec.Struct):
        return {f".{name}": getattr(value, name) for name in value.__struct_fields__}
    return None


def _is_same_scalar(sent: Any, decoded: Any) -> bool:
    """Whether two values mean the same although `==` denies it."""
    if isinstance(sent, datetime) and isinstance(decoded, datetime) and sent.tzinfo and decoded.tzinfo:
        return not sent - decoded  # in the hour that is repeated in autumn, times of different zones are never equal
    if isinstance(decoded, datetime | timedelta) and native(sent) is not sent:
        with suppress(TypeError, ValueError):
            return bool(type(sent)(decoded) == sent)  # NumPy compares nanoseconds only with its own types
    kind = type(sent)
    has_no_equality = kind is type(decoded) and kind.__eq__ is vars(object)["__eq__"] and not isinstance(sent, Enum)
    return has_no_equality or (not _is_equal(sent, sent) and not _is_equal(decoded, decoded))  # both are NaN
