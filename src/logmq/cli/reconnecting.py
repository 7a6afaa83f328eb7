"""Lets commands that use the low-level client wait for a broker that has gone away, as the Python API does."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import TypeVar

import click

from logmq.client.errors import CannotConnect, ConnectionLost, TimedOut, Unreachable
from logmq.errors import LogMQError, RetriableError, Unavailable
from logmq.runtime.clock import monotonic
from logmq.runtime.pacing import Backoff

T = TypeVar("T")

_FIRST_PAUSE_S = 0.05
_PAUSE_MAX_S = 1.0


class Outage:
    """The failed attempts in a row at one action."""

    def __init__(self, action: str, timeout_s: float) -> None:
        """`action` completes the words "cannot ..."."""
        self._action = action
        self._timeout_s = timeout_s
        self._backoff = Backoff(_FIRST_PAUSE_S, _PAUSE_MAX_S)
        self._began_s: float | None = None

    def end(self) -> None:
        """Note that the broker works again."""
        self._began_s = None
        self._backoff.reset()

    async def wait(self, error: LogMQError) -> None:
        """Pause after a failed attempt. Raises: `error` if another attempt cannot help; TimedOut."""
        if not _is_temporary(error):
            raise error
        if self._began_s is None:
            self._began_s = monotonic()
            click.echo(f"cannot {self._action} yet, retrying: {error}", err=True)

        left_s = self._began_s + self._timeout_s - monotonic()
        if left_s <= 0:
            message = f"cannot {self._action} within {self._timeout_s:g} s: {error}"
            raise Unreachable(message, error) if isinstance(error, CannotConnect) else TimedOut(message)
        await asyncio.sleep(min(self._backoff.next_pause_s(), left_s))


async def retried(action: str, timeout_s: float, attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat an attempt until the broker answers it. Raises: as `Outage.wait`."""
    outage = Outage(action, timeout_s)
    while True:
        try:
            return await attempt()
        except LogMQError as error:
            await outage.wait(error)


def _is_temporary(error: LogMQError) -> bool:
    if isinstance(error, CannotConnect):  # but not if a certificate is wrong or missing
        return isinstance(error.__cause__, ssl.SSLEOFError) or not isinstance(error.__cause__, ssl.SSLError)
    return isinstance(error, ConnectionLost | RetriableError | Unavailable)
