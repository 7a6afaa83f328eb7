"""Waiting for what another task, thread or process brings about. The timeouts only end tests that would hang."""

import asyncio
import time


def until(condition, timeout_s=90.0, *, pause_s=0.02, failure="the condition did not come true"):
    """Call `condition` until its result is true, and return that. Raises: AssertionError."""
    deadline = time.monotonic() + timeout_s
    while not (result := condition()):
        assert time.monotonic() < deadline, f"{failure} (waited {timeout_s:g} s)"
        time.sleep(pause_s)
    return result


async def eventually(condition, pause_s=0.001):
    """As `until`, but by the time of the event loop, which may be virtual. Raises: TimeoutError."""
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110 - the condition can be anything
            await asyncio.sleep(pause_s)


async def turns(count=50):
    """Let other tasks run, so that everything that can happen without a thread or a timer has happened."""
    for _ in range(count):
        await asyncio.sleep(0)
