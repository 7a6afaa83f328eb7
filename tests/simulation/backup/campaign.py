"""One seeded run of a broker with a backup: every restore must equal its state at the restored point.

Clients, retention, compaction and conversions work between any two steps of the backup. Requests fail or arrive late.
The broker is killed, loses power, or is replaced by a restored one while it keeps running. Restores lose power too.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from unittest.mock import patch

from tests.simulation.backup.bucket import Bucket, Connection
from tests.simulation.backup.host import Host, small_limits
from tests.simulation.disk import PowerCut
from tests.support.clocks import MovedClock

from logmq.errors import Unavailable
from logmq.storage.local.backup import catalog
from logmq.storage.local.backup.catalog import find_point
from logmq.storage.local.backup.ownership import Refused
from logmq.storage.local.backup.reserving import has_data
from logmq.storage.local.backup.restore import restore, verify
from logmq.storage.local.backup.tidying import Tidier
from logmq.storage.local.backup.writer import Writer
from logmq.storage.local.names import RESTORING
from logmq.storage.objects.retrying import RetryingObjects

WINDOW_MS = 2 * 3600_000


class Process:
    """A host's broker while it runs, with its backup."""

    def __init__(self, campaign: Campaign, host: Host) -> None:
        self.campaign = campaign
        self.host = host
        self.writer: Writer | None = None
        self._is_shipping = False
        self._steps_left = -1
        """Until the process is killed."""
        self.objects = campaign.connect(self._meanwhile)
        self._may_work = True
        snapshot = host.source.snapshot

        async def watched_snapshot(known):
            host.clock.ms += 1
            taken = await snapshot(known)
            campaign.states[taken.time_ms] = self._state = await host.state()
            await self._meanwhile()
            return taken

        host.source.snapshot = watched_snapshot

    async def _meanwhile(self) -> None:
        self._steps_left -= 1
        if not self._steps_left:
            raise PowerCut
        rng = self.campaign.rng
        if self._may_work and self.campaign.work_left and rng.random() < (0.25 if self._is_shipping else 0.03):
            self.campaign.work_left -= 1
            for _ in range(rng.randint(1, 3)):
                await self.host.work()
            if not self._is_shipping and self.writer is not None:
                await self.ship()  # beside the tidying

    async def ship(self) -> None:
        self._is_shipping = True
        try:
            if self.writer is None:
                self.writer = await self.host.join(self.objects)
                self._tidier = Tidier(self.objects, self.writer.uploads, self.host.clock, WINDOW_MS)
            await self.writer.ship()
        finally:
            self._is_shipping = False
        if self is self.campaign.process:
            assert self.campaign.states[self.writer.point.time_ms] == self._state, "a change was not shipped"
            self.campaign.promised.add(self.writer.point.time_ms)

    async def tidy(self) -> None:
        await self.ship()
        await self._tidier.tidy(self.writer.point)

    async def die_at_work(self) -> None:
        """Stop at some step of shipping or tidying, or of writing the note."""
        rng, self._may_work = self.campaign.rng, False
        await self.host.work()
        if rng.random() < 0.2:
            self.host.disk.cut_after(rng.randint(1, 4))
            how = "crash"
        else:
            self._steps_left = rng.randint(1, rng.choice((6, 40)))
            how = rng.choice(("kill", "crash"))
        try:
            await self.tidy()
        except PowerCut, Unavailable:
            self.campaign.counts["deaths at work"] += 1
        await self.host.stop(how=how)


class Campaign:
    def __init__(self, seed: int, scratch: Path) -> None:
        self.rng = Random(seed)
        self.scratch = scratch
        self.clock = MovedClock(1_700_000_000_000)
        self.bucket = Bucket()
        self.states: dict[int, dict] = {}
        """What the broker had at each snapshot, by time."""
        self.promised: set[int] = set()
        """The times of the points that were reported as backed up."""
        self.counts: Counter[str] = Counter()
        self.work_left = 0
        """Interruptions in this step. Work makes requests, and requests make work, so they need a limit."""
        self._late: list[Callable[[], Awaitable]] = []
        self._hosts: list[Host] = []

    def connect(self, meanwhile: Callable[[], Awaitable[None]]) -> RetryingObjects:
        return RetryingObjects(Connection(self.bucket, self.rng, meanwhile, self._late), lambda error, attempt: None)

    def _new_host(self) -> Host:
        self._hosts.append(Host(self.scratch, self.rng, self.clock))
        return self._hosts[-1]

    async def run(self, step_count: int) -> Counter[str]:
        steps = {
            self._ship: 12, self._tidy: 4, self._restart: 1, self._die: 2, self._replace: 0.8, self._check: 1,
            self._check_earlier: 1.5, self._deliver_late: 1,
        }  # fmt: skip
        async with self.running():
            await self._ship()
            for step in self.rng.choices(list(steps), list(steps.values()), k=step_count):
                self.work_left = 10
                await step()
        return self.counts

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Start a broker, and check its backup after the block."""
        with small_limits(), patch.object(catalog, "_FIRST_READ_SIZE", 20):  # the sizes of headers vary by chance
            try:
                self.process = Process(self, await self._new_host().start())
                yield
                await self._check()
                outcome = await verify(self.bucket, await find_point(self.bucket))
                assert not outcome.findings(), outcome.findings()
            finally:
                for host in self._hosts:
                    await host.stop(how="crash")

    async def _ship(self) -> None:
        for _ in range(self.rng.choice((0, 1, 3, 12))):
            await self.process.host.work()
        await self.process.ship()

    async def _tidy(self) -> None:
        self.clock.ms += self.rng.choice((6, 70)) * 60_000
        await self.process.tidy()

    async def _restart(self) -> None:
        await self.process.host.work()
        await self.process.host.stop()
        self.process = Process(self, await self.process.host.start())

    async def _die(self) -> None:
        self.clock.ms += self.rng.choice((0, 70)) * 60_000
        await self.process.die_at_work()
        self.process = Process(self, await self.process.host.start())

    async def _deliver_late(self) -> None:
        while self._late:
            await self._late.pop(0)()

    async def _replace(self) -> None:
        """Restore to a new machine, while the old one keeps running and later starts again."""
        await self.process.ship()
        old = self.process
        self.process = Process(self, await self._restore(None, quietly=True))
        await self.process.ship()
        self.counts["replacements"] += 1
        for attempt in ("running", "restarted"):
            self.clock.ms += 70 * 60_000
            await old.host.meta.change_entries("user", {"stale": attempt})
            try:
                await old.tidy()
            except Refused:
                await old.host.stop()
                old = Process(self, await old.host.start())
            else:
                raise AssertionError(f"the replaced broker was not refused while {attempt}")
        await old.host.stop()

    async def _check(self) -> None:
        await (await self._restore(None)).stop()

    async def _check_earlier(self) -> None:
        start_ms = self.clock.now_ms() - WINDOW_MS
        times = sorted({start_ms, *self.promised})
        until_ms = self.rng.choice([one for one in times if one >= max(start_ms, min(self.promised))])
        await (await self._restore(until_ms, quietly=True)).stop()

    async def _restore(self, until_ms: int | None, *, quietly: bool = False, host: Host | None = None) -> Host:
        """Restore, with power cuts, and compare. Unless `quietly`, the broker merges objects meanwhile."""

        async def meanwhile() -> None:
            if (
                not quietly
                and self.rng.random() < 0.05
                and self.counts["merges in a restore"] < self.counts["restores"]
            ):
                self.counts["merges in a restore"] += 1
                self.clock.ms += 6 * 60_000
                await self.process.tidy()

        host, objects = host or self._new_host(), self.connect(meanwhile)
        self.counts["restores"] += 1
        while True:
            due_ms = max([one for one in self.promised if until_ms is None or one <= until_ms])
            if self.rng.random() < 0.4:
                host.disk.cut_after(self.rng.randint(1, 80))
            found = await find_point(objects, until_ms)
            assert not found.problems, found.problems
            assert due_ms <= found.point.time_ms <= (until_ms or self.clock.now_ms()), (
                "a point that was promised is lost"
            )
            try:
                assert (await restore(objects, found, host.disk, host.path)).findings() == []
            except PowerCut:
                self.counts["interrupted restores"] += 1
                host.disk = host.disk.crash()
                if not has_data(host.disk):
                    continue
            else:
                host.disk = host.disk.crash()
            break
        assert RESTORING not in host.disk.sizes(), "a finished restore was not durable"
        await host.start()
        assert host.store.report.clean, host.store.report
        restored, expected = await host.state(), self.states[found.point.time_ms]
        different = [key for key in restored | expected if restored.get(key) != expected.get(key)]
        assert not different, f"the restore differs from the broker's state in {different}"
        return host
