"""Whether the descriptions of a task's arguments, `argsrepr` and `kwargsrepr`, hide a secret.

Only the sender can tell a description that Celery has shortened from one that the application has written. Its answer
is True, False, or None if it cannot be sure, in which case the broker compares them with the body.

Celery copies headers and properties to retries and republished messages, which may have other arguments. So the answer
is a field of the envelope, and is found anew for each message.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from itertools import chain
from types import NoneType
from typing import TYPE_CHECKING, Any, NamedTuple
from uuid import UUID

from logmq.celery.celery_state import running_request
from logmq.wire.celery_messages import HIDES_ARGUMENTS, describes
from logmq.wire.masking import MASK

if TYPE_CHECKING:
    from celery.app.amqp import AMQP

HID_ARGUMENTS = "logmq_hid_arguments"
"""A property of a received task: what its envelope says, for the sake of a retry."""

_NAMES = ("argsrepr", "kwargsrepr")
_DEFAULT_SIZE = 1024
_DEFAULT_LEVELS = 3
_SCALARS = frozenset({NoneType, bool, int, float, str, bytes, Decimal, UUID, date, datetime, time, timedelta})
_COLLECTIONS = (dict, list, tuple, set, frozenset)
_COMPLETE_REPRS: set[object] = {kind.__repr__ for kind in (*_SCALARS, *_COLLECTIONS, OrderedDict, defaultdict)}


class _WatchedHeaders(dict[str, Any]):
    """Notes which headers are assigned. If a secret is beyond the cut, removing it leaves a description as it was."""

    assigned: frozenset[str] = frozenset()

    def __setitem__(self, name: str, value: Any) -> None:
        self.update({name: value})

    def update(self, *others: Any, **values: Any) -> None:
        changes = dict(*others, **values)
        self.assigned = self.assigned.union(changes)
        super().update(changes)


class _Sending(NamedTuple):
    amqp: AMQP
    message: Any
    first_parts: list[object] | None
    """The parts of the body before the receivers of `before_task_publish` have run, if there are any."""

    def is_replaced(self, name: str) -> bool:
        """Whether the application has given a description, or changed the body after Celery has described it."""
        headers, properties, body, _ = self.message
        if properties.get(name) is not None or name in headers.assigned:
            return True
        return self.first_parts is not None and list(map(id, self.first_parts)) != list(map(id, _parts_of(body)))


_sending = ContextVar[_Sending | None]("sending", default=None)


@contextmanager
def sending_task(amqp: AMQP, message: Any, *, has_receivers: bool) -> Iterator[Any]:
    """Within this block, Celery has to send the message that it yields. The transport gets only a serialized body."""
    headers, properties, body, event = message
    watched = (_WatchedHeaders(headers), properties, body, event)
    token = _sending.set(_Sending(amqp, watched, list(_parts_of(body)) if has_receivers else None))
    try:
        yield watched
    finally:
        _sending.reset(token)


def with_secrets_hidden(envelope: dict[str, Any]) -> dict[str, Any]:
    """An envelope with descriptions that are safe to show, and with whether they hide anything if that is known."""
    earlier = _earlier_run_with_secrets(envelope["headers"])
    headers = {**envelope["headers"], **({} if earlier is None else _hiding_descriptions(earlier))}
    sending = _sending.get()
    if sending is None or (body := _described_body(sending.message, envelope["headers"])) is None:
        return envelope | {"headers": headers}

    args, kwargs, later_tasks = body
    answers = set[bool | None]()
    for name, arguments in zip(_NAMES, (args, kwargs), strict=True):
        headers[name], hides = _examine(sending, name, headers[name], arguments)
        answers.add(hides)

    # The broker finds the descriptions of later tasks itself, but only in JSON.
    is_json = envelope["content_type"] == "application/json" and not headers.get("compression")
    is_in_doubt = None in answers or earlier is not None or (not is_json and any((later_tasks or {}).values()))
    if is_in_doubt and True not in answers:
        return envelope | {"headers": headers}
    return envelope | {"headers": headers, HIDES_ARGUMENTS: True in answers}


def _described_body(message: Any, headers: Mapping[str, Any]) -> Any:
    """None for a task of protocol 1, and for the headers of another message, such as the event that a task was sent."""
    own_headers, _, body, _ = message
    is_described = own_headers is headers and all(isinstance(headers.get(name), str) for name in _NAMES)
    return body if is_described and isinstance(body, tuple | list) and len(body) == 3 else None


def _earlier_run_with_secrets(headers: Mapping[str, Any]) -> Any:
    """The request that a message retries, unless that is known to have hidden nothing."""
    request = running_request()
    if request is None or (headers.get("id"), headers.get("task")) != (request.id, request.get("task")):
        return None
    return None if (request.properties or {}).get(HID_ARGUMENTS) is False else request


def _hiding_descriptions(request: Any) -> dict[str, str]:
    """Celery describes the arguments of a retry anew, which would reveal what these descriptions have hidden."""
    kept = {}
    for name, arguments in zip(_NAMES, (list(request.args or ()), request.kwargs), strict=True):
        if not isinstance(description := request.get(name), str):
            continue
        if not describes(description, arguments) or _lacks_a_value(description, arguments):
            kept[name] = description
    return kept


def _examine(sending: _Sending, name: str, description: str, arguments: object) -> tuple[str, bool | None]:
    """The description to send, and whether it hides anything."""
    amqp = sending.amqp
    parts = [part for part in _parts_of(arguments) if type(part) not in _SCALARS]
    is_whole = len(parts) == 1 and _spells_out(description, arguments)
    if sending.is_replaced(name) or not (is_whole or description == _by_celery(amqp, name, arguments)):
        return description, True if _lacks_a_value(description, arguments) else None

    if any(isinstance(part, dict) and not part.keys().isdisjoint(_NAMES) for part in parts):
        return MASK, True  # Celery has spelled out a signature with secrets, as it does for `celery.chord_unlock`
    if not is_whole and (_shortens_descriptions(amqp) or not all(map(_has_complete_repr, parts))):
        return description, None
    return description, False


def _spells_out(description: str, scalars: object) -> bool:
    """Whether a description has all of a flat collection. One that Celery has cut may stand for megabytes."""
    return type(scalars) in _COLLECTIONS and "..." not in description and description == repr(scalars)


def _by_celery(amqp: AMQP, name: str, arguments: object) -> str:
    from celery.utils.saferepr import saferepr  # noqa: PLC0415 - kombu may be used without Celery

    return str(saferepr(arguments, getattr(amqp, f"{name}_maxsize"), maxlevels=_levels(amqp)))


def _levels(amqp: AMQP) -> int:
    """0 stands for no limit. Only newer versions of Celery have the setting."""
    return int(amqp.app.conf.get("task_repr_maxlevels", _DEFAULT_LEVELS) or 0)


def _shortens_descriptions(amqp: AMQP) -> bool:
    """An application may lower Celery's limits in order to hide arguments."""
    sizes = [amqp.argsrepr_maxsize, amqp.kwargsrepr_maxsize]
    return 0 < _levels(amqp) < _DEFAULT_LEVELS or any(size is not None and size < _DEFAULT_SIZE for size in sizes)


def _has_complete_repr(value: object) -> bool:
    """A class may have a `repr` of its own in order to hide its content."""
    return type(value).__repr__ in _COMPLETE_REPRS or isinstance(value, Enum)


def _lacks_a_value(description: str, arguments: object) -> bool:
    values = (part for part in _parts_of(arguments) if type(part) in _SCALARS and not isinstance(part, bool | None))
    unescaped = description.replace("\\'", "'")
    return any(str(value) not in unescaped and repr(value) not in description for value in values)


def _parts_of(arguments: object) -> Iterator[object]:
    """The collections and their contents, at any depth. Pickled ones may contain themselves."""
    seen = set()
    parts = [arguments]
    while parts:
        part = parts.pop()
        yield part
        if isinstance(part, _COLLECTIONS) and id(part) not in seen:
            seen.add(id(part))
            # Not `+=`: the lazy list of a Celery group would take that operator over.
            parts.extend(chain(part, part.values()) if isinstance(part, dict) else part)
