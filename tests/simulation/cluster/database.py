"""A `World` as a database that restarts, fails over and goes back in time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

from tests.simulation.cluster.world import Faults, Link, World

from logmq.diagnostics.problems import Problems
from logmq.storage.cluster.services.services import Run, ServiceRefused, ServiceTimeout


class Database:
    """The server that has a world's keys, and unless there is a bucket, its objects."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.run = self.timeline = 1
        self.is_down = False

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


class DatabaseLink(Link):
    """`DatabaseKeys`."""

    def __init__(self, database: Database, random: Random, faults: Faults, address: str) -> None:
        super().__init__(database.world, random, faults)
        self.name = "PostgreSQL"
        self.run = Run(str(database.run), str(database.timeline), self.world.revision, (address,))
        self.seen_revision = self.world.revision
        self.is_broken = False
        self.problems = Problems()
        self._database = database
        self._on_break: Callable[[], None] = lambda: None

    def on_break(self, callback: Callable[[], None]) -> None:
        self._on_break = callback

    async def split_problem(self) -> None:
        return None

    async def size(self) -> int:
        return sum(map(len, self.world.objects.values()))

    async def close(self) -> None:
        self._on_break = lambda: None

    async def _call(self, act: Callable[[], Any], late_s: float = 0.0, *, may_repeat: bool = False) -> Any:
        seen = self.seen_revision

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
