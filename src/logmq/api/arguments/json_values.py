"""The values of topics that store JSON: dicts, dataclasses, msgspec structs, pydantic models, and unions of them.

Each value is decoded again when it is sent. It is refused if readers would fail on it, or if the encoder has silently
dropped or masked a part of it (json_losses.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from functools import lru_cache, partial
from inspect import signature
from pathlib import PurePath
from types import GenericAlias, UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin

import msgspec
from msgspec import inspect

from logmq.api.arguments.json_losses import Loss, fields_of, find_loss, is_secret
from logmq.values.arguments import checked, native


class Conversions(NamedTuple):
    """How the values of one type become bytes, and back."""

    encode: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]


def json_conversions(kind: Any, name: str) -> Conversions:
    """The conversions for a type, of which `encode` refuses what would lose information. Raises: TypeError."""
    decode = json_decoder(kind, name)
    checks = ValueChecks(kind, name)

    def encode(value: object) -> bytes:
        encoded = _encode(checks.accepted(value))
        checks.refuse_loss(value, encoded, decode)
        return encoded

    return Conversions(encode, decode)


class ValueChecks:
    """The checks before and after a value of one type is encoded."""

    def __init__(self, kind: Any, name: str) -> None:
        is_class = isinstance(kind, type) and get_origin(kind) is None and not _is_typed_dict(kind)
        self._name = name
        self._required = kind if is_class and kind not in (Any, float) else object
        self._members = get_args(kind) if get_origin(kind) in (Union, UnionType) else ()

    def accepted(self, value: object) -> object:
        """What to encode for a value. Raises: TypeError: it has another class."""
        return value if type(value) is self._required else checked(value, self._required, "the value")

    def refuse_loss(self, value: object, encoded: bytes, decode: Callable[[bytes], Any]) -> None:
        """Raise `TypeError` unless decoding gives all of a value's information back."""
        try:
            decoded = decode(encoded)
        except (ValueError, msgspec.DecodeError) as error:  # pydantic raises a kind of ValueError
            raise TypeError(f"the value is not a valid {self._name}: {error}") from None

        loss = find_loss(value, decoded, _as_json)
        if type(value) in self._members and type(value) is not type(decoded) and fields_of(value) is not None:
            loss = Loss("", value, decoded)  # in a union, the class is information too
        if loss is not None:
            raise TypeError(f"{loss}; convert it yourself, or declare a type that can hold it")


# -- encoding and decoding ---------------------------------------------------------------------------------------------


def json_decoder(kind: Any, name: str, **validation: Any) -> Callable[[bytes], Any]:
    """A function that decodes the JSON of a type. `validation` are options for pydantic. Raises: TypeError."""
    if is_model(kind):
        return _model_decoder(kind, validation)
    new_decoder = partial(msgspec.json.Decoder, dec_hook=partial(_decode_nested, validation))
    try:
        info = inspect.type_info(kind)
        decoder = new_decoder(kind)
    except TypeError:  # msgspec allows only one type of object in a union, unless they are tagged structs
        if contains(kind, is_model):
            from pydantic import TypeAdapter  # noqa: PLC0415 - the program has imported it already

            return partial(TypeAdapter(kind).validate_json, **validation)
        if get_origin(kind) in (Union, UnionType):
            # Any string is a valid path, so a path would take the values of the members after it.
            members = sorted(get_args(kind), key=lambda member: contains(member, _is_path))
            return _union(list(map(new_decoder, members)))
        raise
    if kind is None or (isinstance(info, inspect.CustomType) and not _is_known(info.cls)):
        raise TypeError(f"type must be bytes, str, dict, a dataclass, a msgspec or pydantic type; not {name}")
    return decoder.decode


def _model_decoder(model: Any, validation: dict[str, Any]) -> Callable[[bytes], Any]:
    """A model that overrides the method does not get the options, unless it takes them."""
    decode: Callable[[bytes], Any] = model.model_validate_json
    return partial(decode, **validation) if validation and _takes(decode, *validation) else decode


@lru_cache(maxsize=1024)
def _takes(function: Callable[..., object], *options: str) -> bool:
    try:
        signature(function).bind_partial(**dict.fromkeys(options))
    except TypeError:
        return False
    return True


def json_encoder(**dumping: Any) -> Callable[[Any], bytes]:
    """A function that encodes any value. `dumping` are options for pydantic."""
    return msgspec.json.Encoder(enc_hook=partial(_encode_nested, dumping)).encode


def _union(decoders: list[msgspec.json.Decoder[Any]]) -> Callable[[bytes], Any]:
    """A value becomes the first of the types that keep the most of its fields."""

    def decode(raw: bytes) -> Any:
        values = []
        reasons = []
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
            fields = _as_json(value)
            return len(stored.keys() - fields.keys()), len(fields_of(value) or fields)

        return min(values, key=mismatch)

    return decode


def is_model(kind: object) -> bool:
    """Whether an annotation is the class of a pydantic model."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def _is_typed_dict(kind: type) -> bool:
    """`typing.is_typeddict` does not know those of `typing_extensions`."""
    return issubclass(kind, dict) and hasattr(kind, "__total__")


def _is_path(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, PurePath)


def _is_known(kind: object) -> bool:
    """Whether `_decode_nested` handles a class that msgspec does not."""
    return is_model(kind) or _is_path(kind) or isinstance(kind, EnumChoice)


def contains(kind: object, is_wanted: Callable[[Any], bool]) -> bool:
    """Whether an annotation, or one of its arguments at any depth, is wanted. The fields of classes do not count."""
    return is_wanted(kind) or any(contains(part, is_wanted) for part in get_args(kind))


class EnumChoice(type):
    """Stands for a `Literal` with members of enums, which msgspec refuses. Its instances are the `choices`."""

    choices: tuple[Any, ...]

    def __instancecheck__(cls, value: object) -> bool:
        return any(type(value) is type(choice) and value == choice for choice in cls.choices)

    def decode(cls, stored: object) -> object:
        """The choice with this JSON. Raises: ValueError."""
        for choice in cls.choices:
            if _encode(choice) == _encode(stored):
                return choice
        raise ValueError(f"{stored!r} is not a valid {cls.__name__}")


def _dump(model: Any, dumping: dict[str, Any]) -> bytes:
    """A model that does not ignore unknown fields cannot read its own computed fields, so they are left out."""
    is_strict = model.model_config.get("extra") in ("forbid", "allow")
    encoded: bytes = model.model_dump_json(round_trip=is_strict, warnings=False, **dumping).encode()
    return encoded


def _encode_nested(dumping: dict[str, Any], value: Any) -> object:
    """What to encode instead of a value that msgspec does not know."""
    if is_model(type(value)):
        return msgspec.Raw(_dump(value, dumping))
    if isinstance(value, PurePath) or is_secret(value):  # a secret is masked, as within a model
        return str(value)
    for method in ("to_pydatetime", "to_pytimedelta"):  # pandas' Timestamp and Timedelta
        if isinstance(value, datetime | timedelta) and hasattr(value, method) and value == value:  # noqa: PLR0124 - NaT
            return getattr(value, method)()
    if isinstance(value, str):  # such as Django's SafeString, whose own `__str__` returns itself
        return str.__str__(value)
    if (plain := native(value)) is value:
        raise TypeError(f"{type(value).__name__} cannot be encoded as JSON")
    return plain


def _decode_nested(validation: dict[str, Any], kind: Any, value: object) -> object:
    """The value of a type that msgspec does not know, from its plain JSON."""
    if is_model(kind):
        return _model_decoder(kind, validation)(msgspec.json.encode(value))
    if _is_path(kind):
        return kind(checked(value, str, "a path"))
    if is_secret(kind):
        from pydantic import TypeAdapter  # noqa: PLC0415 - the program has imported it already

        return TypeAdapter(kind).validate_json(msgspec.json.encode(value))
    if isinstance(kind, EnumChoice):
        return kind.decode(value)
    if Iterable in (kind, get_origin(kind)):
        items = GenericAlias(list, get_args(kind) or Any)
        return json_decoder(items, str(kind), **validation)(msgspec.json.encode(value))
    raise TypeError(f"{kind} cannot be decoded from JSON")


_encode = json_encoder(by_alias=True)


def _as_json(value: object) -> Any:
    return msgspec.json.decode(_encode(value))
