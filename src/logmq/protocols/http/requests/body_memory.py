"""A request body's share of the memory in transit: while the body arrives, and from then on until its response."""

import asyncio

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.protocols.http.context import context_of
from logmq.runtime.transit import Share, Transit, Upload, decoded_size

_KEY = "logmq.body_memory"
_IS_OUTCOME = "logmq.is_outcome"


class BodyMemory:
    """The memory of one body."""

    def __init__(self, transit: Transit, *, is_outcome: bool) -> None:
        self._is_outcome = is_outcome
        self._admitted = asyncio.Event()
        self._upload = Upload(transit.outcomes if is_outcome else transit.uploads, self._admitted.set)
        self._decoding = Share(transit.decoding)

    async def wait_to_receive(self, received_size: int, announced_size: int | None, size_max: int) -> None:
        """Wait until more of the body may be read."""
        while not self._admits(received_size, announced_size, size_max):
            self._admitted.clear()
            await self._admitted.wait()

    def _admits(self, received_size: int, announced_size: int | None, size_max: int) -> bool:
        if announced_size is None:
            return self._upload.admits_unannounced(received_size, size_max)
        return self._upload.admits(received_size, announced_size)

    async def wait_to_decode(self, size: int) -> None:
        """Wait until a large body that has arrived may be decoded. Outcomes are only counted."""
        if self._is_outcome:
            self._decoding.hold_for_client(decoded_size(size))
        else:
            await self._decoding.wait(decoded_size(size))
        self._upload.release()

    def release_slice(self) -> None:
        """Return the memory of a streamed body whose last slice is stored, unless the next slice waits for memory."""
        if not self._upload.is_paused:
            self._upload.release()

    def release(self) -> None:
        """Return all memory."""
        self._upload.release()
        self._decoding.release()


class ReleasingBodies:
    """ASGI middleware that releases the memory of each request's body after the response."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application, and then release the memory, if the request has taken any."""
        taken: list[BodyMemory] = []  # a list, since inner applications may get a copy of the scope
        scope[_KEY] = taken
        try:
            await self._app(scope, receive, send)
        finally:
            for memory in taken:
                memory.release()


def mark_as_outcome(request: HTTPConnection) -> None:
    """Let a body with outcomes or renewals be read even while producers wait for memory."""
    request.scope[_IS_OUTCOME] = True


def memory_of(request: HTTPConnection) -> BodyMemory:
    """The memory of the request's body."""
    taken: list[BodyMemory] = request.scope[_KEY]
    if not taken:
        taken.append(BodyMemory(context_of(request).broker.transit, is_outcome=_IS_OUTCOME in request.scope))
    return taken[0]
