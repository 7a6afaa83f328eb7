"""Repeating a slow request must not harm the request itself."""

import asyncio

from tests.simulation.cluster.virtual_time import run

from logmq.storage.cluster.services.hedging import HedgedObjects
from logmq.storage.cluster.services.services import ServiceTimeout


class OneWriteAtATime:
    """A slow store that refuses a write while another is in progress."""

    def __init__(self) -> None:
        self.refused_count = 0
        self._writing = asyncio.Lock()

    async def put(self, name: str, *parts: bytes) -> None:
        if self._writing.locked():
            self.refused_count += 1
            raise ServiceTimeout("429 Too Many Requests")
        async with self._writing:
            await asyncio.sleep(1.4)


def test_a_refused_copy_does_not_cancel_the_first_write() -> None:
    async def write() -> None:
        store = OneWriteAtATime()
        await HedgedObjects(store, lambda: None).put("a", b"x")
        assert asyncio.get_running_loop().time() < 1.5
        assert store.refused_count == 1

    run(write())
