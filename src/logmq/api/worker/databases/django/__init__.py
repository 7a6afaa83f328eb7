"""Looks after Django's connections in any worker whose program has set Django up. Otherwise Django is never imported.

connections.py   databases and caches, around jobs and after a fork
lending.py       lets the worker in a `TestCase` use the test's transaction
callbacks.py     keeps the current task for the `on_commit` callbacks in such a test
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple

from logmq.runtime.threads import shared_property

if TYPE_CHECKING:
    from logmq.api.worker.databases.django.connections import ThreadConnections

_NO_BLOCK = nullcontext()


def is_set_up() -> bool:
    """Whether `django.setup` has been called. A lifespan or a job may still do that."""
    registry = getattr(sys.modules.get("django.apps"), "apps", None)
    return registry is not None and registry.ready


def is_testing() -> bool:
    """Whether `setup_test_environment` is in force, which Django's test runner and pytest-django both call."""
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data")


@cache
def _connections() -> Any:
    from logmq.api.worker.databases.django import connections  # noqa: PLC0415 - it imports Django

    return connections


class JobThreads:
    """The threads on which one worker runs blocking jobs. Thread-safe."""

    def __init__(self) -> None:
        """Call this in the context in which `work` was called."""
        self._loan = _connections().lending.loan_to_jobs() if is_set_up() else None

    @shared_property
    def _threads(self) -> ThreadConnections:
        threads: ThreadConnections = _connections().ThreadConnections(self._loan)
        return threads

    def job(self) -> AbstractContextManager[object]:
        """The block around a job."""
        return self._threads.job() if is_set_up() else _NO_BLOCK

    def close(self) -> None:
        """Close the connections of those threads that have no job."""
        if is_set_up():
            self._threads.close()


def async_job() -> AbstractAsyncContextManager[object]:
    """The block around an async job."""
    block: AbstractAsyncContextManager[object] = _connections().async_job() if is_set_up() else _NO_BLOCK
    return block


def is_in_atomic() -> bool:
    """Whether the caller is within `atomic`, other than that of a `TestCase`."""
    return is_set_up() and bool(_connections().is_in_atomic())


def end_thread() -> None:
    """Close the connections of a thread that has called the program's code outside a job."""
    if is_set_up():
        _connections().close_all()


def lent_by_test(*, to_jobs: bool) -> AbstractContextManager[object]:
    """A block in which relays borrow this thread's Django connections, and with `to_jobs` so may jobs.

    The block does nothing unless Django is set up.
    """
    block: AbstractContextManager[object] = _connections().lending.lent_by_test(to_jobs) if is_set_up() else _NO_BLOCK
    return block


def lent_by_writers() -> AbstractContextManager[object]:
    """A block in which relays borrow the Django connections that have last added to an outbox in a test.

    It is for any thread for which the test is waiting, and does nothing unless Django is set up.
    """
    block: AbstractContextManager[object] = _connections().lending.lent_by_writers() if is_set_up() else _NO_BLOCK
    return block


def before_fork() -> None:
    """Prepare the calling thread for a fork."""
    if is_set_up():
        _connections().close_sqlite_files()


def after_fork() -> None:
    """Make a forked process open its own connections."""
    if is_set_up():
        _connections().abandon_inherited()


class ChildSetUp(NamedTuple):
    """Sets Django up in a spawned child.

    That happens when it is unpickled. It has to come before the handler, whose module may import models.
    """

    load_program: Callable[[], object] | None

    def __reduce__(self) -> tuple[Any, ...]:
        return _set_up_child, (self.load_program, sys.modules["django.conf"].settings.SETTINGS_MODULE)


def _set_up_child(load_program: Callable[[], object] | None, settings_module: str | None) -> None:
    if load_program is not None:
        load_program()
    if settings_module is not None and not is_set_up():
        os.environ["DJANGO_SETTINGS_MODULE"] = settings_module
        import_module("django").setup()
