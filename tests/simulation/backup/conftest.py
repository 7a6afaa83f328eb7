"""A broker's storage with a backup in memory, for single test cases."""

from pathlib import Path
from random import Random

import pytest
from tests.simulation.backup.bucket import Bucket
from tests.simulation.backup.host import Host, small_limits
from tests.support.clocks import MovedClock

from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.restore import Outcome, restore
from logmq.storage.local.backup.tidying import Tidier

HOUR_MS = 3600_000


class Site:
    """A bucket, the host that writes to it, and others to which it is restored."""

    def __init__(self, scratch: Path) -> None:
        self.clock = MovedClock(1_700_000_000_000)
        self.bucket = Bucket()
        self.hosts: list[Host] = []
        self._scratch = scratch
        self.host = self.new_host()

    def new_host(self) -> Host:
        self.hosts.append(Host(self._scratch, Random(len(self.hosts)), self.clock))
        return self.hosts[-1]

    async def join(self, **options: bool) -> None:
        self.writer = await self.host.join(self.bucket, **options)
        self.tidier = Tidier(self.bucket, self.writer.uploads, self.clock, 24 * HOUR_MS)
        await self.writer.ship()

    async def ship(self, topic: str, *payloads: bytes) -> None:
        """A second later, append and add a point."""
        self.clock.ms += 1000
        await self.host.put(topic, *payloads)
        await self.writer.ship()

    async def wait(self, ms: int, step_ms: int = HOUR_MS) -> None:
        """Let time pass, in which the backup does what a running broker's does."""
        for _ in range(ms // step_ms):
            self.clock.ms += step_ms
            await self.writer.ship()
            if self.tidier.is_due(self.writer.point):
                await self.tidier.tidy(self.writer.point)

    async def restore(self, until_ms: int | None = None, **options) -> tuple[Host, Outcome]:
        host = self.new_host()
        found = await find_point(self.bucket, until_ms)
        outcome = await restore(self.bucket, found, host.disk, host.path, **options)
        return await host.start(), outcome


@pytest.fixture
async def site(tmp_path):
    with small_limits():
        site = Site(tmp_path)
        await site.host.start()
        await site.join()
        yield site
        for host in site.hosts:
            await host.stop()
