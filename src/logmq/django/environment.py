"""What surrounds the tasks in a worker's process: database connections, logging, and the project's set-up."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any

import django
from django.apps import apps
from django.db import close_old_connections, connections, reset_queries
from django.utils import timezone, translation
from django.utils.log import AdminEmailHandler
from django.utils.module_loading import import_string

from logmq.api.work.contexts import LifespanTask, living
from logmq.django.event_loop import Router
from logmq.log_relay import logger as relayed_logger

_log = relayed_logger("logmq.django")

_idle_connections: ContextVar[dict[threading.Thread, list[Any]]] = ContextVar("logmq idle connections")
"""Those of this worker's threads that are between two tasks. Another worker's threads may start one at any time."""


def set_up_django() -> None:
    """Load the project in a child that was not forked."""
    if not apps.ready:
        django.setup()


@contextmanager
def project_lifespan(path: str | None) -> Iterator[None]:
    """Run tasks within `worker_process`, and within the context manager that the option LIFESPAN names."""
    with worker_process():
        manager: Any = nullcontext() if path is None else import_string(path)()
        is_async = isinstance(manager, AbstractAsyncContextManager) and not isinstance(manager, AbstractContextManager)
        with _on_shared_loop(LifespanTask(lambda: manager)) if is_async else living(lambda: manager):
            yield


@contextmanager
def _on_shared_loop(lifespan: LifespanTask) -> Iterator[None]:
    loop = Router.of_this_process().shared_loop()
    for variable, value in asyncio.run_coroutine_threadsafe(lifespan.begin(), loop).result().items():
        variable.set(value)
    try:
        yield
    finally:
        if loop.is_stuck():
            _log.warning("the tear-down of LIFESPAN is skipped, since a task still blocks its event loop")
        else:
            asyncio.run_coroutine_threadsafe(lifespan.end(), loop).result()


@contextmanager
def worker_process() -> Iterator[None]:
    """Prepare the worker's process, or one of its children, and clean up at the end."""
    logger = logging.getLogger("django.tasks")
    handler = logging.StreamHandler()
    handler.setLevel(logging.ERROR)
    if not _shows_errors(logger):
        logger.addHandler(handler)
    token = _idle_connections.set({})
    try:
        yield
    finally:
        logger.removeHandler(handler)
        _close_idle_connections()
        _idle_connections.reset(token)


def _shows_errors(logger: logging.Logger) -> bool:
    """Without DEBUG, Django's default handlers only send emails, and only if there are ADMINS."""
    record = logging.makeLogRecord({"name": logger.name, "levelno": logging.ERROR})
    handlers = list(logger.handlers)
    while logger.propagate and logger.parent is not None:
        logger = logger.parent
        handlers += logger.handlers
    return any(handler.filter(record) for handler in handlers if not isinstance(handler, AdminEmailHandler))


@contextmanager
def as_in_a_request() -> Iterator[None]:
    """Reset what an earlier task has left on this thread, and close broken or expired database connections."""
    thread = threading.current_thread()
    idle = _idle_connections.get()
    idle.pop(thread, None)
    translation.deactivate()
    timezone.deactivate()
    reset_queries()
    close_old_connections()
    try:
        yield
    finally:
        close_old_connections()
        idle[thread] = connections.all(initialized_only=True)


def _close_idle_connections() -> None:
    """With CONN_MAX_AGE they would outlive their threads, and a test's database could not be dropped."""
    idle = _idle_connections.get()
    for thread in list(idle):
        for connection in idle.pop(thread, []):
            connection.inc_thread_sharing()
            try:
                connection.close()
            finally:
                connection.dec_thread_sharing()


def close_before_fork() -> None:
    """Close this thread's database connections and PostgreSQL's pools, which children must not share."""
    for connection in connections.all(initialized_only=True):
        connection.close()
        if hasattr(connection, "close_pool"):
            connection.close_pool()
