"""The event loop that a broker, or the thread of a blocking client, runs on."""

from __future__ import annotations

import asyncio
import os


def new_loop() -> asyncio.AbstractEventLoop:
    """uvloop's event loop if it is installed, else asyncio's own."""
    reserve_standard_descriptors()
    try:
        import uvloop  # noqa: PLC0415
    except (ImportError, RuntimeError):  # it cannot be imported once the main thread has returned
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The event loop that runs on this thread, if any."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def reserve_standard_descriptors() -> None:
    """Open the null device on those of descriptors 0 to 2 that are closed, as after `python app.py <&-`.

    Otherwise a loop or a data file gets such a number. libuv aborts the process when it has to close one, and whatever
    a C library prints would go into the file.
    """
    while (null := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(null, True)
    os.close(null)
