"""The JSON of a task's job. It is stored data, so a new field needs a default.

    {"task": "shop.send_receipt", "args": [7], "kwargs": {"copy": true}, "id": "01a2c019-c21a-786c-…"}

Only `task` is required, so a schedule or any other producer can send one. `id` is the job's uuid.
`secrets` says which parts of the arguments are masked wherever the job is shown (wire/masking.py).
`names` are those of the parameters that `args` were passed for. Searches use them. Without them, the caller did not
know the task, so a worker computes the job's keys. `remote` says that such a caller has stated what it has turned off.
`strict` tells a call in a schedule or an outbox from one of release 0.14, whose unknown fields a worker drops. It is
left out if all arguments are scalars.
Django's jobs have more fields.
"""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec import Raw, Struct

from logmq.api.refusals import RefusedTypeError, RefusedValueError
from logmq.values.arguments import checked

RESERVED_HEADER_PREFIX = "logmq-"
"""All other headers of a job are the application's own."""


class Call(Struct, omit_defaults=True, gc=False):
    """A task's name and its arguments, which only the task can decode."""

    task: str
    args: list[Raw] = []
    kwargs: dict[str, Raw] = {}
    id: Any = None
    secrets: Any = None
    strict: Any = None
    remote: Any = None
    names: Any = None


class TaskMessage(Struct, frozen=True, gc=False):
    """What has to be sent in order to enqueue a call."""

    topic: str
    value: bytes
    key: bytes | None
    headers: list[tuple[str, bytes | None]]
    uuid: str


_decode = msgspec.json.Decoder(Call).decode
encode = msgspec.json.Encoder().encode


def checked_headers(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return the application's own headers if a job can have them. Raises: TypeError, ValueError."""
    try:
        for name, value in checked(headers, Mapping, "headers").items():
            if checked(name, str, "a header's name").startswith(RESERVED_HEADER_PREFIX):
                raise RefusedValueError(
                    f"the header {name!r} is reserved, like all that begin with {RESERVED_HEADER_PREFIX!r}"
                )
            checked(value, str, f"header {name!r}")
    except TypeError as error:
        raise RefusedTypeError(str(error)) from None
    return headers


def decode(value: bytes | None) -> Call:
    """Decode the value of a job's message into a `Call`, whose arguments stay raw JSON. Raises: ValueError."""
    try:
        return _decode(value or b"null")
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from None


def task_name_in(value: bytes | None) -> str | None:
    """The name of the task that the value of a job's message calls; None if the value is not a call."""
    try:
        return decode(value).task
    except ValueError:
        return None
