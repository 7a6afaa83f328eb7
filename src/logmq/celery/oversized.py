"""Shortens a task's exception if the broker refuses it as too large.

Celery reacts to an error of its backend by storing that error, with a traceback that quotes the first one. If that
fails too, the task stays pending, and a worker without child processes may exit.
"""

from collections.abc import Callable
from typing import Any

from celery import states
from kombu.exceptions import OperationalError
from kombu.utils.encoding import safe_repr

import logmq

_TEXT_LENGTH_MAX = 8_000
_OMISSION = " [... too long to store ...] "


def is_too_large(error: Exception) -> bool:
    """Whether one of kombu's errors stands for `MessageTooLarge`."""
    return isinstance(error.__cause__, logmq.MessageTooLarge)


def needs_shortening(state: str, refusal: Exception) -> bool:
    """Whether to store less of a state. A return value is never shortened; its task fails instead."""
    return state in states.EXCEPTION_STATES and is_too_large(refusal)


def store_to_fit[T](store: Callable[[Any, str | None], T], state: str, result: Any, traceback: str | None = None) -> T:
    """Call `store` with a result and its traceback, and again with less if necessary. Raises: OperationalError."""
    for shorten in (_with_short_arguments, _as_plain_exception):
        try:
            return store(result, traceback)
        except OperationalError as error:
            if not needs_shortening(state, error):
                raise
        if isinstance(result, BaseException):
            result = shorten(result)
        traceback = traceback and _shortened_text(traceback)
    return store(result, traceback)


def _with_short_arguments(error: BaseException) -> BaseException:
    try:
        return type(error)(*map(_shortened_argument, error.args))
    except Exception:  # its constructor may take anything
        return _as_plain_exception(error)


def _as_plain_exception(error: BaseException) -> BaseException:
    return Exception(_shortened_text(safe_repr(error)))


def _shortened_argument(value: object) -> object:
    text = value if isinstance(value, str) else repr(value)
    return value if len(text) <= _TEXT_LENGTH_MAX else _shortened_text(text)


def _shortened_text(text: str) -> str:
    """The beginning and the end of a long text."""
    if len(text) <= _TEXT_LENGTH_MAX:
        return text
    half = (_TEXT_LENGTH_MAX - len(_OMISSION)) // 2
    return f"{text[:half]}{_OMISSION}{text[-half:]}"
