"""Stores the values of one annotation as JSON, so that a task gets what a direct call would have given it.

A value is stored in the first format from which it can be read back. Earlier releases know only the first of each type.

A value is written once, read once as a worker would read it, and compared. Trials follow only if the two differ.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import is_dataclass
from functools import cached_property, partial
from types import NoneType
from typing import Any, NamedTuple

import msgspec

from logmq.api.arguments.json_losses import fields_of, is_equal
from logmq.api.arguments.json_values import ValueChecks, contains, json_decoder, json_encoder
from logmq.api.task_queue.conversion import annotations as kinds
from logmq.api.task_queue.conversion.changes import Change, find_change, find_dropped_field, is_builtin, is_intact
from logmq.api.task_queue.conversion.fields import Place, has_set
from logmq.api.task_queue.conversion.fields import by_name as _by_name
from logmq.api.task_queue.conversion.marked_json import has_marks, marked_json, set_part, tree_of, without_marks
from logmq.api.task_queue.conversion.model_plans import Marking, observes_input, restore_unset
from logmq.api.task_queue.conversion.outdated_nones import UnsetNones
from logmq.api.task_queue.conversion.secrets import declares_secrets, may_have_secrets, revealed_json, secret_paths
from logmq.api.task_queue.conversion.unset_fields import Decoding, as_inexact, with_inexact_marks
from logmq.wire.masking import JsonPath

_SIMPLE_TYPES = frozenset({NoneType, bool, int, float, str})
_SAFE_INTEGERS = range(-(2**63), 2**63)


class _Dump(NamedTuple):
    """Encodes values, with the fields of pydantic's models either by their aliases or by their names."""

    whole: Callable[[Any], bytes]
    only_set: Callable[[Any], bytes]

    @classmethod
    def of(cls, encoder: Callable[..., Callable[[Any], bytes]], *, by_alias: bool) -> _Dump:
        return cls(encoder(by_alias=by_alias), encoder(by_alias=by_alias, exclude_unset=True))

    def revealing(self) -> _Dump:
        """The same formats, with secrets in place of their masks."""
        return _Dump(*[partial(_revealed, dump) for dump in self])

    def marked(self, decode: Callable[[bytes], Any], value: object, whole: bytes) -> bytes:
        if _may_have_models(whole):
            with suppress(Exception):  # a model's own serializer may need all fields; `find_change` reports the loss
                marking = Marking(value, whole, self.only_set)
                return whole if marking.tree is None else with_inexact_marks(marking, decode)
        return whole


def _may_have_models(whole: bytes) -> bool:
    return b"{" in whole and "pydantic" in sys.modules


def _revealed(dump: Callable[[Any], bytes], value: object) -> bytes:
    return revealed_json(value, dump(value))


class _Library(NamedTuple):
    """What msgspec or pydantic does with one type."""

    dumps: list[_Dump]
    load: Callable[[bytes], Any]
    accepted: Callable[[Any], object]
    """Checks that a value has the type, and returns what to encode."""
    refuse_loss: Callable[[Any, Any, bytes, Callable[[bytes], Any]], None]
    """Takes a value, what `accepted` has made of it, its JSON and a decoder. Raises if it cannot be read back."""


class _Decoded(dict[bytes, Any]):
    """The values of JSON texts. All checks of one encoding share it, so that each text is decoded once."""

    def __init__(self, decode: Callable[[bytes], Any]) -> None:
        self._decode = decode

    def __missing__(self, stored: bytes) -> Any:
        value = self[stored] = self._decode(stored)
        return value


_Encoder = Callable[[Any], tuple[bytes, Change | None]]


class ValueType:
    """The type of a parameter or of a return value. Thread-safe."""

    def __init__(self, kind: Any, *, stores_secrets: bool = False) -> None:
        """Unless it `stores_secrets`, it refuses them. Raises: TypeError: its values cannot be stored as JSON."""
        self.name = kind.__name__ if isinstance(kind, type) else str(kind)
        kind = kinds.without_aliases(kind)
        self._takes_any_iterable = kinds.takes_any_iterable(kind)
        kind = kinds.with_lists(kind)
        self._is_declared = kinds.is_declared_in_full(kind)
        self._is_plain = kind is Any
        self.may_have_secrets = stores_secrets and may_have_secrets(kind)
        self.declares_secrets = self.may_have_secrets and declares_secrets(kind)
        self._exact_types = {one for one in (NoneType, bool, int, str) if kind in (one, Any)}
        """Values of these types are always read back as they were, so they need no check."""
        self._libraries = _libraries_for(kind, self.name)
        self._place = Place([kind])
        self._kind = kind
        self._dumps = [dump for library in self._libraries for dump in library.dumps]
        self._encoders = self._encoders_for(is_inexact=False)
        self._last_resorts = self._encoders_for(is_inexact=True)

    @cached_property
    def _declares_models(self) -> bool:
        """Decided at the first use, since a class may refer to others that are defined after the task."""
        with suppress(Exception):  # an annotation may not be resolvable
            return self._dumps != _MSGSPEC_DUMPS or kinds.declares_models(self._kind)
        return True

    @cached_property
    def _takes_whole_input(self) -> bool:
        """Whether pydantic may get the defaults as input too, which is faster than letting it copy them."""
        with suppress(Exception):  # the user's defaults may refuse to be inspected
            return self._dumps == _MSGSPEC_DUMPS and not observes_input(self._kind)
        return False

    def _encoders_for(self, *, is_inexact: bool) -> list[_Encoder]:
        return [
            partial(self._encode_with, library, dump, is_inexact)
            for library in self._libraries
            for dump in (map(_Dump.revealing, library.dumps) if self.may_have_secrets else library.dumps)
        ]

    def encode(self, value: object) -> tuple[bytes, Change | None]:
        """The JSON of a value, and what would be different when it is decoded. Raises: whatever a validator raises."""
        if type(value) in self._exact_types and (type(value) is not int or value in _SAFE_INTEGERS):
            return msgspec.json.encode(value), None

        if self._takes_any_iterable and _is_only_iterable(value):
            value = list(value)  # type: ignore[call-overload]
        try:
            stored, change = _best_of(self._encoders, value)
        except Exception:
            with suppress(Exception):
                return _best_of(self._last_resorts, value)
            raise

        if change is not None and change.is_hidden:  # the model may have noticed that a default was input
            with suppress(Exception):
                other, other_change = _best_of(self._last_resorts, value)
                if other_change is None:
                    return other, None
        return stored, change

    def _encode_with(
        self, library: _Library, dump: _Dump, is_inexact: bool, value: object
    ) -> tuple[bytes, Change | None]:
        valid = library.accepted(value)
        whole = dump.whole(valid)
        decoded = _Decoded(self._decode_as_stored)
        try:
            stored = self._intact_json(dump, valid, whole, decoded)
        except Exception:  # the checks below say what is wrong
            stored = None
        if stored is not None and valid is value and library.dumps is _MSGSPEC_DUMPS and not is_inexact:
            return stored, None  # pydantic's check also asks the value's own `__eq__`

        decode = decoded.__getitem__
        stored = stored or dump.marked(decode, valid, whole)
        if is_inexact:
            stored = as_inexact(stored)
        library.refuse_loss(value, valid, stored, decode)
        return stored, self._change(value, decode(stored))

    def _intact_json(self, dump: _Dump, value: object, whole: bytes, decoded: _Decoded) -> bytes | None:
        """The JSON `whole` with its marks; None unless a worker would get an exact copy of the value from it."""
        if not (self._declares_models and _may_have_models(whole)):
            arrived = decoded[whole]
            is_kept = (is_builtin(value) and is_equal(value, arrived)) or is_intact(value, arrived, allows_models=False)
            return whole if is_kept else None

        try:
            copy = self._libraries[0].load(whole) if self._takes_whole_input else None
        except Exception:  # a default may be invalid as input
            copy = None
        marking = Marking(value, whole, dump.only_set, copy)
        stored = whole if marking.tree is None else marked_json(marking.tree)
        if marking.is_copy_intact:
            return stored
        arrived = decoded[stored] = self._decode_as_stored(stored, marking.tree)
        return stored if is_intact(value, arrived) and not marking.is_ambiguous else None

    def _change(self, value: object, arrived: object) -> Change | None:
        if self._is_plain and type(value) in _SIMPLE_TYPES:
            return None
        try:
            return find_change(value, arrived, is_declared=self._is_declared)
        except Exception:  # as for a private attribute that refers back to its model; the JSON itself is valid
            return Change("", "cannot be checked for changes")

    def decode(self, stored: bytes) -> Any:
        """The value with this JSON. Raises: whatever a validator raises."""
        try:
            return self._decode_as_stored(stored)
        except Exception:
            if not (nones := UnsetNones(stored, self._place)):
                raise
        return nones.decode_without_misfits(self._decode_as_stored)

    def _decode_as_stored(self, stored: bytes, tree: Any = None) -> Any:
        """A sender has the `tree` of the JSON already."""
        is_marked = has_marks(stored)
        if not is_marked and len(self._libraries) == 1:
            return self._libraries[0].load(stored)
        if is_marked and tree is None and self._takes_whole_input:
            with suppress(Exception):  # a default may be invalid as input
                value = self._libraries[0].load(stored)
                if restore_unset(value, stored):
                    return value
        if len(self._libraries) == 1:
            return _load(self._libraries[0], self._place, stored, tree)

        first, second = self._libraries
        try:
            return _load_whole(first, self._place, stored)
        except Exception:
            with suppress(Exception):
                return _load_whole(second, self._place, stored)
            raise

    def as_received(self, sent: object, stored: bytes) -> object:
        """What a task gets for a value with this JSON; or that value itself, if chance has a part in what it gets.

        That is so for a set that arrives as a list, and for a dict that a model completes with its factories.
        """
        if type(sent) in self._exact_types:
            return sent
        received = self.decode(stored)
        with suppress(Exception):  # the user's classes may refuse to be compared
            if is_equal(sent, received) or (not has_set(sent) and is_equal(received, self.decode(stored))):
                return received
        return sent

    def secret_paths(self, sent: object, stored: bytes) -> list[JsonPath]:
        """Where the JSON of a value has secrets. That includes a plain string from which the task gets a secret."""
        paths = secret_paths(sent, stored) if self.may_have_secrets else []
        if self.declares_secrets:
            paths += secret_paths(self.decode(stored), stored)
        return list(dict.fromkeys(paths))

    def dropped_field(self, stored: bytes, value: object) -> str | None:
        """The path of a field that the sender has set in `stored`, and that the decoded `value` lacks."""
        if self._is_plain or b"{" not in stored:
            return None

        kept = []
        for dump in self._dumps:
            with suppress(Exception):  # this format is not for this value
                encoded = dump.whole(value)
                if encoded == stored or encoded == without_marks(stored):
                    return None
                kept.append(msgspec.json.decode(encoded))
        return find_dropped_field(set_part(stored), kept)


def _is_only_iterable(value: object) -> bool:
    """Whether there is nothing more to a value than its items, as with a generator or a set."""
    return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping) and fields_of(value) is None


def _best_of(encoders: list[_Encoder], value: object) -> tuple[bytes, Change | None]:
    """The first encoding that changes nothing, or else the first. Raises: the first error, if there is no encoding."""
    errors = []
    inexact = []
    for encode in encoders:
        try:
            stored, change = encode(value)
        except Exception as error:
            errors.append(error)
            continue
        if change is None:
            return stored, None
        inexact.append((stored, change))

    if not inexact:
        raise errors[0]
    return inexact[0]


def _load(library: _Library, place: Place, stored: bytes, tree: Any = None) -> Any:
    if not has_marks(stored):
        return library.load(stored)
    return Decoding(stored, tree or tree_of(stored), place, library.load, library.dumps[0].whole).value()


def _load_whole(library: _Library, place: Place, stored: bytes) -> Any:
    """For a missing field of a pydantic dataclass, msgspec uses the `Field` itself, which encoding then refuses."""
    value = _load(library, place, stored)
    library.dumps[0].whole(value)
    return value


# -- the libraries -----------------------------------------------------------------------------------------------------


def _libraries_for(kind: Any, name: str) -> list[_Library]:
    """Raises: TypeError."""
    if kinds.has_pydantic_part(kind):
        return [_pydantic(kind)]

    libraries = []
    with suppress(TypeError):
        libraries.append(_msgspec(kinds.with_enum_choices(kind), name))
    may_need_pydantic = contains(kind, _is_pydantic_dataclass) or (not libraries and contains(kind, is_dataclass))
    if may_need_pydantic:
        with suppress(Exception):  # pydantic is missing, or does not know the types of the fields either
            libraries.append(_pydantic(kind, strict=True))
    if not libraries:
        raise TypeError(f"{name} cannot be stored as JSON")
    return libraries


def _is_pydantic_dataclass(kind: object) -> bool:
    return is_dataclass(kind) and hasattr(kind, "__pydantic_validator__")


_MSGSPEC_DUMPS = [_Dump.of(json_encoder, by_alias=True), _Dump.of(json_encoder, by_alias=False)]


def _msgspec(kind: Any, name: str) -> _Library:
    """It passes the models within a value on to pydantic."""
    load = json_decoder(kind, name, **(_by_name() if "pydantic" in sys.modules else {}))
    checks = ValueChecks(kind, name)

    def refuse_loss(value: object, _valid: object, stored: bytes, decode: Callable[[bytes], Any]) -> None:
        checks.refuse_loss(value, stored, decode)

    return _Library(_MSGSPEC_DUMPS, load, checks.accepted, refuse_loss)


def _pydantic(kind: Any, **validation: Any) -> _Library:
    from pydantic import TypeAdapter  # noqa: PLC0415 - it is optional

    adapter = TypeAdapter(kind)

    def encoder(**dumping: Any) -> Callable[[Any], bytes]:
        return partial(adapter.dump_json, round_trip=True, **dumping)

    def refuse_loss(_value: object, valid: object, stored: bytes, decode: Callable[[bytes], Any]) -> None:
        if decode(stored) != valid:
            raise ValueError("a part of it, such as a secret, would be lost in JSON")

    dumps = [_Dump.of(encoder, by_alias=True), _Dump.of(encoder, by_alias=False)]
    load = partial(adapter.validate_json, **validation, **_by_name())
    return _Library(dumps, load, partial(adapter.validate_python, strict=True), refuse_loss)
