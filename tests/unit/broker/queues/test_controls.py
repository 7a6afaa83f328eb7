"""Pausing a queue, limiting its rate, asking for one job, and its history."""

import asyncio
from itertools import pairwise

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

from logmq.broker.queues.intake import chunks
from logmq.broker.queues.serving.history import History
from logmq.broker.queues.storing import state_log
from logmq.errors import InvalidSetting, UnknownGroup, UnknownJob
from logmq.limits import QUEUE_HISTORY_COUNT
from logmq.model import QUEUES_TOPIC, Format
from logmq.storage.local.names import META
from logmq.wire.jobs import JobId, JobState, Outcome, QueueCounters

MINUTE_MS = 60_000


async def pause(rig: Rig, is_paused: bool = True) -> None:
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.broker.queues.set_paused(GROUP, TOPIC, is_paused)


async def state_of(rig: Rig, offset: int, partition: int = 0) -> JobState | None:
    return (await rig.broker.queues.job(GROUP, TOPIC, JobId(partition, offset))).state


@on_one_broker
async def test_a_paused_queue_hands_out_nothing_until_it_is_resumed(rig: Rig) -> None:
    """Running jobs can be finished, other groups go on, and resuming wakes a waiting worker."""
    await rig.create()
    await rig.send(b"running", b"waiting")
    (running,) = await rig.take()
    await pause(rig)
    waiting = asyncio.ensure_future(rig.values(wait_ms=60_000))
    await rig.ack(running)
    assert await rig.values(group="others") == [b"running", b"waiting"]
    await asyncio.sleep(5)
    assert not waiting.done()
    assert (await rig.report()).paused
    await pause(rig, False)
    assert await asyncio.wait_for(waiting, 1) == [b"waiting"]


@pytest.mark.parametrize("uses_snapshots", [False, True])
@on_both_engines_slowly
async def test_a_pause_survives_a_crash(rig: Rig, monkeypatch: pytest.MonkeyPatch, uses_snapshots: bool) -> None:
    if uses_snapshots:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await rig.create()
    await rig.send(b"job")
    await pause(rig)
    await rig.restart(crash=True)
    assert await rig.values() == []
    await pause(rig, False)
    await rig.restart(crash=True)
    assert await rig.values() == [b"job"]


@pytest.mark.parametrize("lost", [META, QUEUES_TOPIC])
@on_one_broker
async def test_a_pause_survives_the_loss_of_either_file(rig: SingleRig, lost: str) -> None:
    await rig.create()
    await rig.send(b"job")
    await pause(rig)
    await rig.restart_on({name: data for name, data in (await rig.files()).items() if not name.startswith(lost)})
    assert await rig.values() == []
    assert (await rig.report()).paused


@on_one_broker
async def test_a_misspelt_queue_is_not_paused(rig: Rig) -> None:
    await rig.create()
    with pytest.raises(UnknownGroup):
        await rig.broker.queues.set_paused("mailer", TOPIC, is_paused=True)


@pytest.mark.parametrize("rate", [0.5, 10])
@on_one_broker
async def test_the_rate_limit_spreads_the_starts_of_all_workers_evenly(rig: Rig, rate: float) -> None:
    """Time without workers is not saved up."""
    await rig.create(partitions=2)
    await rig.configure(queue_rate_limit=rate)
    await rig.broker.queues.open(GROUP, TOPIC)
    for partition in range(2):
        await rig.send(*[b"job"] * 6, partition=partition)
    await asyncio.sleep(60)
    starts_s: list[float] = []

    async def work(name: str) -> None:
        while jobs := await rig.take(5, worker=name, wait_ms=9_000):
            starts_s.extend([rig.clock.monotonic()] * len(jobs))
            await rig.ack(*jobs)

    await asyncio.gather(*map(work, "abc"))
    assert [later - earlier for earlier, later in pairwise(starts_s)] == [pytest.approx(1 / rate, abs=0.02)] * 11


@pytest.mark.parametrize("uses_snapshots", [False, True])
@on_one_broker
async def test_the_rate_limit_remembers_the_last_start(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, uses_snapshots: bool
) -> None:
    """Neither a new limit nor a restart lets a job start early."""
    if uses_snapshots:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await rig.create()
    await rig.configure(queue_rate_limit=0.01)
    await rig.send(b"a", b"b")
    await rig.ack(*await rig.take())
    await rig.configure(queue_rate_limit=0.02)
    assert await rig.values() == []
    await asyncio.sleep(40)
    await rig.restart(crash=True)
    assert (await rig.values(wait_ms=5_000), await rig.values(wait_ms=6_000)) == ([], [b"b"])


@on_one_broker
async def test_lifting_the_rate_limit_wakes_waiting_workers(rig: Rig) -> None:
    await rig.create()
    await rig.configure(queue_rate_limit=0.001)
    await rig.send(b"a", b"b", b"c")
    assert await rig.values() == [b"a"]
    waiting = asyncio.ensure_future(rig.values(wait_ms=60_000))
    await asyncio.sleep(3)
    await rig.configure(queue_rate_limit="none")
    assert await asyncio.wait_for(waiting, 2) == [b"b", b"c"]


@pytest.mark.parametrize("rate", ["0", "-2", "nan", "inf", "1,5", "10/s"])
@on_one_broker
async def test_a_wrong_rate_is_refused(rig: Rig, rate: str) -> None:
    with pytest.raises(InvalidSetting, match=r"a number from 0\.00001 to 1000000"):
        await rig.configure(queue_rate_limit=rate)


@on_both_engines
async def test_one_job_is_found_in_every_state(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"done", b"dead", b"retried", b"running", b"ready", b"cancelled")
    done, dead, retried, _ = await rig.take(4)
    await rig.ack(done)
    await rig.ack(dead, outcome=Outcome.REJECT, reason="no such user")
    await rig.ack(retried, outcome=Outcome.RETRY, duration_ms=MINUTE_MS, reason="busy")
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 5)])
    jobs = [await rig.broker.queues.job(GROUP, TOPIC, JobId(0, offset)) for offset in range(6)]
    assert [(job.record.value, job.state, job.error) for job in jobs] == [
        (b"done", None, ""),
        (b"dead", JobState.FAILED, "no such user"),
        (b"retried", JobState.DELAYED, "busy"),
        (b"running", JobState.RUNNING, ""),
        (b"ready", JobState.READY, ""),
        (b"cancelled", None, ""),
    ]
    for partition, offset in (0, 6), (1, 0):
        with pytest.raises(UnknownJob):
            await state_of(rig, offset, partition)


@on_one_broker
async def test_a_job_in_the_backlog_is_found_without_reading_up_to_it(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE":
        monkeypatch.setattr(chunks, name, 1)
    await rig.create()
    await rig.send(b"read")
    await rig.broker.queues.open(GROUP, TOPIC)
    await rig.report()
    ready, delayed = await rig.send(b"ready"), await rig.send(b"delayed", delay="1h")
    assert (await state_of(rig, ready), await state_of(rig, delayed)) == (JobState.READY, JobState.DELAYED)
    assert rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0].cursor == 1


@on_one_broker
async def test_an_offset_inside_a_plain_message_is_no_job(rig: Rig) -> None:
    await rig.create(format=Format.PLAIN)
    await rig.send(b"first", b"second")
    await rig.ack(*await rig.take())
    assert (await state_of(rig, 0), await state_of(rig, 9)) == (None, JobState.READY)
    with pytest.raises(UnknownJob):
        await state_of(rig, 3)


@on_both_engines_slowly
async def test_the_history_counts_attempts_by_minute(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"a", b"b", b"c", b"d")
    a, b, c, d = await rig.take(4, lock_ms=10 * MINUTE_MS)
    await rig.ack(a, b)
    await asyncio.sleep(120)
    await rig.ack(c, outcome=Outcome.RETRY)
    await rig.ack(d, outcome=Outcome.REJECT)
    history = await rig.broker.queues.history(GROUP, TOPIC)
    assert (sum(history.done[:-1]), history.done[-1], sum(history.failed[:-1]), history.failed[-1]) == (2, 0, 0, 2)
    assert 0 <= rig.clock.now_ms() - history.start_ms - (len(history.done) - 1) * MINUTE_MS < MINUTE_MS


def test_the_history_keeps_a_day_and_survives_a_clock_that_is_set_back() -> None:
    history, end = History(0), 2 * QUEUE_HISTORY_COUNT
    for minute in range(1, end + 1):
        history.sample(QueueCounters(done=minute), minute * MINUTE_MS)
    assert history.report(end * MINUTE_MS).done == [1] * QUEUE_HISTORY_COUNT
    history.sample(QueueCounters(done=end + 5), (end - 10) * MINUTE_MS)
    assert history.report((end - 10) * MINUTE_MS).done[-1] == 1 + 10 + 5
