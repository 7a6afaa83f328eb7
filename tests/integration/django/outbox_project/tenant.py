"""Relays tasks on PostgreSQL, without the test runner, which needs sessions and autocommit.

With the argument `receiver`, the table is in a schema that a receiver of `connection_created` selects. With `manual`,
the worker has the setting AUTOCOMMIT turned off.
"""

import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.db.backends.signals import connection_created

import logmq.testing


def select_schema(connection, **_):
    with connection.cursor() as cursor:
        cursor.execute("CREATE SCHEMA IF NOT EXISTS tenant")
        cursor.execute("SET search_path = tenant")


with logmq.testing.Broker() as broker:
    settings.TASKS["default"]["OPTIONS"]["URL"] = f"logmq://{broker.address}"
    django.setup()
    from orders import ship, shipped

    if "receiver" in sys.argv:
        connection_created.connect(select_schema)
    call_command("migrate", verbosity=0)
    for order in range(3):
        ship.enqueue(order)

    connections.settings["default"]["AUTOCOMMIT"] = "manual" not in sys.argv
    call_command("logmq_worker", timeout=1, verbosity=0)  # long enough for a driver to prepare the relay's query
    assert shipped == [0, 1, 2], shipped
