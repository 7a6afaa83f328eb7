"""JSON that says which fields of pydantic's models were not set. It is stored data.

All fields are stored, because a default such as a new UUID cannot be made again. A tab before the colon marks those
that were not set, and the white space after the colon says more about them:

    {"name":"Ada","email"<tab>:null,"token"<tab>:<space>"7f0c…"}

That is the same JSON to any other reader, such as an HTTP client, and strings cannot contain it.
In memory it is a *tree* of dicts, lists and scalars, with an `Unset` in place of each marked value.
"""

import re
from collections.abc import Callable, Iterator
from enum import Enum
from secrets import token_hex
from typing import Any

import msgspec


class Mark(Enum):
    """What stands between the name of an unset field and its value."""

    INVALID = msgspec.Raw(b'"\t:\t ')
    """The value is a constant default that its own model refuses as input."""
    OWN = msgspec.Raw(b'"\t: ')
    """The value is the instance's own: a factory has made it, or it was changed in place."""
    INEXACT = msgspec.Raw(b'"\t:\t')
    """The value is the instance's own, but validating the JSON would not give it back, as with a secret."""
    DEFAULT = msgspec.Raw(b'"\t:')
    """The value is the default. Release 0.2.0 writes this mark for all unset fields, and reads the others as this."""


class Unset(msgspec.Struct, array_like=True, eq=False):
    """The value of a field that was not set.

    msgspec writes it as `[mark,tree,<NUL>]`. No JSON has those control characters, so replacing bytes is enough to turn
    that into a marked or a plain value.
    """

    mark: Mark
    tree: Any
    end: msgspec.Raw = msgspec.Raw(b"\0")


BRANCHES = frozenset({dict, list, Unset})
"""The classes of those parts of a tree that may have marks."""

NO_MARK = b'":'
"""What stands between any other key and its value."""

_START_OF_MARKS = bytes(Mark.DEFAULT.value)
_MARKS_BY_OPENING = {b'":[%b,' % bytes(mark.value): bytes(mark.value) for mark in Mark}
_OPENINGS = re.compile(rb'\["\t:[\t ]*,')
_CLOSING = b",\0]"

_SEPARATOR = token_hex(8)
"""While JSON is decoded, a marked key ends with this and the number of its mark."""
_MARKS_BY_NUMBER = {str(number): mark for number, mark in enumerate(Mark)}
_STAND_INS = {bytes(mark.value): f'{_SEPARATOR}{number}":'.encode() for number, mark in _MARKS_BY_NUMBER.items()}

decode_exactly = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
"""Ignores marks, and keeps all digits of numbers."""


def has_marks(stored: bytes) -> bool:
    """Whether any field is marked."""
    return _START_OF_MARKS in stored


def mark_count(stored: bytes) -> int:
    """How many fields are marked."""
    return stored.count(_START_OF_MARKS)


def without_marks(stored: bytes) -> bytes:
    """Remove the white space that marks unset fields from stored JSON."""
    return stored.replace(b"\t: ", b":").replace(b"\t ", b"").translate(None, b"\t")


def tree_of(stored: bytes) -> Any:
    """Decode JSON with its marks."""
    for mark, stand_in in _STAND_INS.items():
        stored = stored.replace(mark, stand_in)
    return _from_suffixes(decode_exactly(stored))


def marked_json(tree: Any) -> bytes:
    """Encode a tree with its marks."""
    stored = msgspec.json.encode(tree).replace(_CLOSING, b"")
    for opening, mark in _MARKS_BY_OPENING.items():
        stored = stored.replace(opening, mark)
    return stored


def with_marks(whole: bytes, marks: list[bytes]) -> bytes | None:
    """Put a mark, or `NO_MARK`, after each key of some JSON. None if a string has what looks like the end of a key."""
    if marks.count(NO_MARK) == len(marks):
        return whole
    template = whole.replace(b"%", b"%%").replace(NO_MARK, b"%b")
    try:
        return template % tuple(marks)
    except TypeError:  # there are more places than marks
        return None


def plain_json(tree: Any) -> bytes:
    """Encode a tree with all its fields, and without marks."""
    return _OPENINGS.sub(b"", msgspec.json.encode(tree)).replace(_CLOSING, b"")


def set_part(stored: bytes) -> Any:
    """Decode JSON without its marked fields."""
    return without_fields(tree_of(stored), lambda _: True) if has_marks(stored) else decode_exactly(stored)


def without_fields(tree: Any, is_left_out: Callable[[Unset], bool]) -> Any:
    """A copy of a tree without some of its marked fields."""
    if isinstance(tree, Unset):
        return Unset(tree.mark, without_fields(tree.tree, is_left_out))
    if isinstance(tree, dict):
        kept = [key for key, part in tree.items() if not (isinstance(part, Unset) and is_left_out(part))]
        return {key: without_fields(tree[key], is_left_out) for key in kept}
    return [without_fields(part, is_left_out) for part in tree] if isinstance(tree, list) else tree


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


def _from_suffixes(plain: Any) -> Any:
    if isinstance(plain, list):
        return list(map(_from_suffixes, plain))
    if not isinstance(plain, dict):
        return plain

    tree = {}
    for name, part in plain.items():
        key, _, mark = name.partition(_SEPARATOR)
        branch = _from_suffixes(part) if part and type(part) in BRANCHES else part
        tree[key] = Unset(_MARKS_BY_NUMBER[mark], branch) if mark else branch
    return tree
