"""A program whose lifespan prepares its connection. It has no async task, so that runs outside an event loop."""

from contextlib import contextmanager

import django
from django.db import connection

import logmq

django.setup()
mq = logmq.Client(application="library")


@contextmanager
def lifespan():
    with connection.cursor() as cursor:
        cursor.execute("CREATE TEMPORARY TABLE prepared AS SELECT 7")
    yield


@mq.task(name="library.tasks.read_prepared")
def read_prepared() -> int:
    with connection.cursor() as cursor:
        cursor.execute("SELECT * FROM prepared")
        return cursor.fetchone()[0]
