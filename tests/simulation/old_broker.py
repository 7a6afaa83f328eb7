"""A single broker that lives through many days in a few seconds, for its benchmark and test_old_broker.py.

It runs the real engine on real files, and its backup goes to a bucket in memory. The clock is moved, segments and packs
are tiny, and the offsets of jobs jump over those that are not really sent.
"""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.contract.transactions import marker, part
from tests.simulation.backup.bucket import Bucket
from tests.support.clocks import MovedClock
from tests.unit.broker.queues.rig import TOPIC, Rig

from logmq.broker.broker import BrokerCore
from logmq.broker.consuming.newest import find_newest
from logmq.broker.groups.entries import OffsetEntry, StoredOffset
from logmq.broker.producing.contents import Content
from logmq.config import Config, SyncMode
from logmq.config.quantities import DAY
from logmq.limits import JOURNAL_FIRST_FILE_SIZE, KIB
from logmq.model import TopicPartition
from logmq.records.records import BatchRecord, batch_of, encode, encode_values
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, ProducerBatch, Role
from logmq.storage.local.backup import shipping, staging, tidying
from logmq.storage.local.backup.ownership import Note
from logmq.storage.local.backup.writer import Writer
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory
from logmq.wire.jobs import Outcome

HOUR = DAY // 24
EVENTS = TopicPartition("events", 0)
ORDERS = TopicPartition("orders", 0)
RESULTS = "results"
JOB_OFFSETS_PER_DAY = 274_000
"""A hundred million in a year."""
_SEGMENT_SIZE = 4 * KIB


@dataclass(frozen=True)
class Day:
    """What happens in one day."""

    segments: int
    clients: int
    """Each is a new idempotent producer and a new group."""
    jobs: int
    """Those that are really sent. Each leaves a result, and a tenth become dead letters."""
    aborts: int


@contextmanager
def small_packs() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for module in (shipping, staging, tidying):
            patch.setattr(module, "BACKUP_PACK_SIZE", _SEGMENT_SIZE)
        yield


class OldBroker(Rig):
    def __init__(self, path: Path) -> None:
        self.path = path
        self.config = Config(
            offsets_retention_ms=7 * DAY,  # by default, idle groups stay up to the limit on groups
            data_dir=path,
            sync=SyncMode("never", is_temporary=True),
            journal_file_size_bytes=JOURNAL_FIRST_FILE_SIZE,
        )
        self.clock = MovedClock(1_800_000_000_000)
        self.bucket = Bucket()
        self.age_days = 0

    async def start(self) -> None:
        await self.open()
        await self.join_backup()

    async def open(self) -> None:
        """Start as far as is needed to serve clients."""
        self._stack = AsyncExitStack()
        self._files = Directory(self.path, is_temporary=True)
        self._stack.callback(self._files.close)
        engine = await LocalEngine.open(self._files, self.config, ("", 0), self._stack, pytest.fail, self.clock)
        self.store = engine.store
        self.broker = await BrokerCore.start(engine.meta, self.store, self.config, self.clock)

    async def join_backup(self) -> None:
        self.writer = await Writer.join(self.bucket, self.store.backup_source(), Note(self._files))
        self.tidier = tidying.Tidier(self.bucket, self.writer.uploads, self.clock, self.config.backup_retention_ms)
        await self.writer.ship()

    async def stop(self) -> None:
        await self.broker.stop()
        await self.broker.groups.coordinators.close()  # the loop outlives this broker, and would run its timers
        await self._stack.aclose()

    async def restart(self) -> None:
        await self.stop()
        self.clock.ms += 1000
        await self.start()

    async def create_topics(self) -> None:
        await self.create(EVENTS.topic, segment_bytes=str(_SEGMENT_SIZE))
        await self.create(ORDERS.topic)
        await self.create(TOPIC, retention_ms="1d")
        await self.create(RESULTS, retention_ms="1d", cleanup_policy="compact,delete")

    async def live(self, day: Day) -> None:
        """Do a day's work, and let the day pass."""
        self.age_days += 1
        for _ in range(day.segments):
            await self.send(bytes(_SEGMENT_SIZE * 3 // 4), topic=EVENTS.topic)
        await self._serve_clients(day)
        await self._run_jobs(day.jobs)
        await self.wait(HOUR)
        await self.wait(DAY - HOUR)

    async def _serve_clients(self, day: Day) -> None:
        now_ms = self.clock.now_ms()
        appends = []
        commits = []
        for _ in range(day.clients):
            producer_id = await self.broker.producer_ids.next()
            data = batch_of(
                body=encode_values([b""], [0]),
                base_offset=0,
                last_offset_delta=0,
                record_count=1,
                base_timestamp_ms=now_ms,
                max_timestamp_ms=now_ms,
                producer=(producer_id, 0, 0),
            )
            appends.append(Append(ORDERS, data, (0,), (0,), 1, now_ms, ProducerBatch(producer_id, 0, 0, 1)))
            commits.append(OffsetEntry(f"group-{producer_id}", ORDERS, StoredOffset(0, now_ms)))
        for _ in range(day.aborts):
            producer_id = await self.broker.producer_ids.next()
            appends.append(part(producer_id, 0, "", partition=EVENTS))
            appends.append(marker(producer_id, Role.ABORT, partition=EVENTS))
        all_stored(await self.store.append(appends))
        await self.broker.groups.offsets_in(0).write(commits)

    async def _run_jobs(self, count: int) -> None:
        now_ms = self.clock.now_ms()
        step = JOB_OFFSETS_PER_DAY // count
        offsets = [0, *range(2 * step - 1, count * step, step)]
        data = encode([BatchRecord(offset, now_ms, None, b"job") for offset in offsets])
        all_stored(await self.store.append([Append(TopicPartition(TOPIC, 0), data, (0,), (0,), count * step, now_ms)]))

        jobs = await self.take(count)
        assert len(jobs) == count
        await self.ack(*jobs[: count // 10], outcome=Outcome.REJECT)
        await self.ack(*jobs[count // 10 :])

        keys = [b"%d" % job.id.offset for job in jobs]
        await self.send(*[Content(b"result", key, ()) for key in keys], topic=RESULTS)
        assert await find_newest(self.broker, self.broker.key_indexes, self.broker.topics.get(RESULTS), keys[0])

    async def wait(self, ms: int) -> None:
        """Move the clock, and do each kind of periodic work once."""
        self.clock.ms += ms
        await self.broker.groups.of("any").expire()
        await self.broker.queues.tidy()
        await self.broker.queues._release_points.holds.update_all()
        await self.store.maintain()
        work = self.store._maintenance
        await asyncio.gather(*filter(None, [work._checkpoint_task, work.compaction.task, *work.erasure.tasks.values()]))
        await self.writer.ship()
        if self.tidier.is_due(self.writer.point):
            await self.tidier.tidy(self.writer.point)

    async def send_one(self) -> None:
        """Append a message to the longest log, and back it up."""
        await self.send(b"x", topic=EVENTS.topic)
        await self.writer.ship()

    async def remembered(self) -> dict[str, int]:
        """How many there are of the things that should not pile up."""
        return {
            "groups": self.broker.groups.offsets_in(0).group_count,
            "producers": len(await self.store.producers(ORDERS)),
            "segments of jobs and results": sum(
                len(self.store._logs[TopicPartition(topic, 0)].segments) for topic in (TOPIC, RESULTS)
            ),
            "states in the backup": len(self.bucket.under("states/")),
        }
