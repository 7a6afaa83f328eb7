"""Whether the annotation of a handler's event allows `None`, which is the value of a tombstone."""

from types import NoneType
from typing import Any, Literal, TypeVar, get_args, get_origin, get_protocol_members, is_protocol

from logmq.api.codec.annotated.annotations import class_of, members_in


def allows_none(annotation: Any) -> bool:
    """Whether `None` fits an annotation. In doubt it does, so that no handler misses a deletion that it expects."""
    return any(map(_member_allows_none, members_in(annotation)))


def _member_allows_none(member: Any) -> bool:
    if isinstance(member, TypeVar):
        return any(map(allows_none, member.__constraints__ or [member.__bound__ or Any]))
    if get_origin(member) is Literal:
        return None in get_args(member)

    kind = class_of(member)
    if kind is Any or not isinstance(kind, type):
        return True
    if is_protocol(kind):
        return all(hasattr(None, name) for name in get_protocol_members(kind))
    return not issubclass(kind, dict) and issubclass(NoneType, kind)  # a `TypedDict` refuses the second check
