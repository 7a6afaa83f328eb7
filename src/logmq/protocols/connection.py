"""What the connections of all protocols have in common: pausing, deadlines, draining and closing.

    a client has to                         within                                or it is
    read some of its waiting answers        `slow_reader_timeout_ms`              dropped
    log in, if the broker requires it       `LOGIN_TIME_MAX_S`                    dismissed
    send the rest of what it has begun      what its protocol allows              dismissed
    send something, if nothing is to do     `idle_timeout_ms`                     dismissed

A dismissed client still gets its answers, and the reason if its protocol has a way to say it. Requests set no timers:
they note the time, and the connection's one timer looks at it.

Closing a socket with unread input resets the connection, and the client loses answers that it has not read yet
(RFC 1122, 4.2.2.13). So if it may still be sending, the broker closes its own side first and reads on for a moment.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from math import inf
from typing import Any, cast

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import RetriableError
from logmq.limits import LOGIN_TIME_MAX_S, TRANSIT_SMALL_SIZE
from logmq.protocols.client_identity import client_name
from logmq.runtime.background import shielded
from logmq.runtime.transit import Share, Transit
from logmq.security.freshness import Freshness

_log = logger(__name__)

_CHECK_INTERVAL_S = 5.0
"""The longest time between two checks of the deadlines, unless a quarter of a timeout is shorter."""

_SILENCE_S = 1.0
"""After such a silence, nothing is likely to be on its way from the client."""


class Overdue(Enum):
    """What the broker has waited for too long."""

    LOGIN = auto()
    REST = auto()
    """The rest of a request that has begun."""
    REQUEST = auto()
    """Anything at all."""


class ClientConnection(asyncio.BaseProtocol):
    """A client's connection, from `connection_made` to `connection_lost`, which calls `on_lost`.

    A protocol sets `_heard_at` when it receives bytes, and implements the methods of the last section. `now` is the
    monotonic clock of the deadlines.
    """

    __slots__ = (
        "_begun_at", "_busy_at", "_came_at", "_check_interval_s", "_has_ended", "_heard_at", "_idle_timeout_s",
        "_is_gone", "_is_paused", "_is_stuck", "_lingers", "_loop", "_lost", "_now", "_on_lost", "_read_due",
        "_rules_cover", "_slow_reader_timeout_s", "_timer", "_unread", "_unread_size", "transport",
    )  # fmt: skip

    LINGER_S = 1.0
    """How long the client may take to close its side. Clients do so as soon as they have read the last answer."""

    transport: asyncio.Transport
    """Set by `connection_made`."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        now: Callable[[], float],
        on_lost: Callable[[Any], None],
        transit: Transit,
    ) -> None:
        self._loop = loop
        self._now = now
        self._on_lost = on_lost
        self._is_gone = True
        """Whether there is no client: not yet, or no longer."""
        self._is_paused = False
        """Whether nothing is read from the client."""
        self._is_stuck = False
        """Whether the client has to read before it is sent more."""
        self._has_ended = False
        """Whether the client has closed its side."""
        self._lingers = False
        """Whether everything is answered, and only the client's side is still open."""
        self._lost: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        timeouts_ms = (config.idle_timeout_ms, config.write_body_timeout_ms, config.slow_reader_timeout_ms)
        self._check_interval_s = min(_CHECK_INTERVAL_S, *(each / 4000 for each in timeouts_ms if each))
        self._idle_timeout_s = config.idle_timeout_ms / 1000 or inf
        self._slow_reader_timeout_s = config.slow_reader_timeout_ms / 1000
        self._came_at = self._heard_at = self._busy_at = self._begun_at = now()
        self._rules_cover = -inf
        """The requests that were heard until then have already waited for recent users and rules."""
        self._read_due = inf
        """By then, less than `_unread_size` bytes must be waiting for the client."""
        self._unread_size = 0
        self._unread = Share(transit.answers)

    # -- called by the transport -------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start to serve the client."""
        self.transport = cast(asyncio.Transport, transport)
        self._is_gone = False
        self._set_timer(self._check_interval_s, self._check_deadlines)

    def eof_received(self) -> bool:
        """The client will send no more. Returns whether the transport stays open for answers, which TLS cannot."""
        self._has_ended = True
        return not self._lingers and self._answer_the_rest() and self.transport.get_extra_info("sslcontext") is None

    def pause_writing(self) -> None:
        """The client reads more slowly than it is answered."""
        self._is_stuck = True
        self._unread.hold_for_client(self.transport.get_write_buffer_size())
        self._watch_reader()

    def resume_writing(self) -> None:
        """The client has read most of its answers. One that is being closed has to read them all."""
        self._is_stuck = False
        self._busy_at = self._now()
        self._unread.release()
        if not self.transport.is_closing():
            self._read_due = inf

    def connection_lost(self, exc: Exception | None) -> None:
        """The client has gone, or was disconnected."""
        self._let_go()
        self._on_lost(self)

    def _let_go(self) -> None:
        """Clean up after the transport was lost or passed to another protocol."""
        self._is_gone = True
        self._unread.release()
        if self._timer is not None:
            self._timer.cancel()
        if self._lost is not None and not self._lost.done():
            self._lost.set_result(None)

    # -- pausing -----------------------------------------------------------------------------------------------------

    def write_pieces(self, pieces: Sequence[bytes]) -> None:
        """Write a response that may be large, so that only the bytes that the kernel has yet to take stay in memory.

        uvloop keeps everything that one call has written until its last byte is sent, but reports only the rest. So the
        transport gets small copies, until it has to keep one.
        """
        transport = self.transport
        if sum(map(len, pieces)) <= TRANSIT_SMALL_SIZE:
            transport.write(b"".join(pieces))
            return

        parts = _small_parts(pieces)
        for part in parts:
            transport.write(part)
            if transport.is_closing():
                return
            if transport.get_write_buffer_size():
                break
        if rest := list(parts):
            transport.writelines(rest)

        if self._is_stuck:  # `pause_writing` has seen only the first parts
            self._unread_size = transport.get_write_buffer_size()
            self._unread.hold_for_client(self._unread_size)

    def pause_reading(self) -> None:
        """Read nothing until `resume_reading`."""
        if not self._is_paused and self._is_open():
            self._is_paused = True
            self.transport.pause_reading()

    def resume_reading(self) -> None:
        """Read again."""
        if self._is_paused and self._is_open():
            self._is_paused = False
            self.transport.resume_reading()

    def _must_wait_for_rules(self, freshness: Freshness) -> bool:
        """Whether the access rules are stale, and input has arrived that their last refresh does not cover.

        Ordering: `_heard_at` must be set before a new request is checked.
        """
        return freshness.is_stale() and self._heard_at > self._rules_cover

    async def _wait_for_rules(self, freshness: Freshness) -> None:
        """Wait until requests can be authorized again, or disconnect the client so that it tries another broker."""
        heard_at = self._heard_at
        try:
            await freshness.wait()
        except RetriableError:
            self.abort()
        else:
            self._rules_cover = heard_at

    # -- draining and closing ----------------------------------------------------------------------------------------

    async def drain(self) -> None:
        """Answer the requests in progress and close; returns when the connection is gone.

        A client that reads slowly can delay this indefinitely: call `abort` after a while.
        """
        if not self._is_gone:
            self._lost = self._lost or self._loop.create_future()
            self.shutdown()
            await shielded(self._lost)

    def abort(self) -> None:
        """Close the connection at once; answers that the client has not read are lost."""
        if not self._is_gone:
            self.transport.abort()

    def wait_longer_for_reader(self, timeout_s: float) -> None:
        """Let this client pause its reading for at least so long."""
        self._slow_reader_timeout_s = max(self._slow_reader_timeout_s, timeout_s)

    def _is_open(self) -> bool:
        """Whether the client is still there, and the connection is not being closed."""
        return not self._is_gone and not self.transport.is_closing()

    def _close(self) -> None:
        """Close the connection once the client has what was written."""
        if self._lingers or self._is_gone:
            return
        may_hear = not self._has_ended and (self._is_paused or self._may_be_sending())
        if may_hear and self._is_open() and self.transport.can_write_eof():
            self._linger(self._close_transport)
        else:
            self._close_transport()

    def _linger(self, close: Callable[[], None]) -> None:
        """Close the broker's side, which TLS cannot, and read on. `close` is called after `LINGER_S`."""
        self._lingers = True
        if self.transport.can_write_eof():
            self.transport.write_eof()
        self.resume_reading()
        self._set_timer(self.LINGER_S, close)

    def _close_transport(self) -> None:
        self.transport.close()
        if self.transport.get_write_buffer_size():
            self._watch_reader()
            self._set_timer(self._check_interval_s, self._check_deadlines)

    # -- deadlines ---------------------------------------------------------------------------------------------------

    def _set_timer(self, delay_s: float, callback: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(delay_s, callback)

    def _check_deadlines(self) -> None:
        """Drop or dismiss the client if it has missed a deadline. The next check is no later than the next of them."""
        now = self._now()
        if now >= self._read_due:
            self._check_reader()
        due, overdue = self._next_deadline(now)
        waits_s = (each - now for each in (due, self._read_due) if each > now)
        self._set_timer(min([self._check_interval_s, *waits_s]), self._check_deadlines)
        if now >= due and self._is_open():
            self._dismiss(overdue)

    def _next_deadline(self, now: float) -> tuple[float, Overdue]:
        """The time for which the client waits for the broker does not count against it."""
        if self._is_stuck or self._is_busy():
            self._busy_at = now
        if self._is_paused:
            self._begun_at = now
        rest_time_s = self._rest_time_s(now)
        return min(
            (self._begun_at + rest_time_s, Overdue.REST),
            (inf if self._is_admitted() else self._came_at + LOGIN_TIME_MAX_S, Overdue.LOGIN),
            (max(self._heard_at, self._busy_at) + self._idle_timeout_s, Overdue.REQUEST),
            key=lambda deadline: deadline[0],
        )

    def _watch_reader(self) -> None:
        if self._read_due == inf:
            self._read_due = self._now() + self._slow_reader_timeout_s
            self._unread_size = self.transport.get_write_buffer_size()

    def _check_reader(self) -> None:
        self._read_due = inf
        unread_size = self.transport.get_write_buffer_size()
        if 0 < unread_size < self._unread_size:
            self._watch_reader()
        elif unread_size:
            peer = client_name(self.transport.get_extra_info("peername"))
            _log.info(
                "disconnected a client that does not read its responses",
                extra={"peer": peer, "waiting_bytes": unread_size},
            )
            self.abort()

    # -- implemented by protocols ----------------------------------------------------------------------------------

    def shutdown(self) -> None:
        """The broker is stopping: take no more requests, and `_close` when those in progress are answered."""
        raise NotImplementedError

    def _answer_the_rest(self) -> bool:
        """The client has closed its side: `_close` when its requests are answered. False if it counts as gone."""
        raise NotImplementedError

    def _dismiss(self, overdue: Overdue) -> None:
        """`_close` when the requests in progress are answered. Called again by later checks until then."""
        raise NotImplementedError

    def _is_busy(self) -> bool:
        """Whether a request is in progress."""
        raise NotImplementedError

    def _is_admitted(self) -> bool:
        """Whether the client has logged in, or need not."""
        return True

    def _rest_time_s(self, now: float) -> float:
        """How long after `_begun_at` the request that has begun must be whole."""
        return inf

    def _may_be_sending(self) -> bool:
        """Whether more bytes may be on their way from the client."""
        return self._now() - self._heard_at <= _SILENCE_S


def _small_parts(pieces: Sequence[bytes]) -> Iterator[bytes]:
    """The bytes of the pieces, in parts of `TRANSIT_SMALL_SIZE` that keep no larger piece in memory."""
    views: list[memoryview] = []
    room_size = TRANSIT_SMALL_SIZE
    for piece in pieces:
        rest = memoryview(piece)
        while len(rest) >= room_size:
            yield b"".join([*views, rest[:room_size]])
            rest = rest[room_size:]
            views = []
            room_size = TRANSIT_SMALL_SIZE
        views.append(rest)
        room_size -= len(rest)

    if room_size < TRANSIT_SMALL_SIZE:
        yield b"".join(views)
