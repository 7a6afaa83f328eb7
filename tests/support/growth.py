"""Tells work that grows with its input from work that grows with the square of it."""

import gc
import time
from collections.abc import Callable


def assert_time_grows_little(run: Callable[[int], object], size: int) -> None:
    """12 times as much takes less than 60 times the CPU time, in one of three attempts: a machine may be busy."""

    def cpu_seconds(size: int) -> float:
        started = time.process_time()
        run(size)
        return time.process_time() - started

    run(size)  # the first run may have to import modules
    gc.disable()
    try:
        assert any(cpu_seconds(12 * size) < 60 * max(cpu_seconds(size), 0.0005) for _ in range(3))
    finally:
        gc.enable()
