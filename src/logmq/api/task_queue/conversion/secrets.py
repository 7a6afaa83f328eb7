"""Stores pydantic's secrets, such as a `SecretStr`, which every encoder replaces by a mask.

A secret that a model has as its default was not passed by the caller. It stays masked, and the worker makes its own.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

import msgspec

from logmq.api.arguments.json_losses import is_secret, values_in
from logmq.api.task_queue.conversion.annotations import annotations_in, is_declared_in_full
from logmq.api.task_queue.conversion.changes import is_builtin
from logmq.api.task_queue.conversion.fields import parts_of, without_root
from logmq.api.task_queue.conversion.marked_json import decode_exactly
from logmq.wire.masking import MASK, JsonPath


def declares_secrets(kind: object) -> bool:
    """Whether an annotation has the type of a secret, also in a field."""
    return any(map(is_secret, annotations_in(kind)))


def may_have_secrets(kind: object) -> bool:
    """The same, or whether it leaves a part of its values open."""
    return any(is_secret(one) or not is_declared_in_full(one) for one in annotations_in(kind))


def has_secrets(value: object) -> bool:
    """Whether a value is a secret, or has one at any depth."""
    if "pydantic" not in sys.modules or is_builtin(value):
        return False
    return any(map(is_secret, values_in(value)))


def secret_paths(value: object, stored: bytes) -> list[JsonPath]:
    """Where the JSON of a value has secrets."""
    return list(_paths_in(value, decode_exactly(stored))) if has_secrets(value) else []


def revealed_json(value: object, encoded: bytes) -> bytes:
    """The JSON of a value, with its secrets in place of their masks. Raises: TypeError."""
    return msgspec.json.encode(revealed(value, decode_exactly(encoded))) if has_secrets(value) else encoded


def revealed(value: object, tree: Any) -> Any:
    """The same for decoded JSON. What a model's own serializer has made of a secret is kept."""
    if is_secret(secret := without_root(value)):
        return _content_of(secret) if tree in (MASK, str(secret)) else tree

    parts = {part.key: revealed(part.value, tree[part.key]) for part in parts_of(value, tree) if not part.is_unset}
    if not parts:
        return tree
    if isinstance(tree, dict):
        return tree | parts
    return [parts.get(index, item) for index, item in enumerate(tree)]


def _paths_in(value: object, tree: Any, path: JsonPath = ()) -> Iterator[JsonPath]:
    """A value is secret as a whole if its parts cannot be matched with its JSON, as after its own serializer."""
    parts = list(parts_of(value, tree))
    if not parts and has_secrets(value):
        yield path
    for part in parts:
        yield from _paths_in(part.value, tree[part.key], (*path, part.key))


def _content_of(secret: Any) -> object:
    content = secret.get_secret_value()
    if not isinstance(content, bytes):
        return msgspec.to_builtins(content)
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise TypeError("pydantic reads secret bytes from JSON only if they are UTF-8; encode them as base64") from None
