"""A caller that is cancelled while it writes a checkpoint, such as retention at a stop, leaves no half-done one."""

import asyncio

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append

from logmq.config import Config
from logmq.model import TopicPartition

A = TopicPartition("a", 0)


@pytest.mark.parametrize("turn_count", [1, 2, 3])
async def test_the_next_checkpoint_succeeds(turn_count: int) -> None:
    bench = Bench(Config())
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as store:
        maintenance = store._maintenance

        async def write() -> None:
            async with maintenance.lock:
                await maintenance.write_checkpoint()

        await store.append([append(A, b"x")])
        writing = asyncio.create_task(write())
        for _ in range(turn_count):
            await asyncio.sleep(0)
        writing.cancel()
        await asyncio.wait([writing])

        await store.append([append(A, b"y")])
        try:
            await write()
        finally:
            if (left := maintenance._checkpointer._running) is not None:
                left.written.set()  # or closing would wait for it for ever
        assert not maintenance._checkpointer.due
