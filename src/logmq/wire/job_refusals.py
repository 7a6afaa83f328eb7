"""What a worker and the broker tell each other about a job that waits for other code (docs/adr/0036).

The worker snoozes the job, with a `Refusal` as the `json` of that acknowledgement.
The broker adds the header `WAITED` when it sends a job that it has parked. The header is not stored.
Both pass unchanged between a worker and its child processes.
"""

import hashlib
import json
from collections.abc import Iterable
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

WAITED = "logmq-waited-ms"
_SHAPE_LENGTH = 32
_DIGITS_MAX = 15


class Refusal(Struct, frozen=True):
    """Says that a worker's code cannot run a job."""

    instance: Annotated[int, Meta(ge=1, le=1 << 62)]
    """The `instance` of the worker's profile."""
    shape: Annotated[str, Meta(min_length=1, max_length=_SHAPE_LENGTH)]
    """A hash of the call's task, its number of positional arguments and the names of the others (`shape_of`)."""
    covers_shape: bool
    """Whether it cannot run any call of that shape. Otherwise the values of the arguments are what does not fit."""


class _Call[T](Struct):
    task: str
    args: list[T] = []
    kwargs: dict[str, T] = {}


_WITHOUT_VALUES = msgspec.json.Decoder(_Call[msgspec.Raw])


def _call_in(value: bytes) -> _Call[Any]:
    try:
        return _WITHOUT_VALUES.decode(value)
    except msgspec.DecodeError:
        return msgspec.convert(json.loads(value), _Call)  # Django allows NaN


def shape_of(value: bytes | None) -> str:
    """A hash of a call's task, its number of positional arguments and the names of the others; empty if it is none."""
    try:
        call = _call_in(value or b"null")
    except ValueError, msgspec.ValidationError, RecursionError:
        return ""
    shape = ascii((call.task, len(call.args), sorted(call.kwargs)))
    return hashlib.sha256(shape.encode()).hexdigest()[:_SHAPE_LENGTH]


def refusal_in(data: bytes) -> Refusal | None:
    """The refusal in the `json` of an acknowledgement, if that is one."""
    try:
        return msgspec.json.decode(data, type=Refusal)
    except msgspec.DecodeError:
        return None


def waited_s_in(headers: Iterable[tuple[str, bytes | None]]) -> float:
    """For how long the broker says that a job has waited for other code."""
    waited_ms = dict(headers).get(WAITED) or b""
    return int(waited_ms) / 1000 if waited_ms.isdigit() and len(waited_ms) <= _DIGITS_MAX else 0
