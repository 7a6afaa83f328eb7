"""A `World` as a database that restarts, fails over, goes back in time, is slow, and runs out of connections."""

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import ContextVar, copy_context
from dataclasses import replace
from functools import partial
from math import inf
from random import Random
from typing import Any

from tests.simulation.cluster.world import Faults, Link, LinkPresence, World
from tests.simulation.parties import Party, current_party

from logmq.diagnostics.problems import ProblemKind
from logmq.storage.cluster.services.database_watch import watch_database
from logmq.storage.cluster.services.lease import DATABASE_RENEWALS
from logmq.storage.cluster.services.postgresql.pool import KeptConnections, Pool, Purpose
from logmq.storage.cluster.services.services import Run, ServiceRefused, ServiceTimeout, StoreStatus
from logmq.wire.cluster_status import DatabaseStatus

_PURPOSE = ContextVar("purpose", default=Purpose.READ)


class Database:
    """The server that has a world's keys, and unless there is a bucket, its objects."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.run = self.timeline = 1
        self.is_down = False
        self.was_standby = False
        self.wait_s = (0.0, 0.0)
        """The least and the most that a statement waits before it runs."""
        self.connections: list[Connection] = []
        self.connections_max = inf
        """What other programs have left for the brokers. A lower limit closes nothing."""
        self._stalled_until_s = 0.0

    def connect(self) -> Connection:
        if self.is_down:
            raise ServiceTimeout("the database is down")
        self.connections = [one for one in self.connections if one.is_in_use]
        if len(self.connections) >= self.connections_max:
            raise ServiceTimeout("too many connections")
        self.connections.append(Connection())
        return self.connections[-1]

    def stall(self, seconds: float) -> None:
        self._stalled_until_s = asyncio.get_running_loop().time() + seconds

    async def wait_for_turn(self, random: Random) -> None:
        await asyncio.sleep(
            max(random.uniform(*self.wait_s), self._stalled_until_s - asyncio.get_running_loop().time())
        )

    def snapshot(self) -> World:
        world = self.world
        return replace(
            world,
            values=dict(world.values),
            leases=dict(world.leases),
            objects=dict(world.objects),
            _checksums=dict(world._checksums),
        )

    def go_back(self, snapshot: World, *, with_objects: bool = True) -> None:
        """Lose all that came after a snapshot, without any other sign."""
        self.world.revision = snapshot.revision
        self.world.values = dict(snapshot.values)
        self.world.leases = {key: self.world.leases.get(key, end) for key, end in snapshot.leases.items()}
        if with_objects:
            self.world.objects = dict(snapshot.objects)
            self.world._checksums = dict(snapshot._checksums)

    def restart(self) -> None:
        self.run += 1

    def promote(self) -> None:
        self.run += 1
        self.timeline += 1
        self.was_standby = True

    def restore(self) -> None:
        self.promote()
        self.was_standby = False


class Connection:
    def __init__(self) -> None:
        self.is_closed = False
        self.party: Party | None = current_party()
        """None between two memberships, each of which is a party of its own."""

    @property
    def is_in_use(self) -> bool:
        return not self.is_closed and (self.party is None or not self.party.is_dead)

    def close(self, _reason: str = "") -> None:
        self.is_closed = True


async def _for(purpose: Purpose, call: Callable[..., Awaitable[Any]], *arguments: Any, **options: Any) -> Any:
    context = copy_context()
    context.run(_PURPOSE.set, purpose)
    return await asyncio.create_task(call(*arguments, **options), context=context)


class DatabaseLink(Link):
    """`DatabaseKV`, with the real pool."""

    can_hold_objects = True
    renewals = DATABASE_RENEWALS
    problem_kind = ProblemKind.DATABASE

    def __init__(
        self, database: Database, random: Random, faults: Faults, address: str, kept: KeptConnections | None = None
    ) -> None:
        super().__init__(database.world, random, faults)
        self.name = "PostgreSQL"
        user, _, place = address.partition("://")[2].rpartition("@")
        project = "".join(user.partition(".")[1:])
        self.run = Run(str(database.run), str(database.timeline), self.world.revision, (place,), user, project)
        self.seen_revision = self.world.revision
        self.is_broken = False
        self._database = database
        self._on_break: Callable[[], None] = lambda: None
        self._kept = kept
        self._pool = Pool(self._connect)
        for connection in kept.take() if kept else ():
            connection.party = current_party()
            self._pool.inherit(connection, None)

    async def _connect(self) -> Connection:
        await asyncio.sleep(self._delay())
        return self._database.connect()

    def on_break(self, callback: Callable[[], None]) -> None:
        self._on_break = callback

    async def describe(self) -> StoreStatus:
        return StoreStatus(database=DatabaseStatus(await self.size()))

    monitor = watch_database

    async def split_problem(self) -> None:
        return None

    async def was_promoted_from(self, timeline: str) -> bool:
        return self._database.was_standby and int(self.run.timeline) == int(timeline) + 1

    async def size(self) -> int:
        return sum(map(len, self.world.objects.values()))

    async def close(self) -> None:
        self._on_break = lambda: None
        for connection in self._pool.end("the connections are closed"):
            if self._kept is None or self.is_broken:
                connection.close()
            else:
                connection.party = None
                self._kept.connections.append(connection)

    async def is_current(self, *arguments: Any) -> bool:
        return await _for(Purpose.CHECK, super().is_current, *arguments)

    async def commit(self, *arguments: Any) -> int | None:
        return await _for(Purpose.COMMIT, super().commit, *arguments)

    async def call_store(self, *arguments: Any, **options: Any) -> Any:
        return await _for(Purpose.OBJECTS, super().call_store, *arguments, **options)

    async def announce(self, *arguments: Any) -> LinkPresence:
        presence = await _for(Purpose.COMMIT, super().announce, *arguments)
        presence.renew = partial(_for, Purpose.LEASE, presence.renew)
        return presence

    async def _call(self, act: Callable[[], Any], late_s: float = 0.0, *, may_repeat: bool = False) -> Any:
        statement = partial(self._statement, act, late_s, may_repeat=may_repeat)
        return await self._pool.run(_PURPOSE.get(), lambda _: asyncio.ensure_future(statement()))

    async def _statement(self, act: Callable[[], Any], late_s: float, *, may_repeat: bool) -> Any:
        seen = self.seen_revision
        await self._database.wait_for_turn(self.random)

        def guarded() -> tuple[Any, int] | None:
            if self._database.is_down:
                raise ServiceTimeout("the database is down")
            if self.is_broken or str(self._database.run) != self.run.name or self.world.revision < seen:
                return None
            return act(), self.world.revision

        answer = await super()._call(guarded, late_s, may_repeat=may_repeat)
        if answer is None and not self.is_broken:
            self.is_broken = True
            self._on_break()
        if self.is_broken:
            raise ServiceRefused("the database has restarted, or has been replaced or restored")
        result, revision = answer
        self.seen_revision = max(self.seen_revision, revision)
        return result
