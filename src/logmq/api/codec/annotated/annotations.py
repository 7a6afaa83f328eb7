"""Reads the annotations of tasks and topics, and rewrites those that msgspec or pydantic would not decode as meant."""

import inspect
import sys
from annotationlib import Format, get_annotations
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from types import SimpleNamespace
from typing import Annotated, Any, ForwardRef, Literal, NewType, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec

from logmq.api.codec.json_losses import is_secret
from logmq.api.codec.json_values import UNRESOLVED, EnumChoice, contains, is_model, is_typed_dict
from logmq.api.codec.plans import plan_of

_PYDANTIC_PACKAGES = ("pydantic", "pydantic_core")
_QUALIFIERS = ("Required", "NotRequired", "ReadOnly", "Final")
"""They are known by their names, since `typing_extensions` may have its own."""


# -- functions ---------------------------------------------------------------------------------------------------------


def _annotations_of(owner: Any) -> dict[str, Any]:
    """Read the annotations of a function or a class. A decorator may have removed them from the signature."""
    if getattr(owner, "__no_type_check__", False):
        return {}
    return get_annotations(owner, format=Format.FORWARDREF)


def resolved(function: Callable[..., object], parameter: str) -> Any:
    """The type of one of a function's parameters, or of "return". Raises: one of `UNRESOLVED`."""
    annotation = _annotations_of(function).get(parameter, Any)
    original = inspect.unwrap(function)
    type_parameters = {one.__name__: one for one in getattr(original, "__type_params__", ())}
    return _evaluated(annotation, getattr(original, "__globals__", {}), type_parameters)


def _evaluated(annotation: Any, global_names: dict[str, Any], local_names: dict[str, Any]) -> Any:
    holder = SimpleNamespace(__annotations__={"value": annotation})
    return get_type_hints(holder, global_names, local_names, include_extras=True)["value"]


# -- the parts of an annotation ----------------------------------------------------------------------------------------


def class_of(kind: Any) -> Any:
    """`list` for `list[int]`."""
    return get_origin(kind) or kind


def is_subclass(kind: Any, base: Any) -> bool:
    """Whether an annotation is a class, perhaps with arguments, that derives from `base`."""
    owner = class_of(kind)
    return isinstance(owner, type) and issubclass(owner, base)


def members_in(kind: Any) -> list[Any]:
    """The alternatives of an annotation, without aliases, metadata and qualifiers such as `Required`."""
    if get_origin(kind) is Union:
        return [member for part in get_args(kind) for member in members_in(part)]
    if (inner := _unwrapped(kind)) is not kind:
        return members_in(inner)
    return [type(None) if kind is None else kind]


def bare(kind: Any) -> Any:
    """An annotation without the aliases, metadata and qualifiers around it."""
    while (inner := _unwrapped(kind)) is not kind:
        kind = inner
    return kind


def _unwrapped(kind: Any) -> Any:
    """What an alias, a `NewType` or a qualifier stands for. Any other annotation is returned as it is."""
    origin = class_of(kind)
    if _is_alias(origin):
        return substituted(_value_of(origin), dict(zip(origin.__type_params__, get_args(kind), strict=False)))
    if isinstance(kind, NewType):
        return kind.__supertype__
    if get_args(kind) and (origin is Annotated or getattr(origin, "__name__", "") in _QUALIFIERS):
        return get_args(kind)[0]
    return kind


def _value_of(alias: Any) -> Any:
    if _has_forward_reference(alias.__value__):
        with suppress(Exception):  # its module may lack the names, which then stay unresolved
            return _evaluated(alias.__value__, vars(sys.modules[alias.__module__]), {alias.__name__: alias})
    return alias.__value__


def has_fields(kind: object) -> bool:
    """Whether a class is a model, a dataclass, a struct, an attrs class, a `TypedDict` or a named tuple."""
    return isinstance(kind, type) and (plan_of(kind) is not None or is_typed_dict(kind) or hasattr(kind, "_fields"))


def field_annotations(owner: Any) -> dict[str, Any]:
    """The annotations of a class's fields by name. Those that cannot be resolved are strings or `ForwardRef`s."""
    if is_model(owner):
        if not owner.__pydantic_complete__:
            with suppress(Exception):  # pydantic reports that when it converts a value
                owner.model_rebuild()
        return {name: field.annotation for name, field in owner.model_fields.items()}

    plan = plan_of(owner)
    try:
        hints = get_type_hints(owner, include_extras=True)
    except (*UNRESOLVED, TypeError):
        hints = {name: hint for base in owner.__mro__[::-1] for name, hint in _annotations_of(base).items()}
    return hints if plan is None else {name: hints.get(name, Any) for name in plan.names}


def field_types(owner: type) -> dict[str, Any]:
    """The annotations of a class's fields by name, without metadata; none if they cannot be resolved."""
    if hasattr(owner, "model_fields"):
        return {name: field.annotation for name, field in owner.model_fields.items()}
    try:
        return get_type_hints(owner)
    except NameError, AttributeError, TypeError:
        return {}


def annotations_in(kind: Any, *, enters_models: bool = True) -> Iterator[Any]:
    """An annotation, with its arguments and the annotations of its fields, at any depth."""
    return (part for _, part in paths_in(kind, enters_models=enters_models))


def paths_in(kind: Any, *, enters_models: bool = True) -> Iterator[tuple[str, Any]]:
    """Yield an annotation with its arguments and the annotations of its fields, at any depth.

    Each comes after the path of fields that leads to it, such as `.address.city`.
    """
    pending = [("", kind)]
    entered = set()
    while pending:
        path, kind = pending.pop()
        yield path, kind

        owner = class_of(kind)
        pending += [(path, part) for part in arguments_of(kind)]
        if _is_alias(owner) and owner not in entered:
            entered.add(owner)
            pending.append((path, _value_of(owner)))
        elif has_fields(owner) and owner not in entered and (enters_models or not is_model(owner)):
            entered.add(owner)
            pending += [(f"{path}.{name}", part) for name, part in field_annotations(owner).items()]


def arguments_of(kind: Any) -> tuple[Any, ...]:
    """The annotations within an annotation. Metadata and the choices of a `Literal` are none."""
    if isinstance(kind, NewType):
        return (kind.__supertype__,)
    if isinstance(kind, TypeVar):
        return (kind.__bound__, *kind.__constraints__)
    if get_origin(kind) is Literal:
        return ()
    return get_args(kind)[:1] if get_origin(kind) is Annotated else get_args(kind)


# -- questions ---------------------------------------------------------------------------------------------------------


def has_pydantic_part(kind: object) -> bool:
    """Whether an annotation has one of pydantic's own types or constraints, such as `HttpUrl` or `Field(gt=0)`."""
    return contains(kind, _is_from_pydantic)


def _is_from_pydantic(kind: object) -> bool:
    owner = kind if isinstance(kind, type) or _is_alias(kind) else type(kind)
    return owner.__module__.partition(".")[0] in _PYDANTIC_PACKAGES


def is_declared_in_full(kind: object) -> bool:
    """Whether an annotation leaves no part of its values open, as `Any` and a bare `dict` do."""
    return not contains(kind, _is_open)


def _is_open(kind: Any) -> bool:
    is_bare_container = class_of(kind) in (dict, list, tuple, set, frozenset) and not get_args(kind)
    return kind is Any or kind is object or isinstance(kind, TypeVar) or is_bare_container


def is_unresolved(kind: object) -> bool:
    """Whether an annotation is only the name of a type, which could be any type."""
    return isinstance(kind, str | ForwardRef)


def is_foreign(kind: Any) -> bool:
    """Whether an annotation is a class that msgspec cannot read, even with our hooks, such as `IPv4Address`."""
    owner = class_of(kind)
    if not isinstance(owner, type) or owner in (Union, Annotated, Iterable):
        return False
    if has_fields(owner) or is_secret(owner) or issubclass(owner, PurePath | Enum):
        return False
    return isinstance(msgspec.inspect.type_info(owner), msgspec.inspect.CustomType)


def declares_secrets(kind: object) -> bool:
    """Whether an annotation has the type of a secret, also in a field, or a name that could be such a type."""
    return any(is_secret(one) or is_unresolved(one) for one in annotations_in(kind))


def may_have_secrets(kind: object) -> bool:
    """Whether a value of this type could contain a secret.

    That is so if the annotation declares a secret, leaves a part of its values open, or has a class whose parts it does
    not name.
    """
    return declares_secrets(kind) or any(
        is_foreign(one) or _keeps_other_keys(class_of(one)) or not is_declared_in_full(one)
        for one in annotations_in(kind)
    )


def _keeps_other_keys(owner: Any) -> bool:
    return is_typed_dict(owner) or (is_model(owner) and owner.model_config.get("extra") == "allow")


# -- rewriting ---------------------------------------------------------------------------------------------------------


def without_aliases(kind: Any, expanding: tuple[Any, ...] = ()) -> Any:
    """An annotation with the values of the aliases that `type` statements have made, unless they are recursive."""
    alias = class_of(kind)
    if not _is_alias(alias):
        return _with_parts(kind, lambda part: without_aliases(part, expanding))
    if alias in expanding or _has_forward_reference(alias.__value__):  # only the alias knows the module for that
        return kind
    return without_aliases(_unwrapped(kind), (*expanding, alias))


def _is_alias(kind: object) -> bool:
    return type(kind).__name__ == "TypeAliasType"


def _has_forward_reference(kind: Any) -> bool:
    return is_unresolved(kind) or any(map(_has_forward_reference, arguments_of(kind)))


def substituted(kind: Any, arguments: dict[Any, Any]) -> Any:
    """An annotation with the arguments in place of their type parameters."""
    for parameter, argument in arguments.items():
        if kind is parameter:
            return argument
    return _with_parts(kind, lambda part: substituted(part, arguments))


def with_lists(kind: Any) -> Any:
    """An annotation with `list` for `Iterable`, which pydantic would decode as an iterator for one use."""
    if isinstance(kind, NewType) and Iterable in map(class_of, members_in(kind)):
        return with_lists(without_aliases(kind.__supertype__))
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
    return origin[changed]
