"""A job's message as it may be shown or searched: without its secret arguments.

The call of a task lists the paths of its secrets, as in `"secrets": [["args", 0], ["kwargs", "login", "password"]]`.
A caller that does not know the task's parameters cannot list them, so workers announce which parameters have secrets.
In a call without `names`, those arguments are masked whole. So is an argument that fits no parameter of such a task,
since it may be a secret under a misspelt keyword.
A call of Celery has secrets if its `argsrepr` or `kwargsrepr` leaves something out (celery_messages.py).
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from logmq.records.job_headers import RULES
from logmq.records.records import BatchRecord
from logmq.wire.celery_messages import hides_arguments
from logmq.wire.job_records import TASK_NAME_LENGTH_MAX

MASK = "**********"
_KEYS = frozenset(name for name, rule in RULES.items() if rule.is_key)
"""These headers are hashes of the arguments, against which a guessed password could be checked."""

type JsonPath = tuple[str | int, ...]
"""The keys and indexes that lead to a part of some JSON."""

type SecretParameters = Mapping[str, Collection[str]]
"""By task, the keywords and the positions of its parameters with secrets. `*` and `**` stand for all of either kind.

One more item lists the task's other parameters: `{"1", "password", "except 0 user"}`.
"""
_EXCEPT = "except "


class _Call(Struct, gc=False):
    task: str
    secrets: list[JsonPath]


class _Arguments(Struct, gc=False):
    task: str
    args: list[Raw] = []
    kwargs: dict[str, Raw] = {}
    names: Any = None


_decode_call = msgspec.json.Decoder(_Call).decode
_decode_arguments = msgspec.json.Decoder(_Arguments).decode
_decode_exactly = msgspec.json.Decoder(float_hook=Raw).decode


def masked(message: BatchRecord, announced: SecretParameters) -> BatchRecord:
    """The message with `MASK` in place of its secrets. Returns the same object if it has none."""
    value = message.value or b""
    if hides_arguments(message.headers, value):
        return replace(message, value=msgspec.json.encode(MASK))
    if not (paths := _secrets_in(value) + _announced_in(value, announced)):
        return message

    headers = [(name, MASK.encode() if name in _KEYS else field) for name, field in message.headers]
    return replace(message, value=_masked_json(value, paths), headers=tuple(headers))


def announcement(secret: Collection[str], plain: Collection[str]) -> frozenset[str]:
    """A task's items in `SecretParameters`, from the keywords and positions of its parameters of either kind."""
    return frozenset([*secret, _EXCEPT + " ".join(sorted(plain))] if secret else [])


def masked_repr(value: object) -> str:
    """The `repr` of a message's value, which logs and error trackers show."""
    if isinstance(value, bytes) and (paths := _secrets_in(value)):
        value = _masked_json(value, paths)
    return repr(value)


def _secrets_in(value: bytes) -> list[JsonPath]:
    if b'"secrets"' not in value:
        return []
    try:
        paths = _decode_call(value).secrets
    except ValueError, RecursionError:  # an application's own JSON
        return []
    return [path for path in paths if len(path) > 1 and path[0] in {"args", "kwargs"}]


def _announced_in(value: bytes, announced: SecretParameters) -> list[JsonPath]:
    """The paths of the arguments for secret or unknown parameters, unless the caller has known the parameters."""
    if not announced:
        return []
    try:
        call = _decode_arguments(value)
    except ValueError, RecursionError:
        return []
    if call.names is not None or not (secret := announced.get(call.task[:TASK_NAME_LENGTH_MAX])):
        return []

    plain = {place for item in secret if item.startswith(_EXCEPT) for place in item.removeprefix(_EXCEPT).split()}

    def is_masked(place: str, all_of_its_kind: str) -> bool:
        places = {place, all_of_its_kind}
        return not places.isdisjoint(secret) or places.isdisjoint(plain)

    positions = [index for index in range(len(call.args)) if is_masked(str(index), "*")]
    keywords = [name for name in call.kwargs if is_masked(name, "**")]
    return [*[("args", index) for index in positions], *[("kwargs", name) for name in keywords]]


def _masked_json(value: bytes, paths: list[JsonPath]) -> bytes:
    try:
        call = _decode_exactly(value)
        for path in paths:
            _mask(call, path)
        return msgspec.json.encode(call)
    except ValueError, RecursionError:
        return msgspec.json.encode(MASK)


def _mask(tree: Any, path: JsonPath) -> None:
    *steps, last = path
    with suppress(LookupError, TypeError):  # the path leads nowhere, or into a part that is masked already
        for step in steps:
            tree = tree[step]
        tree[last] = MASK
