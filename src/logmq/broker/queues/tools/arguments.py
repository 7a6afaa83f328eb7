"""Writes the arguments in a job's message as in a call, such as `7, copy=true`. A search matches this text.

Nothing is parsed further than needed, so numbers keep their digits, and pickled bodies are never read.
"""

import json
import re
from itertools import islice
from typing import Any

import msgspec
from msgspec import Raw, Struct

from logmq.limits import JOB_ARGUMENT_SEARCHED_SIZE, JOB_ARGUMENTS_SEARCHED_MAX
from logmq.records.records import BatchRecord
from logmq.wire.celery_messages import arguments_in, whole_arguments_in, with_plain_uuids
from logmq.wire.masking import SecretParameters, masked
from logmq.wire.unset_marks import hide_marks

_ARGUMENT_SHOWN_LENGTH = 200
_SHOWN_LENGTH = 1_000
_ESCAPES = re.compile(r"\\\\|\\/|(?:\\u[0-9a-fA-F]{4})+")
"""An escaped backslash, an escaped slash, or a run of Unicode escapes, which may have surrogate pairs."""


class _Call(Struct, gc=False):
    task: str
    id: Any = None
    args: list[Raw] | None = None
    kwargs: dict[str, Raw] | None = None


_decode_call = msgspec.json.Decoder(_Call).decode


def arguments_of(message: BatchRecord, announced: SecretParameters) -> list[str]:
    """The text of each argument, with secrets masked. A message that is not a call has its value as the only one."""
    # Celery describes the arguments in the headers.
    described = arguments_in(message.headers)
    if described is not None:
        return described

    value = masked(message, announced).value or b""
    try:
        call = _decode_call(value)
    except ValueError, RecursionError:
        return [_readable(value)]
    if value == msgspec.json.encode({"task": call.task}):  # as a schedule sends it
        return []
    if (call.args, call.kwargs, call.id) == (None, None, None):  # an application's own JSON can have a field "task" too
        return [_readable(value)]
    return _texts_of(call.args or [], call.kwargs or {})


def unshortened_arguments(message: BatchRecord | None) -> list[str]:
    """The whole arguments of a Celery task without secrets, if Celery has shortened them. Searches match these too."""
    if message is None:
        return []
    arguments = whole_arguments_in(message.headers, message.value or b"")
    if arguments is None:
        return []
    return [with_plain_uuids(text) for text in _texts_of(*arguments)]


def _texts_of(args: list[Raw], kwargs: dict[str, Raw]) -> list[str]:
    """The text of each argument, up to a limit on their number. A keyword argument is written as `name=value`."""
    positional = islice(args, JOB_ARGUMENTS_SEARCHED_MAX)
    by_name = islice(kwargs.items(), JOB_ARGUMENTS_SEARCHED_MAX)
    return [*map(_readable, positional), *[f"{name}={_readable(one)}" for name, one in by_name]]


def shown(arguments: list[str]) -> str:
    """The arguments on one line. Each is shortened, so that a large one does not hide those behind it."""
    parts = [_shortened(argument, _ARGUMENT_SHOWN_LENGTH) for argument in arguments]
    return _shortened(", ".join(parts), _SHOWN_LENGTH)


def _shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[:length_max] + "…"


def _readable(data: bytes | Raw) -> str:
    """The start of some JSON as text, with escapes replaced by their letters, and without the marks of unset fields."""
    text = hide_marks(str(memoryview(data)[:JOB_ARGUMENT_SEARCHED_SIZE], errors="replace"))
    return _ESCAPES.sub(_spelled_out, text) if "\\" in text else text


def _spelled_out(escapes: re.Match[str]) -> str:
    """The characters that some escapes of JSON stand for, unless those cannot be printed or need their escapes."""
    text: str = json.loads(f'"{escapes[0]}"')
    needs_escapes = not text.isprintable() or "\\" in text or '"' in text
    return escapes[0] if needs_escapes else text
