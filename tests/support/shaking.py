"""Makes rare interleavings of threads common, by pausing them at random lines."""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from types import FrameType

import logmq
from logmq.storage import system

_PAUSE_S = 0.0003
"""Long enough for another thread to make a whole read or commit."""


@contextmanager
def shaken(*packages: str, seed: int, probability: float = 0.02) -> Iterator[None]:
    """Pause this thread, and those that start in the block, at random lines of packages such as `storage/local`.

    The operating system still schedules the threads, so a seed does not repeat a run exactly.
    """
    prefixes = tuple(os.fspath(Path(logmq.__file__).parent / package) for package in packages)
    random = Random(seed)
    is_active = True

    def on_line(frame: FrameType, event: str, _: object) -> object:
        if is_active and random.random() < probability:
            time.sleep(_PAUSE_S)
        return on_line

    def on_call(frame: FrameType, event: str, _: object) -> object:
        return on_line if is_active and frame.f_code.co_filename.startswith(prefixes) else None

    earlier, earlier_of_threads = sys.gettrace(), threading.gettrace()
    sys.settrace(on_call)
    threading.settrace(on_call)
    try:
        yield
    finally:
        is_active = False  # for the threads that outlive the block
        sys.settrace(earlier)
        threading.settrace(earlier_of_threads)


@contextmanager
def cold_page_cache() -> Iterator[None]:
    """Let the system find nothing in memory, so that every read from a file takes a work thread, as on macOS."""

    def would_block(*_: object) -> int:
        raise BlockingIOError

    read_cached = system.read_cached
    system.read_cached = would_block
    try:
        yield
    finally:
        system.read_cached = read_cached
