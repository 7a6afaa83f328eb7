"""Which application a row belongs to. The table has no column for that, so it is at the end of the column `message`.

    ... | logmq-outbox-owner | c4 40 | the application's name, padded with spaces to 64 bytes

That is a last header in MessagePack, whose fixed size lets SQL find it.
A row without an owner belongs to every application.
"""

from collections.abc import Collection, Sequence

import msgspec
import sqlalchemy as sa

from logmq.api.outbox.messages import OWNER
from logmq.wire.http.outboxes import ForeignRows

DIALECTS = frozenset({"mariadb", "mysql", "postgresql", "sqlite"})
"""The dialects that are known to have `substr` and `length` for bytes. In any other, applications share all rows."""

_OWNER_SIZE = 64
_MARK = OWNER.encode() + bytes([0xC4, _OWNER_SIZE])
HEADER_SIZE = len(msgspec.msgpack.encode((OWNER, bytes(_OWNER_SIZE))))


def encode_owner(group: str) -> bytes:
    """The value of the header."""
    return group.encode().ljust(_OWNER_SIZE)


def decode_owner(owner: bytes) -> str:
    """The application's name."""
    return owner.decode(errors="replace").rstrip()


def owner_in(table: sa.Table) -> sa.ColumnElement[bytes]:
    """The value of the header, in a row that has one."""
    return _before_end(table, _OWNER_SIZE, _OWNER_SIZE)


def is_foreign(table: sa.Table, group: str) -> sa.ColumnElement[bool]:
    """Whether another application has added a row."""
    has_owner = _before_end(table, len(_MARK) + _OWNER_SIZE, len(_MARK)) == _MARK
    is_long_enough = sa.func.length(table.c.message) > _OWNER_SIZE  # in SQLite, a part of nothing is NULL
    return sa.and_(is_long_enough, owner_in(table) != encode_owner(group), has_owner)


def is_among(table: sa.Table, foreign: Sequence[ForeignRows]) -> sa.ColumnElement[bool]:
    """Whether a row is one of these."""
    others = [sa.and_(table.c.topic == rows.topic, owner_in(table) == encode_owner(rows.group)) for rows in foreign]
    return sa.or_(sa.false(), *others)


def belongs_to(table: sa.Table, groups: Collection[str]) -> sa.ColumnElement[bool]:
    """Whether one of these applications has added a row."""
    return sa.or_(sa.false(), *[owner_in(table) == encode_owner(group) for group in sorted(groups)])


def before_owner(table: sa.Table, size: int) -> sa.ColumnElement[bytes]:
    """The `size` bytes that come before the header, in a row that has one."""
    return _before_end(table, HEADER_SIZE + size, size)


def _before_end(table: sa.Table, distance: int, size: int) -> sa.ColumnElement[bytes]:
    message = table.c.message
    return sa.func.substr(
        message, sa.func.length(message, type_=sa.Integer) - (distance - 1), size, type_=sa.LargeBinary
    )
