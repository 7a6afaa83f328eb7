"""Sends statements only to the server that this process knows.

Behind a pooler, the server can change under an open connection, and one that has gone back in time gives out the same
revisions again. So each call names the server and the highest revision that this process has seen, and the database
refuses it if either is wrong. To continue on another server, a broker connects and joins its cluster anew.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.runtime.liveness import Watchdog
from logmq.storage.cluster.services.postgresql.address import PostgresAddress
from logmq.storage.cluster.services.postgresql.connection import Connection, Parameter, Row
from logmq.storage.cluster.services.postgresql.errors import NoConnection, RunEnded, WrongServer
from logmq.storage.cluster.services.postgresql.pool import KeptConnections, Pool, Purpose
from logmq.storage.cluster.services.postgresql.primaries import find_primaries, newest, split_message
from logmq.storage.cluster.services.postgresql.schema import Query, Server, check_standby, is_slow, prepare
from logmq.storage.cluster.services.services import ServiceTimeout, answered_within

_log = logger(__name__)

_START_TIMEOUT_S = 8.0
"""A server that is just starting or being promoted answers within this time."""
_CLOSED = "the connections to PostgreSQL are closed"
_REPLACED = "PostgreSQL has restarted, or has been replaced or restored"
_NO_FSYNC = (
    "PostgreSQL runs with fsync=off. That is expected on Neon, whose storage makes commits durable in another way;"
    " on an ordinary server, a power cut can destroy acknowledged messages"
)


class Database:
    """The connections to a cluster's PostgreSQL. Created by `connect`."""

    def __init__(self, address: PostgresAddress, kept: KeptConnections[Connection] | None, *, creates: bool) -> None:
        self.address = address
        self.server: Server | None = None
        """As the first connection has found it."""
        self.user = ""
        self.revision = 0
        """The highest that this process has seen."""
        self.is_broken = False
        """Whether the database may have gone back in time, so that all requests are refused."""
        self.on_break: Callable[[], None] = lambda: None
        self._creates = creates
        self._kept = kept
        self._listed = address.servers()
        self._chosen = self._listed[0 if kept is None else kept.server_index]
        """Where the known server was last reached."""
        self._pool = Pool(self._open)
        self._watchdog = Watchdog(self._probe, lambda _: self._pool.drop_idle())
        if kept is not None:
            for connection in kept.take():
                self.user = connection.user
                self._pool.inherit(connection, connection.resume(self._watchdog))

    @classmethod
    async def connect(
        cls,
        url: str,
        *,
        creates: bool = True,
        seen_timeline: str | None = None,
        kept: KeptConnections[Connection] | None = None,
    ) -> Database:
        """Open the first connection. With `creates`, a missing schema is created.

        Of several servers it takes the newest, and none from before `seen_timeline`. It uses the connections in `kept`,
        and leaves its own there in the end. Raises: StartupError.
        """
        database = cls(PostgresAddress.parse(url), kept, creates=creates)
        try:
            server = await answered_within(_START_TIMEOUT_S, partial(database._find_server, seen_timeline))
        except ServiceTimeout as error:
            await database.close()
            raise StartupError(f"{database.address.shown} cannot be used: {error}") from error
        except BaseException:
            await database.close()
            raise

        database.server = server
        database.see(server.revision)
        if not server.syncs and not database._is_kept(server):
            _log.warning(_NO_FSYNC)
        return database

    async def close(self) -> None:
        """Fail all statements, now and later. The connections are closed, unless they are to be kept."""
        kept = self._kept
        for connection in self._pool.end(_CLOSED):
            if kept is None:
                connection.close(_CLOSED)
            else:
                connection.suspend(_CLOSED)
                kept.connections.append(connection)
        if kept is not None and self.server is not None:
            kept.token = self.server.token
            kept.server_index = self._listed.index(self._chosen)
        await self._watchdog.close()

    def see(self, revision: int) -> None:
        """From now on, refuse a database that has not reached this revision."""
        self.revision = max(self.revision, revision)

    async def call(self, purpose: Purpose, procedure: str, *arguments: Parameter) -> Row:
        """Call a procedure of schema.sql on the known server, and return its results. Raises: ServiceTimeout."""
        places = ", ".join([f"${number + 1}" for number in range(2 + len(arguments))])
        statement = f'call "{self.address.schema}".{procedure}({places})'

        def send(connection: Connection) -> asyncio.Future[list[Row]]:
            assert self.server is not None
            answer = connection.query(statement, self.server.token, self.revision, *arguments)
            answer.add_done_callback(self._check_server)  # even if the caller has stopped waiting
            return answer

        rows = await self._pool.run(purpose, send)
        return rows[0] if rows else ()

    async def query(self, statement: str, *parameters: Parameter) -> list[Row]:
        """Run a statement without checking which server gets it. Raises: ServiceTimeout."""
        return await self._pool.run(Purpose.READ, lambda connection: connection.query(statement, *parameters))

    async def has_row(self, purpose: Purpose, source: str, *parameters: Parameter) -> bool:
        """Whether this is the known server, and `source` has a row. Raises: ServiceTimeout.

        `source` is a table with a where clause. Polls ask this first, as the answer has a quarter of a call's size.
        """
        assert self.server is not None
        schema = f'"{self.address.schema}"'
        values = (*parameters, self.server.token)
        statement = f"select from {source.format(schema=schema)} and {schema}.server_token() = ${len(values)}"
        return bool(await self._pool.run(purpose, lambda connection: connection.query(statement, *values)))

    async def split_problem(self) -> str | None:
        """A message if more than one of the servers in the address accepts writes; otherwise None."""
        if len(self._listed) > 1:
            with suppress(ServiceTimeout):
                primaries = await find_primaries(self._listed, self._watchdog)
                if len(primaries) > 1:
                    return split_message(primaries)
        return None

    def _check_server(self, answer: asyncio.Future[list[Row]]) -> None:
        error = answer.exception()
        if self._pool.ended_because or not isinstance(error, WrongServer):
            return
        if isinstance(error, RunEnded):
            self.is_broken = True
            for connection in self._pool.end(_REPLACED):
                connection.close(_REPLACED)
            self.on_break()
        else:
            self._pool.drop_all(str(error))

    async def _find_server(self, seen_timeline: str | None) -> Server:
        """A new connection is preferred to the kept ones, since only it shows where the address leads now."""
        try:
            connection = await self._open_first(seen_timeline)
        except NoConnection:
            if not self._pool.has_idle:
                raise
            return await self._find_kept_server()

        try:
            server = await self._examine(connection.query)
        except BaseException:
            connection.close()
            raise
        if not self._is_kept(server):
            self._pool.drop_all(_REPLACED)
        self.user = connection.user
        self._pool.exchange(connection)
        return server

    async def _find_kept_server(self) -> Server:
        try:
            server = await self._examine(self.query)
            if not self._is_kept(server):  # behind a pooler
                raise WrongServer(_REPLACED)
        except WrongServer as error:
            self._pool.drop_all(str(error))
            raise
        return server

    def _is_kept(self, server: Server) -> bool:
        return self._kept is not None and self._kept.token == server.token

    async def _examine(self, query: Query) -> Server:
        await check_standby(query, self.address.schema)
        return await prepare(query, self.address.schema, creates=self._creates)

    async def _open_first(self, seen_timeline: str | None) -> Connection:
        if len(self._listed) == 1:
            return await Connection.open(self._chosen, self._watchdog)
        return await self._open_newest(self._listed, seen_timeline)

    async def _open(self) -> Connection:
        """One more connection. It needs no examination, since each call checks its server.

        The other servers are asked only if the known one fails, to notice a failover.
        """
        chosen = self._chosen
        try:
            return await Connection.open(chosen, self._watchdog)
        except ServiceTimeout:
            others = [one for one in self._listed if one is not chosen]
            if others and self.server is not None:
                with suppress(ServiceTimeout):
                    return await self._open_newest(others, self.server.timeline)
            raise

    async def _open_newest(self, servers: list[PostgresAddress], seen_timeline: str | None) -> Connection:
        address = newest(await find_primaries(servers, self._watchdog), seen_timeline).address
        connection = await Connection.open(address, self._watchdog)
        self._chosen = address
        return connection

    async def _probe(self, _endpoints: object) -> None:
        """A statement that waits for a disk or a standby would wait on a new connection too, and occupy both."""
        with closing(await Connection.open(self.address, self._watchdog)) as connection:
            if await is_slow(connection.query, self.address.schema):
                raise ServiceTimeout("PostgreSQL is slow")
