"""Creates a cluster's schema, checks its version, and identifies the server that has it."""

from collections.abc import Awaitable, Callable
from importlib.resources import files
from typing import NamedTuple

from logmq.storage.cluster.services.postgresql.connection import Row
from logmq.storage.cluster.services.postgresql.errors import READ_ONLY, WrongServer
from logmq.storage.cluster.services.services import NoCluster, ServiceRefused, ServiceTimeout

type Query = Callable[..., Awaitable[list[Row]]]
"""Runs a statement with its parameters."""

VERSION = 1
"""Of schema.sql. Once released, a version never changes: its successor must upgrade it, and keep its procedures."""
_OLDEST_SERVER = 14

_LOOK = """
select current_setting('server_version_num')::integer / 10000, current_setting('transaction_read_only')::boolean,
    exists (select from pg_tables where schemaname = $1 and tablename = 'logmq_format')
"""
_CREATE = """
do $create$ begin
    commit;
    set transaction isolation level read committed;
    perform pg_advisory_xact_lock(hashtext('logmq'), hashtext('{name}'));
    if not exists (select from pg_namespace where nspname = '{name}') then
        create schema "{name}";
    end if;
    if not exists (select from pg_tables where schemaname = '{name}' and tablename = 'logmq_format') then
        execute $definitions$ {definitions} $definitions$;
    end if;
    commit;
end $create$
"""
_IDENTIFY = """
select "{name}".server_token(), "{name}".timeline() || '/' || oid, "{name}".last_revision(),
    current_setting('fsync')::boolean, session_user::text
from pg_database where datname = current_database()
"""
"""A database that was created from a template differs from it in nothing but its own oid."""
_AWAITED_STANDBY = """
select current_setting('synchronous_standby_names') from pg_stat_activity
where wait_event = 'SyncRep' and query_start < now() - interval '2 seconds' and starts_with(query, $1) limit 1
"""
_SLOW_STATEMENT = """
select from pg_stat_activity
where state = 'active' and wait_event_type is distinct from 'Client' and query_start < now() - interval '1 second'
    and datname = current_database() and strpos(query, $1) > 0 limit 1
"""


class Server(NamedTuple):
    """What a new connection has found."""

    token: str
    """Changes with each restart, promotion and restore."""
    timeline: str
    """Changes with each promotion and restore."""
    revision: int
    syncs: bool
    role: str
    """The user, as the server knows it. A pooler may have removed a part of the name."""


def is_next_timeline(timeline: str, earlier: str) -> bool:
    """Whether one `Server.timeline` directly follows another, with the very same tables."""
    system, number, *tables = timeline.split("/")
    earlier_system, earlier_number, *earlier_tables = earlier.split("/")
    has_same_tables = (system, tables) == (earlier_system, earlier_tables)
    return has_same_tables and int(number, 16) == int(earlier_number, 16) + 1


async def prepare(query: Query, name: str, *, creates: bool) -> Server:
    """Check that the server and this schema can be used. With `creates`, a missing schema is created.

    Raises: ServiceTimeout.
    """
    ((release, is_read_only, exists),) = await query(_LOOK, name)
    if release < _OLDEST_SERVER:
        raise ServiceRefused(f"this is PostgreSQL {release}, and LogMQ needs {_OLDEST_SERVER} or newer")
    if is_read_only:
        raise WrongServer(READ_ONLY)

    if not exists:
        if not creates:
            raise NoCluster(
                f"the database has no cluster in the schema {name}: check the address. If the schema was dropped,"
                " restore it, or restart the brokers to begin an empty cluster"
            )
        definitions = files(__package__).joinpath("schema.sql").read_text().replace("{schema}", f'"{name}"')
        await query(_CREATE.format(name=name, definitions=definitions))

    ((version,),) = await query(f'select max(version) from "{name}".logmq_format')
    if version is None:
        raise ServiceRefused(f"the tables in the schema {name} are empty: finish restoring them, or drop the schema")
    if version > VERSION:
        raise ServiceRefused(f"the schema {name} has version {version}, and this LogMQ knows {VERSION}: upgrade LogMQ")
    (found,) = await query(_IDENTIFY.format(name=name))
    return Server(*found)


async def check_standby(query: Query, name: str) -> None:
    """Check that no commit in this schema is stuck waiting for a standby, as any other commit would then be.

    Raises: ServiceTimeout.
    """
    try:
        rows = await query(_AWAITED_STANDBY, f'call "{name}".')
    except ServiceRefused:  # the provider withholds the view
        return
    if rows:
        raise ServiceTimeout(
            f"PostgreSQL is waiting for its synchronous standby (synchronous_standby_names = '{rows[0][0]}'):"
            " bring the standby back, or change that setting"
        )


async def is_slow(query: Query, name: str) -> bool:
    """Whether the server has been working on a statement in this schema for a while. Raises: ServiceTimeout."""
    try:
        return bool(await query(_SLOW_STATEMENT, f'"{name}".'))
    except ServiceRefused:  # the provider withholds the view
        return False
