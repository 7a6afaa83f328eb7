"""The application in `INSTALLED_APPS`, which provides the management command and the system check."""

import sys
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module

from django.apps import AppConfig
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

_CLIENT = "logmq.django.client"


class LogMQConfig(AppConfig):
    """Gives the application a label other than `django`, the last part of its name."""

    name = "logmq.django"
    label = "logmq"
    verbose_name = "LogMQ"

    def ready(self) -> None:
        """Register the checks. Django's own of the backends would run only if something had imported a task."""
        checks.register(_check_client)
        with suppress(ImportError):  # before Django 6
            import_module("django.tasks")


def _check_client(**_: object) -> list[checks.CheckMessage]:
    if _CLIENT not in sys.modules and not isinstance(getattr(settings, "LOGMQ", None), Mapping):
        return []
    try:
        client = import_module(_CLIENT)
    except ImproperlyConfigured:  # a project that does not import `mq` may mean something else by this setting
        return []
    try:
        client.check_project()
    except ImproperlyConfigured as error:
        return [checks.Error(str(error), id="logmq.E002")]
    return []
