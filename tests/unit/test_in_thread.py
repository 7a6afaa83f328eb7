"""`in_thread` ends a portion by the thread's processor time, but rarely reads that clock, which is a system call."""

import time
from itertools import count

from logmq.runtime.turns import in_thread


async def test_quick_steps_do_not_read_the_clock_of_the_thread(monkeypatch):
    readings = count()
    monkeypatch.setattr(time, "perf_counter", lambda: 0.0)
    monkeypatch.setattr(time, "thread_time", lambda: next(readings) * 1e-9)

    assert await in_thread(iter(range(100))) == list(range(100))
    assert next(readings) == 1


async def test_time_without_a_processor_does_not_end_a_portion(monkeypatch):
    monkeypatch.setattr(time, "perf_counter", count().__next__)
    monkeypatch.setattr(time, "thread_time", count(0, 0.008).__next__)

    assert await in_thread(count()) == [0, 1, 2]
