"""What the store does in the background when the disk has no room."""

import asyncio
import errno

from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.model import TopicPartition
from logmq.storage.local.maintenance import CHECKPOINT_RETRY_S
from logmq.storage.local.store import LocalStore

A = TopicPartition("a", 0)


async def test_a_checkpoint_that_failed_is_not_tried_again_at_once() -> None:
    """Every refused append would ask for another one, and each costs syncs."""
    bench = Bench()
    bench.spec("a")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        assert isinstance(store, LocalStore)

        async def tries() -> int:
            """How often a checkpoint is written when it is asked for ten times."""
            before = backend.disk.syncs["a.log"]
            for _ in range(10):
                store._maintenance.begin_checkpoint()
                await asyncio.sleep(0)
                await store.trim(A, 0)  # waits for the checkpoint
                await asyncio.sleep(0)
            return backend.disk.syncs["a.log"] - before

        await store.append([append(A, b"x")])
        backend.disk.fail("create", 1, errno.ENOSPC, only="checkpoint.new")
        assert await tries() == 1
        bench.clock.ms += int(CHECKPOINT_RETRY_S * 1_000)
        assert await tries() == 1
        assert backend.disk.sizes()["checkpoint"] > 0
