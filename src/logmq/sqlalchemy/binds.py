"""Makes a session with several databases insert an outbox's rows into the right one.

Such a session is configured by the application's classes and tables, among which the outbox's own are not.
"""

from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.ext.horizontal_shard import ShardedSession

type _Binds = Mapping[Any, sa.Engine | sa.Connection]


def route_row(row: Any, table: sa.Table, engine: sa.Engine) -> None:
    """Send a row that has just been added to a session to the database of `engine`, unless the session has a rule."""
    session = orm.object_session(row)
    if isinstance(session, ShardedSession):
        _choose_shard(session, row, engine)
    elif session is not None:  # a test may have a mock
        _bind_table(session, table, engine)


def address_of(url: sa.URL) -> object:
    """An application may reach one database with two drivers."""
    return url.get_backend_name(), url.host, url.port, url.database


def _bind_table(session: Any, table: sa.Table, engine: sa.Engine) -> None:
    """It must be one of the session's own binds, since another object would get a transaction of its own."""
    binds: _Binds = session.binds if hasattr(session, "binds") else session._Session__binds
    if not binds or table in binds:
        return
    if session.bind is not None:
        binds = {None: session.bind, **binds}

    keys = _keys_for(engine, binds)
    if not keys and len(set(binds.values())) == 1:  # as in a test that replaces the database
        keys = list(binds)
    if keys and None not in keys:
        session.bind_table(table, binds[keys[0]])


def _choose_shard(session: Any, row: Any, engine: sa.Engine) -> None:
    state = sa.inspect(row)
    try:
        session.shard_chooser(state.mapper, row)
    except Exception:  # it knows only the application's classes
        state.identity_token = next(iter(_keys_for(engine, session._ShardedSession__shards)), None)


def _keys_for(engine: sa.Engine, binds: _Binds) -> list[Any]:
    """The keys of the binds that lead to an engine's database, with those of the engine itself first."""
    keys = [key for key, bind in binds.items() if address_of(bind.engine.url) == address_of(engine.url)]
    return sorted(keys, key=lambda key: binds[key].engine is not engine)
