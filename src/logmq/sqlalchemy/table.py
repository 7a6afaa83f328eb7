"""The outbox table, the statements of its relay, and the lookup of a job."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from weakref import WeakSet

import sqlalchemy as sa

from logmq.api.outbox import Row, Unrelayed, message_range, unrelayed_job
from logmq.api.outbox_databases import mysql_delete_hint
from logmq.sqlalchemy.connection import configuration_of, is_shared, relay_connection

_MESSAGE_SIZE_MAX = 2**32 - 1
"""Makes MySQL choose LONGBLOB. The limit that counts is the broker's."""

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
    select = sa.select(table.c.message, table.c.retry_ms).where(table.c.message.between(*message_range(id)))
    with closing(relay_connection(engine)) as connection:
        rows = connection.read(select, {})
    return unrelayed_job(*rows[0]) if rows else None


class OutboxTable:
    """The `Table` of api/outbox.py."""

    def __init__(self, table: sa.Table, engine: sa.Engine) -> None:
        self.is_shared = is_shared(engine)
        self._table = table
        self._engine = engine
        self._configuration = configuration_of(engine)
        self._connection = relay_connection(engine)
        columns = table.c
        self._oldest = (  # built once, since an idle worker does nothing else
            sa.select(columns.id, columns.claimed_until_ms)
            .where(columns.retry_ms <= sa.bindparam("now_ms"))
            .order_by(columns.id)
            .limit(sa.bindparam("count_max", type_=sa.Integer))
        )

    def oldest(self, now_ms: int, count_max: int) -> dict[int, int]:
        """The claims on the oldest rows, by id."""
        # Only here, at the start of a batch: with other settings, its ids might mean the rows of another table.
        if (configuration := configuration_of(self._engine)) != self._configuration:
            self._configuration = configuration
            self.disconnect()

        rows = self._connection.read(self._oldest, {"now_ms": now_ms, "count_max": count_max})
        return {row.id: row.claimed_until_ms for row in rows}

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
        update = self._table.update().where(self._has_claim(ids, claimed_until_ms))
        return self._connection.write(update.values(claimed_until_ms=until_ms))

    def rows(self, ids: Sequence[int], claimed_until_ms: int) -> list[Row]:
        """The rows that have this claim, in order."""
        columns = self._table.c
        select = sa.select(columns.id, columns.topic, columns.message, columns.first_try_ms, columns.try_count)
        select = select.where(self._has_claim(ids, claimed_until_ms)).order_by(columns.id)
        return [Row(*row) for row in self._connection.read(select, {})]

    def postpone(self, ids: Sequence[int], claimed_until_ms: int, retry_ms: int, *, forget_tries: bool) -> None:
        """Hide the rows that still have this claim."""
        update = self._table.update().where(self._has_claim(ids, claimed_until_ms)).values(retry_ms=retry_ms)
        if forget_tries:
            update = update.values(try_count=0, first_try_ms=None)
        self._connection.write(update)

    def delete(self, ids: Sequence[int], claimed_until_ms: int) -> None:
        """Delete the rows that still have this claim."""
        delete = self._table.delete().where(self._has_claim(ids, claimed_until_ms))
        self._connection.write(delete.prefix_with(mysql_delete_hint(self._table.name), dialect="mysql"))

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

    def _has_claim(self, ids: Sequence[int], claimed_until_ms: int) -> sa.ColumnElement[bool]:
        columns = self._table.c
        return sa.and_(columns.id.in_(ids), columns.claimed_until_ms == claimed_until_ms)
