"""Calls that have to succeed on a client whose timeout is so short that a busy machine can exceed it."""

from collections.abc import Callable
from contextlib import suppress

from tests.support.waiting import attempts

import logmq


def patiently[T](call: Callable[[], T]) -> T:
    """Repeat a call until it ends in time. A message whose send has timed out may be stored too."""
    for _ in attempts(failure="the call has timed out again and again"):
        with suppress(logmq.TimedOut):
            return call()
    raise AssertionError
