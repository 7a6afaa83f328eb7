"""The keywords that a task declares as `**options: Unpack[Options]`, where `Options` is a `TypedDict`."""

from collections.abc import Collection, Set
from typing import Annotated, Any, NamedTuple, get_args, get_origin

from logmq.api.codec.annotated.annotations import class_of, field_annotations, substituted
from logmq.api.codec.json_values import is_typed_dict

_QUALIFIERS = ("Required", "NotRequired", "ReadOnly")


class Keywords(NamedTuple):
    """The annotation of each keyword, and the keywords that a call must have."""

    kinds: dict[str, Any]
    required: list[str]

    def check(self, given: Collection[str]) -> None:
        """Raise `TypeError` if a call has an unknown keyword, or lacks a required one."""
        if unknown := [name for name in given if name not in self.kinds]:
            raise TypeError(f"got an unexpected keyword argument {unknown[0]!r}")
        if missing := [name for name in self.required if name not in given]:
            raise TypeError(f"missing a required argument: {missing[0]!r}")


def unpacked_keywords(annotation: Any, taken: Set[str]) -> Keywords | None:
    """The keywords of `Unpack[Options]`, apart from the `taken` ones; None for any other annotation."""
    if _name_of_origin(annotation) != "Unpack":
        return None
    [options] = get_args(annotation)
    owner = class_of(options)
    if not is_typed_dict(owner):
        return None

    arguments = dict(zip(getattr(owner, "__parameters__", ()), get_args(options), strict=False))
    keywords = Keywords({}, [])
    for name, declared in field_annotations(owner).items():
        if name in taken:
            continue
        kind, qualifiers = _without_qualifiers(declared)
        keywords.kinds[name] = substituted(kind, arguments)
        # With `from __future__ import annotations`, `__required_keys__` knows only whether the class is total.
        if "Required" in qualifiers or (name in owner.__required_keys__ and "NotRequired" not in qualifiers):
            keywords.required.append(name)
    return keywords


def _without_qualifiers(kind: Any) -> tuple[Any, list[str]]:
    """`int` and `["Required"]` for `Required[int]`."""
    name = _name_of_origin(kind)
    if name in _QUALIFIERS:
        inner, qualifiers = _without_qualifiers(get_args(kind)[0])
        return inner, [name, *qualifiers]
    if get_origin(kind) is Annotated:
        inner, qualifiers = _without_qualifiers(get_args(kind)[0])
        return Annotated[inner, *get_args(kind)[1:]], qualifiers
    return kind, []


def _name_of_origin(kind: Any) -> str:
    """Special forms are known by their names, since `typing_extensions` may have its own."""
    return getattr(get_origin(kind), "__name__", "")
