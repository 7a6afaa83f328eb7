"""The exact filter on one argument of a job, such as `user_id=37`, `order.customer="ada"` or `0=37`.

A call stores the names of its positional arguments. Those of Celery and of releases before 0.8.0 do not, and so are
found only by their positions. In a message that is not a call, such as an event, the name is that of a field.
"""

import json
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from logmq.errors import InvalidJobRequest
from logmq.limits import JOB_SEARCHES_MAX
from logmq.records.records import BatchRecord
from logmq.wire.celery_messages import call_in, with_plain_uuids
from logmq.wire.masking import MASK, SecretParameters, masked


class ArgumentFilter(NamedTuple):
    """The way to an argument or a part of it, and the value that it must have."""

    path: list[str]
    value: Any

    @classmethod
    @lru_cache(JOB_SEARCHES_MAX)  # a search asks for each job
    def parse(cls, text: str) -> ArgumentFilter:
        """From `NAME=VALUE`. A value that is not JSON is a string. Raises: InvalidJobRequest."""
        name, equals, value = map(str.strip, text.partition("="))
        if not name or not equals:
            raise InvalidJobRequest("write the argument as its name or position and its value, such as user_id=37")
        try:
            return cls(name.split("."), json.loads(value, parse_constant=str))  # `NaN` stays a string
        except ValueError, RecursionError:
            return cls(name.split("."), value)

    def matches(self, message: BatchRecord, announced: SecretParameters) -> bool:
        """Whether a job has this argument with this value. Neither a secret nor its mask ever matches.

        `announced` has the parameters that workers have declared to be secret.
        """
        shown = masked(message, announced)
        if shown is not message and MASK in str(self.value):  # something was masked, and the value could match that
            return False
        try:
            found: Any = _arguments_of(shown)
            for step in self.path:
                key = int(step) if isinstance(found, list) else step
                found = found[key]
            return _are_equal(found, self.value)
        except ValueError, LookupError, TypeError, RecursionError:  # the message can be anything
            return False


def _arguments_of(message: BatchRecord) -> object:
    """A call's arguments, each under its name and under its position. Any other message is returned as parsed JSON."""
    data = message.value or b""
    # Celery has the task in the headers, and the arguments as the first two of three items in the value.
    if message.headers and call_in(message.headers) is not None:
        args, kwargs, _ = json.loads(with_plain_uuids(data.decode()))
        return {**_by_position(args), **kwargs}

    try:
        value = msgspec.json.decode(data)
    except msgspec.DecodeError:  # Django allows NaN
        value = json.loads(data.decode())
    is_call = isinstance(value, dict) and "task" in value and ("args" in value or "kwargs" in value)
    if not is_call:
        return value
    args = value.get("args", [])
    # `names` has the names of the positional arguments.
    named = dict(zip(value.get("names") or [], args, strict=False))
    return {**_by_position(args), **value.get("kwargs", {}), **named}


def _by_position(args: list[object]) -> dict[str, object]:
    """Positional arguments under the keys "0", "1" and so on."""
    return {str(position): value for position, value in enumerate(args)}


def _are_equal(one: Any, other: Any) -> bool:
    """Whether two JSON values are equal. In JSON, unlike in Python, `true` is not 1."""
    if one != other:
        return False
    if isinstance(one, list):
        return all(map(_are_equal, one, other, strict=False))
    if isinstance(one, dict):
        return all(_are_equal(value, other[key]) for key, value in one.items())
    return isinstance(one, bool) == isinstance(other, bool)
