"""A job in the return value of a task is stored as its uuid, or as None where the return type allows only that.

A task that ends with `return outbox.enqueue(...)` has committed its work, so it must not fail.
"""

from collections.abc import Callable
from contextlib import suppress
from copy import copy
from typing import Any
from uuid import UUID

from msgspec import Struct
from msgspec.structs import force_setattr

from logmq.api.codec.json_losses import fields_of
from logmq.api.task_queue.jobs import AsyncTaskJob, TaskJob
from logmq.api.task_queue.signature import EncodedResult

_COLLECTIONS = (list, tuple, set, frozenset)


def encode_returned[T](encode: Callable[[object], T], value: object, refusal: type[Exception] = TypeError) -> T:
    """Encode a return value. It is searched for jobs only if `encode` raises `refusal`. Raises: `refusal`."""
    try:
        return encode(value)
    except refusal:
        with suppress(RecursionError):  # it contains itself
            if _has_job(value):
                return _encode_with_jobs(encode, value, refusal)
        raise


def _encode_with_jobs[T](encode: Callable[[object], T], value: object, refusal: type[Exception]) -> T:
    """Encode a value with the first replacement for its jobs that fits the return type."""
    try:
        stored = encode(_without_jobs(value, lambda job: job.__json__()))
    except refusal:
        with suppress(refusal, ValueError):
            return encode(_without_jobs(value, _as_uuid))
        return encode(_without_jobs(value, lambda _: None))

    if isinstance(stored, EncodedResult) and stored.problem is not None:  # the return type may be `UUID`
        with suppress(refusal, ValueError):
            return encode(_without_jobs(value, _as_uuid))
    return stored


def _as_uuid(job: Any) -> UUID:
    """The uuid of a job. Raises: ValueError, for a job that was given by its id."""
    return UUID(job.uuid)


def is_job(value: object) -> bool:
    """Whether a value is what `enqueue` returns."""
    return isinstance(value, TaskJob | AsyncTaskJob)


def _has_job(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_job, value.values()))
    if isinstance(value, _COLLECTIONS):
        return any(map(_has_job, value))
    if (fields := fields_of(value)) is not None:
        return _has_job(fields)
    return is_job(value)


def _without_jobs(value: Any, replace: Callable[[Any], object]) -> object:
    if not _has_job(value):
        return value
    if isinstance(value, dict):
        return {key: _without_jobs(item, replace) for key, item in value.items()}
    for kind in _COLLECTIONS:
        if isinstance(value, kind):
            make = getattr(value, "_make", kind)  # a named tuple keeps its class
            return make(_without_jobs(item, replace) for item in value)
    if (fields := fields_of(value)) is not None:
        return _changed(value, {name: _without_jobs(part, replace) for name, part in fields.items() if _has_job(part)})
    return replace(value)


def _changed(value: Any, fields: dict[str, object]) -> object:
    """A copy with other values for these fields. The class may be frozen, and its constructor may take anything."""
    if hasattr(value, "model_copy"):
        return value.model_copy(update=fields)

    changed = copy(value)
    set_field = force_setattr if isinstance(value, Struct) else object.__setattr__
    for name, part in fields.items():
        set_field(changed, name, part)
    return changed
