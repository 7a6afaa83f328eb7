"""Direct access to a connection's transport, for endless responses to many clients at once.

An ASGI message costs some 30 us for each client and event: a task wakes up, a dictionary is created, the bytes are
framed and copied. Live streams frame an event once and write the same bytes to each transport, which costs little more
than the system call. Connections offer their output as an extension of the ASGI scope; head and end of the response go
the usual way.
"""

import asyncio
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any, cast

from logmq.protocols.client_identity import client_name

EXTENSION = "logmq.output"
INPUT_ENDED = "logmq.input_ended"
"""A second extension: an event that is set when the client closes its side of the connection."""
WAIT_LONGER = "logmq.wait_longer"
"""A third: `wait_longer_for_reader` of the connection."""


class HttpOutput:
    """The transport of one connection."""

    __slots__ = ("_transport", "_wait_until_writable")

    def __init__(self, transport: asyncio.Transport, wait_until_writable: Callable[[], Awaitable[Any]]) -> None:
        """`wait_until_writable` returns when the write buffer is nearly empty, or the connection is lost."""
        self._transport = transport
        self._wait_until_writable = wait_until_writable

    @property
    def waiting_bytes(self) -> int:
        """Bytes that the client has not read yet."""
        return self._transport.get_write_buffer_size()

    @property
    def is_closing(self) -> bool:
        """Whether the connection is closing."""
        return self._transport.is_closing()

    @property
    def client(self) -> str:
        """The client's address, for log lines."""
        return client_name(self._transport.get_extra_info("peername"))

    def write(self, data: bytes) -> None:
        """Send bytes that are already framed. Never waits."""
        if not self._transport.is_closing():
            self._transport.write(data)

    async def drained(self, timeout_s: float) -> bool:
        """Wait until the write buffer is nearly empty; False if that takes longer than `timeout_s`."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._wait_until_writable()
        except TimeoutError:
            return False
        return True

    def abort(self) -> None:
        """Drop the connection and unsent bytes."""
        self._transport.abort()


def output_of(scope: MutableMapping[str, Any]) -> HttpOutput:
    """The output of a request's or WebSocket's connection."""
    return cast(HttpOutput, scope["extensions"][EXTENSION])
