"""Lets commands that use the low-level client wait for a broker that has gone away, as the Python API does."""

import asyncio
import ssl
import sys
from collections.abc import Awaitable, Callable

from logmq.client.address import Address
from logmq.client.connecting import CONNECT_TIMEOUT_S, RECONNECT_PAUSE_S
from logmq.client.connection import Connection, connect
from logmq.client.errors import CannotConnect, ConnectionLost, ServerError, TimedOut, Unreachable
from logmq.errors import LogMQError, RetriableError, Unavailable
from logmq.runtime.clock import monotonic
from logmq.runtime.pacing import Backoff

_FIRST_PAUSE_S = 0.05
_PAUSE_MAX_S = 1.0


def report(note: str) -> None:
    """Tell the user why the command waits, or what its output lacks."""
    print(note, file=sys.stderr, flush=True)  # noqa: T201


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
            report(f"cannot {self._action} yet, retrying: {error}")

        left_s = self._began_s + self._timeout_s - monotonic()
        if left_s <= 0:
            message = f"cannot {self._action} within {self._timeout_s:g} s: {error}"
            raise Unreachable(message, error) if isinstance(error, CannotConnect) else TimedOut(message)
        await asyncio.sleep(min(self._backoff.next_pause_s(), left_s))


async def retried[T](action: str, timeout_s: float, attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat an attempt until the broker answers it. Raises: as `Outage.wait`."""
    outage = Outage(action, timeout_s)
    while True:
        try:
            return await attempt()
        except LogMQError as error:
            await outage.wait(error)


async def connect_to_serving(server: str | Address, timeout_s: float = CONNECT_TIMEOUT_S) -> Connection:
    """Open a text connection, and try again while the broker stands by or waits for its cluster."""
    deadline_s = monotonic() + timeout_s
    while True:
        try:
            return await _pinged(server, timeout_s)
        except ServerError as error:
            if error.code not in {"TRY_AGAIN", "UNAVAILABLE"} or monotonic() >= deadline_s:
                raise
        await asyncio.sleep(RECONNECT_PAUSE_S)


async def _pinged(server: str | Address, timeout_s: float) -> Connection:
    """Connect and send a PING, since UNAVAILABLE would not say whether a command's own request can be repeated."""
    connection = await connect(server, timeout_s=timeout_s)
    try:
        await connection.ping()
    except BaseException:
        await connection.close()
        raise
    return connection


def _is_temporary(error: LogMQError) -> bool:
    if isinstance(error, CannotConnect):  # but not if a certificate is wrong or missing
        return isinstance(error.__cause__, ssl.SSLEOFError) or not isinstance(error.__cause__, ssl.SSLError)
    return isinstance(error, ConnectionLost | RetriableError | Unavailable)
