"""Bounds the memory for requests that are being received, over all connections.

A request reserves memory for its whole size as soon as that is known, so that any request that has begun can be
finished. A connection that gets no reservation is not read until others release theirs, first come, first served.
The memory is released when the request is passed to the broker, whose own queue is bounded by
`append_queue_size_bytes`. Large requests share one half of the memory and ordinary ones the other, so that a few
large ones do not block the rest. Kafka has the same bound in queued.max.request.bytes.

A request first takes its turn in the account that all protocols share. An *urgent* one, such as a job's outcome, skips
that and has a pool of its own here, so that it never waits for producers.

Slow uploads must not hold up quick ones. So while one has a reservation, the requests that wait may *overtake* it: they
are read into the pool's *spare* memory, which is charged only for what has arrived. A request reads on only while all
of it would fit there, so one of them can always finish. After `TRANSIT_PATIENCE_S` it is slow itself, and has to leave
half of the spare memory to newer ones. It keeps its place in the line throughout.

A client that never finishes its request could occupy the memory forever. So while others wait, a connection whose
request has stalled or takes too long is closed. So is one whose request has arrived but only waits, such as a long
poll.
"""

from __future__ import annotations

import asyncio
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
from logmq.runtime.transit import Share, Transit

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
        "is_paused",
        "is_urgent",
        "is_waiting",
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
        self.is_waiting = False
        """Whether it has no memory for its whole request yet."""
        self.is_paused = False
        """Whether it waits, and is not overtaking either."""
        self._began_at = 0.0
        self._heard_at = 0.0

    def arrived(self) -> None:
        """Note that the request has been received completely."""
        self._complete = True
        self._share.hold(self.size)

    def admits(self, size: int, received_size: int, now: float, *, is_urgent: bool = False) -> bool:
        """Whether to read on within a request of `size` bytes (0: none). If not, `on_admitted` follows.

        Called only while no complete request waits to be processed.
        """
        if self._complete:
            self.leave()
        if size <= KAFKA_SMALL_REQUEST_SIZE:
            return True
        self._heard_at = now
        if not self.size:
            if not (is_urgent or self._share.ask(size, self._on_admitted)):
                return False
            self.is_urgent = is_urgent
            self._began_at = now
            self.size = size
            self.is_waiting = not self._intake.enter(self)
            self._share.hold_for_client(size)
        if self.is_waiting:
            self._share.hold_for_client(received_size)
            self.is_paused = not self._intake.overtake(self, received_size)
        return not self.is_paused

    def leave(self) -> None:
        """Release the memory, or stop waiting for it."""
        self._complete = False
        self._share.release()
        if self.size:
            size = self.size
            self.size = 0
            self.is_waiting = self.is_paused = False
            self._intake.leave(self, size)

    # -- called by the intake ----------------------------------------------------------------------------------------

    def admit(self, now: float) -> None:
        """End the wait, as there is memory."""
        self.is_waiting = False
        self._began_at = self._heard_at = now
        if not self._complete:
            self._share.hold_for_client(self.size)
        self.resume()

    def resume(self) -> None:
        """Let its connection read on, if it was paused."""
        if self.is_paused:
            self.is_paused = False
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

    def __init__(self, size_max: int) -> None:
        self.size_max = size_max
        """For reservations. The spare memory has the same size."""
        self.reserved = 0
        self.spare_used = 0
        self.admitted: dict[Reservation, None] = {}
        self.waiting: dict[Reservation, int] = {}
        """Each with the spare memory that it has."""
        self._overtaking_since: dict[Reservation, float] = {}

    def enter(self, reservation: Reservation) -> bool:
        if self.admitted and self.reserved + reservation.size > self.size_max:
            return False
        self.reserved += reservation.size
        self.admitted[reservation] = None
        return True

    def leave(self, reservation: Reservation, size: int, now: float) -> None:
        if reservation in self.waiting:
            self._end_wait(reservation)
        else:
            del self.admitted[reservation]
            self.reserved -= size
        while self.waiting and self.enter(first := next(iter(self.waiting))):
            self._end_wait(first)
            first.admit(now)
        self.resume_overtaking(now)

    def overtake(self, reservation: Reservation, received_size: int, now: float) -> bool:
        has_begun = reservation in self._overtaking_since
        if not (self._fits_spare(reservation, now) and (has_begun or self._is_held_up(now))):
            return False
        self._overtaking_since.setdefault(reservation, now)
        self.spare_used += received_size - self.waiting[reservation]
        self.waiting[reservation] = received_size
        return True

    def resume_overtaking(self, now: float) -> None:
        if self.waiting and self._is_held_up(now):
            for reservation in list(self.waiting):
                if reservation.is_paused and self._fits_spare(reservation, now):
                    reservation.resume()

    def _is_held_up(self, now: float) -> bool:
        """Whether the wait for a reservation may be too long. For an urgent request, any wait is."""
        return any(each.is_urgent or each.is_overdue(now) for each in self.admitted)

    def _fits_spare(self, reservation: Reservation, now: float) -> bool:
        is_slow = now - self._overtaking_since.get(reservation, now) >= TRANSIT_PATIENCE_S
        size_max = self.size_max // 2 if is_slow else self.size_max
        return self.spare_used - self.waiting[reservation] + reservation.size <= size_max

    def _end_wait(self, reservation: Reservation) -> None:
        self.spare_used -= self.waiting.pop(reservation)
        self._overtaking_since.pop(reservation, None)


class Intake:
    """The memory of all connections: `size_max` bytes, as many for urgent requests, the spares, and a chunk each."""

    def __init__(self, size_max: int, clock: Clock, loop: asyncio.AbstractEventLoop, transit: Transit) -> None:
        self.transit = transit
        transit.count_waiting_elsewhere = lambda: self.waiting_count
        self._clock = clock
        self._loop = loop
        self._ordinary = _Pool(size_max - size_max // 2)
        self._large = _Pool(size_max // 2)
        self._urgent = _Pool(size_max)
        self._pools = (self._ordinary, self._large, self._urgent)
        self._timer: asyncio.TimerHandle | None = None
        self.buffers = BufferPool()
        """Where large requests are received."""

    @property
    def reserved_bytes(self) -> int:
        """The size in bytes of the requests that have memory."""
        return sum([pool.reserved + pool.spare_used for pool in self._pools])

    @property
    def waiting_count(self) -> int:
        """The number of connections that wait for memory."""
        return sum([len(pool.waiting) for pool in self._pools])

    def enter(self, reservation: Reservation) -> bool:
        """Admit a connection if there is memory, else let it wait. Returns whether it is admitted."""
        pool = self._pool(reservation, reservation.size)
        if not pool.waiting and pool.enter(reservation):
            return True
        pool.waiting[reservation] = 0
        if self._timer is None:
            self._timer = self._loop.call_later(_CHECK_INTERVAL_S, self._evict_slow)
        return False

    def overtake(self, reservation: Reservation, received_size: int) -> bool:
        """Whether a connection that waits may read another chunk. If so, it is charged for what it has received."""
        return self._pool(reservation, reservation.size).overtake(reservation, received_size, self._clock.monotonic())

    def leave(self, reservation: Reservation, size: int) -> None:
        """Release the memory of a connection, or remove it from those that wait."""
        self._pool(reservation, size).leave(reservation, size, self._clock.monotonic())

    def _pool(self, reservation: Reservation, size: int) -> _Pool:
        if reservation.is_urgent:
            return self._urgent
        if size > KAFKA_LARGE_REQUEST_SIZE:
            return self._large
        return self._ordinary

    def _evict_slow(self) -> None:
        """Evict the connections that are too slow for the memory that others need, and let those overtake."""
        self._timer = None
        now = self._clock.monotonic()
        for pool in self._pools:
            needed = pool.admitted if pool.waiting else ()
            for reservation in [each for each in needed if each.is_too_slow(now)]:
                reservation.evict()
            pool.resume_overtaking(now)
        if self._timer is None and self.waiting_count:
            self._timer = self._loop.call_later(_CHECK_INTERVAL_S, self._evict_slow)
