"""The contract of `Meta` for entries, tested locally and on a cluster whose services sometimes do not answer."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest
from tests.simulation.cluster.world import Faults, Link, World
from tests.support.clocks import MovedClock

from logmq.config import Config
from logmq.errors import UnreadableDirectory
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.engine import Meta
from logmq.storage.local.meta import SqliteMeta
from logmq.wire.protocol import PROTOCOL


class Local:
    """One directory, opened again and again."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Meta]:
        meta = SqliteMeta(self._path, Config(), MovedClock())
        try:
            yield meta
        finally:
            await meta.close()


class Cluster:
    """The same keys, opened by a new broker each time."""

    def __init__(self, _: Path) -> None:
        self._world = World()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Meta]:
        link = Link(self._world, Random(1), Faults(delay_max_s=0.0))
        yield ClusterMeta(link, "broker", {}, Config(), MovedClock())


@pytest.fixture(params=[Local, Cluster])
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Local | Cluster:
    made: Local | Cluster = request.param(tmp_path)
    return made


async def test_entries_survive_a_restart(backend: Local | Cluster) -> None:
    """They are found by kind and ordered by key, whatever characters keys and values contain."""
    async with backend.open() as meta:
        assert await meta.entries("user") == {}
        await meta.change_entries("user", {"b": "2", "a/ä x": "1\n", "c": ""})
        await meta.change_entries("acl", {"b": "other"})
        await meta.change_entries("users", {"x": "a kind whose name begins alike"})
    async with backend.open() as meta:
        assert list((await meta.entries("user")).items()) == [("a/ä x", "1\n"), ("b", "2"), ("c", "")]
        assert await meta.entries("acl") == {"b": "other"}


async def test_changes_replace_and_remove_entries(backend: Local | Cluster) -> None:
    """A call makes all its changes, and may remove a missing entry."""
    async with backend.open() as meta:
        await meta.change_entries("user", {"a": "1", "b": "2"})
        await meta.change_entries("user", {"a": "3", "b": None, "c": None})
        await meta.change_entries("user", {})
        assert await meta.entries("user") == {"a": "3"}


async def test_an_older_database_gets_the_protocol_number_and_a_newer_one_is_refused(tmp_path: Path) -> None:
    async with Local(tmp_path).open() as meta:
        await meta.change_entries("user", {"a": "1"})
        meta._database.execute("PRAGMA user_version = 2")
    async with Local(tmp_path).open() as meta:
        assert await meta.entries("user") == {"a": "1"}
        assert meta._database.execute("PRAGMA user_version").fetchone() == (PROTOCOL,)
        meta._database.execute(f"PRAGMA user_version = {PROTOCOL + 1}")
    with pytest.raises(UnreadableDirectory, match="use the newer LogMQ"):
        async with Local(tmp_path).open():
            pass


async def test_a_version_1_database_gets_the_entries_table(tmp_path: Path) -> None:
    """Its cluster id stays the same."""
    async with Local(tmp_path).open() as meta:
        assert isinstance(meta, SqliteMeta)
        cluster_id = await meta.cluster_id()
        meta._database.executescript("DROP TABLE entries; PRAGMA user_version = 1")
    async with Local(tmp_path).open() as meta:
        assert await meta.cluster_id() == cluster_id
        await meta.change_entries("user", {"a": "1"})
        assert await meta.entries("user") == {"a": "1"}
