"""JSON that says which fields of pydantic's models were not set. It is stored data.

All fields are stored, because a default such as a new UUID cannot be made again. A tab before the colon marks those
that were not set, and the white space after the colon says more about them:

    {"name":"Ada","email"<tab>:null,"token"<tab>:<space>"7f0c…"}

That is the same JSON to any other reader, such as an earlier release or an HTTP client, and strings cannot contain it.
In memory it is a *tree* of dicts, lists and scalars, with an `Unset` in place of each marked value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum
from secrets import token_hex
from typing import Any

import msgspec


class Mark(Enum):
    """What stands between the name of an unset field and its value."""

    INVALID = b'"\t:\t '
    """The value is a constant default that its own model refuses as input."""
    OWN = b'"\t: '
    """The value is the instance's own: a factory has made it, or it was changed in place."""
    INEXACT = b'"\t:\t'
    """The same, but validating the JSON would not give it back, as with a secret."""
    DEFAULT = b'"\t:'
    """The value is the default. Release 0.2.0 writes this mark for all unset fields, and reads the others as this."""


class Unset:
    """The value of a field that was not set. It is no dataclass, which msgspec would encode as an object."""

    __slots__ = ("mark", "tree")

    def __init__(self, mark: Mark, tree: Any) -> None:
        self.mark = mark
        self.tree = tree


_SEPARATOR = token_hex(16)
"""While the JSON is decoded or encoded, a marked name ends with this and the name of its mark."""
_STAND_INS = {mark.value: f'{_SEPARATOR}{mark.name}":'.encode() for mark in Mark}
_START_OF_MARKS = Mark.DEFAULT.value

decode_exactly = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
"""Ignores marks, and keeps all digits of numbers."""


def has_marks(stored: bytes) -> bool:
    """Whether any field is marked."""
    return _START_OF_MARKS in stored


def tree_of(stored: bytes) -> Any:
    """Decode JSON with its marks."""
    for mark, stand_in in _STAND_INS.items():
        stored = stored.replace(mark, stand_in)
    return _from_stand_ins(decode_exactly(stored))


def marked_json(tree: Any) -> bytes:
    """Encode a tree with its marks."""
    stored = msgspec.json.encode(_to_stand_ins(tree))
    for mark, stand_in in _STAND_INS.items():
        stored = stored.replace(stand_in, mark)
    return stored


plain_json = msgspec.json.Encoder(enc_hook=lambda unset: unset.tree).encode
"""Encodes a tree with all its fields, and without marks."""


def with_only(tree: Any, is_wanted: Callable[[Unset], bool]) -> Any:
    """A tree without marks, and without the unset fields that are not wanted."""
    if isinstance(tree, dict):
        return {
            key: with_only(part, is_wanted)
            for key, part in tree.items()
            if not isinstance(part, Unset) or is_wanted(part)
        }
    if isinstance(tree, list):
        return [with_only(part, is_wanted) for part in tree]
    return with_only(tree.tree, is_wanted) if isinstance(tree, Unset) else tree


def set_part(stored: bytes) -> Any:
    """Decode JSON without its marked fields."""
    return with_only(tree_of(stored), lambda _: False) if has_marks(stored) else decode_exactly(stored)


def unset_in(tree: Any) -> Iterator[tuple[str, Unset]]:
    """The names and values of the marked fields, at any depth."""
    if isinstance(tree, Unset):
        yield from unset_in(tree.tree)
    elif isinstance(tree, list):
        for part in tree:
            yield from unset_in(part)
    elif isinstance(tree, dict):
        for key, part in tree.items():
            if isinstance(part, Unset):
                yield key, part
            yield from unset_in(part)


def _from_stand_ins(plain: Any) -> Any:
    if isinstance(plain, list):
        return list(map(_from_stand_ins, plain))
    if not isinstance(plain, dict):
        return plain

    tree = {}
    for name, part in plain.items():
        key, _, mark = name.partition(_SEPARATOR)
        branch = _from_stand_ins(part)
        tree[key] = Unset(Mark[mark], branch) if mark else branch
    return tree


def _to_stand_ins(tree: Any) -> Any:
    if isinstance(tree, list):
        return list(map(_to_stand_ins, tree))
    if not isinstance(tree, dict):
        return tree

    plain = {}
    for key, part in tree.items():
        if isinstance(part, Unset):
            plain[key + _SEPARATOR + part.mark.name] = _to_stand_ins(part.tree)
        else:
            plain[key] = _to_stand_ins(part)
    return plain
