"""A task that counts how often it gets a turn."""

import asyncio


class Other:
    """Another client, who counts its turns."""

    def __init__(self) -> None:
        self.turn_count = 0
        self._task = asyncio.ensure_future(self._run())

    async def _run(self) -> None:
        while True:
            self.turn_count += 1
            await asyncio.sleep(0)

    async def leave(self) -> int:
        self._task.cancel()
        await asyncio.wait([self._task])
        return self.turn_count
