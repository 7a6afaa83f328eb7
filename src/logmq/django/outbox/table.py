"""The rows of the outbox table, and the statements of their relay."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial
from itertools import batched, chain, takewhile
from typing import Any

from django.apps import apps
from django.conf import settings
from django.db import Error, connections, reset_queries, transaction
from django.db.models import BigIntegerField, BinaryField, F, Max, Q
from django.db.models.functions import Coalesce, Length, Substr

from logmq.api.outbox.databases import mysql_delete_hint
from logmq.api.outbox.messages import Refused, Unrelayed, root_mark, unrelayed_job
from logmq.api.outbox.table import ForeignRow, PostponedRow, Row, Survey, Table
from logmq.api.task_queue.applications import group_of, queue_prefix
from logmq.api.task_queue.outboxes import NewRow
from logmq.api.worker.databases import django
from logmq.api.worker.databases.django import lending
from logmq.django.outbox.connection import RelayConnection, borrowed, outside_pool, read_committed
from logmq.limits import OUTBOX_ROWS_COUNTED_MAX, OUTBOX_ROWS_LISTED_MAX
from logmq.wire.http.outboxes import ForeignRows
from logmq.wire.job_records import as_uuid

_APP = "logmq.django.outbox"
_POSTPONED = ("id", "result_id", "topic", "claimed_until_ms", "retry_ms")
_INSERTED = ("backend", "result_id", "topic", "message", "try_count", "claimed_until_ms", "retry_ms")
_PLACES = ("%s",) * len(_INSERTED)
_INSERT_COUNT_MAX = 100
"""MySQL limits the size of a statement."""


class OutboxRows:
    """The rows of one owner, which is a backend or an application. Thread-safe."""

    def __init__(self, owner: str, database: str) -> None:
        """Use the rows of `owner` in `database`.

        Raises: ValueError: the project's settings do not allow this outbox.
        """
        if database not in settings.DATABASES:
            raise ValueError(f"OUTBOX must be a name in DATABASES, not {database!r}")
        if not apps.is_installed(_APP):
            raise ValueError(f"OUTBOX needs {_APP!r} in INSTALLED_APPS")
        self._owner = owner
        self._database = database
        self._model = apps.get_model("logmq_outbox", "OutboxJob")

    def add(self, rows: Sequence[NewRow]) -> None:
        """Insert rows in this thread's transaction, if it has one. Their uuids have no hyphens."""
        loan = lending.loan_of(self._database)
        if loan is None or loan.connections.get(self._database) is connections[self._database]:
            self._insert(rows)
        else:  # a job in a test has a connection of its own, on which SQLite could not write
            transaction.on_commit(partial(self._insert, rows), self._database)

    def _insert(self, rows: Sequence[NewRow]) -> None:
        """Insert all the rows or none."""
        batches = list(batched(rows, _INSERT_COUNT_MAX, strict=False))
        with borrowed(self._database):
            with transaction.atomic(self._database, savepoint=False) if len(batches) > 1 else nullcontext():
                for batch in batches:
                    self._insert_batch(batch)
            if django.is_testing():
                lending.writers[self._database] = connections[self._database]

    def _insert_batch(self, rows: Sequence[NewRow]) -> None:
        """This is SQL, because `bulk_create` takes several times as long to build a statement as SQLite to run it."""
        connection = connections[self._database]
        meta = self._model._meta
        table = connection.ops.quote_name(meta.db_table)
        columns = ", ".join(map(connection.ops.quote_name, _INSERTED))
        places = connection.ops.bulk_insert_sql(list(map(meta.get_field, _INSERTED)), [_PLACES] * len(rows))
        values = [(self._owner, one.uuid, one.topic, connection.Database.Binary(one.message), 0, 0, 0) for one in rows]
        with connection.cursor() as cursor:
            cursor.execute(f"INSERT INTO {table} ({columns}) {places}", list(chain.from_iterable(values)))

    def find(self, id: str) -> Unrelayed | None:
        """The job with this id, as this thread sees it."""
        with borrowed(self._database):
            return self._job_of(id)

    def find_from_other_thread(self, id: str) -> Unrelayed | None:
        """Find the job with this id on a thread of a pool, while the caller waits.

        Only in a test does that thread see the caller's uncommitted rows.
        """
        with self._on_other_thread(), read_committed(self._database):
            return self._job_of(id)

    def _on_other_thread(self) -> AbstractContextManager[object]:
        if (connection := lending.writers.get(self._database)) is not None and connection.in_atomic_block:
            return lending.using(connection)
        return closing(connections[self._database])

    def _job_of(self, id: str) -> Unrelayed | None:
        row = self._query().filter(result_id=id).values_list("message", *_POSTPONED, named=True).first()
        if row is None:
            return None
        refused = Refused(row.topic, partial(self._cancel, _postponed(row))) if row.retry_ms else None
        return unrelayed_job(row.message, refused)

    def _cancel(self, row: PostponedRow) -> bool:
        with self._on_other_thread():
            return not row.is_being_tried and self.for_relay("").delete([row.id], row.claimed_until_ms) > 0

    def for_relay(self, name: str, group: str | None = None) -> Table:
        """These rows as a table for a new relay, which reports them under `name`.

        With a `group`, the rows for the queues of other groups are foreign.
        """
        return _RelayTable(self._query(), self._database, name, "" if group is None else queue_prefix(group))

    def _query(self) -> Any:
        return self._model.objects.using(self._database).filter(backend=self._owner)


def _postponed(row: Any) -> PostponedRow:
    return PostponedRow(row.id, as_uuid(row.result_id), row.topic, row.claimed_until_ms, row.retry_ms)


class _RelayTable:
    """The `Table` of api/outbox/table.py."""

    def __init__(self, rows: Any, database: str, name: str, own_prefix: str) -> None:
        self.name = name
        self._database = database
        self._rows = rows
        self._connection = RelayConnection(database)
        self._own_prefix = own_prefix
        self._adopted_topics: list[str] = []
        self._is_visible = Q()
        """Leaves out the foreign rows that a poll passes."""
        self.undecided: list[ForeignRows] = []
        self.other_groups = frozenset[str]()

    @property
    def is_shared(self) -> bool:
        connection = connections[self._database]
        return bool(connection.vendor == "sqlite" and connection.is_in_memory_db())

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        reset_queries()  # with DEBUG, Django keeps them
        visible = self._rows.filter(self._is_visible, retry_ms__lte=now_ms).order_by("id")
        with self._connection.reading():
            rows = list(visible.values_list("id", "claimed_until_ms", "topic", named=True)[:count_max])
        self.undecided = [ForeignRows(group_of(row.topic), row.topic) for row in rows if not self._moves(row)]
        return {row.id: row.claimed_until_ms for row in takewhile(self._moves, rows)}

    def _moves(self, row: Any) -> bool:
        return bool(row.topic in self._adopted_topics or row.topic.startswith(self._own_prefix))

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

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> int:
        """This is SQL, because `QuerySet.delete` opens a transaction."""
        with self._connection.writing(), connections[self._database].cursor() as cursor:
            name = self._rows.model._meta.db_table
            hint = mysql_delete_hint(name) if cursor.db.vendor == "mysql" else ""
            places = ", ".join("%s" for _ in ids)
            condition = f"id IN ({places}) AND claimed_until_ms = %s"
            statement = f"DELETE {hint} FROM {cursor.db.ops.quote_name(name)} WHERE {condition}"
            cursor.execute(statement, [*ids, claimed_until_ms])
            return int(cursor.rowcount)

    def survey(self) -> Survey:
        is_moved = Q(topic__startswith=self._own_prefix) | Q(topic__in=self._adopted_topics)
        rows = self._rows.filter(is_moved)
        foreign = self._rows.filter(~is_moved, retry_ms=0).order_by("id").values_list("result_id", "topic", named=True)
        waiting = rows.filter(retry_ms=0).order_by("id").values_list("result_id", flat=True)
        refused = rows.filter(retry_ms__gt=0).order_by("id").values_list(*_POSTPONED, named=True)
        with self._connection.reading():
            oldest = waiting.first()
            backlog_count = 0 if oldest is None else waiting[:OUTBOX_ROWS_COUNTED_MAX].count()
            listed = list(map(_postponed, refused[:OUTBOX_ROWS_LISTED_MAX]))
            refused_count = refused[:OUTBOX_ROWS_COUNTED_MAX].count() if listed else 0
            passed = foreign.first() if self._is_visible else None
        oldest_foreign = None if passed is None else ForeignRow(as_uuid(passed.result_id), passed.topic)
        return Survey(backlog_count, as_uuid(oldest), refused_count, listed, oldest_foreign)

    def trees_among(self, roots: Sequence[str]) -> dict[str, bool]:
        marks = {root_mark(root): root for root in roots}
        size = len(next(iter(marks)))
        end = Substr("message", Length("message") - (size - 1), size, output_field=BinaryField())
        rows = self._rows.annotate(mark=end).filter(mark__in=list(marks)).values_list("mark")
        with self._connection.reading():
            return {marks[bytes(mark)]: retry_ms > 0 for mark, retry_ms in rows.annotate(Max("retry_ms"))}

    def adopt(self, foreign: Sequence[ForeignRows], declined: Sequence[ForeignRows] | None) -> None:
        """Move the `foreign` rows of other projects too, and pass the `declined` rows, or with None all others."""
        self._adopted_topics = [rows.topic for rows in foreign]
        if declined is None:
            self._is_visible = Q(topic__startswith=self._own_prefix) | Q(topic__in=self._adopted_topics)
        else:
            self._is_visible = ~Q(topic__in=[rows.topic for rows in declined]) if declined else Q()

    def is_disconnect(self, error: Exception) -> bool:
        connection = connections[self._database]
        return isinstance(error, Error) and connection.connection is not None and not connection.is_usable()

    def disconnect(self) -> None:
        self._connection.close()

    def driver_connection(self) -> object:
        return self._connection.driver_connection()

    def probe(self) -> None:
        with outside_pool(self._database), read_committed(self._database):
            self._rows.exists()

    def _claimed(self, ids: Sequence[int], claimed_until_ms: int) -> Any:
        return self._rows.filter(id__in=ids, claimed_until_ms=claimed_until_ms)
