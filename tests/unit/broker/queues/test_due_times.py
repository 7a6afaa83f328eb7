"""Delays, due times and deduplication ids."""

import asyncio
from random import Random

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines_slowly, on_one_broker

from logmq.broker.producing import batches as producing
from logmq.broker.producing.contents import Content
from logmq.broker.producing.rules import RecordRefused
from logmq.broker.queues.intake import chunks
from logmq.errors import InvalidJobHeader, InvalidJobRequest, JobFinished, UnknownJob, WrongJobState
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.job_headers import DEDUP_ID, DELAY, DUE, read_job_headers
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.engine import Append
from logmq.wire.jobs import JobId, JobState, Outcome

PARTITION = TopicPartition(TOPIC, 0)
MALFORMED = [
    (DUE, b"tomorrow"), (DUE, b"1893456000"), (DUE, b"1893456000000000"), (DUE, b"9" * 5000), (DUE, b"-1"), (DUE, None),
    (DUE, b"2030-01-31T09:00:00"), (DUE, b"\xff"), (DUE, b"1893456000000.5"), (DELAY, b"60"), (DELAY, b"-5s"),
    (DELAY, b"99999d"), (DELAY, b""), (DEDUP_ID, b""), (DEDUP_ID, b"x" * 257),
]  # fmt: skip


@pytest.mark.parametrize("text", [b"1893456000000", b"2030-01-01T00:00:00Z", b"2030-01-01 01:00:00.000+01:00"])
def test_a_due_time_is_a_number_or_a_date(text: bytes) -> None:
    """Both as other programs write them."""
    assert read_job_headers([("other", None), (DUE, text)], 0) == (1_893_456_000_000, None, 0)


@on_one_broker
async def test_malformed_headers_are_refused_when_produced(rig: Rig) -> None:
    """In records given field by field, and in Kafka's batches, compressed or not."""
    await rig.create()
    topic = rig.broker.topics.get(TOPIC)
    for headers in [*[(header,) for header in MALFORMED], ((DUE, b"1893456000000"), (DELAY, b"1s"))]:
        with pytest.raises(RecordRefused, match=f"header {headers[-1][0]} cannot be"):
            await rig.send(Content(b"a", None, headers))
        for compression in (Compression.NONE, Compression.LZ4):
            batch = encode([BatchRecord(0, 1, None, b"fine"), BatchRecord(1, 1, None, b"a", headers)], compression)
            with pytest.raises(InvalidJobHeader) as refusal:
                producing.append_of(topic, PARTITION, batch, 1)
            assert producing.records_at_fault(topic, batch, refusal.value, 1) == [1]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
@on_one_broker
async def test_a_delay_counts_from_the_broker_s_clock(rig: Rig, compression: Compression) -> None:
    """The batch is stored with a due time instead, and is otherwise the same."""
    await rig.create()
    given = [BatchRecord(0, 7, b"k", b"a", (("x", b"y"), (DELAY, b"90s"))), BatchRecord(1, 9, None, None)]
    data = encode(given, compression) + encode(given[1:])
    append = producing.append_of(rig.broker.topics.get(TOPIC), PARTITION, memoryview(data), 10**12).append
    assert [position for position, _ in batches.check(append.data)] == append.starts
    expected = BatchRecord(0, 7, b"k", b"a", (("x", b"y"), (DUE, b"1000000090000")))
    assert list(decode(bytes(append.data), 1000)) == [expected, given[1]]


@pytest.mark.parametrize("compression", [Compression.NONE, Compression.LZ4])
@on_one_broker
async def test_large_batches_are_searched_once_their_topic_has_a_queue(rig: Rig, compression: Compression) -> None:
    """Until then, only the end of an uncompressed one is."""
    await rig.create()
    topic, malformed = rig.broker.topics.get(TOPIC), ((DUE, b"soon"),)
    large = Random(1).randbytes(100_000)
    first = encode([BatchRecord(0, 1, None, b"", malformed), BatchRecord(1, 1, None, large)], compression)
    assert producing.append_of(topic, PARTITION, first, 1).append.data is first
    with pytest.raises(InvalidJobHeader):
        producing.append_of(topic, PARTITION, first, 1, has_queues=True)
    with pytest.raises(InvalidJobHeader):
        producing.append_of(topic, PARTITION, encode([BatchRecord(0, 1, None, large, malformed)]), 1)


@on_one_broker
async def test_a_stored_malformed_due_time_makes_a_dead_letter(rig: Rig) -> None:
    """One that was not checked when it was produced neither runs early nor disappears."""
    await rig.create()
    data = encode([BatchRecord(0, 1, None, b"a", ((DUE, b"soon"),)), BatchRecord(1, 1, None, b"b")])
    await rig.broker.records.append([Append(PARTITION, data, (0,), (0,), 2)])
    assert await rig.values() == [b"b"]
    await asyncio.sleep(1)
    (dead,) = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert dead.error.startswith("header logmq-job-due cannot be 'soon'")


@on_both_engines_slowly
async def test_a_delayed_job_runs_once_at_its_time(rig: Rig) -> None:
    """It is due after several lock times and a crash. Log readers see it at once, and later jobs pass it."""
    await rig.create()
    await rig.send(b"later", delay="70s")
    due_s = rig.clock.monotonic() + 70
    await rig.send(b"now")
    assert len(await rig.read(TOPIC)) == 2
    await rig.ack(*await rig.take(9))
    await rig.restart(crash=True)
    assert await rig.counts() == (0, 1, 0, 0)
    while not (jobs := await rig.take(wait_ms=1500)):
        pass
    assert (jobs[0].value, jobs[0].attempt) == (b"later", 1)
    assert rig.clock.monotonic() == pytest.approx(due_s, abs=0.15)


@on_one_broker
async def test_setting_the_date_moves_due_times_but_no_locks(rig: Rig) -> None:
    """Ready jobs stay ready when the date goes back, and due ones are noticed within a second when it goes forward."""
    await rig.create()
    await rig.send(b"next month", delay="30d")
    await rig.send(b"running", b"ready")
    running = await rig.take()
    rig.clock._start_ms -= 86_400_000
    assert await rig.values() == [b"ready"]
    poll = asyncio.ensure_future(rig.values(wait_ms=1200))
    await asyncio.sleep(0.1)
    rig.clock._start_ms += 32 * 86_400_000
    assert await poll == [b"next month"]
    await rig.ack(*running)


@on_both_engines_slowly
async def test_an_id_is_used_once_in_its_window(rig: Rig) -> None:
    """In any partition, after the first job is done, and after a crash."""
    await rig.create(partitions=2)
    await rig.configure(queue_deduplication_window_ms="40s")
    await rig.send(b"first", b"same batch", dedup_id="a")
    await rig.ack(*(jobs := await rig.take(9)))
    assert [job.value for job in jobs] == [b"first"]
    await rig.restart(crash=True)
    await rig.send(b"again", dedup_id="a", partition=1)
    await rig.send(b"other", dedup_id="b")
    assert await rig.values(lock_ms=600_000) == [b"other"]
    await asyncio.sleep(41)
    await rig.send(b"after the window", dedup_id="a")
    assert await rig.values() == [b"after the window"]


@on_one_broker
async def test_the_window_counts_between_messages_not_from_when_they_are_read(rig: Rig) -> None:
    """A backlog of hourly jobs with one id is not taken for duplicates, even after a message from the future."""
    await rig.create(message_timestamp_after_max_ms="none")
    await rig.send(Content(b"future", timestamp_ms=rig.clock.now_ms() + 86_400_000))
    for _ in range(3):
        await rig.send(b"hourly", b"duplicate", dedup_id="report")
        await asyncio.sleep(3600)
    assert await rig.values() == [b"future"] + [b"hourly"] * 3


@on_both_engines_slowly
async def test_a_job_can_be_cancelled_until_it_starts(rig: Rig) -> None:
    """Also before the group has a worker. If one of several cannot be cancelled, none is."""
    await rig.create()
    await rig.send(b"a", delay="1h")
    await rig.send(b"b", b"c", b"d")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 0), JobId(0, 1)]) == 2
    await rig.restart(crash=True)
    assert await rig.values(1) == [b"c"]
    for error, id in [(WrongJobState, (0, 2)), (JobFinished, (0, 1)), (UnknownJob, (0, 4)), (UnknownJob, (1, 0))]:
        with pytest.raises(error):
            await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 3), JobId(*id)])
    assert await rig.counts() == (1, 0, 1, 0)


@pytest.fixture
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 2)


@pytest.mark.usefixtures("short_read_ahead")
@pytest.mark.parametrize(
    ("states", "left"),
    [(["ready"], (0, 2)), (["delayed", "waiting"], (20, 0)), (["ready", "delayed", "waiting"], (0, 0))],
)
@on_one_broker
async def test_cancelling_all_includes_the_unread_backlog(rig: Rig, states: list[str], left: tuple[int, int]) -> None:
    """Jobs that the queue has not read yet are cancelled, too, if they are in these states."""
    await rig.create()
    for number in range(22):
        await rig.send(b"x" * 20_000, **({"delay": "1h"} if number in (0, 20) else {}))
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, states) == 22 - sum(left)
    assert len(await rig.take(99)) == left[0]
    assert (await rig.report()).delayed == left[1]


@on_both_engines_slowly
async def test_the_last_error_of_a_job_survives_a_restart(rig: Rig) -> None:
    """Also after a crash or a failover."""
    await rig.create()
    await rig.send(b"a")
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=600_000, reason="timeout")
    await rig.restart(crash=True)
    (delayed,) = await rig.broker.queues.jobs(GROUP, TOPIC, "delayed")
    assert delayed.error == "timeout"


@on_one_broker
async def test_lists_show_each_state(rig: Rig) -> None:
    """With the worker, the times, the last error and the message, page by page."""
    await rig.create(partitions=2)
    await rig.send(b"failed", b"running", b"a")
    await rig.send(b"b", partition=1)
    failed, running = await rig.take(2, partitions=[0])
    await rig.ack(failed, outcome=Outcome.RETRY, duration_ms=60_000, reason="timeout")
    now_ms, jobs = rig.clock.now_ms(), rig.broker.queues.jobs
    (delayed,) = await jobs(GROUP, TOPIC, "delayed")
    assert (delayed.attempts, delayed.error, delayed.time_ms) == (1, "timeout", pytest.approx(now_ms + 60_000, abs=50))
    (held,) = await jobs(GROUP, TOPIC, "running")
    assert (held.id, held.worker, held.lock_expires_ms) == (running.id, "w", pytest.approx(now_ms + 30_000, abs=50))
    (first,) = await jobs(GROUP, TOPIC, "ready", None, 1)
    assert [one.record.value for one in [first, *await jobs(GROUP, TOPIC, "ready", first.id)]] == [b"a", b"b"]
    assert await rig.broker.queues.retry(GROUP, TOPIC, [failed.id]) == 1
    assert [(job.value, job.attempt) for job in await rig.take(partitions=[0])] == [(b"failed", 2)]


@pytest.mark.parametrize(("state", "left"), [("delayed", (1, 0, 0, 0)), ("ready", (0, 1, 0, 0))])
@on_one_broker
async def test_a_job_that_has_become_due_is_cancelled_as_ready(rig: Rig, state: str, left: tuple[int, ...]) -> None:
    """Also after a restart, although the log does not record that it became due."""
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.send(b"due", delay="1s")
    await rig.send(b"later", delay="1h")
    await asyncio.sleep(2)
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, [state]) == 1
    await rig.restart()
    assert await rig.counts() == left


@on_one_broker
async def test_a_list_that_a_broker_forwards_for_a_client_of_0_14_is_refused(rig: Rig) -> None:
    """For that client, the delayed jobs include the waiting ones."""
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)
    with pytest.raises(InvalidJobRequest, match="PROTOCOL_MISMATCH"):
        await rig.broker.queues.jobs.__self__._jobs(GROUP, TOPIC, JobState.DELAYED, None, 10, None)
