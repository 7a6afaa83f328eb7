"""The rows of the outbox table, and the statements of their relay."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import Any

from django.apps import apps
from django.conf import settings
from django.db import Error, connections, reset_queries, transaction
from django.db.models import BigIntegerField, F
from django.db.models.functions import Coalesce

from logmq.api.outbox import Row, Table, Unrelayed, unrelayed_job
from logmq.api.outbox_databases import mysql_delete_hint
from logmq.api.task_queue.outboxes import NewRow
from logmq.api.worker.databases import django
from logmq.api.worker.databases.django import lending
from logmq.django.outbox.connection import RelayConnection, borrowed, outside_pool

_APP = "logmq.django.outbox"
_INSERT_COUNT_MAX = 100
"""MySQL limits the size of a statement."""


class OutboxRows:
    """The rows of one owner, which is a backend or an application. Thread-safe."""

    def __init__(self, owner: str, database: str) -> None:
        """Raises: ValueError: the project's settings do not allow this outbox."""
        if database not in settings.DATABASES:
            raise ValueError(f"OUTBOX must be a name in DATABASES, not {database!r}")
        if not apps.is_installed(_APP):
            raise ValueError(f"OUTBOX needs {_APP!r} in INSTALLED_APPS")
        self._owner = owner
        self._database = database
        self._model = apps.get_model("logmq_outbox", "OutboxJob")

    def add(self, new_rows: Sequence[NewRow]) -> None:
        """Insert rows in this thread's transaction, if it has one. Their uuids have no hyphens."""
        rows = [
            self._model(backend=self._owner, result_id=one.uuid, topic=one.topic, message=one.message)
            for one in new_rows
        ]
        loan = lending.loan_of(self._database)
        if loan is None or loan.connections.get(self._database) is connections[self._database]:
            self._insert(rows)
        else:  # a job in a test has a connection of its own, on which SQLite could not write
            transaction.on_commit(partial(self._insert, rows), self._database)

    def _insert(self, rows: list[Any]) -> None:
        with borrowed(self._database):
            self._model.objects.using(self._database).bulk_create(rows, batch_size=_INSERT_COUNT_MAX)
            if django.is_testing():
                lending.writers[self._database] = connections[self._database]

    def find(self, id: str) -> Unrelayed | None:
        """The job with this id, as this thread sees it."""
        with borrowed(self._database):
            return self._job_of(id)

    def find_from_other_thread(self, id: str) -> Unrelayed | None:
        """The same on a thread of a pool, while the caller waits. Only in a test does it see uncommitted rows."""
        if (connection := lending.writers.get(self._database)) is not None and connection.in_atomic_block:
            with lending.using(connection):
                return self._job_of(id)
        with closing(connections[self._database]):
            return self._job_of(id)

    def _job_of(self, id: str) -> Unrelayed | None:
        row = self._query().filter(result_id=id).values_list("message", "retry_ms").first()
        return None if row is None else unrelayed_job(*row)

    def for_relay(self) -> Table:
        """The same rows for a new relay."""
        return _RelayTable(self._query(), self._database)

    def _query(self) -> Any:
        return self._model.objects.using(self._database).filter(backend=self._owner)


class _RelayTable:
    """The `Table` of api/outbox.py."""

    def __init__(self, rows: Any, database: str) -> None:
        self._database = database
        self._rows = rows
        self._connection = RelayConnection(database)

    @property
    def is_shared(self) -> bool:
        connection = connections[self._database]
        return bool(connection.vendor == "sqlite" and connection.is_in_memory_db())

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        reset_queries()  # with DEBUG, Django keeps them
        rows = self._rows.filter(retry_ms__lte=now_ms).order_by("id")
        with self._connection.reading():
            return dict(rows.values_list("id", "claimed_until_ms")[:count_max])

    def claim(self, ids: Sequence[int], seen_until_ms: int, now_ms: int, until_ms: int) -> int:
        rows = self._rows.filter(id__in=ids, claimed_until_ms__lte=seen_until_ms).exclude(claimed_until_ms=until_ms)
        with self._connection.writing():
            count: int = rows.update(
                claimed_until_ms=until_ms,
                try_count=F("try_count") + 1,
                first_try_ms=Coalesce("first_try_ms", now_ms, output_field=BigIntegerField()),
            )
        return count

    def move_claim(self, ids: Sequence[int], claimed_until_ms: int, until_ms: int) -> int:
        with self._connection.writing():
            count: int = self._claimed(ids, claimed_until_ms).update(claimed_until_ms=until_ms)
        return count

    def rows(self, ids: Sequence[int], claimed_until_ms: int) -> list[Row]:
        rows = self._claimed(ids, claimed_until_ms).order_by("id")
        with self._connection.reading():
            return [Row(*row) for row in rows.values_list("id", "topic", "message", "first_try_ms", "try_count")]

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        tries = {"try_count": 0, "first_try_ms": None} if forget_tries else {}
        with self._connection.writing():
            self._claimed(ids, claimed_until_ms).update(retry_ms=retry_ms, **tries)

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> None:
        """This is SQL, because `QuerySet.delete` opens a transaction."""
        with self._connection.writing(), connections[self._database].cursor() as cursor:
            name = self._rows.model._meta.db_table
            hint = mysql_delete_hint(name) if cursor.db.vendor == "mysql" else ""
            places = ", ".join("%s" for _ in ids)
            condition = f"id IN ({places}) AND claimed_until_ms = %s"
            statement = f"DELETE {hint} FROM {cursor.db.ops.quote_name(name)} WHERE {condition}"
            cursor.execute(statement, [*ids, claimed_until_ms])

    def is_disconnect(self, error: Exception) -> bool:
        connection = connections[self._database]
        return isinstance(error, Error) and connection.connection is not None and not connection.is_usable()

    def disconnect(self) -> None:
        self._connection.close()

    def driver_connection(self) -> object:
        return self._connection.driver_connection()

    def probe(self) -> None:
        with outside_pool(self._database):
            self._rows.exists()

    def _claimed(self, ids: Sequence[int], claimed_until_ms: int) -> Any:
        return self._rows.filter(id__in=ids, claimed_until_ms=claimed_until_ms)
