"""The outbox table, the statements of its relay, and the lookup of a job."""

from collections.abc import Sequence
from contextlib import closing
from functools import partial
from itertools import takewhile
from typing import Any
from weakref import WeakSet

import sqlalchemy as sa

from logmq.api.outbox.databases import mysql_delete_hint
from logmq.api.outbox.messages import (
    MESSAGE_HEAD_SIZE,
    Refused,
    Unrelayed,
    message_range,
    root_mark,
    unrelayed_job,
    uuid_in,
)
from logmq.api.outbox.table import ForeignRow, PostponedRow, Row, Survey
from logmq.limits import OUTBOX_ROWS_COUNTED_MAX, OUTBOX_ROWS_LISTED_MAX
from logmq.sqlalchemy import owners
from logmq.sqlalchemy.connection import configuration_of, is_shared, relay_connection
from logmq.wire.http.outboxes import ForeignRows

_MESSAGE_SIZE_MAX = 2**32 - 1
"""Makes MySQL choose LONGBLOB. The limit that counts is the broker's."""
_PAGE_COUNT_MAX = 200

_defined: WeakSet[sa.Table] = WeakSet()


def define_table(name: str, metadata: sa.MetaData) -> sa.Table:
    """Users have created it in their databases, so it must not change. A factory may ask for it again."""
    for table in metadata.tables.values():
        if table.name == name and table in _defined:
            return table

    table = sa.Table(
        name,
        metadata,
        sa.Column("id", sa.BigInteger().with_variant(sa.Integer(), "sqlite"), primary_key=True),
        sa.Column("topic", sa.String(249), nullable=False),
        sa.Column("message", sa.LargeBinary(_MESSAGE_SIZE_MAX), nullable=False),
        sa.Column("try_count", sa.Integer(), nullable=False, default=0),
        sa.Column("first_try_ms", sa.BigInteger()),
        sa.Column("claimed_until_ms", sa.BigInteger(), nullable=False, default=0),
        sa.Column("retry_ms", sa.BigInteger(), nullable=False, default=0),
        sqlite_autoincrement=True,  # a slow relay must not delete a new row that has the id of an old one
    )
    _defined.add(table)
    return table


def find_message(table: sa.Table, engine: sa.Engine, id: str) -> Unrelayed | None:
    """The committed job with this id, if it is in the table.

    This opens a connection as a relay does, since the caller may hold the pool's last one or be on another event loop.
    """
    select = sa.select(table.c.message, table.c.retry_ms, table.c.id, table.c.topic, table.c.claimed_until_ms)
    select = select.where(table.c.message.between(*message_range(id)))
    with closing(relay_connection(engine)) as connection:
        rows = connection.read(select, {})
    if not rows:
        return None

    row = rows[0]
    if not row.retry_ms:
        return unrelayed_job(row.message)
    postponed = PostponedRow(row.id, id, row.topic, row.claimed_until_ms, row.retry_ms)
    return unrelayed_job(row.message, Refused(row.topic, partial(_cancel, table, engine, postponed)))


def _cancel(table: sa.Table, engine: sa.Engine, row: PostponedRow) -> bool:
    with closing(relay_connection(engine)) as connection:
        return not row.is_being_tried and connection.write(_deletion(table, [row.id], row.claimed_until_ms)) > 0


def _deletion(table: sa.Table, ids: Sequence[int], claimed_until_ms: int) -> sa.Delete:
    delete = table.delete().where(_has_claim(table, ids, claimed_until_ms))
    return delete.prefix_with(mysql_delete_hint(table.name), dialect="mysql")


def _has_claim(table: sa.Table, ids: Sequence[int], claimed_until_ms: int) -> sa.ColumnElement[bool]:
    return sa.and_(table.c.id.in_(ids), table.c.claimed_until_ms == claimed_until_ms)


class OutboxTable:
    """The `Table` of api/outbox/table.py."""

    def __init__(self, table: sa.Table, engine: sa.Engine, group: str, name: str, other_groups: frozenset[str]) -> None:
        self.name = name
        self.other_groups = other_groups
        self.is_shared = is_shared(engine)
        self._group = group
        self._table = table
        self._engine = engine
        self._configuration = configuration_of(engine)
        self._connection = relay_connection(engine)
        self._has_substr = engine.dialect.name in owners.DIALECTS
        self.undecided: list[ForeignRows] = []
        self.adopt([], [])

    def adopt(self, foreign: Sequence[ForeignRows], declined: Sequence[ForeignRows] | None) -> None:
        """From now on, treat the `foreign` rows of other applications as the relay's own, and skip the `declined` rows.

        If `declined` is None, because the broker cannot decide, all others are skipped, except for `other_groups`.
        """
        table, columns = self._table, self._table.c
        self._is_own: sa.ColumnElement[bool] = sa.true()
        self._passes_rows = self._has_substr and declined != []
        undecided_owner: sa.ColumnElement[Any] = sa.null()
        is_visible = columns.retry_ms <= sa.bindparam("now_ms")
        if self._has_substr:
            self._is_own = ~owners.is_foreign(table, self._group) | owners.is_among(table, foreign)
            if declined is None:
                self._is_own |= owners.belongs_to(table, self.other_groups)
                is_visible &= self._is_own
            elif declined:
                is_visible &= self._is_own | ~owners.is_among(table, declined)
            undecided_owner = sa.case((~self._is_own, owners.owner_in(table)))

        self._oldest = (  # built once, since an idle worker does nothing else
            sa.select(columns.id, columns.claimed_until_ms, columns.topic, undecided_owner.label("owner"))
            .where(is_visible)
            .order_by(columns.id)
            .limit(sa.bindparam("count_max", type_=sa.Integer))
        )

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        """The claims on the oldest rows, by id, up to the first that is `undecided`."""
        # Only here, at the start of a batch: with other settings, its ids might mean the rows of another table.
        if (configuration := configuration_of(self._engine)) != self._configuration:
            self._configuration = configuration
            self.disconnect()

        rows = self._connection.read(self._oldest, {"now_ms": now_ms, "count_max": count_max})
        self.undecided = [ForeignRows(owners.decode_owner(row.owner), row.topic) for row in rows if row.owner]
        return {row.id: row.claimed_until_ms for row in takewhile(lambda row: not row.owner, rows)}

    def claim(self, ids: Sequence[int], seen_until_ms: int, now_ms: int, until_ms: int) -> int:
        """Claim the rows that have no later claim."""
        columns = self._table.c
        update = self._table.update().where(columns.id.in_(ids), columns.claimed_until_ms <= seen_until_ms)
        update = update.where(columns.claimed_until_ms != until_ms).values(
            claimed_until_ms=until_ms,
            try_count=columns.try_count + 1,
            first_try_ms=sa.func.coalesce(columns.first_try_ms, now_ms),
        )
        return self._connection.write(update)

    def move_claim(self, ids: Sequence[int], claimed_until_ms: int, until_ms: int) -> int:
        """Give this claim another end."""
        update = self._table.update().where(_has_claim(self._table, ids, claimed_until_ms))
        return self._connection.write(update.values(claimed_until_ms=until_ms))

    def rows(self, ids: Sequence[int], claimed_until_ms: int) -> list[Row]:
        """The rows that have this claim, in order."""
        columns = self._table.c
        select = sa.select(columns.id, columns.topic, columns.message, columns.first_try_ms, columns.try_count)
        select = select.where(_has_claim(self._table, ids, claimed_until_ms)).order_by(columns.id)
        return [Row(*row) for row in self._connection.read(select, {})]

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        """Hide the rows that still have this claim."""
        update = self._table.update().where(_has_claim(self._table, ids, claimed_until_ms)).values(retry_ms=retry_ms)
        if forget_tries:
            update = update.values(try_count=0, first_try_ms=None)
        self._connection.write(update)

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> int:
        """Delete the rows that still have this claim."""
        return self._connection.write(_deletion(self._table, ids, claimed_until_ms))

    def survey(self) -> Survey:
        """Count the rows."""
        retry_ms = self._table.c.retry_ms
        backlog_count, oldest = self._count_and_list(retry_ms == 0, 1)
        refused_count, refused = self._count_and_list(retry_ms > 0, OUTBOX_ROWS_LISTED_MAX)
        return Survey(
            backlog_count,
            uuid_in(oldest[0].head) if oldest else None,
            refused_count,
            [PostponedRow(row.id, uuid_in(row.head), row.topic, row.claimed_until_ms, row.retry_ms) for row in refused],
            self._oldest_foreign() if self._passes_rows else None,
        )

    def _oldest_foreign(self) -> ForeignRow | None:
        """The oldest row that is left to another relay, and that no broker has refused."""
        columns = self._table.c
        head = sa.func.substr(columns.message, 1, MESSAGE_HEAD_SIZE, type_=sa.LargeBinary)
        select = sa.select(head.label("head"), columns.topic).where(columns.retry_ms == 0, ~self._is_own)
        rows = self._connection.read(select.order_by(columns.id).limit(1), {})
        return ForeignRow(uuid_in(rows[0].head), rows[0].topic) if rows else None

    def trees_among(self, roots: Sequence[str]) -> dict[str, bool]:
        """Find out which of these trees have any row, and for each whether a row has been refused."""
        marks = {root_mark(root): root for root in roots}
        size = len(next(iter(marks)))
        if not self._has_substr:
            return self._trees_in_messages(marks, size)

        mark = owners.before_owner(self._table, size)
        rows = sa.select(mark.label("mark"), self._table.c.retry_ms).where(mark.in_(list(marks))).subquery()
        select = sa.select(rows.c.mark, sa.func.max(rows.c.retry_ms)).group_by(rows.c.mark)
        return {marks[bytes(found)]: retry_ms > 0 for found, retry_ms in self._connection.read(select, {})}

    def _trees_in_messages(self, marks: dict[bytes, str], size: int) -> dict[str, bool]:
        """Where SQL cannot take a part of a message, all messages are read."""
        columns = self._table.c
        select = sa.select(columns.id, columns.message, columns.retry_ms).order_by(columns.id).limit(_PAGE_COUNT_MAX)
        found: dict[str, bool] = {}
        page = self._connection.read(select, {})
        while page:
            for row in page:
                if (root := marks.get(row.message[: -owners.HEADER_SIZE][-size:])) is not None:
                    found[root] = found.get(root, False) or row.retry_ms > 0
            page = self._connection.read(select.where(columns.id > page[-1].id), {})
        return found

    def is_disconnect(self, error: Exception) -> bool:
        """Whether the error is that of a lost connection."""
        return isinstance(error, sa.exc.DBAPIError) and error.connection_invalidated

    def disconnect(self) -> None:
        """Close the relay's connection."""
        self._connection.close()

    def driver_connection(self) -> object:
        """The driver's object for the relay's connection."""
        return self._connection.driver_connection()

    def probe(self) -> None:
        """Read the table on a new connection."""
        with closing(relay_connection(self._engine)) as connection:
            connection.read(self._oldest, {"now_ms": 0, "count_max": 1})

    def _count_and_list(self, condition: sa.ColumnElement[bool], listed_max: int) -> tuple[int, list[Any]]:
        columns = self._table.c
        head: sa.ColumnElement[bytes] = columns.message
        if self._has_substr:
            head = sa.func.substr(head, 1, MESSAGE_HEAD_SIZE, type_=sa.LargeBinary)
        ids = sa.select(columns.id).where(condition, self._is_own)
        select = ids.add_columns(head.label("head"), columns.topic, columns.claimed_until_ms, columns.retry_ms)
        rows = self._connection.read(select.order_by(columns.id).limit(listed_max), {})
        if len(rows) < listed_max:
            return len(rows), rows

        count = sa.select(sa.func.count()).select_from(ids.limit(OUTBOX_ROWS_COUNTED_MAX).subquery())
        counted = self._connection.read(count, {})
        return counted[0][0] if counted else len(rows), rows
