"""Chooses among the servers in an address. libpq takes the first that accepts writes, which may be a former primary."""

import asyncio
from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple

from logmq.runtime.liveness import Watchdog
from logmq.storage.cluster.services.postgresql.address import PostgresAddress
from logmq.storage.cluster.services.postgresql.connection import Connection
from logmq.storage.cluster.services.postgresql.errors import READ_ONLY, NoConnection
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout

_ANSWER_TIMEOUT_S = 4.0
_STATE = "select current_setting('transaction_read_only')::boolean, extract(epoch from pg_postmaster_start_time())"
_TIMELINE = "select (pg_control_system()).system_identifier::text, left(pg_walfile_name(pg_current_wal_lsn()), 8)"


class Primary(NamedTuple):
    """A server that accepts writes."""

    address: PostgresAddress
    started: str
    """Tells servers apart, since two poolers may lead to the same one."""
    system: str
    """Shared by a server and its standbys. Empty if the provider withholds it."""
    timeline: int
    """Rises with each promotion."""

    def precedes(self, system: str, timeline: int) -> bool:
        """Whether that timeline has superseded this server's."""
        return self.system == system and self.timeline < timeline

    def __str__(self) -> str:
        return self.address.endpoints[0] + (f" (timeline {self.timeline})" if self.system else "")


async def find_primaries(servers: Sequence[PostgresAddress], watchdog: Watchdog) -> list[Primary]:
    """Ask all of these servers at once. Raises: ServiceTimeout: none accepts writes."""
    errors: dict[str, ServiceTimeout] = {}

    async def ask(server: PostgresAddress) -> Primary | None:
        try:
            with closing(await Connection.open(server, watchdog)) as connection:
                return await asyncio.wait_for(_identify(server, connection), _ANSWER_TIMEOUT_S)
        except ServiceTimeout as error:
            errors[server.endpoints[0]] = error
        except TimeoutError:
            errors[server.endpoints[0]] = ServiceTimeout("PostgreSQL does not answer")
        return None

    found = {one.started: one for one in await asyncio.gather(*map(ask, servers)) if one is not None}
    if not found:
        kind = ServiceRefused if all(isinstance(one, ServiceRefused) for one in errors.values()) else NoConnection
        raise kind("; ".join(f"{endpoint}: {errors[endpoint]}" for endpoint in sorted(errors)))
    return list(found.values())


async def _identify(server: PostgresAddress, connection: Connection) -> Primary:
    ((is_read_only, started),) = await connection.query(_STATE)
    if is_read_only:
        raise ServiceTimeout(READ_ONLY)
    try:
        ((system, timeline),) = await connection.query(_TIMELINE)
    except ServiceTimeout:
        if connection.is_closed:
            raise
        return Primary(server, str(started), "", 0)
    return Primary(server, str(started), system, int(timeline, 16))


def newest(primaries: Sequence[Primary], seen_timeline: str | None) -> Primary:
    """The one that has superseded the others. `seen_timeline` is the last `Server.timeline` that this process has used.

    Raises: ServiceTimeout: there is none, or it has been superseded itself.
    """
    *others, chosen = sorted(primaries, key=lambda one: one.timeline)
    if not all(one.precedes(chosen.system, chosen.timeline) for one in others):
        raise ServiceTimeout(split_message(primaries))

    if seen_timeline is not None:
        system, timeline, *_ = seen_timeline.split("/")
        if chosen.precedes(system, int(timeline, 16)):
            raise ServiceTimeout(
                f"{chosen} is a former primary: bring back the server that has replaced it. If that is lost for good,"
                " stop the brokers, and run: logmq cluster recover"
            )
    return chosen


def split_message(primaries: Sequence[Primary]) -> str:
    """What to tell the operator if there is more than one."""
    names = ", ".join(map(str, primaries))
    return f"several PostgreSQL servers accept writes, which can split the cluster: {names}; stop all but the primary"
