"""A duplicate is known for as long as the job that does its work, and never deadlocks with it."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines_slowly, on_one_broker

from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.storing import state_log
from logmq.errors import JobFinished, UnknownJob
from logmq.wire.job_records import identity_of
from logmq.wire.jobs import JobId, Outcome

OTHER = "others"
RESULTS = results_topic(GROUP, TOPIC)
FIRST, SECOND = JobId(0, 0), JobId(0, 1)
LONG_S = 100
"""Enough for retention to delete a record that nothing keeps."""


def uuid(number: int) -> str:
    return f"00000000-0000-4000-8000-{number:012}"


def call(number: int) -> bytes:
    return f'{{"task": "step", "id": "{uuid(number)}"}}'.encode()


async def prepare(rig: Rig, **settings: object) -> None:
    await rig.configure(queue_job_records=True, queue_result_retention_ms="10s", **settings)
    for topic in (TOPIC, OTHER):
        await rig.create(topic, retention_ms="1s", segment_ms="1s")
        await rig.broker.queues.open(GROUP, topic)


async def send(rig: Rig, number: int, **options: object) -> None:
    await rig.send(call(number), **options)
    await rig.broker.queues.reports(GROUP)


async def original_of(rig: Rig, number: int) -> str:
    place = await rig.broker.queues.locate(GROUP, [TOPIC], uuid(number))
    job = await rig.broker.queues.job(GROUP, *place, with_history=True)
    assert job.history == [job.ended]
    return job.ended.duplicate_of


async def order_of_runs(rig: Rig) -> list[int]:
    order = []
    while jobs := await rig.take(100, wait_ms=5000):
        order += [int(identity_of(job.record).uuid[-12:]) for job in jobs]
        await rig.ack(*jobs)
    return order


async def has_results(rig: Rig) -> bool:
    return bool(await rig.read(RESULTS))


# -- how long it is known ----------------------------------------------------------------------------------------------


@on_both_engines_slowly
async def test_a_duplicate_is_known_in_every_state_of_its_original(rig: Rig) -> None:
    await prepare(rig)
    for number in (1, 2):
        await send(rig, number, delay="1h", unique="u")
    await rig.maintain(LONG_S)
    assert await original_of(rig, 2) == uuid(1)

    await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
    await rig.ack(*await rig.take(wait_ms=1500), outcome=Outcome.REJECT)
    await rig.restart(crash=True)
    await rig.maintain(LONG_S)
    assert await original_of(rig, 2) == uuid(1)

    await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
    running = await rig.take(wait_ms=1500)
    assert await original_of(rig, 2) == uuid(1)
    await rig.ack(*running)
    await asyncio.sleep(8)
    assert await original_of(rig, 2) == uuid(1)

    await asyncio.sleep(3)
    with pytest.raises(UnknownJob):
        await original_of(rig, 2)
    assert (await rig.broker.queues.job(GROUP, TOPIC, SECOND)).ended is None
    await rig.maintain(LONG_S)
    assert not await has_results(rig)


@on_one_broker
async def test_a_late_child_keeps_a_merged_parent_without_piling_up_copies(rig: Rig) -> None:
    await prepare(rig)
    for number in (1, 2):
        await send(rig, number, unique="u", delay="1h")
    await rig.maintain(LONG_S)
    await send(rig, 3, topic=OTHER, after=uuid(2), delay="1h")
    await rig.maintain(4 * LONG_S)
    assert len(await rig.read(RESULTS)) <= 10

    await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
    await rig.ack(*await rig.take(wait_ms=1500), json=b"7")
    await rig.maintain(2 * LONG_S)
    (parent,) = (await rig.broker.queues.parents(GROUP, OTHER, FIRST, 0, with_results=True)).parents
    assert parent.job.result == b"7"


@on_one_broker
async def test_a_chain_of_merges_without_uuids_is_kept(rig: Rig) -> None:
    await prepare(rig)
    for delay in ("3h", "2h", "1h"):
        await rig.send(b"tick", unique="u", delay=delay)
    await rig.broker.queues.reports(GROUP)
    await rig.maintain(LONG_S)
    jobs = [await rig.broker.queues.job(GROUP, TOPIC, id) for id in (FIRST, SECOND)]
    assert [job.ended.duplicate_of for job in jobs] == ["0-1", "0-2"]


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_one_broker
async def test_the_first_duplicate_outlasts_a_stop_that_follows_at_once(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch, has_snapshot: bool
) -> None:
    if has_snapshot:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await send(rig, 0)
    await order_of_runs(rig)
    await send(rig, 1, unique="u", delay="1h")
    await rig.restart()

    await send(rig, 2, unique="u", delay="1h")
    await asyncio.sleep(0.3)
    await rig.stop()
    await asyncio.sleep(600)
    await rig.start()
    await rig.maintain(LONG_S)
    assert await original_of(rig, 2) == uuid(1)


@on_one_broker
async def test_a_results_topic_that_was_deleted_keeps_new_duplicates(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(10, 20)))
    await order_of_runs(rig)
    await rig.broker.drop_topic(RESULTS)
    for number in (1, 2):
        await send(rig, number, unique="u", delay="1h")
    await rig.maintain(LONG_S)
    assert await original_of(rig, 2) == uuid(1)


# -- retrying and cancelling -------------------------------------------------------------------------------------------


@on_both_engines_slowly
async def test_retrying_merged_calls_retries_their_original_once(rig: Rig) -> None:
    await prepare(rig)
    for number in (1, 2, 3):
        await send(rig, number, unique="u")
    queues = rig.broker.queues
    with pytest.raises(JobFinished, match=f"merged into job {uuid(1)}, which is ready"):
        await queues.retry(GROUP, TOPIC, [SECOND])
    with pytest.raises(JobFinished, match=f"merged into job {uuid(1)}; cancel that job"):
        await queues.cancel(GROUP, TOPIC, [SECOND])

    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.maintain(LONG_S)
    for _ in range(2):
        assert await queues.retry(GROUP, TOPIC, [SECOND, JobId(0, 2)], request_id="repeated") == 1
    assert [job.id for job in await rig.take(3, wait_ms=1500)] == [FIRST]


@on_one_broker
async def test_a_retry_reaches_another_queue_only_alone_and_with_the_right(rig: Rig) -> None:
    await prepare(rig)
    await send(rig, 1, topic=OTHER, unique="u", delay="1h")
    await send(rig, 2, unique="u", delay="2h")
    await send(rig, 3, delay="1h")
    queues = rig.broker.queues
    with pytest.raises(JobFinished, match="may not read"):
        await queues.retry(GROUP, TOPIC, [FIRST])
    with pytest.raises(JobFinished, match="retry it separately"):
        await queues.retry(GROUP, TOPIC, [FIRST, SECOND], other_topics=[OTHER])
    assert await rig.values() == await rig.values(topic=OTHER) == []

    assert await queues.retry(GROUP, TOPIC, [FIRST], other_topics=[OTHER]) == 1
    assert await rig.values(topic=OTHER, wait_ms=1500) == [call(1)]


@on_one_broker
async def test_a_skipped_job_is_known_as_long_but_cannot_be_retried(rig: Rig) -> None:
    await prepare(rig)
    for number in (1, 2):
        await send(rig, number, dedup_id="d", delay="1h")
    await rig.maintain(LONG_S)
    assert await original_of(rig, 2) == uuid(1)
    with pytest.raises(JobFinished, match=f"skipped as a duplicate of job {uuid(1)}"):
        await rig.broker.queues.retry(GROUP, TOPIC, [SECOND])


# -- deadlocks with key order ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_a_child_that_is_retried_after_the_merge_of_its_parent_steps_aside(rig: Rig, restarts: bool) -> None:
    """It has failed because its parent came too late. The other jobs of its key keep their order."""
    await prepare(rig, queue_key_order=True)
    await send(rig, 1, key=b"a", after=uuid(4))
    await asyncio.sleep(610)
    await send(rig, 2, key=b"a")
    await send(rig, 3, key=b"a", unique="u")
    await send(rig, 4, unique="u")
    await send(rig, 5, key=b"a")
    assert await rig.broker.queues.retry(GROUP, TOPIC, [FIRST]) == 1
    if restarts:
        await rig.restart()
    assert await order_of_runs(rig) == [2, 3, 1, 5]


@on_one_broker
async def test_descendants_step_aside_if_key_order_is_turned_on_after_a_merge(rig: Rig) -> None:
    """The original also has to lend its exclusive key to a job before it."""
    await prepare(rig)
    await send(rig, 1, key=b"a", after=uuid(5))
    await send(rig, 2, key=b"a", after=uuid(1))
    await send(rig, 3, key=b"a", exclusive="x", delay="1s")
    await send(rig, 4, key=b"a", exclusive="x", unique="u")
    await send(rig, 5, unique="u")
    await asyncio.sleep(2)
    await rig.configure(queue_key_order=True)
    assert await order_of_runs(rig) == [3, 4, 1, 2]


@on_one_broker
async def test_only_one_child_steps_aside_in_a_cycle_through_two_keys_and_a_skipped_job(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await send(rig, 1, key=b"a", after=uuid(4))
    await send(rig, 2, key=b"b", after=uuid(5))
    await send(rig, 3, key=b"a", dedup_id="d")
    await send(rig, 4, key=b"b")
    await send(rig, 5, dedup_id="d")
    assert await order_of_runs(rig) in ([3, 2, 4, 1], [4, 1, 3, 2])


@on_one_broker
async def test_a_child_that_holds_up_the_parent_of_another_keeps_its_place(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await send(rig, 1, delay="4s")
    await send(rig, 2, key=b"a", after=uuid(1))
    await send(rig, 3, key=b"a")
    await send(rig, 4, key=b"a", after=uuid(3))
    assert await order_of_runs(rig) == [1, 2, 3, 4]
