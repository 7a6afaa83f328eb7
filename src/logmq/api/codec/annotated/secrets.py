"""Stores pydantic's secrets, such as a `SecretStr`, which every encoder replaces by a mask.

A secret that a model has as its default was not passed by the caller. It stays masked, and the worker makes its own.
"""

import sys
from collections import deque
from collections.abc import Iterator, Mapping, Set
from functools import reduce
from operator import getitem
from types import ModuleType
from typing import Any

import msgspec

from logmq.api.codec.annotated.changes import attributes_of, is_builtin
from logmq.api.codec.annotated.fields import parts_of, without_root
from logmq.api.codec.annotated.unset.marked_json import decode_exactly, has_marks, set_part
from logmq.api.codec.json_losses import fields_of, is_secret
from logmq.api.codec.json_values import Encoder
from logmq.api.codec.plans import SCALARS
from logmq.wire.masking import MASK, JsonPath

SECRET_IN_RESULT = "it has a secret, which a task cannot return"
_MASK_IN_JSON = msgspec.json.encode(MASK)


def has_secrets(value: object) -> bool:
    """Whether a value is a secret, or has one at any depth."""
    return "pydantic" in sys.modules and not is_builtin(value) and any(True for _ in secrets_in(value))


def secrets_in(value: object) -> Iterator[Any]:
    """The secrets of a value, including those in the attributes of an object that has its own serializer."""
    pending = [value]
    seen: dict[int, object] = {}  # the value may contain itself
    while pending:
        value = pending.pop()
        if type(value) in SCALARS or id(value) in seen or isinstance(value, type | ModuleType):
            continue
        seen[id(value)] = value
        if is_secret(value):
            yield value
        elif isinstance(value, list | tuple | deque | Set):
            pending += value
        elif isinstance(value, Mapping):
            pending += value.values()
        else:
            fields = fields_of(value)
            pending += (attributes_of(value) if fields is None else fields).values()


def secret_paths(value: object, stored: bytes) -> list[JsonPath]:
    """Where the JSON of a value has secrets."""
    return list(_paths_in(value, decode_exactly(stored))) if has_secrets(value) else []


def reveals_secret(value: object, stored: bytes) -> bool:
    """Whether the JSON of a value has more than a mask for one of its secrets, as a user's serializer may write."""
    if not has_secrets(value):
        return False
    tree = decode_exactly(stored)
    return any(reduce(getitem, path, tree) not in (MASK, "") for path in _paths_in(value, tree))


def refuse_masks(value: object, stored: bytes) -> None:
    """Raise `ValueError` if a decoded value has a mask where the sender's default had a secret."""
    if _MASK_IN_JSON not in stored or not has_marks(stored) or _MASK_IN_JSON in msgspec.json.encode(set_part(stored)):
        return
    if any(secret.get_secret_value() in (MASK, MASK.encode()) for secret in secrets_in(value)):
        raise ValueError("a default with a secret differs from the sender's, and that secret was not stored")


def revealed_json(encode: Encoder, value: object) -> bytes:
    """The JSON of a value, with its secrets in place of the masks that `encode` writes. Raises: TypeError."""
    encoded = encode(value)
    return msgspec.json.encode(revealed(value, decode_exactly(encoded))) if has_secrets(value) else encoded


def revealed(value: object, tree: Any) -> Any:
    """Put the secrets of `value` in place of their masks in `tree`, which is its decoded JSON.

    What a model's own serializer has made of a secret is kept.
    """
    if is_secret(secret := without_root(value)):
        return _content_of(secret) if tree in (MASK, str(secret)) else tree

    parts = {part.key: revealed(part.value, tree[part.key]) for part in parts_of(value, tree) if not part.is_unset}
    if not parts:
        return tree
    if isinstance(tree, dict):
        return tree | parts
    return [parts.get(index, item) for index, item in enumerate(tree)]


def _paths_in(value: object, tree: Any, path: JsonPath = ()) -> Iterator[JsonPath]:
    """A serializer may put a secret anywhere. If its place is unknown, all that matches no other part is secret."""
    parts = list(parts_of(value, tree))
    if not parts:
        if has_secrets(value):
            yield path
        return

    for part in parts:
        yield from _paths_in(part.value, tree[part.key], (*path, part.key))
    if isinstance(tree, dict) and (unmatched := tree.keys() - {part.key for part in parts}):
        placed = set(map(id, secrets_in([part.value for part in parts])))
        if not placed.issuperset(map(id, secrets_in(value))):
            yield from ((*path, key) for key in tree if key in unmatched)


def _content_of(secret: Any) -> object:
    content = secret.get_secret_value()
    if not isinstance(content, bytes):
        return msgspec.to_builtins(content)
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise TypeError("pydantic reads secret bytes from JSON only if they are UTF-8; encode them as base64") from None
