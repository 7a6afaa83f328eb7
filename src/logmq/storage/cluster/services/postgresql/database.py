"""A few connections, all to the server that this process knows.

Behind a pooler, the server can change under an open connection, and one that has gone back in time gives out the same
revisions again. So each call names the server and the highest revision that this process has seen, and the database
refuses it if either is wrong. To continue on another server, a broker connects and joins its cluster anew.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from enum import Enum, auto
from functools import partial

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.runtime.liveness import Watchdog
from logmq.storage.cluster.services.postgresql.address import PostgresAddress
from logmq.storage.cluster.services.postgresql.connection import Connection, Parameter, Row
from logmq.storage.cluster.services.postgresql.errors import RunEnded, WrongServer
from logmq.storage.cluster.services.postgresql.primaries import find_primaries, newest, split_message
from logmq.storage.cluster.services.postgresql.schema import Server, check_standby, prepare
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout, answered_within

_log = logger(__name__)

_START_TIMEOUT_S = 8.0
"""A server that is just starting or being promoted answers within this time."""


class Purpose(Enum):
    """Each has its own share of the connections, so that a lease never waits behind a large object."""

    LEASE = auto()
    READ = auto()
    COMMIT = auto()
    OBJECTS = auto()


_CONNECTIONS_MAX = {Purpose.LEASE: 1, Purpose.READ: 1, Purpose.COMMIT: 1, Purpose.OBJECTS: 3}


class Database:
    """Created by `connect`."""

    def __init__(self, address: PostgresAddress, *, creates: bool) -> None:
        self.address = address
        self.server: Server | None = None
        """As the newest connection has found it."""
        self.revision = 0
        """The highest that this process has seen."""
        self.is_broken = False
        """See `DatabaseKeys`."""
        self.on_break: Callable[[], None] = lambda: None
        self._creates = creates
        self._listed = address.servers()
        self._chosen = self._listed[0]
        """Where the known server was last reached."""
        self._shares = {purpose: asyncio.Semaphore(count) for purpose, count in _CONNECTIONS_MAX.items()}
        self._connections: set[Connection] = set()
        self._idle: list[Connection] = []
        self._watchdog = Watchdog(self._probe, self._drop_idle)
        self._ended_because = ""

    @classmethod
    async def connect(cls, url: str, *, creates: bool = True, seen_timeline: str | None = None) -> Database:
        """Open the first connection. With `creates`, a missing schema is created.

        Of several servers it takes the newest, and none from before `seen_timeline`. Raises: StartupError.
        """
        database = cls(PostgresAddress.parse(url), creates=creates)
        try:
            database._idle.append(await answered_within(_START_TIMEOUT_S, partial(database._open_first, seen_timeline)))
        except ServiceTimeout as error:
            raise StartupError(f"{database.address.shown} cannot be used: {error}") from error
        if database.server is not None and not database.server.syncs:
            _log.warning("PostgreSQL runs with fsync=off, so a power cut can destroy acknowledged messages")
        return database

    async def close(self) -> None:
        """Close the connections for good."""
        self._end("the connections to PostgreSQL are closed")
        await self._watchdog.close()

    def see(self, revision: int) -> None:
        """From now on, refuse a database that has not reached this revision."""
        self.revision = max(self.revision, revision)

    async def call(self, purpose: Purpose, procedure: str, *arguments: Parameter) -> Row:
        """Call a procedure of schema.sql on the known server, and return its results. Raises: ServiceTimeout."""
        places = ", ".join([f"${number + 1}" for number in range(2 + len(arguments))])
        statement = f'call "{self.address.schema}".{procedure}({places})'
        connection = await self._acquire(purpose)
        assert self.server is not None
        rows = await self._send(purpose, connection, statement, self.server.token, self.revision, *arguments)
        return rows[0] if rows else ()

    async def query(self, statement: str, *parameters: Parameter) -> list[Row]:
        """Run a statement without checking which server gets it. Raises: ServiceTimeout."""
        return await self._send(Purpose.READ, await self._acquire(Purpose.READ), statement, *parameters)

    async def split_problem(self) -> str | None:
        """See `DatabaseKeys.split_problem`."""
        if len(self._listed) > 1:
            with suppress(ServiceTimeout):
                primaries = await find_primaries(self._listed, self._watchdog)
                if len(primaries) > 1:
                    return split_message(primaries)
        return None

    def _send(
        self, purpose: Purpose, connection: Connection, statement: str, *parameters: Parameter
    ) -> asyncio.Future[list[Row]]:
        """The connection is released when the statement ends, even if the caller has stopped waiting before."""
        answer = connection.query(statement, *parameters)
        answer.add_done_callback(partial(self._release, purpose, connection))
        return asyncio.shield(answer)

    async def _acquire(self, purpose: Purpose) -> Connection:
        await self._shares[purpose].acquire()
        while self._idle:
            connection = self._idle.pop()
            if not connection.is_closed:
                return connection
            self._connections.discard(connection)
        try:
            return await self._open()
        except BaseException:
            self._shares[purpose].release()
            raise

    def _release(self, purpose: Purpose, connection: Connection, answer: asyncio.Future[list[Row]]) -> None:
        self._idle.append(connection)
        self._shares[purpose].release()
        error = answer.exception()
        if isinstance(error, RunEnded):
            self._break()
        elif isinstance(error, WrongServer):
            self._drop_connections(str(error))

    async def _open_first(self, seen_timeline: str | None) -> Connection:
        if len(self._listed) == 1:
            return await self._open_at(self._chosen)
        return await self._open_newest(self._listed, seen_timeline)

    async def _open(self) -> Connection:
        """The other servers are asked only if the known one fails, to notice a failover."""
        assert self.server is not None
        chosen = self._chosen
        try:
            return await self._open_at(chosen)
        except ServiceTimeout:
            others = [one for one in self._listed if one is not chosen]
            if others and not self._ended_because:
                with suppress(ServiceTimeout):
                    return await self._open_newest(others, self.server.timeline)
            raise

    async def _open_newest(self, servers: list[PostgresAddress], seen_timeline: str | None) -> Connection:
        primaries = await find_primaries(servers, self._watchdog)
        return await self._open_at(newest(primaries, seen_timeline).address)

    async def _open_at(self, address: PostgresAddress) -> Connection:
        self._check_open()
        connection = await Connection.open(address, self._watchdog)
        self._connections.add(connection)
        try:
            await self._examine(connection)
        except BaseException:
            connection.close()
            self._connections.discard(connection)
            raise
        self._chosen = address
        return connection

    async def _examine(self, connection: Connection) -> None:
        """Check that a connection leads to the known server. Raises: ServiceTimeout: it is refused."""
        if self.server is None:
            await check_standby(connection, self.address.schema)
        seen = self.revision
        server = await prepare(connection, self.address.schema, creates=self._creates and self.server is None)
        is_known = self.server is None or (server.token == self.server.token and server.revision >= seen)
        if not is_known:
            self._break()
        self._check_open()
        self.server = server
        self.see(server.revision)

    async def _probe(self, _endpoints: object) -> None:
        with closing(await Connection.open(self.address, self._watchdog)) as connection:
            await connection.query("select")  # a pooler answers the login itself

    def _drop_idle(self, _endpoints: object) -> None:
        for connection in self._idle:
            connection.close()

    def _break(self) -> None:
        if not self._ended_because:
            self.is_broken = True
            self._end("PostgreSQL has restarted, or has been replaced or restored")
            self.on_break()

    def _end(self, reason: str) -> None:
        self._ended_because = reason
        self._drop_connections(reason)

    def _check_open(self) -> None:
        if self._ended_because:
            raise ServiceRefused(self._ended_because)

    def _drop_connections(self, reason: str) -> None:
        for connection in self._connections:
            connection.close(reason)
