"""Ready jobs start in the order of their priorities."""

import asyncio
from random import Random

import pytest
from msgspec.structs import replace
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    ClusterRig,
    Job,
    Rig,
    SingleRig,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)
from tests.unit.broker.queues.test_open_transactions import begin

from logmq.broker.producing.contents import Content
from logmq.broker.queues.intake import chunks, lookahead, priority_search
from logmq.broker.queues.messages import scanning, stretches
from logmq.broker.queues.state import zones
from logmq.broker.queues.state.job_list import NEVER, JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.rows import Scanned
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import InvalidJobHeader
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, Compression
from logmq.records.compression import compress
from logmq.records.job_headers import PRIORITY, priorities_in, read_job_headers
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.wire.jobs import JobId, Outcome, TakeRequest

USUAL = b"usual".ljust(600)


def ranked(value: bytes, priority: int, key: bytes | None = None) -> Content:
    return Content(value, key, ((PRIORITY, b"%d" % priority),) if priority else ())


def jobs_of(rig: Rig) -> PartitionState:
    broker = rig.broker
    if isinstance(rig, ClusterRig):
        broker = max([server.broker for server in rig.cluster.servers], key=rig._coordinates)
    return broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0]


@pytest.fixture
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    """A queue keeps about 20 ready jobs, and reads one batch at a time."""
    for name, value in ("QUEUE_READ_AHEAD_COUNT", 20), ("_READ_AHEAD_MIN", 20), ("READ_SIZE", 1):
        monkeypatch.setattr(chunks, name, value)
    monkeypatch.setattr(stretches, "READ_SIZE", 1)


async def send_backlog(rig: Rig, **headers: object) -> None:
    """Ten batches, each of which is longer than the shortest read."""
    for _ in range(10):
        await rig.send(*[USUAL] * 30, **headers)


async def skip_backlog(rig: Rig) -> Job:
    """Send a backlog and an urgent job, and take that job."""
    await send_backlog(rig, priority=-10)
    await rig.send(b"urgent", priority=50)
    (job,) = await rig.take(lock_ms=3_600_000)
    assert job.value == b"urgent"
    return job


async def drain(rig: Rig) -> list[int]:
    """Finish all ready jobs, and return their offsets."""
    offsets = []
    while jobs := await rig.take(25):
        await rig.ack(*jobs)
        offsets += [job.id.offset for job in jobs]
    return offsets


@pytest.mark.parametrize(("text", "priority"), [(b"100", 100), (b"-100", -100), (b"+7", 7), (b"0", 0)])
def test_the_header_is_a_whole_number(text: bytes, priority: int) -> None:
    assert read_job_headers([(PRIORITY, text)], 0) == (None, None, priority)


@pytest.mark.parametrize("texts", [[b"101"], [b"-101"], [b"1.0"], [b"high"], [b" 1"], [b"1\n"], [None], [b"1", b"1"]])
def test_a_malformed_or_repeated_header_is_refused(texts: list[bytes | None]) -> None:
    with pytest.raises(InvalidJobHeader, match=PRIORITY):
        read_job_headers([(PRIORITY, text) for text in texts], 0)


@on_both_engines
async def test_higher_priorities_start_first_across_partitions(rig: Rig) -> None:
    await rig.create(partitions=2)
    await rig.send(ranked(b"low", -1), b"usual 1", ranked(b"high", 5), b"usual 2")
    await rig.send(ranked(b"lowest", -100), ranked(b"highest", 100), ranked(b"higher", 6), partition=1)
    assert (await rig.values(2), await rig.values(1)) == ([b"highest", b"higher"], [b"high"])
    assert (await rig.report()).priorities == {-1: 1, -100: 1}
    assert await rig.values() == [b"usual 1", b"usual 2", b"low", b"lowest"]


@on_one_broker
async def test_the_first_urgent_job_of_an_idle_queue_starts_next(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"a", b"b")
    assert await rig.values(1) == [b"a"]
    await asyncio.sleep(5)
    await rig.send(b"c")
    await rig.send(b"urgent", priority=1)
    assert await rig.values(1) == [b"urgent"]


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize("is_compressed", [False, True])
@on_both_engines_slowly
async def test_an_urgent_job_behind_an_unread_backlog_starts_next(rig: Rig, is_compressed: bool) -> None:
    await rig.create()
    await send_backlog(rig)
    assert await rig.values(1) == [USUAL]
    batch = encode([BatchRecord(0, rig.clock.now_ms(), None, b"urgent" * 50, ((PRIORITY, b"1"),))])
    if is_compressed:
        header = batches.header_at(batch, 0)
        header = header._replace(attributes=header.attributes | Compression.GZIP)
        batch = batches.with_body(header, compress(Compression.GZIP, batch[HEADER_SIZE:]))
        assert PRIORITY.encode() not in batch
    await rig.broker.records.append([Append(TopicPartition(TOPIC, 0), batch, (0,), (0,), 1, rig.clock.now_ms())])
    assert await rig.values(2) == [b"urgent" * 50, USUAL]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_usual_job_behind_a_backlog_of_low_priority_starts_next(rig: Rig) -> None:
    await rig.create()
    for _ in range(5):
        await rig.send(*[USUAL] * 30, priority=-1)
    await rig.send(b"usual")
    assert await rig.values(1) == [b"usual"]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_backlog_without_priorities_stays_on_disk_and_is_searched_once(rig: Rig) -> None:
    await rig.create()
    await send_backlog(rig)
    await rig.take()
    await rig.restart()
    await rig.report()
    jobs = jobs_of(rig)
    assert (type(jobs.ready), jobs.cursor < 100, jobs.zones[-1].end) == (JobList, True, 300)


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_workers_do_not_wait_long_for_the_search(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Once their time is up, the search continues in the background, so the urgent job is still found early."""
    monkeypatch.setattr(priority_search, "QUEUE_CATCH_UP_S", 0)
    await rig.create()
    await send_backlog(rig)
    await rig.send(b"urgent", priority=1)
    count = 0
    while await rig.values(1) != [b"urgent"]:
        count += 1
        await asyncio.sleep(0.1)
    assert 0 < count < 5


@pytest.mark.parametrize("priorities", [[0], [-10, -10], [5, 50], [-100, 0, 100], [-1, 0]])
def test_priorities_are_found_without_decoding(priorities: list[int]) -> None:
    records = [BatchRecord(offset, 0, None, b"7", ranked(b"", one).headers) for offset, one in enumerate(priorities)]
    assert priorities_in(encode(records), len(records)) == set(priorities)


@pytest.mark.usefixtures("short_read_ahead")
@on_both_engines
async def test_the_backlog_before_an_urgent_job_stays_on_disk_and_runs_once(rig: Rig) -> None:
    await rig.create(retention_ms="1s", segment_ms="1s")
    await rig.maintain()  # a cluster finds out that it has no older broker
    await rig.ack(await skip_backlog(rig))
    await rig.restart(crash=True)
    await rig.maintain()
    report = await rig.report()
    assert (report.ready, report.priorities, report.problems[1:]) == (300, {-10: 300}, [])
    assert jobs_of(rig).ready.count < 100
    assert await drain(rig) == list(range(300))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_value_that_looks_like_the_header_gives_no_priority(rig: Rig) -> None:
    await rig.create()
    await send_backlog(rig)
    await rig.send(PRIORITY.encode() + b"\x0499")
    assert await drain(rig) == list(range(301))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_skipped_jobs_can_be_cancelled_purged_and_read_again(rig: Rig) -> None:
    await rig.create()
    queues = rig.broker.queues
    urgent = await skip_backlog(rig)
    await rig.ack(urgent, outcome=Outcome.RETURN)
    assert await queues.cancel(GROUP, TOPIC, [urgent.id]) == 1
    assert jobs_of(rig).ready.count < 100
    assert await queues.cancel(GROUP, TOPIC, [JobId(0, 150)]) == 1
    assert await queues.cancel(GROUP, TOPIC, None, ["ready", "delayed", "waiting"]) == 299
    assert await drain(rig) == []
    await queues.seek(GROUP, TOPIC, {0: 5})
    assert await drain(rig) == [300, *range(5, 300)]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_aborted_messages_in_a_skipped_backlog_are_neither_counted_nor_run(rig: Rig) -> None:
    await rig.create()
    await send_backlog(rig)
    await rig.broker.transactions.end("aborted", await begin(rig, "aborted", 40), commit=False)
    await skip_backlog(rig)
    assert await rig.counts() == (600, 0, 1, 0)
    assert await drain(rig) == [*range(300), *range(341, 641)]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_job_cancelled_behind_a_transaction_stays_cancelled(rig: Rig) -> None:
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await send_backlog(rig)
    producer = await begin(rig, "open")
    offset = await rig.send(b"cancelled")
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset)])
    await rig.broker.transactions.end("open", producer, commit=True)
    await skip_backlog(rig)
    assert offset not in await drain(rig)


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_an_urgent_duplicate_does_not_replace_its_unread_original(rig: Rig) -> None:
    await rig.create()
    await send_backlog(rig)
    await rig.send(b"original", dedup_id="a")
    await send_backlog(rig)
    await rig.send(b"duplicate", dedup_id="a", priority=5)
    await rig.send(b"urgent", dedup_id="b", priority=1)
    assert await rig.values(1) == [b"urgent"]
    assert jobs_of(rig).ready.count < 200
    assert await drain(rig) == list(range(601))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_ids_are_kept_until_the_skipped_backlog_is_read(rig: Rig) -> None:
    await rig.create()
    await rig.configure(queue_deduplication_window_ms="5s")
    await rig.send(b"original", dedup_id="a")
    await send_backlog(rig)
    duplicate = await rig.send(b"duplicate", dedup_id="a")
    await asyncio.sleep(10)
    await skip_backlog(rig)
    await asyncio.sleep(10)
    assert duplicate not in await drain(rig)


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize("is_ordered_at_first", [False, True])
@on_one_broker
async def test_an_urgent_job_waits_for_an_unread_one_with_its_key(rig: Rig, is_ordered_at_first: bool) -> None:
    await rig.create()
    await rig.configure(queue_key_order=is_ordered_at_first)
    await send_backlog(rig)
    await rig.send(b"first", key=b"a")
    await rig.send(ranked(b"second", 5, b"a"), ranked(b"other", 9, b"b"))
    assert await rig.values(1) == [b"other"]
    await rig.configure(queue_key_order=True)
    assert await drain(rig) == list(range(302))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_gaps_are_searched_again_after_a_snapshot_of_an_earlier_version(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    def snapshot(state: QueueState) -> list[object]:
        return [replace(row, zones=[]) if isinstance(row, Scanned) else row for row in original(state)]

    original = state_log.snapshot_of
    monkeypatch.setattr(state_log, "snapshot_of", snapshot)
    monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await rig.create()
    await send_backlog(rig)
    await rig.send(b"high", priority=1)
    await rig.ack(await skip_backlog(rig))
    await rig.restart()
    assert await drain(rig) == [300, *range(300), *range(301, 601)]


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize("seed", range(3))
@on_one_broker
async def test_the_order_is_strict_with_few_gaps_and_zones(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(lookahead, "_GAPS_MAX", 2)
    monkeypatch.setattr(zones, "_COUNT_MAX", 12)
    random = Random(seed)
    waiting: list[tuple[int, int]] = []
    await rig.create()
    for _ in range(12):
        for _ in range(8):
            priorities = random.choices(random.sample(range(-3, 4), random.randint(1, 2)), k=random.choice([1, 8]))
            first = await rig.send(*[ranked(USUAL * 3, priority) for priority in priorities])
            waiting += [(-priority, offset) for offset, priority in enumerate(priorities, first)]
        waiting.sort()
        jobs = await rig.take(random.randint(1, 8))
        assert [job.id.offset for job in jobs] == [waiting.pop(0)[1] for _ in jobs]
        await rig.ack(*jobs)
        if random.random() < 0.2:
            await rig.restart(crash=True)
        assert (await rig.report()).ready == len(waiting)
        assert len(jobs_of(rig).gaps) <= 3
        assert len(jobs_of(rig).zones) <= 12
    assert await drain(rig) == [offset for _, offset in waiting]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_large_urgent_batch_is_decoded_as_needed(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanning, "_STEP_COUNT", 10)
    await rig.create()
    await send_backlog(rig)
    await rig.send(*[b"urgent"] * 100, priority=1)
    await rig.ack(*await rig.take())
    assert jobs_of(rig).cursor == 310
    await skip_backlog(rig)
    assert await drain(rig) == [*range(301, 400), *range(300), *range(400, 700)]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_missing_file_in_a_skipped_backlog_holds_up_only_its_own_jobs(rig: SingleRig) -> None:
    await rig.create(retention_ms="1h", segment_ms="1s")
    for _ in range(2):
        await send_backlog(rig)
        await rig.maintain()
    await rig.ack(await skip_backlog(rig))
    files = await rig.files()
    (name,) = [name for name in files if name.startswith(TOPIC) and name.endswith("300.log")]
    missing = {name: files.pop(name)}
    await rig.restart_on(files)
    assert await drain(rig) == [*range(300), *range(600, 900)]
    await rig.restart_on(await rig.files() | missing)
    assert await drain(rig) == list(range(300, 600))


@on_both_engines_slowly
async def test_order_within_a_key_wins(rig: Rig) -> None:
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(ranked(b"a1", -5, b"a"), ranked(b"a2", 50, b"a"), ranked(b"b1", 0, b"b"), ranked(b"b2", 0, b"b"))
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.report()
    await rig.restart()
    b1, a1 = await rig.take(9)
    assert (b1.value, a1.value) == (b"b1", b"a1")
    await rig.ack(b1, a1)
    assert await rig.values() == [b"a2", b"b2"]


@on_one_broker
async def test_a_kafka_consumer_gets_each_partition_once_and_nothing_out_of_turn(rig: Rig) -> None:
    await rig.create(partitions=2)
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(ranked(b"9", 9), ranked(b"5", 5), ranked(b"9", 9))
    await rig.send(ranked(b"1", 1), partition=1)
    request = TakeRequest({TOPIC: [0, 1]}, "member", 10, is_kafka=True)
    fetches = [await rig.broker.queues.workers.take(GROUP, request) for _ in range(2)]
    assert [[one.values() for one in taken] for taken in fetches] == [[[b"9", b"9"]], [[b"5"], [b"1"]]]


class Model:
    """Does random things to a queue, and knows which jobs should start next."""

    def __init__(self, rig: Rig, random: Random) -> None:
        self.rig, self.random = rig, random
        self.priorities: dict[int, int] = {}
        self.ready: set[int] = set()
        self.parked: set[int] = set()
        """Delayed or dead."""
        self.running: list[Job] = []

    async def send(self) -> None:
        priorities = [self.random.choice([-2, -1, 0, 0, 1, 2]) for _ in range(self.random.randint(1, 8))]
        first = await self.rig.send(*[ranked(b"job", priority) for priority in priorities])
        self.priorities.update(enumerate(priorities, first))
        self.ready.update(range(first, first + len(priorities)))

    async def take(self) -> None:
        jobs = await self.rig.take(self.random.randint(1, 4), lock_ms=3_600_000)
        expected = sorted(self.ready, key=lambda offset: (-self.priorities[offset], offset))
        assert [job.id.offset for job in jobs] == expected[: max(1, len(jobs))]
        self.ready.difference_update(expected[: len(jobs)])
        self.running += jobs

    async def acknowledge(self) -> None:
        if self.running:
            job = self.running.pop(self.random.randrange(len(self.running)))
            outcome = self.random.choice([Outcome.DONE, Outcome.RETURN, Outcome.RETRY, Outcome.REJECT])
            await self.rig.ack(job, outcome=outcome, duration_ms=3_600_000 if outcome is Outcome.RETRY else None)
            {Outcome.DONE: set(), Outcome.RETURN: self.ready}.get(outcome, self.parked).add(job.id.offset)

    async def retry(self) -> None:
        assert await self.rig.broker.queues.retry(GROUP, TOPIC, None) == len(self.parked)
        self.ready, self.parked = self.ready | self.parked, set()

    async def cancel(self) -> None:
        if offsets := sorted(self.ready | self.parked):
            offset = self.random.choice(offsets)
            await self.rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset)])
            self.ready.discard(offset)
            self.parked.discard(offset)

    async def purge(self) -> None:
        queues = self.rig.broker.queues
        await queues.cancel(GROUP, TOPIC, None, ["ready", "delayed", "waiting"])
        self.ready, self.parked = set(), {job.id.offset for job in await queues.jobs(GROUP, TOPIC, "failed")}

    async def restart(self) -> None:
        await self.rig.restart()

    async def check(self) -> None:
        listed = await self.rig.broker.queues.jobs(GROUP, TOPIC, "ready", count_max=1000)
        assert [job.id.offset for job in listed] == sorted(self.ready)
        jobs, unfinished = jobs_of(self.rig), {*self.ready, *self.parked, *[job.id.offset for job in self.running]}
        assert jobs.ready.offsets_in(0, NEVER, 3) == sorted(self.ready)[:3]
        kept = jobs.priorities.offsets_in(0, NEVER) + jobs.dead_priorities.offsets_in(0, NEVER)
        assert sorted(kept) == sorted(filter(self.priorities.get, unfinished))


@pytest.mark.parametrize("uses_snapshots", [False, True])
@on_one_broker
async def test_a_job_keeps_its_priority_until_it_is_finished_and_no_longer(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, uses_snapshots: bool
) -> None:
    if uses_snapshots:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    model = Model(rig, random := Random(7))
    steps = [model.send, model.take, model.acknowledge, model.retry, model.cancel, model.purge, model.restart]
    for step in random.choices(steps, [4, 6, 12, 1, 1, 0.5, 1], k=300):
        await step()
        await model.check()


@on_one_broker
async def test_messages_that_are_read_again_have_their_priorities(rig: Rig) -> None:
    await rig.create()
    await rig.send(ranked(b"low", -1), ranked(b"dead", 2), ranked(b"high", 1))
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    assert await rig.values() == [b"dead", b"high", b"low"]
    assert (jobs_of(rig).priorities.count, jobs_of(rig).dead_priorities.count) == (3, 0)


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize("offset", [250, 550])
@on_both_engines_slowly
async def test_cancelling_a_job_leaves_the_backlog_before_it_on_disk(rig: Rig, offset: int) -> None:
    await rig.create()
    await rig.maintain()
    await rig.ack(await skip_backlog(rig))
    await send_backlog(rig, priority=-10)
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset), JobId(0, offset + 2)]) == 2
    assert jobs_of(rig).ready.count < 100
    await rig.restart(crash=True)
    assert await drain(rig) == sorted(set(range(601)) - {300, offset, offset + 2})


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_cancelling_many_jobs_leaves_few_gaps(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lookahead, "_GAPS_MAX", 2)
    await rig.create()
    await send_backlog(rig, priority=-10)
    cancelled = Random(0).sample(range(300), 20)
    for offset in cancelled:
        await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset)])
        assert len(jobs_of(rig).gaps) <= 3
    assert await drain(rig) == sorted(set(range(300)) - set(cancelled))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_delayed_jobs_and_duplicates_in_a_backlog_are_not_counted_as_ready(rig: Rig) -> None:
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await send_backlog(rig, priority=-10)
    await rig.send(USUAL * 30, priority=-10, delay="1h")
    for _ in range(2):
        await rig.send(USUAL * 30, priority=-10, dedup_id="a")
    assert await rig.counts() == (301, 1, 0, 0)
    assert jobs_of(rig).ready.count < 100
    assert await rig.broker.queues.retry(GROUP, TOPIC, None, ["delayed", "waiting"]) == 1
    assert await drain(rig) == list(range(302))


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_backlog_is_listed_while_it_stays_on_disk(rig: Rig) -> None:
    await rig.create()
    await rig.ack(await skip_backlog(rig), outcome=Outcome.RETURN)
    await send_backlog(rig, priority=-10, delay="1h")
    await send_backlog(rig)
    listed: list[JobId] = []
    while page := await rig.broker.queues.jobs(GROUP, TOPIC, "ready", max(listed, default=None), 70):
        listed += [job.id for job in page]
    assert [id.offset for id in listed] == [*range(301), *range(601, 901)]
    assert jobs_of(rig).ready.count < 100


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_cancelling_the_delayed_jobs_leaves_the_others_on_disk(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chunks, "QUEUE_READ_AHEAD_COUNT", 50)  # more than a batch, as it really is
    await rig.create()
    await rig.ack(await skip_backlog(rig))
    await rig.send(USUAL, priority=-10, delay="1h")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, ["delayed", "waiting"]) == 1
    assert jobs_of(rig).ready.count < 100
    await send_backlog(rig, priority=-10, delay="1h")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, ["delayed", "waiting"]) == 300


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_all_delayed_jobs_of_a_backlog_can_be_run_now(rig: Rig) -> None:
    await rig.create()
    await rig.ack(await skip_backlog(rig))
    await send_backlog(rig, priority=-10, delay="1h")
    assert await rig.broker.queues.retry(GROUP, TOPIC, None, ["delayed", "waiting"]) == 300


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize("is_by_filter", [False, True])
@on_one_broker
async def test_a_delayed_job_behind_a_backlog_without_priorities_can_be_run_now(rig: Rig, is_by_filter: bool) -> None:
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await send_backlog(rig)
    await rig.send(USUAL, delay="1h")
    if is_by_filter:
        wanted = JobSelection(None, ["delayed"])
        assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, is_retry=True) == 1
    else:
        assert await rig.broker.queues.retry(GROUP, TOPIC, None, ["delayed"]) == 1
    assert await drain(rig) == list(range(301))


@on_one_broker
async def test_a_job_that_is_handed_out_alone_is_not_overtaken_from_another_partition(rig: Rig) -> None:
    await rig.create(partitions=2)
    await rig.configure(queue_backoff_ms=0)
    await rig.send(b"lost twice", priority=5)
    for _ in range(2):
        assert await rig.take(lock_ms=1000)
        await asyncio.sleep(2)
    await rig.send(ranked(b"urgent", 9), b"usual", partition=1)
    assert [await rig.values(3) for _ in range(3)] == [[b"urgent"], [b"lost twice"], [b"usual"]]


@pytest.mark.parametrize(
    "odd_one",
    [
        Content(b"0"),
        Content(b"0 $logmq-job-priority\x0299"),
        Content(b"0", None, (("my-logmq-job-priority", b"99"),)),
        Content(b"7", None, ((PRIORITY, b"7"), ("traceparent", b"x"))),
        Content(b"7", None, (("logmq-job-dedup-id", b"x"), (PRIORITY, b"7"))),
    ],
)
@on_one_broker
async def test_a_large_batch_with_mixed_priorities_runs_in_their_order(rig: Rig, odd_one: Content) -> None:
    """Its priorities are found without decoding it, unless a message might mislead that search."""
    random = Random(1)
    priorities = [random.randint(-3, 3) for _ in range(600)]
    contents = [Content(b"%d" % one, None, ((PRIORITY, b"%d" % one),) if one else ()) for one in priorities]
    contents.insert(300, odd_one)
    await rig.create()
    await rig.send(*contents)
    assert await rig.values() == sorted([one.value for one in contents], key=lambda value: -int(value.split()[0]))
