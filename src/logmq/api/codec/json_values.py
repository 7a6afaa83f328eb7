"""Values that are stored as JSON: dicts, dataclasses, msgspec structs, pydantic models, and unions of them.

Each value is decoded again when it is sent. It is refused if readers would fail on it, or if the encoder has silently
dropped or masked a part of it (json_losses.py).
"""

from collections import OrderedDict, UserList
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from functools import partial
from operator import is_not
from pathlib import PurePath
from types import GenericAlias
from typing import Any, Union, get_args, get_origin

import msgspec
from msgspec import inspect

from logmq.api.codec.json_losses import Loss, fields_of, find_loss, is_plain, is_secret
from logmq.api.codec.plans import PlanCache, generic_origin, overrides
from logmq.values.arguments import checked, native

type Encoder = Callable[[Any], bytes]
type Decoder = Callable[[bytes], Any]

UNRESOLVED = (NameError, AttributeError)
"""What evaluating an annotation raises if it names something that does not exist at run time."""
BEYOND_MSGSPEC = (RecursionError, *UNRESOLVED)
"""What msgspec raises for some valid types: a recursive alias, and a `TypedDict` whose base is in another module."""
_TYPES_OF_ANY_DICT = (dict, dict[str, Any], Any)
"""The types that leave the parts of a JSON object as they are."""


class UnencodableError(TypeError):
    """A part of a value has a class that msgspec cannot write."""

    part: object = None

    def __init__(self, message: str, part: object = None) -> None:
        super().__init__(message)
        if part is not None:
            self.part = part

    def __reduce__(self) -> tuple[Any, ...]:
        state = {name: value for name, value in vars(self).items() if name != "part"}  # it may refuse to be pickled
        return type(self), self.args, state


class ValueChecks:
    """The checks before and after a value of one type is encoded."""

    def __init__(
        self, kind: Any, name: str, *, members: Sequence[Any], is_event: bool = False, mixes_decimals: bool = False
    ) -> None:
        """`members` are the alternatives of the type, as from `members_in`. The flags are passed to `find_loss`."""
        is_class = isinstance(kind, type) and get_origin(kind) is None and not is_typed_dict(kind)
        self.name = name
        self._is_event = is_event
        self._mixes_decimals = mixes_decimals
        self._takes_any_dict = kind in _TYPES_OF_ANY_DICT
        self.required = generic_origin(kind) if is_class and kind not in (Any, float) else object
        self.exact_type = dict if self.required is object else self.required
        """Values of exactly this class need no `accepted`. If any class will do, most values are dicts."""
        self.members = members if len(members) > 1 else ()

    def accepted(self, value: object) -> object:
        """What to encode for a value. Raises: TypeError: it has another class."""
        if type(value) is self.required:
            return value
        valid = checked(value, self.required, "the value")
        return as_shown(valid) if isinstance(valid, dict) and type(valid) is not dict else valid

    def of_required_class(self, value: object) -> object:
        """A value for pydantic, which needs no copy. Raises: TypeError: it has another class."""
        return value if type(value) is self.required else checked(value, self.required, "the value")

    def refuse_loss(self, value: object, encoded: bytes, decode: Decoder) -> None:
        """Raise `TypeError` unless decoding gives all of a value's information back."""
        try:
            decoded = decode(encoded)
        except ValueError as error:  # the errors of both msgspec and pydantic
            raise self.unreadable(error) from None
        self.refuse_change(value, decoded)

    def unreadable(self, error: ValueError) -> TypeError:
        """The refusal of a value whose bytes could not be decoded."""
        return TypeError(f"the value is not a valid {self.name}: {error}")

    def are_equal(self, values: list[Any], decoded: list[Any]) -> bool:
        """Whether one comparison shows that `refuse_change` would accept all these values."""
        try:
            return not self.members and values == decoded
        except ValueError:  # NumPy compares arrays element by element
            return False

    def refuse_change(self, value: object, decoded: object) -> None:
        """Raise `TypeError` unless what was decoded has all of a value's information."""
        try:
            # Most values are equal, which saves them the calls of a closer look.
            if value == decoded and (not self.members or type(value) is type(decoded)):
                return
        except ValueError:  # NumPy compares arrays element by element
            pass

        if self._takes_any_dict and type(value) is dict and is_plain(value):  # such as one with times or UUIDs
            return
        loss = find_loss(value, decoded, as_json, is_event=self._is_event, mixes_decimals=self._mixes_decimals)
        if type(value) in self.members and type(value) is not type(decoded) and fields_of(value) is not None:
            loss = Loss("", value, decoded)  # in a union, the class is information too
        if loss is not None:
            raise TypeError(f"{loss}; convert it yourself, or declare a type that can hold it")


# -- encoding and decoding ---------------------------------------------------------------------------------------------


def as_shown(value: Any) -> Any:
    """A copy of a value whose dicts and lists hold what they show, or the value itself if they all do.

    msgspec writes what a subclass holds. So it overlooks `move_to_end` of an `OrderedDict`, and finds Django's
    `ErrorList` empty, whose items are in a `UserList`.
    """
    if isinstance(value, dict):
        held = dict.items(value)
        entries = {key: as_shown(part) for key, part in (value.items() if isinstance(value, OrderedDict) else held)}
        is_same = list(entries) == list(dict.keys(value)) and all(entries[key] is part for key, part in held)
        return value if is_same else entries
    if isinstance(value, list):
        items = list(map(as_shown, value))
        return items if isinstance(value, UserList) or any(map(is_not, items, value, strict=False)) else value
    return value


def _model_decoder(kind: Any) -> Decoder:
    """A function that decodes a pydantic model. It skips pydantic's method, which only adds time."""
    if overrides(kind, "model_validate_json"):
        return kind.model_validate_json  # type: ignore[no-any-return]

    def decode(stored: bytes) -> Any:
        return kind.__pydantic_validator__.validate_json(stored)  # looked up each time, since a rebuild replaces it

    return decode


_MODEL_DECODERS = PlanCache(_model_decoder)


def _pydantic_decoder(kind: Any) -> Decoder:
    if is_model(kind):
        return _MODEL_DECODERS[kind]

    from pydantic import TypeAdapter  # noqa: PLC0415 - the program has imported it already

    return TypeAdapter(kind).validate_json


def json_decoder(kind: Any, name: str, pydantic_decoder: Callable[[Any], Decoder] = _pydantic_decoder) -> Decoder:
    """A function that decodes the JSON of a type. `pydantic_decoder` makes those for its models. Raises: TypeError."""
    if is_model(kind):
        return pydantic_decoder(kind)
    new_decoder = partial(msgspec.json.Decoder, dec_hook=partial(_decode_nested, pydantic_decoder))
    try:
        info = inspect.type_info(kind)
        decoder = new_decoder(kind)
    except TypeError:  # msgspec allows only one type of object in a union, unless they are tagged structs
        if contains(kind, is_model):
            return pydantic_decoder(kind)
        if get_origin(kind) is Union:
            # Any string is a valid path, so a path would take the values of the members after it.
            members = sorted(get_args(kind), key=lambda member: contains(member, _is_path))
            return _union(list(map(new_decoder, members)))
        raise
    if kind is None or (isinstance(info, inspect.CustomType) and not _is_known(info.cls)):
        raise TypeError(f"type must be bytes, str, dict, a dataclass, a msgspec or pydantic type; not {name}")
    return decoder.decode


def dump_options(model: Any) -> dict[str, Any]:
    """A model that does not ignore unknown fields cannot read its own computed fields, so they are left out."""
    return {"round_trip": model.model_config.get("extra") in ("forbid", "allow"), "warnings": False}


def model_encoder(kind: Any, **dumping: Any) -> Encoder:
    """A function that encodes the instances of a pydantic model. `dumping` are options for pydantic."""
    options = dump_options(kind) | dumping
    if overrides(kind, "model_dump_json"):
        return lambda model: model.model_dump_json(**options).encode()
    return lambda model: model.__pydantic_serializer__.to_json(model, **options)  # the method would double the time


def json_encoder(new_model_encoder: Callable[..., Encoder] = model_encoder, **dumping: Any) -> Encoder:
    """A function that encodes any value. `new_model_encoder` makes those for its models, with the options `dumping`."""
    model_encoders = PlanCache(lambda kind: new_model_encoder(kind, **dumping) if is_model(kind) else None)
    return msgspec.json.Encoder(enc_hook=partial(_encode_nested, model_encoders)).encode


def _union(decoders: list[msgspec.json.Decoder[Any]]) -> Decoder:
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
            fields = as_json(value)
            return len(stored.keys() - fields.keys()), len(fields_of(value) or fields)

        return min(values, key=mismatch)

    return decode


def is_model(kind: object) -> bool:
    """Whether an annotation is the class of a pydantic model."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def is_typed_dict(kind: object) -> bool:
    """`typing.is_typeddict` does not know those of `typing_extensions`."""
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__total__")


def _is_path(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, PurePath)


def _is_known(kind: object) -> bool:
    """Whether `_decode_nested` handles a class that msgspec does not."""
    return is_model(kind) or _is_path(kind) or isinstance(kind, EnumChoice)


def contains(kind: object, is_wanted: Callable[[Any], bool]) -> bool:
    """Whether an annotation, or one of its arguments at any depth, is wanted. The fields of classes do not count."""
    return is_wanted(kind) or any(contains(part, is_wanted) for part in get_args(kind))


class EnumChoice(type):
    """Stands for a `Literal` of enums or an enum of decimals, which msgspec refuses. Its instances are `choices`."""

    choices: tuple[Any, ...]

    def __instancecheck__(cls, value: object) -> bool:
        return any(type(value) is type(choice) and value == choice for choice in cls.choices)

    def decode(cls, stored: object) -> object:
        """The choice with this JSON. Raises: ValueError."""
        for choice in cls.choices:
            if encode_json(choice) == encode_json(stored):
                return choice
        raise ValueError(f"{stored!r} is not a valid {cls.__name__}")


def _encode_nested(model_encoders: PlanCache[Encoder | None], value: Any) -> object:
    """What to encode instead of a value that msgspec does not know."""
    if (encode := model_encoders[type(value)]) is not None:
        return msgspec.Raw(encode(value))
    if isinstance(value, PurePath) or is_secret(value):  # a secret is masked, as within a model
        return str(value)
    for method in ("to_pydatetime", "to_pytimedelta"):  # pandas' Timestamp and Timedelta
        if isinstance(value, datetime | timedelta) and hasattr(value, method) and value == value:  # noqa: PLR0124 - NaT
            return getattr(value, method)()
    if isinstance(value, str):  # such as Django's SafeString, whose own `__str__` returns itself
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if (plain := native(value)) is value:
        raise UnencodableError(f"{type(value).__name__} cannot be encoded as JSON", value)
    return plain


def _decode_nested(pydantic_decoder: Callable[[Any], Decoder], kind: Any, value: object) -> object:
    """The value of a type that msgspec does not know, from its plain JSON."""
    if is_model(kind) or is_secret(kind):
        return pydantic_decoder(kind)(msgspec.json.encode(value))
    if _is_path(kind):
        return kind(checked(value, str, "a path"))
    if isinstance(kind, EnumChoice):
        return kind.decode(value)
    if Iterable in (kind, get_origin(kind)):
        items = GenericAlias(list, get_args(kind) or Any)
        return json_decoder(items, str(kind), pydantic_decoder)(msgspec.json.encode(value))
    raise TypeError(f"{kind} cannot be decoded from JSON")


encode_json = json_encoder(by_alias=True)
"""Returns the JSON of any value, as a topic stores it. Raises: TypeError."""


def as_json(value: object) -> Any:
    """The dicts, lists and scalars of a value's JSON."""
    return msgspec.json.decode(encode_json(value))
