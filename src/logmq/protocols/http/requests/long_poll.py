"""Waiting on behalf of a client, which ends when the client goes."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from starlette.requests import Request
from starlette.types import Receive

from logmq.protocols.http.context import context_of


async def wait_for_client(request: Request, waiting: Coroutine[Any, Any, Any]) -> bool:
    """Run `waiting`; False if the client goes or the broker begins to stop first. Raises: what `waiting` raises."""
    wanted = asyncio.ensure_future(waiting)
    ends = [asyncio.ensure_future(each) for each in (until_gone(request.receive), context_of(request).stopping.wait())]
    try:
        await asyncio.wait([wanted, *ends], return_when=asyncio.FIRST_COMPLETED)
        if not wanted.done():
            return False
        wanted.result()
        return True
    finally:
        for task in (wanted, *ends):
            task.cancel()
        await asyncio.gather(wanted, *ends, return_exceptions=True)


async def until_gone(receive: Receive) -> None:
    """Return when the client has gone; anything it still sends is ignored."""
    while (await receive())["type"] != "http.disconnect":
        pass
