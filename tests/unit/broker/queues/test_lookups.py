"""A job has one state, whether it is asked for by its id, by its uuid or as a parent, and wherever its record is."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any
from unittest.mock import Mock
from uuid import UUID

import pytest
from tests.unit.broker.queues.held_moves import lock_of_moves
from tests.unit.broker.queues.rig import DEAD, GROUP, TOPIC, Job, Rig, on_both_engines, on_one_broker

from logmq.broker.queues.records import job_index
from logmq.broker.queues.records.results import Results
from logmq.broker.queues.records.results_topic import ResultsTopic
from logmq.broker.queues.records.uuids import Uuids
from logmq.errors import NotCoordinator
from logmq.storage.sole_member import SoleMember
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import JobId, JobReport, JobState, Outcome, ParentReport

OTHER = "others"
FIRST = JobId(0, 0)


def uuid(number: int) -> str:
    return str(UUID(int=number, version=4))


def call(number: int, task: str = "step") -> bytes:
    return json.dumps({"task": task, "id": uuid(number)}).encode()


async def prepare(rig: Rig) -> None:
    await rig.configure(queue_job_records=True)
    for topic in (TOPIC, OTHER):
        await rig.create(topic)
        await rig.broker.queues.open(GROUP, topic)


async def take(rig: Rig) -> Job:
    (job,) = await rig.take(wait_ms=1000)
    return job


async def by_uuid(rig: Rig, number: int) -> JobReport:
    queues = rig.broker.queues
    return await queues.job(GROUP, *await queues.locate(GROUP, [TOPIC, OTHER], uuid(number)))


async def add_child(rig: Rig, parent: int) -> JobId:
    """It is in the other queue, and the gate has looked at it."""
    offset = await rig.send(call(100 + parent), topic=OTHER, after=uuid(parent))
    await rig.broker.queues.reports(GROUP)
    return JobId(0, offset)


async def parent_of(rig: Rig, child: JobId) -> ParentReport:
    (parent,) = (await rig.broker.queues.parents(GROUP, OTHER, child, 0, with_results=True)).parents
    return parent


def interrupt(monkeypatch: pytest.MonkeyPatch, method: str, action: Callable[[], Awaitable[object]]) -> None:
    """Run an action once, after a method of `Results` has found its answer and before its caller gets that."""
    original = getattr(Results, method)

    async def interrupted(*arguments: Any, **options: Any) -> Any:
        answer = await original(*arguments, **options)
        if answer:
            monkeypatch.setattr(Results, method, original)
            await action()
        return answer

    monkeypatch.setattr(Results, method, interrupted)


@on_both_engines
async def test_a_child_runs_after_its_failed_parent_was_retried_in_a_restarted_queue(rig: Rig) -> None:
    """The index of the topic then starts behind the parent, and the results topic has only its failure."""
    await prepare(rig)
    await rig.send(call(1))
    await rig.send(call(2), after=uuid(1))
    await rig.ack(await take(rig), outcome=Outcome.REJECT)
    await rig.broker.queues.reports(GROUP)
    await asyncio.sleep(5)
    assert len(await rig.read(DEAD)) == 2
    await rig.restart()
    await asyncio.sleep(10)  # a cluster hands the queues to the new broker

    await rig.send(call(3))
    await rig.send(call(4), after=uuid(3))
    for _ in range(2):
        await rig.ack(await take(rig))
    await asyncio.sleep(2)

    await lock_of_moves(rig).acquire()
    assert await rig.broker.queues.retry(GROUP, TOPIC, [FIRST, JobId(0, 1)], ["failed"]) == 2
    await rig.broker.queues.reports(GROUP)
    await rig.ack(await take(rig))
    assert await rig.values(wait_ms=1000) == [call(2)]


@pytest.mark.parametrize("pause_s", [None, 0, 2], ids=["ready", "unmoved", "moved"])
@pytest.mark.parametrize("method", ["find", "last_ends"], ids=["by id", "as a parent"])
@on_one_broker
async def test_a_job_that_is_retried_during_a_lookup_is_not_reported_as_failed(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, method: str, pause_s: int | None
) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(await take(rig), outcome=Outcome.REJECT)
    child = await add_child(rig, 1)
    await asyncio.sleep(2)

    async def retry() -> None:
        await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
        if pause_s is not None:
            await rig.ack(await take(rig), json=b"7")
            await asyncio.sleep(pause_s)

    interrupt(monkeypatch, method, retry)
    job = await rig.broker.queues.job(GROUP, TOPIC, FIRST) if method == "find" else (await parent_of(rig, child)).job
    expected = (JobState.READY, None, None) if pause_s is None else (None, "done", b"7")
    assert (job.state, job.ended and job.ended.outcome, job.result) == expected


@on_one_broker
async def test_a_parent_that_is_retried_while_another_is_looked_up_is_not_reported_as_failed(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(await take(rig), outcome=Outcome.REJECT)
    await rig.send(call(2), topic=OTHER)
    await rig.send(call(3), topic=OTHER, after=f"{uuid(1)},{uuid(2)}")
    await asyncio.sleep(2)
    await rig.broker.queues.reports(GROUP)

    other = rig.broker.queues.coordinators.of(GROUP).find(GROUP, OTHER).uuids
    find_unrecorded = other.find_unrecorded

    async def after_a_retry(*arguments: Any) -> Any:
        monkeypatch.undo()
        await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
        return await find_unrecorded(*arguments)

    monkeypatch.setattr(other, "find_unrecorded", after_a_retry)
    page = await rig.broker.queues.parents(GROUP, OTHER, JobId(0, 1), 0, with_results=False)
    assert [(parent.job.state, parent.job.ended) for parent in page.parents] == [(JobState.READY, None)] * 2


@on_one_broker
async def test_a_job_that_ends_during_a_lookup_by_its_uuid_is_found(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has no record when the records are searched, and is behind the start of the index when the messages are."""
    await prepare(rig)
    await rig.send(call(1))
    job = await take(rig)
    uuids = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).uuids
    find_unrecorded = uuids.find_unrecorded

    async def after_its_end(*arguments: Any) -> Any:
        monkeypatch.undo()
        await rig.ack(job, json=b"7")
        await asyncio.sleep(2)
        return await find_unrecorded(*arguments)

    monkeypatch.setattr(uuids, "find_unrecorded", after_its_end)
    assert (await by_uuid(rig, 1)).result == b"7"


@on_one_broker
async def test_a_job_that_has_just_ended_keeps_its_record_across_a_seek(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await lock_of_moves(rig).acquire()
    await rig.ack(await take(rig), json=b"7")
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 1})

    jobs = [await by_uuid(rig, 1), (await parent_of(rig, await add_child(rig, 1))).job]
    assert [(job.ended and job.ended.outcome, job.result) for job in jobs] == [("done", b"7")] * 2


@on_one_broker
async def test_a_parent_that_was_a_duplicate_keeps_its_own_task(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """A deduplication id can repeat that of another task's job. Children get parents by task, with its results."""
    monkeypatch.setattr(SoleMember, "has_previous_protocol", True)  # whose ids match every task
    await prepare(rig)
    await rig.send(call(1), call(2, "another"), dedup_id="same")
    await rig.ack(await take(rig), json=b"7")

    parent = await parent_of(rig, await add_child(rig, 2))
    assert (parent.task, parent.job.id, parent.job.result) == ("another", FIRST, None)


@on_one_broker
async def test_locating_a_finished_job_reads_its_record_once_and_no_later_blocks(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each later block has a job that was delayed for long, so its range of uuids includes the wanted one."""
    monkeypatch.setattr(job_index, "JOB_INDEX_BLOCK_COUNT", 2)
    await prepare(rig)
    start_ms = rig.clock.now_ms()
    wanted = new_uuid(start_ms)
    blocks = [[wanted, new_uuid(start_ms)], *[[new_uuid(start_ms - 1), new_uuid(start_ms + 1)] for _ in range(10)]]
    for uuids in blocks:
        await rig.send(*[json.dumps({"task": "step", "id": one}).encode() for one in uuids])
        await rig.ack(*await rig.take(2))
        await asyncio.sleep(1)

    tables = rig.broker.queues._context.index_tables
    monkeypatch.setattr(tables, "get", get_table := Mock(wraps=tables.get))
    assert await rig.broker.queues.locate(GROUP, [TOPIC, OTHER], wanted) == (TOPIC, FIRST)
    assert get_table.call_count == 1


@on_one_broker
async def test_a_job_is_not_unknown_because_its_queue_has_moved_during_the_lookup(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def moving_away(self: Uuids, *_: object) -> dict[str, object]:
        self._queue.close(NotCoordinator(GROUP))
        return {}

    await prepare(rig)
    await rig.send(call(1))
    monkeypatch.setattr(Uuids, "find_unrecorded", moving_away)
    with pytest.raises(NotCoordinator):
        await rig.broker.queues.locate(GROUP, [TOPIC], uuid(1))


@on_one_broker
async def test_a_failure_does_not_outlast_the_success_after_it(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """The records expire while a lookup is between the block with the failure and the block with the success."""
    monkeypatch.setattr(job_index, "JOB_INDEX_BLOCK_COUNT", 1)
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(await take(rig), outcome=Outcome.REJECT)
    await asyncio.sleep(1)
    await rig.broker.queues.retry(GROUP, TOPIC, [FIRST])
    await rig.ack(await take(rig), json=b"7")
    await asyncio.sleep(1)
    messages_of = job_index.JobIndex.messages_of

    async def expiring(*arguments: Any) -> AsyncIterator[Any]:
        async for messages in messages_of(*arguments):
            yield messages
            monkeypatch.setattr(ResultsTopic, "expired_ms", lambda _: rig.clock.now_ms())

    monkeypatch.setattr(job_index.JobIndex, "messages_of", expiring)
    assert (await rig.broker.queues.job(GROUP, TOPIC, FIRST)).ended.outcome == "done"
