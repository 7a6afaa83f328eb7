"""Long polls and other slow work, cancelled when the client disconnects or the broker shuts down."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive

from logmq.errors import Unavailable
from logmq.protocols.http.connection.output import INPUT_ENDED
from logmq.protocols.http.context import HttpContext, context_of

_GRACE_PERIOD_S = 0.25
"""Work that takes less is always finished, so that a stopping broker still answers ordinary requests."""


def input_ended(request: Request) -> asyncio.Event:
    """Set as soon as the client has closed its side. It may still read, so a disconnect is reported only later."""
    ended: asyncio.Event | None = request.scope.get("extensions", {}).get(INPUT_ENDED)
    return ended or asyncio.Event()


async def wait_for_client(request: Request, waiting: Coroutine[Any, Any, Any], *events: asyncio.Event) -> bool:
    """Run `waiting`; False if the client disconnects, the broker stops or an event is set first. Raises: as it does."""
    work = asyncio.ensure_future(waiting)
    ends: list[asyncio.Future[Any]]
    ends = [asyncio.ensure_future(event.wait()) for event in (context_of(request).stopping, *events)]
    ends.append(asyncio.ensure_future(wait_for_disconnect(request.receive)))
    try:
        await asyncio.wait([work, *ends], return_when=asyncio.FIRST_COMPLETED)
        if not work.done():
            return False
        work.result()
        return True
    finally:
        for task in (work, *ends):
            task.cancel()
        await asyncio.gather(work, *ends, return_exceptions=True)


@asynccontextmanager
async def cancel_on_disconnect(context: HttpContext, receive: Receive | None = None) -> AsyncIterator[None]:
    """Cancel the block if the broker begins to stop, or if `receive` reports that the client has gone.

    The block must change nothing, and not read the request's body. Raises: Unavailable, ClientDisconnect.
    """
    loop, scope = asyncio.get_running_loop(), asyncio.timeout(None)
    watchers: list[asyncio.Task[None]] = []

    async def cancel_after(event: Callable[[], Awaitable[object]]) -> None:
        await event()
        if not scope.expired():
            scope.reschedule(loop.time())

    def watch() -> None:
        watchers.append(loop.create_task(cancel_after(context.stopping.wait)))
        if receive is not None:
            watchers.append(loop.create_task(cancel_after(partial(wait_for_disconnect, receive))))

    timer = loop.call_later(_GRACE_PERIOD_S, watch)
    try:
        async with scope:
            yield
    except TimeoutError:
        if not scope.expired():
            raise
        if context.stopping.is_set():
            raise Unavailable("the broker is stopping; send the request again") from None
        raise ClientDisconnect from None
    finally:
        timer.cancel()
        for watcher in watchers:
            watcher.cancel()


async def wait_for_disconnect(receive: Receive) -> None:
    """Return when the client has gone; anything it still sends is ignored."""
    while (await receive())["type"] != "http.disconnect":
        pass
