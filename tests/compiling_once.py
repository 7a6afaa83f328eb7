"""A pytest plugin that keeps parallel workers from compiling the same modules at the same time.

In a fresh checkout, most of the time for collecting tests goes into compiling them and what they import. All workers
collect the same files in the same order, so each would compile every module before another has cached it. With a lock
on each file, the first worker compiles it and the others load the result.
"""

import fcntl
import os

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    if not isinstance(collector, pytest.Module | pytest.Directory):  # collecting a directory imports its conftest.py
        return (yield)
    descriptor = os.open(collector.path, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        return (yield)
    finally:
        os.close(descriptor)
