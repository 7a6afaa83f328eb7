"""A job in the return value of a task is stored as None.

A task that ends with `return outbox.enqueue(...)` has committed its work, so it must not fail. That call returned None
in earlier releases, and such a task may still have this return type.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from copy import copy
from typing import Any, TypeVar

from msgspec import Struct
from msgspec.structs import force_setattr

from logmq.api.arguments.json_losses import fields_of
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob

T = TypeVar("T")

_COLLECTIONS = (list, tuple, set, frozenset)


def encode_returned(encode: Callable[[object], T], value: object, refusal: type[Exception] = TypeError) -> T:
    """Encode a return value. It is searched for jobs only if `encode` raises `refusal`. Raises: `refusal`."""
    try:
        return encode(value)
    except refusal:
        with suppress(RecursionError):  # it contains itself
            if _has_job(value):
                return encode(_without_jobs(value))
        raise


def _has_job(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_job, value.values()))
    if isinstance(value, _COLLECTIONS):
        return any(map(_has_job, value))
    if (fields := fields_of(value)) is not None:
        return _has_job(fields)
    return isinstance(value, TaskJob | AsyncTaskJob)


def _without_jobs(value: Any) -> object:
    if not _has_job(value):
        return value
    if isinstance(value, dict):
        return {key: _without_jobs(item) for key, item in value.items()}
    for kind in _COLLECTIONS:
        if isinstance(value, kind):
            make = getattr(value, "_make", kind)  # a named tuple keeps its class
            return make(map(_without_jobs, value))
    if (fields := fields_of(value)) is not None:
        return _changed(value, {name: _without_jobs(part) for name, part in fields.items() if _has_job(part)})
    return None


def _changed(value: Any, fields: dict[str, object]) -> object:
    """A copy with other values for these fields. The class may be frozen, and its constructor may take anything."""
    if hasattr(value, "model_copy"):
        return value.model_copy(update=fields)

    changed = copy(value)
    set_field = force_setattr if isinstance(value, Struct) else object.__setattr__
    for name, part in fields.items():
        set_field(changed, name, part)
    return changed
