"""The application in `INSTALLED_APPS`, which provides the management command and the system check."""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module

from django.apps import AppConfig


class LogMQConfig(AppConfig):
    """Gives the application a label other than `django`, the last part of its name."""

    name = "logmq.django"
    label = "logmq"
    verbose_name = "LogMQ"

    def ready(self) -> None:
        """Register Django's check of the backends, which otherwise runs only if something has imported a task."""
        with suppress(ImportError):  # before Django 6
            import_module("django.tasks")
