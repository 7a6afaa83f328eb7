"""Combines the reads that begin in one turn of the event loop into one statement."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from logmq.runtime.background import shielded

_COUNT_MAX = 64


class Gathering[Request, Answer]:
    """`ask_all` returns one answer for each request."""

    def __init__(self, ask_all: Callable[[list[Request]], Awaitable[Sequence[Answer]]]) -> None:
        self._ask_all = ask_all
        self._requests: list[Request] = []
        self._next: asyncio.Task[Sequence[Answer]] | None = None
        """Sends these requests, and has not started yet."""

    async def ask(self, request: Request) -> Answer:
        """The answer from a statement that is sent after this call. Raises: what `ask_all` raises."""
        if self._next is None or len(self._requests) == _COUNT_MAX:
            self._requests = []
            self._next = asyncio.create_task(self._send(self._requests))
            self._next.add_done_callback(lambda task: task.cancelled() or task.exception())  # its callers may be gone
        index = len(self._requests)
        self._requests.append(request)
        return (await shielded(self._next))[index]

    async def _send(self, requests: list[Request]) -> Sequence[Answer]:
        self._next = None
        return await self._ask_all(requests)
