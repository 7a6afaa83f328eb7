"""Answers requests forwarded by other brokers: the handler runs as if the client had sent them to this one.

The other broker fetches the answer piece by piece, and the handler waits if it is faster. If the other broker has gone
and no longer fetches it, the response is dropped after a while.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable

from starlette.types import ASGIApp, Message, Scope

from logmq.diagnostics.log_relay import logger
from logmq.errors import NotLeader, RequestError, Throttled
from logmq.limits import FORWARDED_COUNT_MAX, FORWARDED_PIECE_SIZE, FORWARDED_SILENCE_MAX_S, PEER_WAIT_TIME_S
from logmq.peers.service import PeerService, Reply
from logmq.protocols.http.access.sessions import SESSION
from logmq.protocols.http.forwarding import FORWARDED
from logmq.protocols.http.forwarding.calls import (
    HTTP,
    HTTP_END,
    HTTP_MORE,
    Empty,
    ForwardedRequest,
    Headers,
    ResponseId,
    ResponsePart,
    ResponseStart,
)
from logmq.runtime.background import shielded
from logmq.security.quotas import RateLimits
from logmq.security.security import Security
from logmq.security.session import Session
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

_log = logger(__name__)

_READS = frozenset({"GET", "HEAD"})


class Forwarded:
    """All forwarded requests being answered."""

    def __init__(self, app: ASGIApp, security: Security, is_here: Callable[[], bool]) -> None:
        """`app` has only the handlers. `is_here` says whether this broker leads the table of streams."""
        self._app = app
        self._security = security
        self._is_here = is_here
        self._numbers = itertools.count(1)
        self._beginning = 0
        """Requests without any answer yet."""
        self._open: dict[int, _Run] = {}
        """Answers that have begun, by number."""

    def __len__(self) -> int:
        return len(self._open) + self._beginning

    def serve(self, service: PeerService) -> None:
        """Start answering the requests of other brokers."""
        service.serve(HTTP, self._begin)
        service.serve(HTTP_MORE, self._next_part)
        service.serve(HTTP_END, self._end)

    async def _begin(self, request: ForwardedRequest, body: bytes) -> Reply:
        if not self._is_here():
            raise NotLeader(request.path)
        if len(self) >= FORWARDED_COUNT_MAX:
            raise Throttled(f"too many forwarded requests (limit {FORWARDED_COUNT_MAX}); retry later")
        run = _Run(self._app, _scope(request, self._session(request)), body)
        self._beginning += 1
        try:
            status, headers = await run.started()
        except asyncio.CancelledError:
            run.leave(stop=request.method in _READS)  # a change is always completed
            raise
        finally:
            self._beginning -= 1
        piece, ended = run.take()
        number = None
        if not ended:
            number = next(self._numbers)
            self._open[number] = run
            run.watch(FORWARDED_SILENCE_MAX_S, lambda: self._discard(number))
        return Reply(ResponseStart(status, headers, number), (piece,))

    async def _next_part(self, request: ResponseId, _: bytes) -> Reply:
        run = self._open.get(request.number)
        if run is None:
            raise RequestError(f"forwarded response {request.number} has expired; retry the request")
        try:
            await run.more(PEER_WAIT_TIME_S)
        except asyncio.CancelledError:  # the other broker has gone
            self._discard(request.number)
            raise
        piece, ended = run.take()
        if ended:
            self._discard(request.number)
        else:
            run.watch(FORWARDED_SILENCE_MAX_S, lambda: self._discard(request.number))
        return Reply(ResponsePart(ended), (piece,))

    async def _end(self, request: ResponseId, _: bytes) -> Reply:
        self._discard(request.number)
        return Reply(Empty())

    def _discard(self, number: int) -> None:
        run = self._open.pop(number, None)
        if run is not None:
            run.leave(stop=True)

    def _session(self, request: ForwardedRequest) -> Session:
        session = self._security.session("http", request.address)
        session.client_address = request.client_address or request.address
        if request.user is not None and request.login_method is not None:
            session.become(Principal(request.user), Method(request.login_method))
        session.rates = RateLimits()  # the other broker counts it
        return session


def _scope(request: ForwardedRequest, session: Session) -> Scope:
    return {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.3"},
        "http_version": "1.1",
        "method": request.method,
        "scheme": request.scheme,
        "path": request.path,
        "raw_path": request.path.encode(),
        "query_string": request.query,
        "root_path": "",
        "headers": request.headers,
        "client": (request.address, 0),
        "server": None,
        SESSION: session,
        FORWARDED: True,
    }


class _Run:
    """One request, and its handler's response so far."""

    def __init__(self, app: ASGIApp, scope: Scope, body: bytes) -> None:
        self._body: bytes | None = body
        self._head: asyncio.Future[tuple[int, Headers]] = asyncio.get_running_loop().create_future()
        self._pieces: list[bytes] = []
        self._size = 0
        self._ended = False
        self._left = asyncio.Event()
        """The response is no longer needed."""
        self._changed = asyncio.Event()
        self._taken = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._task = asyncio.ensure_future(self._run(app(scope, self._receive, self._send)))

    async def _run(self, running: Awaitable[None]) -> None:
        try:
            await running
        except Exception:  # already answered by its exception handlers
            _log.exception("a request that came from another broker failed unexpectedly")
        finally:
            self._ended = True
            self._changed.set()
            if not self._head.done():
                self._head.cancel()

    async def _receive(self) -> Message:
        if self._body is not None:
            body, self._body = self._body, None
            return {"type": "http.request", "body": body, "more_body": False}
        await self._left.wait()
        return {"type": "http.disconnect"}

    async def _send(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self._head.set_result(
                (message["status"], [(bytes(name), bytes(value)) for name, value in message["headers"]])
            )
            return
        self._pieces.append(bytes(message.get("body", b"")))
        self._size += len(self._pieces[-1])
        self._ended = not message.get("more_body", False)
        self._changed.set()
        while self._size >= FORWARDED_PIECE_SIZE and not self._ended and not self._left.is_set():
            self._taken.clear()
            await self._taken.wait()

    async def started(self) -> tuple[int, Headers]:
        """Status and headers, once there is also a first piece or the end."""
        await shielded(self._head)
        await self._changed.wait()
        return self._head.result()

    async def more(self, time_max_s: float) -> None:
        """Wait for more of the body or its end, for at most `time_max_s`."""
        if self._timer is not None:
            self._timer.cancel()
        if not self._pieces and not self._ended:
            self._changed.clear()
            try:
                async with asyncio.timeout(time_max_s):
                    await self._changed.wait()
            except TimeoutError:
                pass

    def take(self) -> tuple[bytes, bool]:
        """The new part of the body, and whether it is the last."""
        piece = b"".join(self._pieces)
        self._pieces, self._size = [], 0
        self._taken.set()
        return piece, self._ended

    def watch(self, silence_max_s: float, discard: Callable[[], None]) -> None:
        """Call `discard` unless more is fetched in time."""
        self._timer = asyncio.get_running_loop().call_later(silence_max_s, discard)

    def leave(self, *, stop: bool) -> None:
        """Drop the rest; `stop` also cancels the handler."""
        if self._timer is not None:
            self._timer.cancel()
        self._left.set()
        self._taken.set()
        if stop:
            self._task.cancel()
