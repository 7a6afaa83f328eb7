"""Passes values through the signature of a task, without a broker."""

import dataclasses
from collections import deque
from collections.abc import Iterator
from datetime import datetime, time

import msgspec
import pydantic
import pytest

from logmq.api.task_queue import messages
from logmq.api.task_queue.options import task_options
from logmq.api.task_queue.signature import TaskSignature
from logmq.records.records import BatchRecord
from logmq.wire.masking import masked


def has_pydantic(version):
    """Whether pydantic has at least this version, such as "2.7"."""
    return list(map(int, pydantic.VERSION.split(".")[:2])) >= list(map(int, version.split(".")))


def needs_pydantic(version):
    """A mark for the tests of what older versions of pydantic lack. The manual has those that concern LogMQ."""
    return pytest.mark.skipif(not has_pydantic(version), reason=f"needs pydantic {version}")


def signature(kind=None, **options):
    def task(value): ...

    if kind is not None:
        task.__annotations__ = {"value": kind, "return": kind}
    return TaskSignature(task, task_options(task, {"name": "shop.task", **options}))


def received(sender, value, worker=None):
    call = messages.decode(messages.encode(sender.call_of([value], {})))
    [argument], _ = (worker or sender).arguments_of(call)
    return argument


def returned(task, value):
    return task.decode_result(task.encode_result(value))


def shown(task, value):
    """The message of a job, as views and searches see it."""
    return masked(BatchRecord(0, 0, None, messages.encode(task.call_of([value], {}))), {}).value.decode()


def described(value):
    """All that a task can see of a value. An iterator counts as the list of its items, and is used up."""
    if isinstance(value, Iterator):
        value = list(value)

    if isinstance(value, pydantic.BaseModel):
        parts = [described(dict(value)), sorted(value.model_fields_set)]
    elif isinstance(value, pydantic.SecretStr):
        parts = value.get_secret_value()
    elif isinstance(value, msgspec.Struct):
        parts = described(msgspec.structs.astuple(value))
    elif dataclasses.is_dataclass(value):
        parts = [described(getattr(value, one.name)) for one in dataclasses.fields(value)]
    elif isinstance(value, dict):
        parts = sorted(map(described, value.items()))  # only a TypedDict may get another order
    elif isinstance(value, frozenset):
        parts = sorted(map(described, value))
    elif isinstance(value, list | tuple | deque):
        parts = [*map(described, value), getattr(value, "maxlen", None)]
    elif isinstance(value, datetime | time):
        parts = [value.isoformat(), zone_name(value)]
    else:
        parts = repr(value)
    return f"{type(value).__name__} {parts}".replace("\\", "")


def zone_name(moment):
    """The name of a zone with rules. UTC or a fixed offset has at most a label, which no calculation uses."""
    return getattr(moment.tzinfo, "key", "").removeprefix("UTC")
