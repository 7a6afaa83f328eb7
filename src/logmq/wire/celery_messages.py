"""All that brokers and tools know about the messages of Celery's tasks.

Celery's transport puts the envelope of a message into the header `celery`, as JSON. With Celery's protocol 2, that has
the task, its id and a description of its arguments. With protocol 1, the call is in the message's value.

A Celery worker acknowledges a task whether or not it succeeds, and reports the outcome of the run afterwards. To retry
a task, it sends a new message with the same id.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Generic, TypeAlias, TypeVar

import msgspec
from msgspec import Struct

T = TypeVar("T")
_Headers: TypeAlias = Iterable[tuple[str, bytes | None]]

CELERY_HEADER = "celery"
_REPR_LENGTH_MAX = 4_096
"""Celery shortens its descriptions to 1024 characters by default."""
_REPR_TOKENS = re.compile(r"""'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|[][(){},]""")
_REPR_KEY = re.compile(r"""^['"](\w+)['"]: """)


class _Call(Struct, gc=False):
    task: str
    id: Any = None


class _Arguments(Struct, gc=False):
    argsrepr: str
    kwargsrepr: str


class _Envelope(Struct, Generic[T], gc=False):
    headers: T


_CALL_DECODER = msgspec.json.Decoder(_Envelope[_Call])
_ARGUMENTS_DECODER = msgspec.json.Decoder(_Envelope[_Arguments])


def run_is_reported(headers: _Headers) -> bool:
    """Whether the worker of a message reports the outcome separately from its acknowledgement."""
    return any(name == CELERY_HEADER for name, _ in headers)


def call_in(headers: _Headers) -> tuple[str, object] | None:
    """The task and the id in a message's envelope; None if it has none, or they are in its value."""
    call = _from_envelope(headers, _CALL_DECODER)
    return None if call is None else (call.task, call.id)


def arguments_in(headers: _Headers) -> list[str] | None:
    """Likewise, the text of each argument, such as `7` or `copy=True`."""
    if (arguments := _from_envelope(headers, _ARGUMENTS_DECODER)) is None:
        return None
    named = [_REPR_KEY.sub(r"\1=", item) for item in _items_of(arguments.kwargsrepr)]
    return _items_of(arguments.argsrepr) + named


def _from_envelope(headers: _Headers, decoder: msgspec.json.Decoder[_Envelope[T]]) -> T | None:
    for name, value in headers:
        if name == CELERY_HEADER and value:
            try:
                return decoder.decode(value).headers
            except (ValueError, msgspec.DecodeError, RecursionError):
                return None
    return None


def _items_of(collection: str) -> list[str]:
    """The items in the `repr` of a tuple, list or dict. Any other text, such as `<hidden>`, is one item."""
    text = collection[:_REPR_LENGTH_MAX]
    if not text.startswith(("(", "[", "{")):
        return [text] if text else []

    items = []
    start = 1
    depth = 0
    for token in _REPR_TOKENS.finditer(text):
        if token[0] in {"(", "[", "{"}:
            depth += 1
        elif token[0] in {")", "]", "}"}:
            depth -= 1
        if depth == 0 or (depth == 1 and token[0] == ","):
            items.append(text[start : token.start()])
            start = token.end()
    items.append(text[start:])  # what is left if Celery has cut the text off
    return [item.strip() for item in items if item.strip()]
