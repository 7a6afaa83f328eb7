"""The keys of unique and exclusive jobs. Equal values have the same key, in every process.

A key is a hash, so that it takes little room. Its input is stored data, since the jobs of two releases must agree: JSON
with sorted objects and sets. A difference that JSON would hide is written as `{"\\u0000<remark>": value}`.

Values can be equal although they are spelled differently, such as a model that sets a field to its default and one that
does not, or one instant in two time zones. A task can tell them apart, so their keys differ. To exclude each other,
their jobs also carry the key of the usual spelling, in the header `logmq-job-line`, which the broker compares instead.
"""

import dataclasses
import hashlib
import os
from collections.abc import Iterable, Set
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from inspect import Parameter
from math import isfinite
from typing import Any, NamedTuple

import msgspec

from logmq.api.codec.annotated.changes import find_change, is_builtin
from logmq.api.codec.annotated.fields import (
    Part,
    default_of,
    has_factory,
    has_set,
    is_constant_default,
    parts_of,
    without_root,
)
from logmq.api.codec.annotated.secrets import has_secrets, revealed
from logmq.api.codec.json_losses import is_equal, is_secret

_KEY_SIZE = 16
_NO_FORM = (TypeError, ValueError, RecursionError)
_CONTAINERS = (dict, list, tuple)
_EXACT_TYPES = frozenset({type(None), bool, int, str})
_REMARKS_ON_SPELLING = frozenset({"\0given", "\0set", "\0unset"})
_START_OF_REMARKS = b'{"\\u0000'

type _Forms = dict[int, tuple[object, Any]]
"""By their ids, the parts of a value that have been compared with their defaults, each with its canonical form."""


class Key(NamedTuple):
    """The hashes of a value."""

    own: bytes
    line: bytes
    """The hash that the value would have in its usual spelling."""


class _Variant(str):
    """The text of a decimal, a time or a secret, if an equal one is usually written otherwise."""

    __slots__ = ("usual",)
    usual: str


def _encoded(form: object) -> bytes:
    return msgspec.json.encode(form, enc_hook=str)


class _SortedAsJson(list[Any]):
    """The items of a set whose members have no order. Remarks affect their places."""

    def __init__(self, items: Iterable[Any]) -> None:
        super().__init__(sorted(items, key=_encoded))


def key_of(value: object) -> Key:
    """The key of a value. Raises: TypeError, RecursionError."""
    form = _canonical_form(value, {})
    encoded = _encoded(form)
    own = _hash(encoded)
    if _START_OF_REMARKS not in encoded and is_builtin(form):
        return Key(own, own)
    return Key(own, _hash(_encoded(_without_spelling(form))))


def _hash(encoded: bytes) -> bytes:
    return hashlib.blake2b(encoded, digest_size=_KEY_SIZE).hexdigest().encode()


def _without_spelling(form: Any) -> Any:
    if isinstance(form, _Variant):
        return form.usual
    if isinstance(form, list):
        return type(form)(map(_without_spelling, form))
    if not isinstance(form, dict):
        return form
    if len(form) == 1 and form.keys() <= _REMARKS_ON_SPELLING:
        return _without_spelling(*form.values())
    return {name: _without_spelling(part) for name, part in form.items()}


def argument_input(received: object, stored: bytes, default: object) -> object:
    """What stands for an argument within the value for `key_of`. `default` is that of its parameter."""
    has_plain_default = default is Parameter.empty or type(default) in _EXACT_TYPES
    if has_plain_default and type(received) in _EXACT_TYPES:
        return received

    try:
        form = _canonical_form(received, {})
    except _NO_FORM:  # only its annotation knows how to encode it, as with `HttpUrl`
        form = _canonical(msgspec.json.decode(stored), received, {})

    # A default does not go through JSON, so the task can tell `Color.RED` from the argument "red".
    if _have_same_form(default, received) and _differs_from(default, received):
        return _with_remark("given", form)
    return form


def _differs_from(default: object, received: object) -> bool:
    """A tuple as the default of a sequence does not differ from the list that arrives for it."""
    with suppress(Exception):  # the user's classes may refuse to be compared
        return not is_equal(default, received) and find_change(default, received) is not None
    return True


def _have_same_form(default: object, value: object) -> bool:
    try:
        return bool(_canonical_form(default, {}) == _canonical_form(value, {}))
    except _NO_FORM:  # as for a sentinel, or for no default
        return False


def _canonical_form(value: object, forms: _Forms) -> Any:
    """Built-in values that are the same for equal values. Raises: TypeError, RecursionError."""
    plain = _to_builtins(value)
    is_plain_json = is_builtin(value) and is_equal(plain, value)  # which has nothing more to tell
    if has_secrets(value):
        plain = revealed(value, plain)
    return _canonical(plain, None if is_plain_json else value, forms)


def _with_remark(remark: str, value: object) -> object:
    """Something whose key is not that of `value`."""
    return {f"\0{remark}": value}


def _to_builtins(value: object) -> Any:
    return msgspec.to_builtins(value, str_keys=True, enc_hook=_as_plain)


def _as_plain(value: Any) -> object:
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if isinstance(value, _Variant) or is_secret(value):
        return str(value)
    if hasattr(value, "model_dump"):
        with suppress(TypeError):  # a model's own `model_dump` may lack the option
            return value.model_dump(mode="json", warnings=False)  # pydantic would warn of the list in an `Iterable`
        return value.model_dump(mode="json")
    raise TypeError(f"it has a value of the type {type(value).__name__}")


def _canonical(plain: Any, value: object, forms: _Forms) -> Any:
    """The canonical form of the built-in values `plain`, which stand for `value`, if that is known."""
    if isinstance(plain, float):
        return _number(plain)
    if isinstance(plain, str) and value is not None:
        return _text(plain, value)
    if not isinstance(plain, _CONTAINERS):
        return plain

    if value is None and isinstance(plain, dict):
        return {key: _canonical(plain[key], None, forms) for key in sorted(plain)}
    if value is None:
        return [_canonical(item, None, forms) for item in plain]

    if isinstance(plain, dict):
        plain = _omitted_defaults(value) | plain
    parts = {part.key: part for part in parts_of(value, plain)}
    if isinstance(plain, dict):
        return {key: _part(plain[key], parts.get(key), forms) for key in sorted(plain)}
    items = [_part(item, parts.get(index), forms) for index, item in enumerate(plain)]
    if isinstance(value, _SortedAsJson):  # from `argument_input`
        return _SortedAsJson(items)
    value = without_root(value)
    return _sorted(items, value) if isinstance(value, Set) else items


def _omitted_defaults(value: object) -> dict[str, Any]:
    """When msgspec decodes a dataclass, it leaves the defaults in the class, where its encoder does not look."""
    if not dataclasses.is_dataclass(value) or not hasattr(value, "__dict__"):
        return {}
    names = [field.name for field in dataclasses.fields(value) if field.init and field.name not in vars(value)]
    return {name: _to_builtins(getattr(value, name)) for name in names}


def _number(number: float) -> object:
    """1.0 is the same key as 1. JSON would write infinity as null."""
    if not isfinite(number):
        return _with_remark("float", str(number))
    return int(number) if number.is_integer() else number


def _text(text: str, value: object) -> object:
    """A decimal usually has no trailing zeros, and a time is usually in UTC."""
    usual = text
    if isinstance(value, _Variant):  # from `argument_input`
        usual = value.usual
    with suppress(ArithmeticError):  # at the ends of their ranges
        if isinstance(value, Decimal) and (normalized := value.normalize()) == value:  # it may have been rounded
            usual = str(normalized + 0)  # which writes 1E+1 as 10, and -0 as 0
        elif isinstance(value, datetime) and value.utcoffset():
            usual = value.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return _with_variants(text, usual)


def _with_variants(plain: Any, usual: Any) -> Any:
    """A copy of the built-in values `plain`, in which each text that differs from that in `usual` is a `_Variant`."""
    if isinstance(plain, dict) and isinstance(usual, dict):
        return {name: _with_variants(part, usual.get(name)) for name, part in plain.items()}
    if isinstance(plain, list) and isinstance(usual, list) and len(plain) == len(usual):
        return list(map(_with_variants, plain, usual, strict=False))
    if not isinstance(plain, str) or not isinstance(usual, str) or plain == usual:
        return plain

    variant = _Variant(plain)
    variant.usual = usual
    return variant


def _part(plain: Any, part: Part | None, forms: _Forms) -> object:
    if part is None:
        return _canonical(plain, None, forms)

    if part.model is None or part.is_unset == _looks_unset(part, plain, forms):
        return _canonical(plain, part.value, forms)

    if not part.is_unset and has_secrets(part.value):  # the secrets of an unset default are masked
        with suppress(*_NO_FORM, LookupError):
            plain = _with_variants(plain, _to_builtins(part.model)[part.key])
    return _with_remark("unset" if part.is_unset else "set", _canonical(plain, part.value, forms))


def _looks_unset(part: Part, plain: Any, forms: _Forms) -> bool:
    """Whether a field with this value is usually unset. The usual case has no remark, and so the key of 0.2.0."""
    if has_factory(part.field):
        return getattr(part.value, "model_fields_set", None) == set()
    if is_constant_default(part.field, part.value):
        return True
    try:
        usual = _remembered_form(default_of(part.field), forms)
        return not _is_deeper(part.value, plain, _depth(usual)) and bool(usual == _remembered_form(part.value, forms))
    except _NO_FORM:  # as for a sentinel, or for no default
        return False


def _remembered_form(value: object, forms: _Forms) -> Any:
    """A part's canonical form. Making it again for each model around the part would double the time with each."""
    if id(value) not in forms:
        forms[id(value)] = value, _canonical_form(value, forms)  # with the value, so that its id is not used again
    _, form = forms[id(value)]
    return form


def _depth(form: Any) -> int:
    """How many levels of parts a canonical form has."""
    if not isinstance(form, _CONTAINERS) or not form:
        return 0
    return 1 + max(map(_depth, form.values() if isinstance(form, dict) else form))


def _is_deeper(value: object, plain: Any, depth: int) -> bool:
    """Whether a value has more than `depth` levels of parts. No deeper levels are visited."""
    return any(depth == 0 or _is_deeper(part.value, plain[part.key], depth - 1) for part in parts_of(value, plain))


def _sorted(items: list[Any], members: Set[Any]) -> Any:
    """The items of a set in the order of its members if they have one, and otherwise in that of their JSON."""
    if not has_set(list(members)):  # sorting does not fail for sets, but `<` only finds subsets
        with suppress(TypeError):
            return _canonical_form(sorted(members), {})
    return _SortedAsJson(items)
