"""A failed sync stops the store, wherever it happens."""

import errno

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.support.waiting import eventually

from logmq.config import Config
from logmq.errors import Unavailable
from logmq.limits import MIB
from logmq.model import TopicPartition
from logmq.storage.engine import Appended
from logmq.storage.local.files import SyncFailed

A = TopicPartition("a", 0)


@pytest.mark.parametrize("name", ["a.log", "a.index", "checkpoint.new", "journal.2"])
async def test_a_sync_that_fails_in_the_background_ends_the_store(name: str) -> None:
    """The sync may be of a log or index during a checkpoint, of the checkpoint itself, or of a spare journal file."""
    bench = Bench()
    bench.spec("a")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        assert isinstance((await store.append([append(A, b"before")]))[0], Appended)
        backend.disk.fail("sync", 1, errno.EIO, only=name)
        bench.clock.ms += 10 * bench.config.checkpoint_interval_ms
        await store.maintain()
        await eventually(lambda: bench.failures)
        assert [type(error) for error in bench.failures] == [SyncFailed]
        assert isinstance((await store.append([append(A, b"after")]))[0], Unavailable)


async def test_after_a_failed_sync_nobody_waits_for_room() -> None:
    """There will be none, and what is appended is refused at once."""
    bench = Bench(Config(append_queue_size_bytes=1 * MIB))
    bench.spec("a")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        backend.disk.fail("sync", 1, errno.EIO, only="a.log")
        call = store.append([append(A, bytes(1 * MIB))])
        room = store.backpressure()
        assert room is not None
        await room
        assert isinstance((await call)[0], Unavailable)
        assert store.backpressure() is None
        assert store.store_statistics().waiting_bytes == 0
