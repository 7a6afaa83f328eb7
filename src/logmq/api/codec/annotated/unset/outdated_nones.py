"""Decodes a value in which a `None` that nobody has set no longer fits its field. That field takes its new default.

Validation may fail in any way and need not name the field, so the misfits are found by trial: all such `None`s are left
out, and then put back, one field at a time. Those that the model accepts stay as they are stored.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from logmq.api.codec.annotated.unset.marked_fields import marked_fields
from logmq.api.codec.annotated.unset.marked_json import (
    Mark,
    Unset,
    has_marks,
    marked_json,
    tree_of,
    unset_in,
    without_fields,
)
from logmq.api.codec.annotated.unset.places import Place


def decode_without_outdated_nones(stored: bytes, place: Place, decode: Callable[[bytes], Any]) -> Any:
    """The value with as many of its unset `None`s as fit. Raises: whatever `decode` raises for another part of it."""
    try:
        return decode(stored)
    except Exception:
        tree = tree_of(stored) if has_marks(stored) else None
        if not (left_out := set(_nones_in(tree, place, is_in_default=False))):
            raise

    def decode_without(nones: set[Unset]) -> Any:
        return decode(marked_json(without_fields(tree, nones.__contains__)))

    value = decode_without(left_out)
    owners = {unset: type(model) for unset, model, _, _ in marked_fields(value, tree)}
    by_field = defaultdict[tuple[type | None, str], set[Unset]](set)
    for key, unset in unset_in(tree):
        if unset in left_out:
            by_field[owners.get(unset), key].add(unset)

    for nones in by_field.values():
        with suppress(Exception):  # the user's validators may raise anything
            value = decode_without(left_out - nones)
            left_out -= nones
    return value


def _nones_in(tree: Any, place: Place, *, is_in_default: bool) -> Iterator[Unset]:
    """A default has no marks inside, so this adds them."""
    if isinstance(tree, Unset):
        if tree.tree is None and place.has_default:
            yield tree
        yield from _nones_in(tree.tree, place, is_in_default=tree.mark is Mark.DEFAULT)
    elif isinstance(tree, list):
        for part in tree:
            yield from _nones_in(part, place, is_in_default=is_in_default)
    elif isinstance(tree, dict):
        for key, part in tree.items():
            if part is None and is_in_default and place.at(key).has_default:
                tree[key] = Unset(Mark.DEFAULT, None)
            yield from _nones_in(tree[key], place.at(key), is_in_default=is_in_default)
