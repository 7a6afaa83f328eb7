"""The stored scenarios for the planted bugs of backups. Each ends with the campaign's restore and comparison."""

import errno
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from tests.simulation.backup.campaign import WINDOW_MS, Campaign, Process
from tests.simulation.backup.host import Host
from tests.simulation.disk import SimulatedDisk
from tests.simulation.stored_scenarios import NoChance

from logmq.model import Format, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.restore import restore
from logmq.storage.local.files import SyncFailed


class Scenarios(Campaign):
    """Each public method but `play` is one. It begins with a topic `t` that has been backed up."""

    def __init__(self, scratch: Path) -> None:
        super().__init__(0, scratch)
        self.rng = NoChance()

    async def play(self, scenario: Callable[[Scenarios], Awaitable[None]]) -> None:
        async with self.running():
            for _ in range(3):
                await self._host.put("t", b"a" * 600)
            await self.process.ship()
            await scenario(self)

    @property
    def _host(self) -> Host:
        return self.process.host

    def _new_host(self) -> Host:
        host = super()._new_host()
        host.disk = SimulatedDisk(NoChance())
        return host

    async def _ship_after_restart(self, how: str = "cleanly") -> None:
        await self._host.stop(how=how)
        self.process = Process(self, await self._host.start())
        await self.process.ship()

    async def topic_replaced_after_the_snapshot(self) -> None:
        async def replace_topic() -> None:
            del self.process._meanwhile
            await self._host.topics.drop("t")
            await self._host.put("t", b"c" * 2500)

        await self._host.put("t", b"b")
        self.process._meanwhile = replace_topic
        await self.process.ship()

    async def trim(self) -> None:
        await self._host.store.trim(TopicPartition("t", 0), 604)
        await self.process.ship()

    async def compaction_before_a_restart(self) -> None:
        await self._host.topics.create("c", format=Format.BATCH, overrides={"cleanup.policy": "compact"})
        for key in b"aabbccdd":
            batch = encode([BatchRecord(0, 0, bytes([key]), bytes(900))])
            await self._host.store.append([Append(TopicPartition("c", 0), batch, (0,), (0,), 1)])
        await self.process.ship()
        await self._host._maintain()
        await self._host.settle()
        await self._ship_after_restart()

    async def other_index_after_a_restart(self) -> None:
        await self._set_date()
        await self._ship_after_restart()

    async def change_of_date(self) -> None:
        await self._set_date()
        await self.process.ship()

    async def _set_date(self) -> None:
        self.clock.wrong_by_ms -= 3600_000
        await self._host.store.maintain()
        self.clock.ms += 3600_000

    async def power_cut(self) -> None:
        await self._ship_after_restart("crash")

    async def replacement(self) -> None:
        await self._replace()

    async def hours_of_tidying(self) -> None:
        for _ in range(3):
            await self._host.put("t", b"b")
            self.clock.ms += 70 * 60_000
            await self.process.tidy()
        await self._restore(self.clock.now_ms() - WINDOW_MS)

    async def restore_of_a_dropped_topic(self) -> None:
        await self._host.topics.drop("t")
        await self.process.tidy()
        await self._restore(min(self.promised))

    async def restore_after_one_that_has_lost_pages(self) -> None:
        host = self._new_host()
        host.disk.fail("sync", 1, errno.EIO, only="t.log")
        with pytest.raises(SyncFailed):
            await restore(self.bucket, await find_point(self.bucket), host.disk, host.path)
        host.disk.open("t.log").forget_cached()
        await self._restore(None, host=host)
