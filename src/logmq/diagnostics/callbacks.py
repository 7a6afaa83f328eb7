"""Calls the callbacks of independent waiters, so that a bug in one callback does not leave the others waiting."""

from collections.abc import Callable, Iterable

from logmq.diagnostics.log_relay import logger

_log = logger(__name__)


def call_each[*Arguments](callbacks: Iterable[Callable[[*Arguments], object]], *arguments: *Arguments) -> None:
    """Call each callback with the same arguments. An exception is logged, and does not stop the other callbacks."""
    for callback in callbacks:
        try:
            callback(*arguments)
        except Exception:
            _log.exception("a callback failed in an unexpected way")
