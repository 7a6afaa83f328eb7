"""The connection of `logmq produce` for input that may pause for hours, as a pipe does.

Neither the text protocol nor HTTP recognizes a repeated message. So after each pause, a request without an effect
goes first, and it is this request that is repeated until a connection works. Input that goes on for a while moves
to Kafka's protocol where it can, so that the messages themselves can be repeated (api/sending/numbered_batches.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from math import inf
from typing import TYPE_CHECKING, NamedTuple, Protocol

import click

from logmq.client.address import Address
from logmq.client.connection import connect
from logmq.client.errors import CannotConnect, ConnectionLost, TimedOut
from logmq.client.http_link import HttpLink, RequestRefused
from logmq.client.probe import probe
from logmq.errors import LogMQError
from logmq.remote.retries import CommandClient, retried
from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import Watchdog
from logmq.wire.http.broker import SHOW_HEALTH

if TYPE_CHECKING:
    from logmq.api.sending.numbered_batches import NumberedBatches

_ACTION = "reach the broker"
_OUTAGE_MAX_S = 30.0
_PAUSE_S = 0.01
"""Input that takes longer to arrive is worth a round trip to check the connection."""
_SHORT_INPUT_S = 0.25
"""Input that ends so soon after its first lines is not worth loading another protocol."""
_OPENINGS_MAX = 2


class OwnConnection(Protocol):
    """The connection with which the command begins."""

    def ensure_connected(self) -> None:
        """Return once a connection has just worked. Raises: ClientError."""

    def disconnect(self) -> None:
        """Close it until the next `ensure_connected`."""


class PipedClient(CommandClient):
    """A client that can replace its connection between requests."""

    def ensure_connected(self) -> None:
        """Return once a connection has just worked. Raises: ClientError."""
        self._run(self._ensure_connected())

    def disconnect(self) -> None:
        """Close the connection until the next `ensure_connected`."""
        self._run(self._connection.close())

    async def _ensure_connected(self) -> None:
        watchdog = Watchdog(probe)
        try:
            async with watchdog.watching(self._connection.address, inf, ConnectionLost):
                await self._connection.ping()
        except ConnectionLost:
            await retried(_ACTION, _OUTAGE_MAX_S, self._reconnect)
        finally:
            await watchdog.close()

    async def _reconnect(self) -> None:
        await self._connection.close()
        self._connection = await connect(self._connection.address)
        await self._connection.ping()  # a proxy also accepts connections while the broker is down


async def ensure_connected(link: HttpLink) -> None:
    """As `PipedClient.ensure_connected`, for HTTP."""
    with suppress(RequestRefused):  # that is an answer too
        await retried(_ACTION, _OUTAGE_MAX_S, lambda: link.call(SHOW_HEALTH()))


class Messages(NamedTuple):
    """Messages with the same headers."""

    keys: Sequence[bytes | None]
    values: Sequence[bytes]
    headers: Sequence[tuple[str, str]] = ()


class RepeatingSender:
    """Takes over from the command's own connection once the input has proved to be long.

    It leaves to that connection whatever it cannot store, so that refusals are always reported in the same way.
    """

    def __init__(self, server: Address, topic: str, partition: int | None, *, is_enabled: bool) -> None:
        """`partition` is None if keys choose it."""
        self._destination = server, topic, partition
        self._openings_left = _OPENINGS_MAX if is_enabled else 0
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._batches: NumberedBatches | None = None
        self._first_use_s = inf
        self._last_use_s = monotonic()
        """That of the command's own connection; `-inf` while it is closed."""

    def close(self) -> None:
        """Close its connections."""
        if self._batches is not None:
            self._runner.run(self._batches.close())
        self._runner.close()

    def note_stored(self) -> None:
        """Note that the command's own connection has just stored lines."""
        self._last_use_s = monotonic()
        self._first_use_s = min(self._first_use_s, self._last_use_s)

    def store(self, count: int, messages: Callable[[], Messages], own: OwnConnection) -> list[int]:
        """Store as many of `count` messages as it can, in order, and return their offsets.

        If any are left, the command's own connection is ready for them. Raises: ClientError.
        """
        if self._batches is None and self._openings_left and monotonic() >= self._first_use_s + _SHORT_INPUT_S:
            own.ensure_connected()
            self._openings_left -= 1
            self._runner.run(self._open())

        offsets = []
        if self._batches is not None and not self._batches.suits_topic:
            self._runner.run(self._batches.close())
            self._batches = None
            self._openings_left = 0
        if self._batches is not None:
            offsets = self._runner.run(self._batches.store(*messages()))

        if len(offsets) < count:
            if monotonic() > self._last_use_s + _PAUSE_S:
                own.ensure_connected()
        elif self._last_use_s != -inf:
            own.disconnect()
            self._last_use_s = -inf
        return offsets

    async def _open(self) -> None:
        from logmq.api.sending.numbered_batches import NumberedBatches  # noqa: PLC0415 - slow to load

        self._batches = NumberedBatches(*self._destination, _OUTAGE_MAX_S)
        try:
            await self._batches.open()
        except LogMQError:  # as on a port without Kafka's protocol
            await self._batches.close()
            self._batches = None


@contextmanager
def reporting_loss(first_number: int, last_number: int, unit: str = "line") -> Iterator[None]:
    """If the broker is lost while the block sends these lines, say which are stored."""
    try:
        yield
    except (CannotConnect, ConnectionLost, TimedOut) as error:
        if first_number > 1 or not isinstance(error, CannotConnect):
            stored = f"the {unit}s before {unit} {first_number:,} are stored; " if first_number > 1 else ""
            is_one = first_number == last_number
            sent = f"{unit} {first_number:,}" if is_one else f"{unit}s {first_number:,} to {last_number:,}"
            click.echo(f"logmq: {stored}{sent} may or may not be stored, later ones were not sent", err=True)
        raise
