"""Decodes a value in which a `None` that nobody has set no longer fits its field. That field takes its new default.

Validation may fail in any way and need not name the field, so the misfits are found by trial: all such `None`s are left
out, and then put back, one field at a time. Those that the model accepts stay as they are stored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Set
from contextlib import suppress
from typing import Any

from logmq.api.task_queue.conversion.fields import parts_of, without_root
from logmq.api.task_queue.conversion.unset.marked_json import Mark, Unset, has_marks, marked_json, tree_of
from logmq.api.task_queue.conversion.unset.places import Place


class UnsetNones:
    """The unset fields of one stored value that are `None`, and have a default."""

    def __init__(self, stored: bytes, place: Place) -> None:
        self._tree = tree_of(stored) if has_marks(stored) else None
        self._nones = set(_nones_in(self._tree, place, is_in_default=False))

    def __bool__(self) -> bool:
        return bool(self._nones)

    def decode_without_misfits(self, decode: Callable[[bytes], Any]) -> Any:
        """The value with as many of them as fit. Raises: whatever `decode` raises for another part of the value."""
        left_out = self._nones
        value = decode(marked_json(_without(self._tree, left_out)))

        by_field = defaultdict[tuple[type, str], set[Unset]](set)
        for owner, key, unset in _unset_fields(self._tree, value):
            if unset in left_out:
                by_field[owner, key].add(unset)

        for nones in by_field.values():
            with suppress(Exception):  # the user's validators may raise anything
                value = decode(marked_json(_without(self._tree, left_out - nones)))
                left_out = left_out - nones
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


def _without(tree: Any, fields: Set[Unset]) -> Any:
    if isinstance(tree, Unset):
        return Unset(tree.mark, _without(tree.tree, fields))
    if isinstance(tree, list):
        return [_without(part, fields) for part in tree]
    if isinstance(tree, dict):
        kept = [key for key, part in tree.items() if not (isinstance(part, Unset) and part in fields)]
        return {key: _without(tree[key], fields) for key in kept}
    return tree


def _unset_fields(tree: Any, value: object) -> Iterator[tuple[type, str, Unset]]:
    """Each marked field of a tree, after its key and the class that the decoded value has in that place."""
    if isinstance(tree, Unset):
        tree = tree.tree
    if not isinstance(tree, dict | list):
        return

    parts = {part.key: part.value for part in parts_of(value, tree)}
    for key, branch in tree.items() if isinstance(tree, dict) else enumerate(tree):
        if isinstance(branch, Unset):
            yield type(without_root(value)), str(key), branch
        yield from _unset_fields(branch, parts.get(key))
