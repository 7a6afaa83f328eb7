"""Bounds the memory for requests that are being received, over all connections.

A request reserves memory for its whole size as soon as that is known, so that any request that has begun can be
finished. A connection that gets no reservation is not read until others release theirs, first come, first served.
The memory is released when the request is passed to the broker, whose own queue is bounded by
`append_queue_size_bytes`. Large requests share one half of the memory and ordinary ones the other, so that a few
large ones do not block the rest. Kafka has the same bound in queued.max.request.bytes.

A request first takes its turn in the account that all protocols share. An *urgent* one, such as a job's outcome, has
a line of its own there and a pool of its own here, so that it never waits for producers.

While others wait, an ordinary or urgent request that is still arriving after `TRANSIT_PATIENCE_S` makes way: it moves
to the *overflow* of its pool, if that has room, and is received there.

A client that never finishes its request could occupy the memory forever. So in an overflow, or while others wait, a
connection whose request has stalled or takes too long is closed. So is one whose request has arrived but only waits,
such as a long poll.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from logmq.limits import (
    KAFKA_LARGE_REQUEST_SIZE,
    KAFKA_RECEIVE_SILENCE_MAX_S,
    KAFKA_RECEIVE_TIME_MAX_S,
    KAFKA_SMALL_REQUEST_SIZE,
    TRANSIT_PATIENCE_S,
)
from logmq.protocols.kafka.framing import BufferPool
from logmq.runtime.clock import Clock
from logmq.runtime.transit import COPY_COUNT, Share, Transit

_CHECK_INTERVAL_S = 1.0


class Reservation:
    """The memory that one connection has or waits for.

    `on_admitted` is called when a wait for memory ends, `on_evicted` with a reason when others need the memory.
    `is_parked` tells whether the connection waits for something that its client can drag out.
    """

    __slots__ = (
        "_began_at",
        "_complete",
        "_heard_at",
        "_intake",
        "_is_parked",
        "_on_admitted",
        "_on_evicted",
        "_share",
        "_waits",
        "is_urgent",
        "size",
    )

    def __init__(
        self,
        intake: Intake,
        on_admitted: Callable[[], None],
        on_evicted: Callable[[str], None],
        is_parked: Callable[[], bool] = bool,
    ) -> None:
        self._is_parked = is_parked
        self._intake = intake
        self._on_admitted = on_admitted
        self._on_evicted = on_evicted
        self.size = 0
        """The size in bytes that it has or waits for."""
        self.is_urgent = False
        self._share = Share(intake.transit.requests)
        self._complete = False
        self._waits = False
        self._began_at = 0.0
        self._heard_at = 0.0

    def arrived(self) -> None:
        """Note that the request has been received completely."""
        self._complete = True

    def admits(self, size: int, now: float, *, is_urgent: bool = False) -> bool:
        """Whether to read on, after a request of `size` bytes has begun (0: none). If not, `on_admitted` follows.

        Called only while no complete request waits to be processed.
        """
        if self._complete:
            self.leave()
        if size <= KAFKA_SMALL_REQUEST_SIZE:
            return True
        self._heard_at = now
        if not self.size:
            transit = self._intake.transit
            self._share.line = transit.outcomes if is_urgent else transit.requests
            if not self._share.ask(COPY_COUNT * size if is_urgent else size, self._on_admitted):
                return False
            self.is_urgent = is_urgent
            self._began_at = now
            self.size = size
            self._waits = not self._intake.enter(self)
        return not self._waits

    def leave(self) -> None:
        """Release the memory, or stop waiting for it."""
        self._complete = False
        self._share.release()
        if self.size:
            size = self.size
            self.size = 0
            self._intake.leave(self, size, waited=self._waits)
            self._waits = False

    # -- called by the intake ----------------------------------------------------------------------------------------

    def admit(self, now: float) -> None:
        """End the wait, as there is memory."""
        self._waits = False
        self._began_at = self._heard_at = now
        self._on_admitted()

    def is_overdue(self, now: float) -> bool:
        """Whether its request has been arriving for longer than others should wait."""
        return not self._complete and now - self._began_at >= TRANSIT_PATIENCE_S

    def is_too_slow(self, now: float) -> bool:
        """Whether its request has stalled or takes too long."""
        if self._complete:
            return self._is_parked() and now - self._heard_at >= _CHECK_INTERVAL_S
        return now - self._heard_at >= KAFKA_RECEIVE_SILENCE_MAX_S or now - self._began_at >= KAFKA_RECEIVE_TIME_MAX_S

    def evict(self) -> None:
        """Revoke the reservation, as others need it."""
        fault = "was large and kept waiting" if self._complete else "arrived too slowly"
        self._on_evicted(
            f"its request {fault} while other clients waited for receive memory (kafka_receive_queue_size_bytes)"
        )
        if self._complete:
            self.leave()


class _Pool:
    """A part of the memory, first come, first served. A request larger than all of it is admitted when it is empty."""

    def __init__(self, size_max: int, overflow_size_max: int = 0) -> None:
        self.size_max = size_max
        self.reserved = 0
        self.admitted: dict[Reservation, None] = {}
        self.waiting: deque[Reservation] = deque()
        self.overflow: dict[Reservation, int] = {}
        """The slow requests that have made way, with their sizes."""
        self._overflow_size_max = overflow_size_max

    def enter(self, reservation: Reservation) -> bool:
        if self.admitted and self.reserved + reservation.size > self.size_max:
            return False
        self.reserved += reservation.size
        self.admitted[reservation] = None
        return True

    def admit_waiting(self, now: float) -> None:
        while self.waiting and self.enter(self.waiting[0]):
            self.waiting.popleft().admit(now)

    def make_way(self, now: float) -> None:
        """Move overdue requests to the overflow, until none waits or it is full."""
        room = self._overflow_size_max - sum(self.overflow.values())
        for reservation in list(self.admitted):
            if self.waiting and 0 < reservation.size <= room and reservation.is_overdue(now):
                del self.admitted[reservation]
                self.reserved -= reservation.size
                self.overflow[reservation] = reservation.size
                room -= reservation.size
                self.admit_waiting(now)


class Intake:
    """The memory of all connections: `size_max` bytes, as many for urgent requests, the overflows, and a chunk each."""

    def __init__(self, size_max: int, clock: Clock, loop: asyncio.AbstractEventLoop, transit: Transit) -> None:
        self.transit = transit
        transit.count_waiting_elsewhere = lambda: self.waiting_count
        self._clock = clock
        self._loop = loop
        self._ordinary = _Pool(size_max - size_max // 2, overflow_size_max=2 * size_max)
        self._large = _Pool(size_max // 2)
        self._urgent = _Pool(size_max, overflow_size_max=size_max)
        self._pools = (self._ordinary, self._large, self._urgent)
        self._timer: asyncio.TimerHandle | None = None
        self.buffers = BufferPool()
        """Where large requests are received."""

    @property
    def reserved_bytes(self) -> int:
        """The size in bytes of the requests that have memory."""
        return sum([pool.reserved + sum(pool.overflow.values()) for pool in self._pools])

    @property
    def waiting_count(self) -> int:
        """The number of connections that wait for memory."""
        return sum([len(pool.waiting) for pool in self._pools])

    def enter(self, reservation: Reservation) -> bool:
        """Admit a connection if there is memory, else let it wait. Returns whether it is admitted."""
        pool = self._pool(reservation, reservation.size)
        if not pool.waiting and pool.enter(reservation):
            return True
        pool.waiting.append(reservation)
        if self._timer is None:
            self._timer = self._loop.call_later(_CHECK_INTERVAL_S, self._evict_slow)
        return False

    def leave(self, reservation: Reservation, size: int, *, waited: bool) -> None:
        """Release the memory of a connection, or remove it from those that wait."""
        pool = self._pool(reservation, size)
        if waited:
            pool.waiting.remove(reservation)
        elif reservation in pool.overflow:
            del pool.overflow[reservation]
        else:
            del pool.admitted[reservation]
            pool.reserved -= size
        pool.admit_waiting(self._clock.monotonic())

    def _pool(self, reservation: Reservation, size: int) -> _Pool:
        if reservation.is_urgent:
            return self._urgent
        if size > KAFKA_LARGE_REQUEST_SIZE:
            return self._large
        return self._ordinary

    def _evict_slow(self) -> None:
        """Evict the connections that are too slow for the memory that others need, and let overdue ones make way."""
        self._timer = None
        now = self._clock.monotonic()
        for pool in self._pools:
            watched = [*pool.overflow, *pool.admitted] if pool.waiting else pool.overflow
            for reservation in [each for each in watched if each.is_too_slow(now)]:
                reservation.evict()
            pool.make_way(now)
        if self._timer is None and any(pool.waiting or pool.overflow for pool in self._pools):
            self._timer = self._loop.call_later(_CHECK_INTERVAL_S, self._evict_slow)
