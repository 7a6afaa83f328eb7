"""Shares a few connections among a process's statements, and keeps those that work.

A statement takes the first connection that becomes free, whether that is a new one or not. So at the server's
connection limit a broker carries on with those that it has, even with one. Of two or more, one is left for the lease.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from functools import partial
from itertools import count
from typing import Any, NamedTuple, Protocol

from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout


class Purpose(Enum):
    """Each has its own share of the connections, so that a commit does not wait behind large objects."""

    LEASE = auto()
    CHECK = auto()
    """Whether the metadata has changed. Clients wait unless a recent check has confirmed the users and rules."""
    READ = auto()
    COMMIT = auto()
    OBJECTS = auto()


_SHARES = {Purpose.LEASE: 1, Purpose.CHECK: 2, Purpose.READ: 3, Purpose.COMMIT: 1, Purpose.OBJECTS: 3}
_CONNECTIONS_MAX = 6
_USUAL_COUNT = 3
_PATIENCE_S = 0.05
"""Beyond the usual number, a connection is added only for a statement that has waited this long."""
_REFUSED_PAUSE_S = 1.0
"""Between two attempts to get one more connection. Each costs the server a process and a line in its log."""


class Pooled(Protocol):
    """What the pool needs of a connection."""

    is_closed: bool

    def close(self, reason: str = ...) -> None:
        """Close it, and fail the statement in progress."""
        ...


class _Request(NamedTuple):
    number: int
    since_s: float
    purpose: Purpose
    send: Callable[[Any], asyncio.Future[Any]]
    result: asyncio.Future[Any]


class Pool[C: Pooled]:
    """`connect` opens one more connection, or raises ServiceTimeout."""

    def __init__(self, connect: Callable[[], Awaitable[C]]) -> None:
        self.ended_because = ""
        self._connect = connect
        self._loop = asyncio.get_running_loop()
        self._idle: list[C] = []
        self._busy: dict[C, Purpose] = {}
        self._inherited: list[C] = []
        """The connections that are still busy with a statement of an earlier pool."""
        self._waiting: dict[Purpose, deque[_Request]] = {purpose: deque() for purpose in Purpose}
        self._numbers = count()
        self._has_lease = False
        self._opening: asyncio.Task[None] | None = None
        self._pause: asyncio.TimerHandle | None = None

    def run[T](self, purpose: Purpose, send: Callable[[C], asyncio.Future[T]]) -> asyncio.Future[T]:
        """Call `send` with a free connection, which stays busy until the answer, even if the caller stops waiting.

        Raises: ServiceTimeout.
        """
        if self.ended_because:
            raise ServiceRefused(self.ended_because)
        if purpose is Purpose.LEASE:
            self._has_lease = True
        request = _Request(next(self._numbers), self._loop.time(), purpose, send, self._loop.create_future())
        self._waiting[purpose].append(request)
        self._dispatch()
        return request.result

    @property
    def has_idle(self) -> bool:
        """Whether a connection is free."""
        return any(not one.is_closed for one in self._idle)

    def inherit(self, connection: C, answer: asyncio.Future[Any] | None) -> None:
        """Take over a connection of an earlier pool. `answer` is that of its unfinished statement."""

        def release(answer: asyncio.Future[Any]) -> None:
            answer.exception()  # nobody waits for it
            self._inherited.remove(connection)
            self._release(connection)

        if answer is None:
            self._release(connection)
        else:
            self._inherited.append(connection)
            answer.add_done_callback(release)

    def exchange(self, connection: C) -> None:
        """Take a new connection, in place of an idle one if there is any."""
        if self._idle:
            self._idle.pop().close()
        self._release(connection)

    def drop_idle(self) -> None:
        """Close the free connections."""
        for connection in self._idle:
            connection.close()

    def drop_all(self, reason: str) -> None:
        """Close all connections. Later statements open new ones."""
        for connection in self._connections():
            connection.close(reason)

    def end(self, reason: str) -> list[C]:
        """Refuse all statements that have not been sent. Returns the connections, for the caller to close or keep."""
        if self.ended_because:
            return []
        self.ended_because = reason
        self._fail_waiting(ServiceRefused(reason))
        for pending in (self._opening, self._pause):
            if pending is not None:
                pending.cancel()

        connections = self._connections()
        if len(connections) == _CONNECTIONS_MAX:  # the next pool begins with a new one
            connections.pop().close(reason)
        return connections

    def _connections(self) -> list[C]:
        return [one for one in (*self._idle, *self._busy, *self._inherited) if not one.is_closed]

    def _release(self, connection: C) -> None:
        self._idle.append(connection)
        self._dispatch()

    def _dispatch(self) -> None:
        if self.ended_because:
            return
        self._idle = [one for one in self._idle if not one.is_closed]
        while (request := self._next_request()) is not None and self._has_connection_for(request.purpose):
            self._waiting[request.purpose].popleft()
            # The lease takes the one that has rested longest, so that none is idle until a firewall forgets it.
            connection = self._idle.pop(0 if request.purpose is Purpose.LEASE else -1)
            self._busy[connection] = request.purpose
            request.send(connection).add_done_callback(partial(self._finish, connection, request.result))

        if request is not None:
            self._grow(request)
        elif self._has_lease and len(self._idle) + len(self._busy) == 1:
            self._grow(None)

    def _next_request(self) -> _Request | None:
        """Of the requests whose share is not used up: that for the lease, or else the oldest."""
        running = list(self._busy.values())
        candidates = []
        for purpose, requests in self._waiting.items():
            while requests and requests[0].result.cancelled():
                requests.popleft()
            if requests and running.count(purpose) < _SHARES[purpose]:
                if purpose is Purpose.LEASE:
                    return requests[0]
                candidates.append(requests[0])
        return min(candidates, default=None)

    def _has_connection_for(self, purpose: Purpose) -> bool:
        if len(self._idle) != 1:
            return bool(self._idle)
        is_reserved = self._has_lease and bool(self._busy) and Purpose.LEASE not in self._busy.values()
        return purpose is Purpose.LEASE or not is_reserved

    def _finish[T](self, connection: C, result: asyncio.Future[T], answer: asyncio.Future[T]) -> None:
        error = answer.exception()
        if not result.cancelled():
            if error is None:
                result.set_result(answer.result())
            else:
                result.set_exception(error)
        del self._busy[connection]
        self._release(connection)

    @property
    def _can_carry_on(self) -> bool:
        return self.has_idle or any(not one.is_closed for one in self._busy)

    def _grow(self, request: _Request | None) -> None:
        """Add a connection for this request, or as the reserve."""
        is_pausing = self._pause is not None and self._can_carry_on
        count_max = _CONNECTIONS_MAX if self._has_lease else _CONNECTIONS_MAX - 1
        if self._opening is not None or is_pausing or len(self._connections()) >= count_max:
            return
        if request is not None and self._can_wait(request):
            self._pause_for(_PATIENCE_S)
        else:
            self._opening = self._loop.create_task(self._open())

    def _can_wait(self, request: _Request) -> bool:
        has_usual_count = len(self._idle) + len(self._busy) >= _USUAL_COUNT
        is_behind_objects = request.purpose is Purpose.COMMIT and Purpose.OBJECTS in self._busy.values()
        return has_usual_count and not is_behind_objects and self._loop.time() < request.since_s + _PATIENCE_S

    async def _open(self) -> None:
        try:
            connection = await self._connect()
        except ServiceTimeout as error:
            if not self._can_carry_on:
                self._fail_waiting(error)
            else:
                self._pause_for(_REFUSED_PAUSE_S)
        else:
            self._idle.append(connection)
        finally:
            self._opening = None
        self._dispatch()

    def _pause_for(self, seconds: float) -> None:
        if self._pause is None:
            self._pause = self._loop.call_later(seconds, self._end_pause)

    def _end_pause(self) -> None:
        self._pause = None
        self._dispatch()

    def _fail_waiting(self, error: ServiceTimeout) -> None:
        for requests in self._waiting.values():
            for request in requests:
                if not request.result.cancelled():
                    request.result.set_exception(error)
            requests.clear()


class KeptConnections[C: Pooled]:
    """The connections of a broker between two memberships. If it closed them, other programs might take their place."""

    def __init__(self) -> None:
        self.connections: list[C] = []
        self.token = ""
        """Of the server that they lead to."""
        self.server_index = 0
        """The place of that server among those in the address."""

    def take(self) -> list[C]:
        """Remove and return them."""
        connections, self.connections = self.connections, []
        return connections

    def close(self) -> None:
        """Close them, when the broker stops for good."""
        for connection in self.take():
            connection.close()
