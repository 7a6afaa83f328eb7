"""Writes the arguments in a job's message as in a call, such as `7, copy=true`. A search matches this text.

Nothing is parsed further than needed, so numbers keep their digits, and pickled bodies are never read.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from itertools import islice
from typing import Any

import msgspec
from msgspec import Raw, Struct

from logmq.limits import JOB_ARGUMENT_SEARCHED_SIZE, JOB_ARGUMENTS_SEARCHED_MAX
from logmq.records.records import BatchRecord

_ARGUMENT_SHOWN_LENGTH = 200
_SHOWN_LENGTH = 1_000
_REPR_LENGTH_MAX = 4_096
"""Celery shortens its descriptions to 1024 characters by default."""
_ESCAPES = re.compile(r"\\\\|\\/|(?:\\u[0-9a-fA-F]{4})+")
_REPR_TOKENS = re.compile(r"""'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|[][(){},]""")
_REPR_KEY = re.compile(r"""^['"](\w+)['"]: """)


class _Call(Struct, gc=False):
    task: str
    id: Any = None
    args: list[Raw] | None = None
    kwargs: dict[str, Raw] | None = None


class _CeleryHeaders(Struct, gc=False):
    argsrepr: str
    kwargsrepr: str


class _CeleryEnvelope(Struct, gc=False):
    headers: _CeleryHeaders


_decode_call = msgspec.json.Decoder(_Call).decode
_decode_envelope = msgspec.json.Decoder(_CeleryEnvelope).decode


def arguments_of(message: BatchRecord) -> list[str]:
    """The text of each argument. A message that is not a call has its value as the only one."""
    for name, envelope in message.headers:
        if name == "celery" and envelope:
            with suppress(ValueError, msgspec.DecodeError, RecursionError):  # protocol 1 has the call in the value
                headers = _decode_envelope(envelope).headers
                named = [_REPR_KEY.sub(r"\1=", item) for item in _items_of(headers.kwargsrepr)]
                return _items_of(headers.argsrepr) + named

    value = message.value or b""
    try:
        call = _decode_call(value)
    except (ValueError, msgspec.DecodeError, RecursionError):
        return [_readable(value)]
    if value == msgspec.json.encode({"task": call.task}):  # as a schedule sends it
        return []
    if (call.args, call.kwargs, call.id) == (None, None, None):  # an application's own JSON can have a field "task" too
        return [_readable(value)]
    positional = islice(call.args or (), JOB_ARGUMENTS_SEARCHED_MAX)
    by_name = islice((call.kwargs or {}).items(), JOB_ARGUMENTS_SEARCHED_MAX)
    return [*map(_readable, positional), *[f"{name}={_readable(one)}" for name, one in by_name]]


def shown(arguments: list[str]) -> str:
    """The arguments on one line. Each is shortened, so that a large one does not hide those behind it."""
    return _shortened(", ".join([_shortened(one, _ARGUMENT_SHOWN_LENGTH) for one in arguments]), _SHOWN_LENGTH)


def _shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[:length_max] + "…"


def _readable(data: bytes | Raw) -> str:
    """JSON with the letters spelled out that a program has escaped."""
    text = str(memoryview(data)[:JOB_ARGUMENT_SEARCHED_SIZE], errors="replace")
    return _ESCAPES.sub(_spelled_out, text) if "\\" in text else text


def _spelled_out(escapes: re.Match[str]) -> str:
    text: str = json.loads(f'"{escapes[0]}"')
    return text if text.isprintable() and not {"\\", '"'} & set(text) else escapes[0]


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
