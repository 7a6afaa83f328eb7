"""Reads the annotations of a task, and rewrites those that msgspec or pydantic would not decode as a caller expects."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Iterator
from enum import Enum
from functools import lru_cache
from types import SimpleNamespace, UnionType
from typing import Annotated, Any, ForwardRef, Literal, TypeVar, Union, get_args, get_origin, get_type_hints

from logmq.api.arguments.json_values import EnumChoice, contains, is_model
from logmq.api.arguments.unions import field_types

_PYDANTIC_PACKAGES = ("pydantic", "pydantic_core")
_UNIONS = (Union, UnionType)


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    """The signature of a function, even if an annotation names something that does not exist at run time."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415 - earlier versions lack it

        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)


def _annotations_of(function: Callable[..., object]) -> dict[str, Any]:
    """They are not taken from the signature, since a decorator may have replaced that by one without them."""
    if getattr(function, "__no_type_check__", False):
        return {}
    if sys.version_info >= (3, 14):
        from annotationlib import Format, get_annotations  # noqa: PLC0415 - earlier versions lack it

        return get_annotations(function, format=Format.FORWARDREF)
    return function.__annotations__


def resolved(function: Callable[..., object], parameter: str) -> Any:
    """The type of one of a function's parameters, or of "return". Raises: NameError."""
    annotation = _annotations_of(function).get(parameter, Any)
    original = inspect.unwrap(function)
    type_parameters = {one.__name__: one for one in getattr(original, "__type_params__", ())}
    holder = SimpleNamespace(__annotations__={"value": annotation})
    hints = get_type_hints(holder, getattr(original, "__globals__", {}), type_parameters, include_extras=True)
    return hints["value"]


def has_pydantic_part(kind: object) -> bool:
    """Whether an annotation has one of pydantic's own types or constraints, such as `HttpUrl` or `Field(gt=0)`."""
    return contains(kind, _is_from_pydantic)


def _is_from_pydantic(kind: object) -> bool:
    owner = kind if isinstance(kind, type) or _is_alias(kind) else type(kind)
    return owner.__module__.partition(".")[0] in _PYDANTIC_PACKAGES


def is_declared_in_full(kind: object) -> bool:
    """Whether an annotation leaves no part of its values open, as `Any` and a bare `dict` do."""
    return not contains(kind, _is_open)


def annotations_in(kind: object) -> Iterator[object]:
    """An annotation, with its arguments and the annotations of its fields, at any depth."""
    pending = [kind]
    seen: set[type] = set()
    while pending:
        yield (kind := pending.pop())
        pending += get_args(kind)
        if isinstance(kind, type) and kind not in seen:
            seen.add(kind)
            pending += field_types(kind).values()


def declares_models(kind: object) -> bool:
    """Whether an annotation has a pydantic model, also in a field."""
    return any(map(is_model, annotations_in(kind)))


@lru_cache(maxsize=1024)
def open_fields(owner: type) -> frozenset[str]:
    """The fields of a class whose annotations are not declared in full."""
    return frozenset(name for name, kind in field_types(owner).items() if not is_declared_in_full(kind))


def _is_open(kind: object) -> bool:
    return kind is Any or isinstance(kind, TypeVar) or (_is_container(kind) and not get_args(kind))


def _is_container(kind: Any) -> bool:
    return (get_origin(kind) or kind) in (dict, list, tuple, set, frozenset)


def takes_any_iterable(kind: Any) -> bool:
    """Whether an annotation is `Iterable`, or a union with it."""
    if get_origin(kind) is Annotated:
        return takes_any_iterable(get_args(kind)[0])
    if get_origin(kind) in _UNIONS:
        return any(map(takes_any_iterable, get_args(kind)))
    return Iterable in (kind, get_origin(kind))


def without_aliases(kind: Any, expanding: tuple[Any, ...] = ()) -> Any:
    """An annotation with the values of the aliases that `type` statements have made, unless they are recursive."""
    alias = get_origin(kind) or kind
    if not _is_alias(alias):
        return _with_parts(kind, lambda part: without_aliases(part, expanding))
    if alias in expanding or _has_forward_reference(alias.__value__):  # only the alias knows the module for that
        return kind
    value = alias.__value__
    if arguments := dict(zip(alias.__type_params__, get_args(kind), strict=False)):
        value = _substituted(value, arguments)
    return without_aliases(value, (*expanding, alias))


def _is_alias(kind: object) -> bool:
    return type(kind).__name__ == "TypeAliasType"


def _has_forward_reference(kind: Any) -> bool:
    origin = get_origin(kind)
    if origin is Literal:
        return False
    parts = get_args(kind)[:1] if origin is Annotated else get_args(kind)
    return isinstance(kind, str | ForwardRef) or any(map(_has_forward_reference, parts))


def _substituted(kind: Any, arguments: dict[Any, Any]) -> Any:
    for parameter, argument in arguments.items():
        if kind is parameter:
            return argument
    return _with_parts(kind, lambda part: _substituted(part, arguments))


def with_lists(kind: Any) -> Any:
    """An annotation with `list` for `Iterable`, which pydantic would decode as an iterator for one use."""
    kind = _with_parts(kind, with_lists)
    if Iterable in (kind, get_origin(kind)):
        return list[get_args(kind) or Any]  # type: ignore[misc]
    return kind


def with_enum_choices(kind: Any) -> Any:
    """An annotation in which msgspec accepts a `Literal` with members of enums."""
    if get_origin(kind) is Literal and any(isinstance(choice, Enum) for choice in get_args(kind)):
        return EnumChoice(str(kind), (), {"choices": get_args(kind)})
    return _with_parts(kind, with_enum_choices)


def _with_parts(kind: Any, change: Callable[[Any], Any]) -> Any:
    """An annotation with each of its type arguments changed."""
    origin = get_origin(kind)
    if origin in (None, Literal):
        return kind

    parts = get_args(kind)
    changed = (change(parts[0]), *parts[1:]) if origin is Annotated else tuple(map(change, parts))
    if all(new is old for new, old in zip(changed, parts, strict=True)):
        return kind
    generic: Any = Union if origin in _UNIONS else origin
    return generic[changed]
