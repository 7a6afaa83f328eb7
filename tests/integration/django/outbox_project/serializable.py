"""Polls the outbox during a transaction, in a PostgreSQL database whose default isolation level is serializable.

The transaction has read a row that another one has changed since. If a serializable reader of the outbox comes between
them, PostgreSQL refuses the transaction's insert.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connections, transaction

import logmq.testing


def execute(statement):
    with connections["default"].cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone() if cursor.description else None


if "pool" in sys.argv:
    settings.DATABASES["default"]["OPTIONS"] = {"pool": {"min_size": 3, "max_size": 3}}

with logmq.testing.Broker() as broker, ThreadPoolExecutor(1) as other_request, ThreadPoolExecutor(1) as relay_thread:
    settings.TASKS["default"]["OPTIONS"]["URL"] = f"logmq://{broker.address}"
    django.setup()
    from orders import ship, shipped

    from logmq.django.outbox.table import OutboxRows

    call_command("migrate", verbosity=0)
    execute("CREATE TABLE prices AS SELECT 1 AS price")
    rows = OutboxRows("default", "default")
    table = rows.for_relay("default")
    readers = [lambda: table.oldest(0, 10), table.survey, lambda: rows.find_from_other_thread(uuid4().hex), table.probe]

    for order, read in enumerate(readers):
        with transaction.atomic():
            execute("SELECT * FROM prices")
            other_request.submit(execute, "UPDATE prices SET price = price + 1").result()
            relay_thread.submit(read).result()
            ship.enqueue(order)
        # With a pool, the application gets this connection next.
        assert relay_thread.submit(execute, "SHOW transaction_isolation").result() == ("serializable",)
        relay_thread.submit(table.disconnect).result()

    other_request.submit(connections.close_all).result()
    call_command("logmq_worker", timeout=0, verbosity=0)
    assert shipped == [0, 1, 2, 3], shipped
