"""Wraps the methods in which database libraries open connections and begin transactions, for transactions.py.

These wrappers also act outside jobs, since the thread of a pool may work on a job's connection.
"""

import sys
from collections.abc import Callable
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any, NamedTuple

from logmq.api.worker.databases import transactions


class _Observer(NamedTuple):
    """The functions that surround a method."""

    before: Callable[[Any], None] | None = None
    """Gets the object."""
    after: Callable[..., None] | None = None
    """Gets the result, the object and the positional arguments, unless the call has raised."""


_HOLD = _Observer(after=lambda _, connection, *__: transactions.hold_psycopg(connection))
_RELEASE = _Observer(before=transactions.release_psycopg)
_WAIT = _Observer(before=transactions.count_psycopg_call)
_BEGIN = _Observer(after=lambda _, block: transactions.discount_psycopg_call(block.connection))
_EXECUTE = _Observer(after=lambda _, *arguments: transactions.note_psycopg_statement(*arguments[:2]))
_CONNECT = _Observer(after=lambda connection, *_: transactions.note_connection(connection))
_NEW_SESSION = _Observer(after=lambda _, session, *__: transactions.note_new_session(session))

_unobserved = {
    ("psycopg", "Connection"): {"__init__": _HOLD, "__enter__": _HOLD, "__exit__": _RELEASE, "wait": _WAIT},
    ("psycopg", "AsyncConnection"): {"wait": _WAIT},
    ("psycopg", "Transaction"): {"__enter__": _BEGIN},
    ("psycopg", "AsyncTransaction"): {"__aenter__": _BEGIN},
    ("psycopg", "Cursor"): {"execute": _EXECUTE},
    ("psycopg", "AsyncCursor"): {"execute": _EXECUTE},
    ("sqlalchemy.engine", "Engine"): {"connect": _CONNECT},
    ("sqlalchemy.orm", "Session"): {"__init__": _NEW_SESSION},
}
"""By module and class."""
_CLASSES = tuple(_unobserved)


def observe_imported() -> None:
    """Wrap the methods of the libraries that the program has imported since the last call. Thread-safe."""
    for key in _CLASSES:
        module, class_name = key
        if key not in _unobserved or (owner := getattr(sys.modules.get(module), class_name, None)) is None:
            continue
        for name, observer in _unobserved.pop(key, {}).items():
            setattr(owner, name, _observed(getattr(owner, name), observer))


def _observed(method: Callable[..., Any], observer: _Observer) -> Callable[..., object]:
    before, after = observer

    @wraps(method)
    def call(self: object, /, *arguments: object, **keywords: object) -> object:
        if before is not None:
            before(self)
        result = method(self, *arguments, **keywords)
        if after is not None:
            after(result, self, *arguments)
        return result

    @wraps(method)
    async def call_async(self: object, /, *arguments: object, **keywords: object) -> object:
        if before is not None:
            before(self)
        result = await method(self, *arguments, **keywords)
        if after is not None:
            after(result, self, *arguments)
        return result

    return call_async if iscoroutinefunction(method) else call
