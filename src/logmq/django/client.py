"""`mq`, the project's client. It is made from the setting `LOGMQ` when it is first imported."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string, module_has_submodule

from logmq.api.client import Client
from logmq.api.session.runner import SessionThread
from logmq.api.task_queue.middleware import Middleware, checked_middleware
from logmq.api.task_queue.registry import Registry
from logmq.api.worker.contexts import Lifespan
from logmq.api.worker.databases import django
from logmq.django.options import Options, check_names
from logmq.django.outbox.client import ClientOutbox
from logmq.errors import RequestError
from logmq.values.arguments import check_several, checked

if TYPE_CHECKING:
    from logmq.testing import Broker

_CONNECTION_KEYS = ("SERVER", "USER", "PASSWORD", "TIMEOUT", "CONNECT_TIMEOUT", "COMPRESSION")
_KEYS = (*_CONNECTION_KEYS, "APPLICATION", "TASK_DEFAULTS", "MIDDLEWARE", "LIFESPAN", "OUTBOX", "SKIP_APPS")


class _ProjectTasks(Registry[Any]):
    """Imports its middleware on first use, since that may import models, or `mq` itself."""

    def __init__(self, setting: Mapping[str, Any]) -> None:
        super().__init__(setting.get("APPLICATION"), setting.get("TASK_DEFAULTS"))
        self.timezone = settings.TIME_ZONE
        check_several(paths := setting.get("MIDDLEWARE", ()), "MIDDLEWARE")
        self._middleware_paths = [checked(path, str, "each path in MIDDLEWARE") for path in paths]

    @cached_property
    def middleware(self) -> tuple[Middleware, ...]:  # type: ignore[override]
        try:
            return checked_middleware([import_string(path)() for path in self._middleware_paths])
        except (ImportError, TypeError) as error:
            raise ImproperlyConfigured(f"LOGMQ: cannot load MIDDLEWARE: {error}") from error


class ProjectClient(Client):
    """While Django runs tests, it uses a temporary broker instead of the configured one."""

    def __init__(self, setting: Mapping[str, Any]) -> None:
        """Make the client from the setting `LOGMQ`. Raises: TypeError, ValueError, RequestError."""
        check_names(setting, _KEYS, "the setting")
        super().__init__(**{key.lower(): setting[key] for key in _CONNECTION_KEYS if key in setting})
        self._tasks = _ProjectTasks(setting)
        self._lifespan_path = _optional_text(setting, "LIFESPAN")
        check_several(skipped := setting.get("SKIP_APPS", ()), "SKIP_APPS")
        self._skipped_apps = {checked(name, str, "each name in SKIP_APPS") for name in skipped}
        self._outbox = None
        if (database := _optional_text(setting, "OUTBOX")) is not None:
            self._outbox = ClientOutbox(self, database)
        self._redirecting = threading.Lock()

    @cached_property
    def _lifespan(self) -> Lifespan | None:
        """Import the function that `LIFESPAN` names, if any. Raises: ImproperlyConfigured."""
        try:
            return None if self._lifespan_path is None else import_string(self._lifespan_path)
        except ImportError as error:
            raise ImproperlyConfigured(f"LOGMQ: cannot import LIFESPAN: {error}") from error

    def _runner(self) -> SessionThread:
        if django.is_testing():
            with self._redirecting:
                if self._new_session == self._connector.new_session:  # the test has attached no broker of its own
                    self._reconnect(_test_broker()._runner().session._new_session)
        return super()._runner()


def _optional_text(setting: Mapping[str, Any], key: str) -> str | None:
    return None if setting.get(key) is None else checked(setting[key], str, key)


@cache
def _test_broker() -> Broker:
    from logmq.testing import Broker  # noqa: PLC0415 - only tests get here

    return Broker().start()


def _project_client() -> ProjectClient:
    try:
        return ProjectClient(getattr(settings, "LOGMQ", {}))
    except (TypeError, ValueError, RequestError) as error:
        raise ImproperlyConfigured(f"LOGMQ: {error}") from None


def import_tasks() -> None:
    """Import the `tasks.py` of each installed application that is not in SKIP_APPS. Raises: what they raise."""
    for app in apps.get_app_configs():
        if app.name in mq._skipped_apps or not module_has_submodule(app.module, "tasks"):
            continue
        try:
            import_module(f"{app.name}.tasks")
        except Exception as error:
            remedy = f'add "SKIP_APPS": ["{app.name}"] to the setting LOGMQ'
            error.add_note(f"logmq_worker cannot import {app.name}.tasks. If that has no tasks for LogMQ, {remedy}.")
            raise


def check_project() -> None:
    """Check what can only be checked once all applications are loaded. Raises: ImproperlyConfigured."""
    mq._tasks.middleware  # noqa: B018 - this imports it
    mq._lifespan  # noqa: B018
    if mq._outbox is not None:
        mq._outbox.check()
    _check_name_is_free(mq._tasks.group)
    for task in mq._tasks.tasks():
        try:
            task.signature  # noqa: B018 - this checks its annotations
        except TypeError as error:
            raise ImproperlyConfigured(str(error)) from None


def _check_name_is_free(application: str) -> None:
    """With one name, the workers of `mq` and of a backend would take each other's jobs."""
    for alias, backend in getattr(settings, "TASKS", {}).items():
        if backend.get("BACKEND", "").startswith("logmq.django."):
            with suppress(TypeError, ValueError):  # the backend's own check reports these
                if Options.parse(backend.get("OPTIONS", {})).url.namespace == application:
                    raise ImproperlyConfigured(f"LOGMQ: APPLICATION must differ from the namespace of TASKS[{alias!r}]")


mq = _project_client()
