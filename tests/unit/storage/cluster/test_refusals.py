"""What the object store refuses, and garbage collection that stops, are reported for as long as they last."""

import asyncio
from collections.abc import Iterable

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import LinkObjects, World
from tests.unit.storage.cluster.recoveries import link_to, with_topic, write

from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.errors import StartupError
from logmq.storage.cluster.formats import HOLDS
from logmq.storage.cluster.services.refusals import WatchedObjects
from logmq.storage.cluster.services.services import ServiceRefused, ServiceTimeout, until_answered
from logmq.storage.objects.retrying import CommandObjects


class Refusing(LinkObjects):
    """Fails the reads and deletes of one object."""

    name = "wal/1"
    error: type[ServiceTimeout] = ServiceRefused
    failure_count = 0

    def _check(self, name: str) -> None:
        if name == self.name:
            self.failure_count += 1
            raise self.error(f"{name}: denied")

    async def get(self, name: str, start: int, size: int) -> bytes:
        self._check(name)
        return b""

    async def delete(self, names: Iterable[str]) -> None:
        for name in names:
            self._check(name)


@pytest.mark.parametrize(("error", "attempt_count"), [(ServiceRefused, 1), (ServiceTimeout, 10)])
def test_a_command_gives_up_inside_a_loop_that_would_not(error: type[ServiceTimeout], attempt_count: int) -> None:
    async def scenario() -> None:
        store = Refusing(link_to(World()))
        store.error = error
        objects = CommandObjects(store, "s3://b")
        with pytest.raises(StartupError, match="s3://b: wal/1: denied"):
            await until_answered(lambda: objects.get("wal/1", 0, 1))
        assert store.failure_count == attempt_count

    run(scenario())


@pytest.mark.parametrize("end", ["allowed", "not repeated"])
def test_denied_deletes_are_a_problem_until_they_end(end: str) -> None:
    """The deletion of another object does not clear it."""

    async def scenario() -> None:
        store = Refusing(link_to(World()))
        objects = WatchedObjects(store, Problems())
        with pytest.raises(ServiceRefused):
            await objects.delete(["wal/1"])
        await objects.delete(["wal/2"])
        assert objects.problems.count(ProblemKind.DELETES_DENIED) == 1

        if end == "allowed":
            store.name = ""
            await objects.delete(["wal/0", "wal/1"])
        else:
            await asyncio.sleep(301)
        assert objects.problems.messages() == []

    run(scenario())


def test_a_refused_read_ends_a_start_that_waits_for_it() -> None:
    async def scenario() -> None:
        objects = WatchedObjects(Refusing(link_to(World())), Problems())
        reading = asyncio.create_task(until_answered(lambda: objects.get("wal/1", 0, 1)))
        with pytest.raises(StartupError, match="wal/1: denied"):
            async with objects.failing_on_refusal():
                await asyncio.wait([reading])
        assert objects.problems.count(ProblemKind.OBJECT_STORE) == 1
        reading.cancel()

    run(scenario())


def test_a_long_suspension_of_garbage_collection_is_a_problem() -> None:
    """That of an ordinary backup is not."""

    async def scenario() -> None:
        a = await with_topic()
        store = a.member.store

        async def problems_after(seconds: float) -> list[str]:
            await asyncio.sleep(seconds)
            await write(a, "x")
            await store.maintenance.checkpoint()
            return store.metrics.problems.messages()

        a.world.commit({}, {f"{HOLDS}target/1": b""}, [])
        assert await problems_after(0) == []
        store.maintenance._suspended_s -= 3590  # an hour of a cluster is expensive even in virtual time
        assert await problems_after(5) == []
        (problem,) = await problems_after(5)
        assert "suspended for over an hour: a backup is running" in problem
        a.world.commit({}, {}, [f"{HOLDS}target/1"])
        assert await problems_after(0) == []

    run(scenario())
