"""The application in `INSTALLED_APPS`, which only provides the management command."""

from __future__ import annotations

from django.apps import AppConfig


class LogMQConfig(AppConfig):
    """Gives the application a label other than `django`, the last part of its name."""

    name = "logmq.django"
    label = "logmq"
    verbose_name = "LogMQ"
