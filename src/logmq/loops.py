"""The event loop that a broker, or the thread of a blocking client, runs on."""

from __future__ import annotations

import asyncio


def new_loop() -> asyncio.AbstractEventLoop:
    """uvloop's event loop if it is installed, else asyncio's own."""
    try:
        import uvloop  # noqa: PLC0415
    except (ImportError, RuntimeError):  # it cannot be imported once the main thread has returned
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()
