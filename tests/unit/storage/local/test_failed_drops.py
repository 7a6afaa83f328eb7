"""Topics whose files could not be deleted, or not all created: their names can be used again without a restart."""

import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.broker.topics import Topics
from logmq.errors import DiskFull, TopicExists
from logmq.model import Format, TopicPartition
from logmq.storage.engine import Appended, specs_of
from logmq.storage.local.meta import SqliteMeta, finish_drops
from logmq.storage.local.store import LocalStore

T = TopicPartition("t", 0)


class Broker:
    """What a start makes of a disk and a database."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.bench = Bench()
        self.backend = SimulatedBackend(seed=1)
        self.disk = self.backend.disk

    @asynccontextmanager
    async def start(self) -> AsyncIterator[Topics]:
        self.meta = SqliteMeta(self.path, self.bench.config, self.bench.clock)
        await finish_drops(self.meta, self.disk)
        topics = await self.meta.topics()
        self.bench.specs = [spec for topic in topics for spec in specs_of(topic)]
        async with self.backend.open(self.bench) as store:
            assert isinstance(store, LocalStore)
            self.store = store
            store.finish_drops_of(self.meta)
            yield Topics(self.meta, store, self.bench.config, topics)
        await self.meta.close()
        assert not self.bench.failures

    def files(self) -> list[str]:
        return [name for name in self.disk.sizes() if name.startswith("t")]

    async def produce(self) -> None:
        (result,) = await self.store.append([append(T, b"x")])
        assert isinstance(result, Appended)
        assert result.first_offset == 0


@pytest.fixture
def broker(tmp_path: Path) -> Broker:
    return Broker(tmp_path)


async def test_a_drop_that_could_not_delete_a_file_is_finished(broker: Broker) -> None:
    """The topic is gone at once, and can be created again as soon as its files are gone."""
    async with broker.start() as topics:
        await topics.create("t", format=Format.PLAIN, partition_count=2)
        await broker.produce()
        broker.disk.fail("unlink", 1, errno.EIO, count=2, only="t.log")
        await topics.drop("t")
        assert list(topics) == []
        await broker.store.maintain()
        with pytest.raises(TopicExists):
            await topics.create("t", format=Format.PLAIN)
        await broker.store.maintain()
        assert "t.log" in broker.files()  # the next try comes later
        broker.bench.clock.ms += 2_000
        await broker.store.maintain()
        assert broker.files() == []
        await topics.create("t", format=Format.PLAIN)
        await broker.produce()


async def test_a_drop_that_a_start_cannot_finish_is_finished_later(broker: Broker) -> None:
    """The broker starts all the same."""
    async with broker.start() as topics:
        await topics.create("t", format=Format.PLAIN)
        await broker.produce()
        await broker.meta.begin_drop("t")
    broker.disk.fail("unlink", 1, errno.EIO, only="t.log")
    async with broker.start() as topics:
        assert list(topics) == []
        await broker.store.maintain()
        assert broker.files() == []
        await topics.create("t", format=Format.PLAIN)
        await broker.produce()


async def test_a_topic_that_sqlite_does_not_forget_is_forgotten_later(broker: Broker) -> None:
    """As when another program is writing to `meta.sqlite`."""
    async with broker.start() as topics:
        await topics.create("t", format=Format.PLAIN)
        await broker.meta.begin_drop("t")
        broker.meta._database.execute("PRAGMA query_only = 1")
        await broker.meta.finish_drop("t")
        broker.meta._database.execute("PRAGMA query_only = 0")
        await broker.store.maintain()
        assert await broker.meta.dropping() == []


async def test_a_topic_of_which_only_some_files_could_be_created(broker: Broker) -> None:
    """What was created is deleted, at once or later. Then the topic can be created again."""
    async with broker.start() as topics:
        broker.disk.fail("create", 1, errno.ENOSPC, only="t@1.log")
        broker.disk.fail("unlink", 1, errno.EIO, only="t.log")
        with pytest.raises(DiskFull):
            await topics.create("t", format=Format.PLAIN, partition_count=2)
        assert "t.log" in broker.files()
        await broker.store.maintain()
        assert broker.files() == []
        await topics.create("t", format=Format.PLAIN, partition_count=2)
        await broker.produce()
    async with broker.start() as topics:
        assert [topic.name for topic in topics] == ["t"]
