"""Queues whose topics change: retention, compaction, deletion, conversion, transactions, and a full disk."""

import asyncio
import errno
from unittest.mock import patch

import pytest
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    ClusterRig,
    Rig,
    SingleRig,
    on_a_cluster,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.queues.storing import state_log
from logmq.errors import LockLost, PartitionUnreadable, Unavailable, UnknownTopic
from logmq.model import QUEUES_TOPIC, Format, TopicPartition
from logmq.records.batches import Compression, header_at, with_body, with_producer
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, ProducerBatch, Role
from logmq.storage.local.names import log_name
from logmq.wire.jobs import Outcome

PARTITION = TopicPartition(TOPIC, 0)


@on_both_engines_slowly
async def test_retention_waits_for_unfinished_jobs(rig: Rig) -> None:
    """Also after a restart, and it goes on when they are done."""
    await rig.create(retention_ms="2s")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"later", delay="30s")
    await rig.restart()
    await rig.maintain(30)
    (job,) = await rig.take()
    await rig.ack(job)
    await rig.maintain(8)
    assert (job.value, await rig.read(TOPIC)) == (b"later", [])


@on_both_engines
async def test_retention_waits_until_the_end_of_a_job_is_stored(rig: Rig) -> None:
    """Otherwise a crash would leave a job that is not done, and has neither its message nor its result."""
    await rig.create(retention_ms="2s")
    await rig.send(b"a")
    (job,) = await rig.take()
    with patch.object(state_log.StateLog, "_write", lambda *_, **__: None):
        finishing = asyncio.ensure_future(rig.ack(job))
        await rig.maintain(10)
        assert (finishing.done(), len(await rig.read(TOPIC))) == (False, 1)
        finishing.cancel()


@on_one_broker
async def test_a_group_can_let_retention_delete_its_jobs(rig: Rig) -> None:
    """Until then the report says that it holds retention back; afterwards, that jobs are lost."""
    await rig.create(retention_ms="2s")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"a", b"b")
    await rig.maintain(5)
    assert "longer than retention.ms" in (await rig.report()).problems[0]
    await rig.configure(queue_retention_hold=False)
    await rig.maintain(5)
    report = await rig.report()
    assert (report.ready, report.counters.lost) == (0, 2)
    assert "2 jobs are deleted" in report.problems[0]


@on_one_broker
async def test_compaction_waits_for_unfinished_jobs(rig: Rig) -> None:
    """A job runs although a later message has its key. A new queue sees what compaction has left."""
    await rig.create(cleanup_policy="compact", segment_ms="1s", min_cleanable_dirty_ratio="0")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"kept", key=b"other")
    for value in (b"1", b"2", b"3"):
        await rig.send(value, value, key=b"k")
        await rig.maintain(3)
    await rig.restart()
    await rig.maintain(3)
    await rig.ack(*(jobs := await rig.take(9)))
    assert len(jobs) == 7
    await rig.maintain(5)
    assert [await rig.values(1, group="new") for _ in range(3)] == [[b"kept"], [b"3"], []]


@on_both_engines
async def test_deleted_messages_are_reported(rig: Rig) -> None:
    """An administrator can delete them in spite of the queue, which goes on with the next."""
    await rig.create()
    await rig.send(b"a", b"b", b"c", b"d")
    await rig.ack(*await rig.take())
    await rig.broker.trim(PARTITION, 3)
    await asyncio.sleep(1.5)
    assert await rig.values() == [b"d"]
    assert (await rig.report()).counters.lost == 2


@on_both_engines
async def test_a_queue_ends_with_its_topic(rig: Rig) -> None:
    """A waiting worker is told. A new topic of the same name has a new queue, which old receipts do not affect."""
    await rig.create()
    await rig.send(b"old")
    old = await rig.take()
    poll = asyncio.ensure_future(rig.take(wait_ms=1900))
    await asyncio.sleep(0.1)
    await rig.broker.drop_topic(TOPIC)
    with pytest.raises(UnknownTopic):
        await poll
    await rig.create()
    await rig.send(b"new")
    await rig.broker.queues.open(GROUP, TOPIC)
    with pytest.raises(LockLost):
        await rig.ack(*old)
    assert await rig.values() == [b"new"]


@on_one_broker
async def test_a_queue_follows_a_conversion_and_new_partitions(rig: Rig) -> None:
    """Its jobs keep their ids, and a waiting worker gets the first job of a new partition."""
    await rig.create(format=Format.PLAIN)
    await rig.send(b"a", b"bb", b"ccc")
    running = await rig.take()
    await rig.broker.topics.conversions.convert(TOPIC)
    await asyncio.sleep(5)
    await rig.restart()
    await rig.send(b"d", key=b"k")
    await rig.ack(*running)
    assert [(job.id.offset, job.value) for _ in range(3) for job in await rig.take()] == [
        (5, b"bb"),
        (11, b"ccc"),
        (18, b"d"),
    ]
    poll = asyncio.ensure_future(rig.values(wait_ms=5000))
    await asyncio.sleep(0.1)
    await rig.broker.topics.alter(TOPIC, partition_count=2)
    await rig.send(b"e", partition=1)
    assert await poll == [b"e"]


@on_one_broker
async def test_only_committed_messages_are_jobs(rig: Rig) -> None:
    """Except for groups with `read_uncommitted`. Markers never are."""
    await rig.create()
    transactions = rig.broker.transactions
    await transactions.coordinators.open()
    producer = await transactions.begin("t", 60_000)
    for value, commit in ((b"aborted", False), (b"committed", True)):
        await rig.send(b"before " + value)
        await transactions.take_part("t", producer, [PARTITION], adds=True)
        data = with_producer(encode([BatchRecord(0, 1, None, value)]), *producer, 0)
        await rig.broker.records.append(
            [Append(PARTITION, data, (0,), (0,), 1, 1, ProducerBatch(*producer, 0, 1, Role.PART))]
        )
        assert await rig.values() == [b"before " + value]
        producer = await transactions.end("t", producer, commit=commit)
    assert await rig.values() == [b"committed"]
    await rig.configure("dirty", share_isolation_level="read_uncommitted")
    assert await rig.values(group="dirty") == [b"before aborted", b"aborted", b"before committed", b"committed"]


@on_one_broker
async def test_a_malformed_batch_is_reported_and_passed(rig: Rig) -> None:
    """Even one that claims two billion records. Compressed batches are handed out job by job."""
    await rig.create()
    good = encode([BatchRecord(offset, 1, None, b"%d" % offset) for offset in range(3)], Compression.GZIP)
    bad = with_body(header_at(good, 0)._replace(record_count=2 * 10**9, last_offset_delta=2 * 10**9 - 1), good[61:])
    for data in (bad, good):
        await rig.broker.records.append([Append(PARTITION, data, (0,), (0,), header_at(data, 0).record_count)])
    assert [await rig.values(2), await rig.values(2)] == [[b"0", b"1"], [b"2"]]
    assert "cannot be decoded" in (await rig.report()).problems[0]


@on_one_broker
async def test_a_full_disk_confirms_nothing(rig: SingleRig) -> None:
    """The acknowledgements are stored when there is space again."""
    await rig.create()
    await rig.send(b"a", b"b", b"c")
    a, b = await rig.take(2)
    rig.faults.is_full = True
    for _ in range(2):  # not "already finished" either, which a client could take for a confirmation
        with pytest.raises(Unavailable, match="disk is full"):
            await rig.ack(a)
    rig.faults.is_full = False
    await rig.ack(b)
    await rig.restart(crash=True)
    assert await rig.counts() == (1, 0, 0, 0)


@on_one_broker
async def test_a_snapshot_has_the_whole_state(rig: SingleRig) -> None:
    """Jobs in every state, locks, attempts and deduplication ids, and the log before it is deleted."""
    await rig.create()
    await rig.send(b"dead", b"revived", b"running", b"retried", b"ready")
    await rig.send(b"delayed", delay="1h", dedup_id="x")
    dead, revived, running, retried = await rig.take(4)
    await rig.ack(dead, revived, outcome=Outcome.REJECT)
    await rig.broker.queues.retry(GROUP, TOPIC, [revived.id])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
        await rig.ack(retried, outcome=Outcome.RETRY, duration_ms=0)
    await asyncio.sleep(1)  # the acknowledgement does not wait for the snapshot
    assert rig.store.bounds(TopicPartition(QUEUES_TOPIC, 0)).log_start_offset > 0
    await rig.restart(crash=True)
    await rig.broker.trim(PARTITION, 2)
    await rig.send(b"duplicate", dedup_id="x")
    assert await rig.counts() == (3, 1, 1, 1)
    assert [(job.value, job.attempt) for _ in range(2) for job in await rig.take(9)] == [
        (b"revived", 1),
        (b"retried", 2),
        (b"ready", 1),
    ]
    await rig.ack(running)


@on_one_broker
async def test_a_key_goes_on_when_its_first_job_is_deleted(rig: Rig) -> None:
    """A waiting worker gets the next one."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(b"1", key=b"k", delay="1h")
    await rig.send(b"2", key=b"k")
    poll = asyncio.ensure_future(rig.values(wait_ms=9000))
    await asyncio.sleep(0.5)
    await rig.broker.trim(PARTITION, 1)
    assert await poll == [b"2"]


@pytest.mark.parametrize("was_read", [False, True], ids=["new", "ready"])
@on_one_broker
async def test_a_file_that_cannot_be_read_holds_up_no_other_partition(rig: SingleRig, was_read: bool) -> None:
    """Workers get the error when no other job is ready. The jobs in the file lose no attempt."""
    await rig.create(partitions=2)
    await rig.send(b"stuck")
    await rig.send(b"fine", partition=1)
    if was_read:
        await rig.broker.queues.open(GROUP, TOPIC)
        assert await rig.counts() == (2, 0, 0, 0)
    await rig.restart()
    fault = rig.disk.fail("read", 1, errno.EIO, count=1000, only=log_name(PARTITION, 0))
    assert await rig.values() == [b"fine"]
    with pytest.raises(Unavailable, match="Input/output error"):
        await rig.take()
    fault.count = 0
    assert [(job.value, job.attempt) for job in await rig.take()] == [(b"stuck", 1)]


@on_a_cluster
async def test_a_partition_without_a_leader_holds_up_no_other(rig: ClusterRig) -> None:
    """No broker can take it over, because one of its objects is lost."""
    await rig.create(partitions=2)
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"stuck")
    await rig.cluster.make_unreadable(PARTITION)
    await asyncio.sleep(20)
    for value in (b"first", b"second"):
        await rig.send(value, partition=1)
        assert await rig.values() == [value]
    with pytest.raises(PartitionUnreadable):
        await rig.take()
