"""Passes SIGTERM and SIGINT to the calls of `work` in this process, unless the program handles them itself.

Only the main thread can install handlers. They stay while any call runs there, and reach the calls on all threads.
"""

import asyncio
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor
from concurrent.futures.thread import BrokenThreadPool
from contextlib import contextmanager, suppress
from math import inf
from subprocess import CalledProcessError
from typing import Any, Protocol

from logmq.runtime.clock import monotonic

STOPPED_CODES = (-signal.SIGINT, -signal.SIGTERM, 128 + signal.SIGINT, 128 + signal.SIGTERM)
"""The exit codes of a program that one of these signals has ended. Shells and Java use the positive ones."""

_SIGNAL_DELAY_S = 0.25
"""How much later than a job's program the worker itself may get the signal."""
_ECHO_S = 0.25
_CAUSES_MAX = 50
"""How far the causes of an error are followed. They may form a cycle."""


class Listener(Protocol):
    """Tells one call of `work` to stop."""

    def __call__(self, *, is_passed_on: bool = False) -> None:
        """A signal that is passed on may also arrive directly, so it must not count as a second one."""


class Signals:
    """Counts the requests to stop. Two SIGTERMs in quick succession are one, since some platforms send it twice."""

    def __init__(self) -> None:
        self.count = 0
        self._sigterm_s = -inf

    def add(self, number: int) -> bool:
        """Note a signal, and return whether it counts."""
        if number == signal.SIGTERM:
            if self.count and monotonic() < self._sigterm_s + _ECHO_S:
                return False
            self._sigterm_s = monotonic()
        self.count += 1
        return True


_listeners: dict[Listener, bool] = {}
"""For each, whether its call runs on the main thread."""
_replaced: dict[int, Any] = {}
_received = Signals()


@contextmanager
def listening_for_signals(listener: Listener) -> Iterator[None]:
    """Within this block, call `listener` from the signal handler."""
    is_main = threading.current_thread() is threading.main_thread()
    try:
        _listeners[listener] = is_main
        if is_main and not _replaced:
            _install()
        yield
    finally:
        _listeners.pop(listener, None)
        if is_main and not any(list(_listeners.values())):
            _restore()


def pass_on(number: int, *, is_from_job: bool) -> None:
    """Act on a signal that was sent to the template process, which jobs take for their worker. For any thread.

    Other senders, such as systemd, signal the worker too. The program's own handler must not get those twice.
    """
    if signal.getsignal(number) is _on_signal:
        for listener in list(_listeners):
            listener(is_passed_on=True)
    elif is_from_job:
        os.kill(os.getpid(), number)


def is_due_to_signal(error: BaseException, was_signalled: Callable[[], bool]) -> bool:
    """Whether a job has failed because the worker's signal has reached its programs too, as under systemd."""
    if not _shows_signal(error, _CAUSES_MAX):
        return False
    if not was_signalled() and isinstance(error, CalledProcessError):
        time.sleep(_SIGNAL_DELAY_S)
    return was_signalled()


def _shows_signal(error: BaseException | None, depth_max: int) -> bool:
    """Whether an error, or one of its causes, says that a signal has ended a program or a system call."""
    if error is None or not depth_max:
        return False
    if isinstance(error, BaseExceptionGroup):
        return all(_shows_signal(member, depth_max - 1) for member in error.exceptions)

    is_from_program = isinstance(error, CalledProcessError) and getattr(error, "returncode", 0) in STOPPED_CODES
    is_from_process_pool = isinstance(error, BrokenExecutor) and not isinstance(error, BrokenThreadPool)
    if is_from_program or is_from_process_pool or isinstance(error, InterruptedError):
        return True
    cause = error.__context__ if error.__cause__ is None else error.__cause__
    return _shows_signal(cause, depth_max - 1)


def _install() -> None:
    _received.count = 0
    for number in (signal.SIGINT, signal.SIGTERM):
        if _is_default(signal.getsignal(number)):
            with suppress(ValueError):  # a subinterpreter has no signals
                _replaced[number] = signal.signal(number, _on_signal)


def _is_default(handler: object) -> bool:
    is_from_asyncio_run = isinstance(getattr(getattr(handler, "func", None), "__self__", None), asyncio.Runner)
    return is_from_asyncio_run or handler in (signal.SIG_DFL, signal.default_int_handler)


def _on_signal(number: int, _: object) -> None:
    if not _received.add(number):
        return
    if _received.count > 1:  # a third signal has its usual effect, in case a job blocks the event loop
        _restore()
    for listener in list(_listeners):
        listener()


def _restore() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, handler)


def _forget_in_child() -> None:
    """A process that a job forks must still end on SIGTERM."""
    _listeners.clear()
    _restore()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_in_child)
