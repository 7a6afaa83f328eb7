"""Queues on topics with transactions: what is counted, listed, cancelled and handed out."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.queues.intake import chunks, unstable
from logmq.broker.queues.storing import state_log
from logmq.errors import JobFinished, UnknownJob, WrongJobState
from logmq.model import Format, TopicPartition
from logmq.records.batches import with_producer
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, ProducerBatch, Role
from logmq.wire.jobs import JobId, Outcome

PARTITION = TopicPartition(TOPIC, 0)
WAITING = ["ready", "delayed", "waiting"]


async def begin(rig: Rig, name: str, count: int = 1) -> tuple[int, int]:
    """Open a transaction with messages whose key and value are its name."""
    transactions = rig.broker.transactions
    await transactions.coordinators.open()
    producer = await transactions.begin(name, 600_000)
    await transactions.take_part(name, producer, [PARTITION], adds=True)
    records = [BatchRecord(offset, 1, name.encode(), name.encode()) for offset in range(count)]
    batch = ProducerBatch(*producer, 0, count, Role.PART)
    await rig.broker.records.append(
        [Append(PARTITION, with_producer(encode(records), *producer, 0), (0,), (0,), count, 1, batch)]
    )
    return producer


async def end(rig: Rig, name: str, producer: tuple[int, int], *, commit: bool) -> None:
    await rig.broker.transactions.end(name, producer, commit=commit)


async def listed(rig: Rig, state: str) -> list[bytes | None]:
    return [job.record and job.record.value for job in await rig.broker.queues.jobs(GROUP, TOPIC, state)]


@on_both_engines_slowly
async def test_jobs_behind_an_open_transaction_are_counted_and_listed(rig: Rig) -> None:
    """But not handed out. The messages of open and aborted transactions are not jobs."""
    await rig.create()
    oldest = await begin(rig, "open")
    await rig.send(b"plain")
    await rig.send(b"later", delay="1m")
    aborted = await begin(rig, "aborted")
    await end(rig, "committed", await begin(rig, "committed"), commit=True)
    await end(rig, "aborted", aborted, commit=False)
    assert await rig.take() == []
    assert await rig.counts() == (2, 1, 0, 0)
    assert [await listed(rig, state) for state in ("ready", "delayed")] == [[b"plain", b"committed"], [b"later"]]
    await asyncio.sleep(60)
    assert await rig.counts() == (3, 0, 0, 0)
    await end(rig, "open", oldest, commit=True)
    assert await rig.counts() == (4, 0, 0, 0)
    assert await rig.values() == [b"open", b"plain", b"later", b"committed"]


@on_both_engines
async def test_aborted_messages_and_markers_are_no_jobs_although_they_are_cached(rig: Rig) -> None:
    await rig.create()
    await end(rig, "aborted", await begin(rig, "aborted"), commit=False)
    await end(rig, "committed", await begin(rig, "committed"), commit=True)
    await rig.send(b"plain")
    assert await rig.values() == [b"committed", b"plain"]

    for offset in (0, 1, 3) * 2:
        with pytest.raises(UnknownJob):
            await rig.broker.queues.job(GROUP, TOPIC, JobId(0, offset))


@on_one_broker
async def test_a_large_batch_with_priorities_is_counted_behind_an_open_transaction(rig: Rig) -> None:
    await rig.create()
    await begin(rig, "open")
    await rig.send(*[b"urgent"] * 600, priority=5)
    assert await rig.take() == []
    assert await rig.counts() == (600, 0, 0, 0)


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_one_broker
async def test_a_job_behind_an_open_transaction_can_be_cancelled(
    rig: Rig, has_snapshot: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It stays cancelled after a restart, and does not hold up its key."""
    if has_snapshot:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
        monkeypatch.setattr(state_log, "_SNAPSHOT_FACTOR", 1 << 30)
    await rig.create()
    await rig.configure(queue_key_order=True)
    producer = await begin(rig, "open")
    await rig.send(b"cancelled", b"kept", key=b"k")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)]) == 1
    await rig.restart(crash=True)
    for offset, error in ((0, WrongJobState), (1, JobFinished), (3, UnknownJob)):
        with pytest.raises(error):
            await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, offset)])
    assert (await rig.take(), await listed(rig, "ready")) == ([], [b"kept"])
    await end(rig, "open", producer, commit=True)
    assert await rig.values() == [b"open", b"kept"]


@on_one_broker
async def test_cancelling_all_includes_the_jobs_behind_an_open_transaction(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even more than the queue looks at by itself. The transaction's own messages become jobs when it commits."""
    monkeypatch.setattr(unstable, "QUEUE_READ_AHEAD_COUNT", 1)
    monkeypatch.setattr(unstable, "READ_SIZE", 1)
    await rig.create()
    await rig.send(b"before")
    producer = await begin(rig, "open")
    await rig.send(b"a", b"b")
    await rig.send(b"later", delay="1s")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, WAITING) == 4
    assert await rig.counts() == (0, 0, 0, 0)
    await end(rig, "open", producer, commit=True)
    await asyncio.sleep(2)
    assert await rig.values() == [b"open"]


@on_one_broker
async def test_a_cancellation_does_not_outlive_its_message(rig: SingleRig) -> None:
    """If the log has lost the message, the next job gets its offset."""
    await rig.create()
    await begin(rig, "open")
    before = await rig.files()
    await rig.send(b"lost", b"lost")
    await rig.broker.queues.cancel(GROUP, TOPIC, None, WAITING)
    after = await rig.files()
    await rig.restart_on(
        {name: before[name] if TOPIC in name else data for name, data in after.items() if name.endswith(".log")}
    )
    await rig.send(b"new")
    assert await rig.values(wait_ms=700_000) == [b"new"]


@pytest.mark.parametrize("restarts", [False, True])
@on_both_engines
async def test_read_committed_applies_to_jobs_that_were_read_before(rig: Rig, restarts: bool) -> None:
    """Aborted ones are dropped, even after an attempt. Those from an open transaction on wait until it ends."""
    await rig.create()
    await rig.configure(share_isolation_level="read_uncommitted")
    await end(rig, "aborted", await begin(rig, "aborted", 3), commit=False)
    await end(rig, "committed", await begin(rig, "committed"), commit=True)
    first, second = await begin(rig, "first"), await begin(rig, "second")
    await rig.send(b"plain")
    (running,) = await rig.take()
    assert await rig.counts() == (6, 0, 1, 0)
    await rig.configure(share_isolation_level="read_committed")
    if restarts:
        await rig.restart()
    else:
        assert await rig.counts() == (4, 0, 1, 0)
    await rig.ack(running, outcome=Outcome.RETRY, duration_ms=0)
    assert [await rig.values(), await rig.values()] == [[b"committed"], []]
    poll = asyncio.ensure_future(rig.values(wait_ms=9000))
    await end(rig, "second", second, commit=False)
    await end(rig, "first", first, commit=True)
    assert await poll == [b"first", b"plain"]
    assert (await rig.report()).counters.lost == 0


@pytest.mark.parametrize("case", ["aborted", "uncommitted", "plain", "converted"])
@on_one_broker
async def test_a_backlog_is_counted_in_messages(rig: Rig, case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also after a restart, and where its offsets count bytes or include what is not a job."""
    monkeypatch.setattr(chunks, "QUEUE_READ_AHEAD_COUNT", 1)
    monkeypatch.setattr(chunks, "_READ_AHEAD_MIN", 1)
    await rig.create(format=Format.PLAIN if case in {"plain", "converted"} else Format.BATCH)
    await rig.configure(share_isolation_level="read_uncommitted" if case == "uncommitted" else "read_committed")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"job")
    assert await rig.counts() == (1, 0, 0, 0)
    if case == "aborted":
        await end(rig, "aborted", await begin(rig, "aborted", 50), commit=False)
    elif case == "uncommitted":
        await begin(rig, "open")
    await rig.send(*[b"job"] * (8 if case == "uncommitted" else 9))
    if case == "converted":
        await rig.broker.topics.conversions.convert(TOPIC)
    await rig.restart()
    assert await rig.counts() == (10, 0, 0, 0)
