"""The events of a topic that stores JSON. A topic takes every annotation that a task takes.

An event is written by msgspec wherever that can carry the event. pydantic takes the others, for the annotations for
which a task uses pydantic too. Unlike the JSON of a task, that of an event has no marks, and never contains a secret.
"""

from contextlib import suppress
from dataclasses import is_dataclass
from decimal import Decimal
from typing import Any

from logmq.api.codec.annotated.annotations import (
    annotations_in,
    is_unresolved,
    members_in,
    with_enum_choices,
    with_lists,
    without_aliases,
)
from logmq.api.codec.annotated.libraries import Pydantic, pydantic_for
from logmq.api.codec.annotated.refusals import reason
from logmq.api.codec.annotated.schemas import validation_error_in
from logmq.api.codec.conversions import Conversions
from logmq.api.codec.json_values import (
    BEYOND_MSGSPEC,
    Decoder,
    Encoder,
    UnencodableError,
    ValueChecks,
    encode_json,
    is_model,
    json_decoder,
    model_encoder,
)


def event_conversions(kind: Any, name: str, *, allows_text: bool = False) -> Conversions:
    """The conversions for a topic's type, which refuse what would lose information.

    With `allows_text`, decimals and bytes may come back as text. That is for results, progress and bookmarks.

    Raises: TypeError; one of `BEYOND_MSGSPEC`, if pydantic cannot read the type either.
    """
    if kind is object:
        kind = Any
    plain_kind = with_lists(without_aliases(kind))
    is_event = not allows_text
    mixes_decimals = is_event and any(map(_is_decimal_or_text, annotations_in(kind)))
    checks = ValueChecks(kind, name, members=members_in(kind), is_event=is_event, mixes_decimals=mixes_decimals)
    try:
        decode = json_decoder(with_enum_choices(plain_kind), name)
    except TypeError:
        is_type = kind is not None and not is_unresolved(kind)  # pydantic would look a name up in its caller's frame
        if not is_type or (pydantic := pydantic_for(plain_kind, has_msgspec=False)) is None:
            raise
        return _WithPydantic(checks, None, pydantic).conversions()
    except BEYOND_MSGSPEC:
        if (adapter := _complete_adapter(plain_kind)) is None:
            raise
        decode = adapter.validate_json

    if (pydantic := pydantic_for(plain_kind, has_msgspec=True)) is not None:
        return _WithPydantic(checks, decode, pydantic).conversions()
    return Conversions(checks.exact_type, checks.accepted, _encoder_for(plain_kind), decode, checks)


def _encoder_for(kind: Any) -> Encoder:
    """A function with the results of `encode_json`. If the type is a model, its values skip the way through msgspec."""
    is_known_to_msgspec = is_dataclass(kind) or hasattr(kind, "__attrs_attrs__")  # as a model may be by inheritance
    if is_known_to_msgspec or not is_model(kind):
        return encode_json
    encode_model = model_encoder(kind, by_alias=True)
    return lambda value: encode_model(value) if type(value) is kind else encode_json(value)


def _is_decimal_or_text(kind: Any) -> bool:
    members = members_in(kind)
    return Decimal in members and str in members


def _complete_adapter(kind: Any) -> Any:
    """pydantic's adapter for a type; None if pydantic is not installed, or does not know all parts of the type."""
    try:
        from pydantic import TypeAdapter  # noqa: PLC0415 - it is optional

        adapter = TypeAdapter(kind)
        adapter.rebuild()  # which raises if a name is undefined
    except Exception:  # a class's own schema may raise anything
        return None
    return adapter


class _WithPydantic:
    """The conversions for a type that msgspec knows only in part, or not at all. Thread-safe."""

    def __init__(self, checks: ValueChecks, decode: Decoder | None, pydantic: Pydantic) -> None:
        """`decode` reads what msgspec has written. Without it, pydantic converts all events."""
        self._checks = checks
        self._decode = decode
        self._pydantic = pydantic

    def conversions(self) -> Conversions:
        """The steps for the type. Writing includes the checks, since they decide which library writes."""
        return Conversions(self._checks.exact_type, self._checks.of_required_class, self._write, self._read)

    def _write(self, value: object) -> bytes:
        if self._decode is None:
            return self._write_with_pydantic(value)
        try:
            stored = encode_json(self._checks.accepted(value))
            self._checks.refuse_loss(value, stored, self._decode)
        except UnencodableError:
            return self._write_with_pydantic(value)
        except TypeError:
            with suppress(TypeError):
                return self._write_with_pydantic(value)
            raise
        return stored

    def _write_with_pydantic(self, value: object) -> bytes:
        try:
            valid = self._pydantic.accepted(value)
            stored = self._pydantic.formats[0].whole(valid)
            self._pydantic.refuse_loss(value, valid, stored, self._read)  # validation may have made a secret
        except ValueError as error:
            raise TypeError(f"the value is not a valid {self._checks.name}: {reason(error)}") from None
        self._checks.refuse_loss(value, stored, self._read)
        return stored

    def _read(self, stored: bytes) -> Any:
        if self._decode is None:
            return self._pydantic.load(stored)
        try:
            return self._decode(stored)
        except ValueError as error:  # the errors of both msgspec and pydantic
            if validation_error_in(error) is error:  # pydantic has had its turn
                raise
        return self._pydantic.load(stored)
