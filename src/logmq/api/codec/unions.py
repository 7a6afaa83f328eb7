"""Whether tags tell the members of a topic's type apart."""

from functools import lru_cache
from itertools import combinations
from typing import Literal, get_args, get_origin

from msgspec import Struct

from logmq.api.codec.annotated.annotations import field_types, has_fields, members_in
from logmq.diagnostics.log_relay import logger

_log = logger("logmq.client")


def warn_if_untagged(topic: str, kind: object) -> None:
    """Log once if only their fields tell two classes of a union apart."""
    classes = tuple(filter(has_fields, members_in(kind)))
    if len(classes) > 1:
        _check_tags(topic, classes)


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
