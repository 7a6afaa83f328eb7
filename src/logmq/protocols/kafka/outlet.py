"""Lets a handler write to its connection between the responses, which only a stream of jobs does."""

import asyncio
from collections.abc import Callable
from math import inf

from logmq.storage.waiters import set_outcome


class Outlet:
    """The writing side of a connection. It is closed until the connection calls `open`. Not thread-safe."""

    __slots__ = (
        "_block_count",
        "_deferred",
        "_is_urgent",
        "_send",
        "_unblocked",
        "held",
        "is_blocked",
        "is_open",
        "unheard_until_s",
    )

    _send: Callable[[bytes], None]

    def __init__(self) -> None:
        self.unheard_until_s = -inf
        """The loop's time until which the client's requests last waited for memory; infinite while they do."""
        self.is_open: Callable[[], bool] = bool
        """Whether the connection goes on serving its client."""
        self.is_blocked = False
        """Whether the client has to read before it is sent more."""
        self.held = b""
        """What has yet to be sent."""
        self._block_count = 0
        self._deferred = b""
        """The deliveries of the current block that wait for its response."""
        self._is_urgent = False
        """Whether the block has made a delivery."""
        self._unblocked: asyncio.Future[None] | None = None

    def open(self, send: Callable[[bytes], None], is_open: Callable[[], bool]) -> None:
        """Connect it to a transport."""
        self._send = send
        self.is_open = is_open

    def __enter__(self) -> None:
        """Begin a block that writes a response. Deliveries that it makes first are sent right behind that."""
        self._block_count += 1

    def __exit__(self, *_: object) -> None:
        """End a block that writes a response. After the outermost block, send what is urgent."""
        self._block_count -= 1
        if self._is_urgent and not self._block_count:
            self.flush()

    def write(self, data: bytes) -> None:
        """Send what is held, and then a delivery."""
        self._deferred += data
        self._is_urgent = True
        if not self._block_count:
            self.flush()

    def write_soon(self, data: bytes) -> None:
        """Send a response in the next turn, or with a delivery before that, which saves the client one wakeup."""
        if not (self.held or self._is_urgent):
            asyncio.get_running_loop().call_soon(self.flush)
        self.held += data + self._deferred
        self._deferred = b""

    def flush(self) -> None:
        """Send all that has been written."""
        data = self.held + self._deferred
        self.held = self._deferred = b""
        self._is_urgent = False
        if data:
            self._send(data)

    def is_ready(self) -> bool:
        """Whether more should be written now."""
        return not self.is_blocked and self.is_open()

    async def wait_until_ready(self) -> None:
        """Wait for that. If the connection is closing, the wait has to be cancelled. For one caller at a time."""
        while not self.is_ready():
            self._unblocked = asyncio.get_running_loop().create_future()
            await self._unblocked

    def unblock(self) -> None:
        """Note that the client has read most of what it was sent."""
        self.is_blocked = False
        if self._unblocked is not None:
            set_outcome(self._unblocked, None, None)
