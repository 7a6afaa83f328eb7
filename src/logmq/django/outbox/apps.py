"""The application's entry in `INSTALLED_APPS`."""

from django.apps import AppConfig
from django.db.backends.signals import connection_created

from logmq.django.outbox.connection import on_connection_created


class OutboxConfig(AppConfig):
    """Gives the application a label that no project is likely to have."""

    name = "logmq.django.outbox"
    label = "logmq_outbox"
    verbose_name = "LogMQ outbox"

    def ready(self) -> None:
        """Prepare the project's database connections."""
        connection_created.connect(on_connection_created)
