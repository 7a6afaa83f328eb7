"""What the task does in every library. Its application, worker and caller share a working directory."""

import os
import time
from pathlib import Path

ADDRESS_VARIABLE = "BENCH_ADDRESS"
TICKS = Path("ticks")
TICK_INTERVAL = 100
"""One of so many tasks notes the time. That shows the worker's progress without a request to the server."""
PATIENCE_S = 60


def address() -> str:
    """The host and port of the server."""
    return os.environ[ADDRESS_VARIABLE]


def echo(number: int) -> int:
    if number % TICK_INTERVAL == 0:
        with TICKS.open("a") as file:
            file.write(f"{time.monotonic()}\n")
    return number


async def async_echo(number: int) -> int:
    return echo(number)
