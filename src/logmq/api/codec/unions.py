"""The members of a topic's type, and whether tags tell them apart."""

from dataclasses import is_dataclass
from functools import lru_cache
from itertools import combinations
from types import NoneType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from msgspec import Struct

from logmq.diagnostics.log_relay import logger

_log = logger("logmq.client")

_CLASS_MARKERS = ("__struct_fields__", "model_fields", "__attrs_attrs__", "__total__")
"""The marker attributes of msgspec, pydantic, attrs and `TypedDict`."""


def members_of(kind: Any) -> list[Any]:
    """The alternatives of a union. Any other type is its only member."""
    if type(kind).__name__ == "TypeAliasType":
        return members_of(kind.__value__)
    if get_origin(kind) is Annotated:
        return members_of(get_args(kind)[0])
    if get_origin(kind) is Union:
        return [member for part in get_args(kind) for member in members_of(part)]
    return [NoneType if kind is None else kind]


def field_types(owner: type) -> dict[str, Any]:
    """The annotations of a class's fields by name; none if they cannot be resolved."""
    if hasattr(owner, "model_fields"):
        return {name: field.annotation for name, field in owner.model_fields.items()}
    try:
        return get_type_hints(owner)
    except NameError, AttributeError, TypeError:
        return {}


def warn_if_untagged(topic: str, kind: object) -> None:
    """Log once if only their fields tell two classes of a union apart."""
    classes = tuple(filter(_has_fields, members_of(kind)))
    if len(classes) > 1:
        _check_tags(topic, classes)


def _has_fields(kind: object) -> bool:
    return isinstance(kind, type) and (is_dataclass(kind) or any(hasattr(kind, name) for name in _CLASS_MARKERS))


@lru_cache(maxsize=1024)
def _check_tags(topic: str, classes: tuple[type, ...]) -> None:
    tags = {one: _tags_of(one) for one in classes}
    for first, second in combinations(classes, 2):
        shared = tags[first].keys() & tags[second].keys()
        if not any(tags[first][name].isdisjoint(tags[second][name]) for name in shared):
            _log.warning(
                "in topic %(topic)s, only their fields tell %(first)s and %(second)s apart, so a program may take a new"
                ' type of event for one that it knows; give each class a field such as type: Literal["%(first)s"]',
                {"topic": topic, "first": first.__name__, "second": second.__name__},
            )
            return


def _tags_of(kind: type) -> dict[str, set[object]]:
    """The fields that allow only certain values, with those values."""
    tags = {name: set(get_args(one)) for name, one in field_types(kind).items() if get_origin(one) is Literal}
    if issubclass(kind, Struct) and (name := kind.__struct_config__.tag_field) is not None:
        tags[name] = {kind.__struct_config__.tag}
    return tags
