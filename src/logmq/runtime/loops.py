"""The event loop that a broker, or the thread of a blocking client, runs on."""

import asyncio
import os
import socket
import sys
from typing import Any

if sys.platform == "win32":
    _DefaultLoop = asyncio.ProactorEventLoop
else:
    _DefaultLoop = asyncio.SelectorEventLoop


class _AsyncioLoop(_DefaultLoop):
    """asyncio looks names up in a pool of threads, which takes no work once the main thread has returned."""

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        try:
            return await super().getaddrinfo(host, port, **options)
        except RuntimeError:
            return socket.getaddrinfo(host, port, **options)


def new_loop() -> asyncio.AbstractEventLoop:
    """uvloop's event loop if it is installed, else asyncio's own."""
    reserve_standard_descriptors()
    try:
        import uvloop  # noqa: PLC0415
    except ImportError, RuntimeError:  # it cannot be imported once the main thread has returned
        return _AsyncioLoop()
    return uvloop.new_event_loop()


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The event loop that runs on this thread, if any."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def running_task() -> asyncio.Task[Any] | None:
    """The asyncio task that runs on this thread, if any."""
    return None if running_loop() is None else asyncio.current_task()


def reserve_standard_descriptors() -> None:
    """Open the null device on those of descriptors 0 to 2 that are closed, as after `python app.py <&-`.

    Otherwise a loop or a data file gets such a number. libuv aborts the process when it has to close one, and whatever
    a C library prints would go into the file.
    """
    while (null := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(null, True)
    os.close(null)
