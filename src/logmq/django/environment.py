"""What surrounds the backend's tasks in a worker's process: logging, and the project's set-up."""

import asyncio
import logging
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager, nullcontext, suppress
from importlib import import_module
from typing import Any

import django
from django.apps import apps
from django.conf import settings
from django.utils.log import AdminEmailHandler
from django.utils.module_loading import import_string

from logmq.api.worker.contexts import LifespanTask, living
from logmq.api.worker.shared_loop.loops import Router
from logmq.diagnostics.log_format import escape_record
from logmq.diagnostics.log_relay import logger as relayed_logger

_log = relayed_logger("logmq.django")


def import_task_modules() -> None:
    """Import the `tasks.py` of each installed application that is not in SKIP_APPS, and ignore any failure.

    A forked child that imported them itself would mix the files of a newer release with the worker's other modules.
    """
    setting = getattr(settings, "LOGMQ", None)
    skipped = setting.get("SKIP_APPS", ()) if isinstance(setting, Mapping) else ()
    _try_imports([f"{app.name}.tasks" for app in apps.get_app_configs() if app.name not in skipped])


def imported_task_modules() -> list[str]:
    """The names of those `tasks.py` of the installed applications that this process has imported."""
    names = [f"{app.name}.tasks" for app in apps.get_app_configs()]
    return [name for name in names if name in sys.modules]


def load_project(task_modules: list[str]) -> None:
    """Load the project in a spawned child, with the modules in which it may have set the start method."""
    if not apps.ready:
        django.setup()
    _try_imports(task_modules)


def _try_imports(modules: list[str]) -> None:
    """If an import fails, a job that needs the module imports it again, and is parked with the error."""
    for name in modules:
        with suppress(Exception, SystemExit):
            import_module(name)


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
    """Within this block, the worker's process or one of its children shows the errors of tasks."""
    logger = logging.getLogger("django.tasks")
    logger.addFilter(escape_record)
    handler = logging.StreamHandler()
    handler.setLevel(logging.ERROR)
    if not _shows_errors(logger):
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


def _shows_errors(logger: logging.Logger) -> bool:
    """Without DEBUG, Django's default handlers only send emails, and only if there are ADMINS."""
    record = logging.makeLogRecord({"name": logger.name, "levelno": logging.ERROR})
    handlers = list(logger.handlers)
    while logger.propagate and logger.parent is not None:
        logger = logger.parent
        handlers += logger.handlers
    return any(handler.filter(record) for handler in handlers if not isinstance(handler, AdminEmailHandler))
