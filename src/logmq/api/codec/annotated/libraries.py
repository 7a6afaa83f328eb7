"""Chooses the libraries that convert an annotation: msgspec if it can, and pydantic for what msgspec does not know.

The order of the libraries and of their formats is part of the stored data. A value is stored in the first format from
which it can be read back.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import is_dataclass
from functools import cached_property, partial
from types import NoneType
from typing import Any, NamedTuple, Union, get_args, get_origin

import msgspec

from logmq.api.codec.annotated.adapters import Adapter, pydantic_decoder, pydantic_encoder
from logmq.api.codec.annotated.annotations import (
    annotations_in,
    class_of,
    has_pydantic_part,
    is_foreign,
    with_enum_choices,
)
from logmq.api.codec.annotated.fields import reads_key
from logmq.api.codec.annotated.schemas import node_name, nodes_in, pydantic
from logmq.api.codec.annotated.secrets import SECRET_IN_RESULT, has_secrets, secrets_in
from logmq.api.codec.annotated.unset.marked_json import decode_exactly
from logmq.api.codec.json_losses import find_loss
from logmq.api.codec.json_values import (
    BEYOND_MSGSPEC,
    Decoder,
    Encoder,
    ValueChecks,
    as_json,
    contains,
    is_model,
    json_decoder,
    json_encoder,
)

_NO_DATA = ("any", "callable", "generator", "is-instance", "is-subclass")
"""The core schemas of `object`, `Callable` and the like, which pydantic accepts although JSON cannot carry them."""


class Format(NamedTuple):
    """One way to write values, such as with the fields of pydantic's models by their aliases."""

    whole: Encoder
    only_set: Encoder
    """Leaves out the unset fields of models."""


def libraries_for(kind: Any, name: str, *, stores_secrets: bool) -> list[Library]:
    """The libraries to try, in order. Raises: TypeError: there is none; one of `BEYOND_MSGSPEC`."""
    libraries: list[Library] = []
    if not has_pydantic_part(kind):
        try:
            libraries.append(Msgspec(kind, name))
        except TypeError:
            pass
        except BEYOND_MSGSPEC:
            if not is_known_to_pydantic(kind):
                raise
    if (other := pydantic_for(kind, has_msgspec=bool(libraries), refuses_secrets=not stores_secrets)) is not None:
        libraries.append(other)
    if not libraries:
        raise TypeError(f"{name} cannot be stored as JSON")
    return libraries


def pydantic_for(kind: Any, *, has_msgspec: bool, refuses_secrets: bool = False) -> Pydantic | None:
    """pydantic, for the values of an annotation that msgspec cannot convert; None if it is not needed, or no help."""
    with suppress(Exception):  # pydantic is missing, or does not know one of the types
        if has_pydantic_part(kind):
            return Pydantic(kind)
        if contains(kind, _is_pydantic_dataclass) or (not has_msgspec and contains(kind, is_dataclass)):
            return Pydantic(kind, strict=True)  # as msgspec is for other dataclasses
        is_needed = not has_msgspec or any(map(_may_need_pydantic, annotations_in(kind, enters_models=False)))
        if is_needed and is_known_to_pydantic(kind):
            return Pydantic(kind, refuses_secrets=refuses_secrets)
    return None


def _may_need_pydantic(kind: Any) -> bool:
    """Whether msgspec accepts an annotation, but may fail on its values."""
    if class_of(kind) is Union:  # pydantic reads a union with a model, and expects other JSON for bytes than msgspec
        members = [member for member in get_args(kind) if member is not NoneType]
        return len(members) > 1 and any(map(is_model, members))
    has_bool_keys = class_of(kind) in (dict, Mapping) and get_args(kind)[:1] == (bool,)
    return has_bool_keys or is_foreign(kind)


def _is_pydantic_dataclass(kind: object) -> bool:
    return is_dataclass(kind) and hasattr(kind, "__pydantic_validator__")


def is_known_to_pydantic(kind: Any) -> bool:
    """Whether pydantic is installed, and can carry the values of an annotation through JSON."""
    try:
        return Adapter(kind).schema["type"] not in _NO_DATA
    except Exception:  # a class's own schema may raise anything
        return False


def _formats(encoder: Callable[..., Encoder], schemas: list[Any]) -> list[Format]:
    order = (True, False) if _prefers_aliases(schemas) else (False, True)
    return [Format(encoder(by_alias=one), encoder(by_alias=one, exclude_unset=True)) for one in order]


def _has_json_fields(schema: Any) -> bool:
    return any(node["type"] == node_name(pydantic().Json) for node in nodes_in(schema))


def _with_short_texts(formats: list[Format]) -> list[Format]:
    """The text of a `Json` field cannot have marks, so these formats leave the unset fields out of that text."""

    def dump(one: Format, value: object) -> bytes:
        return msgspec.json.encode(
            _with_texts_of(decode_exactly(one.whole(value)), decode_exactly(one.only_set(value)))
        )

    return [Format(partial(dump, one), one.only_set) for one in formats]


def _with_texts_of(whole: Any, only_set: Any) -> Any:
    if type(whole) is type(only_set) is dict:
        return {key: _with_texts_of(part, only_set.get(key)) for key, part in whole.items()}
    if type(whole) is type(only_set) is list and len(whole) == len(only_set):
        return list(map(_with_texts_of, whole, only_set, strict=False))
    return only_set if type(whole) is type(only_set) is str else whole


def _prefers_aliases(schemas: list[Any]) -> bool:
    """Aliases come first, unless a dataclass would ignore one. No mark shows a reader that it has missed a value."""
    for field in nodes_in(schemas):
        alias = field.get("serialization_alias") if field["type"] == "dataclass-field" else None
        if alias is not None and not reads_key(field["name"], field.get("validation_alias"), alias):
            return False
    return True


class Msgspec:
    """msgspec, which passes the models within a value on to pydantic."""

    def __init__(self, kind: Any, name: str) -> None:
        """Build the decoder and the checks for an annotation. Raises: TypeError: msgspec cannot convert the type."""
        self._kind = kind
        kind = with_enum_choices(kind)
        self.load = json_decoder(kind, name, pydantic_decoder)
        self.is_read_by_pydantic = isinstance(getattr(self.load, "__self__", None), Adapter)
        """Whether pydantic reads the whole value, as it does for a union with a model."""
        self._checks = ValueChecks(kind, name, members=get_args(kind) if get_origin(kind) is Union else ())
        self.accepted = self._checks.accepted

    @cached_property
    def formats(self) -> list[Format]:
        """The ways for msgspec to write a value, in the order in which to try them."""
        schemas = []
        for model in filter(is_model, annotations_in(self._kind, enters_models=False)):
            with suppress(Exception):  # it refers to an undefined class, which matters only if a value has the model
                schemas.append(dict(model.__pydantic_core_schema__))

        encoder = partial(json_encoder, pydantic_encoder)
        formats = _formats(encoder, schemas)
        if _has_json_fields(schemas):  # only with this option is a field of the type `Json` written as text
            with_texts = _formats(partial(encoder, round_trip=True), schemas)
            formats += with_texts + _with_short_texts(with_texts)
        return formats

    def refuse_loss(self, value: object, valid: object, stored: bytes, decode: Decoder) -> None:
        """Raise unless the value can be read back from the JSON in `stored`."""
        self._checks.refuse_loss(value, stored, decode)


class Pydantic:
    """pydantic, for the whole of a value."""

    def __init__(self, kind: Any, *, refuses_secrets: bool = False, **validation: Any) -> None:
        """If it `refuses_secrets`, even a class's own serializer cannot store one. Raises: as `Adapter` does."""
        self._refuses_secrets = refuses_secrets
        self._adapter = Adapter(kind)
        self.accepted = self._adapter.accepted
        self.load: Decoder = partial(self._adapter.load, **validation)
        self.is_read_by_pydantic = True

    @cached_property
    def formats(self) -> list[Format]:
        """The ways for pydantic to write a value, in the order in which to try them."""
        schema = self._adapter.schema
        formats = _formats(lambda **options: partial(self._dump, **options), [schema])
        return formats + _with_short_texts(formats) if _has_json_fields(schema) else formats

    def _dump(self, value: object, **options: bool) -> bytes:
        if self._refuses_secrets and has_secrets(value):
            raise ValueError(SECRET_IN_RESULT)
        return self._adapter.encoder(round_trip=True, warnings=False, **options)(value)

    def refuse_loss(self, value: object, valid: object, stored: bytes, decode: Decoder) -> None:
        """Decode `stored`, and raise ValueError if a part of `valid` or one of its secrets has been lost."""
        arrived = decode(stored)
        if (loss := find_loss(valid, arrived, as_json)) is not None:
            raise ValueError(f"{loss}; convert it yourself, or declare a type that can hold it")
        sent_secrets = list(secrets_in(valid))
        arrived_secrets = list(secrets_in(arrived))
        if arrived_secrets != sent_secrets and any(secret not in sent_secrets for secret in arrived_secrets):
            raise ValueError("a secret within it would be lost in JSON")


type Library = Msgspec | Pydantic
"""What converts one annotation. Its `load` reads all of its `formats`."""
