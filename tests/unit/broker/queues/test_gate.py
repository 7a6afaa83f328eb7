"""Jobs with conditions meet the other features of queues: key order, priorities, retention and administration."""

import asyncio
import json
from itertools import chain, permutations
from typing import Any
from uuid import UUID

import pytest
from tests.unit.broker.queues.held_moves import lock_of_moves
from tests.unit.broker.queues.rig import GROUP, TOPIC, Job, Rig, SingleRig, on_both_engines_slowly, on_one_broker

from logmq.broker.producing.contents import Content, append_of
from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.coordination.entries import Entries
from logmq.broker.queues.gate import dependencies, parent_watch
from logmq.broker.queues.lookup import by_id
from logmq.broker.queues.tools import changing
from logmq.model import TopicPartition
from logmq.wire.jobs import Ack, JobId, JobState, Outcome

OTHER = "others"


def uuid(number: int) -> str:
    return str(UUID(int=number, version=4))


def call(number: int) -> bytes:
    return json.dumps({"task": "step", "id": uuid(number)}).encode()


def numbers(jobs: list[Job]) -> list[int]:
    return [int(json.loads(job.value)["id"][-12:], 16) for job in jobs]


async def prepare(rig: Rig, **settings: Any) -> None:
    await rig.configure(queue_job_records=True, **settings)
    for topic in (TOPIC, OTHER):
        await rig.create(topic, retention_ms="1s", segment_ms="1s")
        await rig.broker.queues.open(GROUP, topic)


async def run_all(rig: Rig) -> list[list[int]]:
    """Take and finish jobs until none comes. Returns the numbers of those that ran together."""
    rounds = []
    while jobs := await rig.take(100, wait_ms=5000 if isinstance(rig, SingleRig) else 1500):  # its peers wait 2 s
        rounds.append(numbers(jobs))
        await rig.ack(*jobs)
    return rounds


# -- key order and priorities ------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_waiting_job_holds_up_the_later_jobs_of_its_message_key(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", delay="2s")
    await rig.send(call(2), key=b"b", after=uuid(1))
    await rig.send(call(3), key=b"b")
    await rig.send(call(4), key=b"c")
    assert await run_all(rig) == [[4], [1], [2], [3]]


@on_one_broker
async def test_a_job_that_key_order_blocks_gives_its_exclusive_key_to_the_job_before_it(rig: Rig) -> None:
    """The later job is due first, and so gets the key first."""
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", exclusive="x", delay="2s")
    await rig.send(call(2), call(3), key=b"a", exclusive="x")
    assert await run_all(rig) == [[1], [2], [3]]


@on_one_broker
async def test_a_job_that_lends_its_key_to_a_retried_dead_job_keeps_its_attempts(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), call(2), key=b"a", exclusive="x")
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    second = await rig.take()
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0)], is_out_of_order=True)
    await rig.ack(*second, outcome=Outcome.RETRY, duration_ms=0)

    first = await rig.take(2, wait_ms=5000)
    assert numbers(first) == [1]
    await rig.restart()
    await rig.ack(*first)
    assert [(job.id.offset, job.attempt) for job in await rig.take(2)] == [(1, 2)]


@on_one_broker
async def test_a_job_borrows_a_key_only_within_its_own_limit(rig: Rig) -> None:
    """One of the holders runs, and key order blocks the other two."""
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a")
    await rig.send(call(2), limit="x", limit_places=3)
    await rig.send(call(3), call(4), key=b"a", limit="x", limit_places=3)
    await rig.send(call(5), limit="x", limit_places=1)
    first, second = await rig.take(5)
    assert await rig.take(5, wait_ms=5000) == []

    await rig.ack(second)
    borrower = await rig.take(5, wait_ms=5000)
    assert numbers(borrower) == [5]
    await rig.ack(*borrower)
    await rig.ack(first)
    assert await run_all(rig) == [[3], [4]]


@on_one_broker
async def test_a_released_job_has_its_priority_but_overtakes_nobody_at_the_gate(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), exclusive="x")
    holder = await rig.take()
    await rig.send(call(2), exclusive="x", priority=1)
    await rig.send(call(3), exclusive="x", priority=9)
    await rig.send(call(4))
    await rig.send(call(5), after=uuid(1), priority=5)
    await rig.restart()
    await rig.ack(*holder)
    await rig.broker.queues.reports(GROUP)
    assert await run_all(rig) == [[5, 2, 4], [3]]


# -- expiry ------------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_job_is_not_merged_into_one_that_will_expire_before_it_is_due(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), unique="u", delay="2s", expires=rig.clock.now_ms() + 1000)
    await rig.send(call(2), unique="u", delay="3s")
    await rig.send(call(3), unique="u", delay="2s", expires=rig.clock.now_ms() + 1000)
    assert await run_all(rig) == [[2]]


# -- records -----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_retention_keeps_the_message_of_a_parent_until_its_record_is_stored(rig: SingleRig) -> None:
    """The record gets its uuid from that message."""
    await prepare(rig)
    await rig.send(call(1))
    async with lock_of_moves(rig):
        await run_all(rig)
        await rig.maintain(14)
    await rig.maintain(6)
    await rig.send(call(2), after=uuid(1))
    assert await run_all(rig) == [[2]]


@on_one_broker
async def test_a_parent_is_found_if_retention_has_deleted_its_message_to_make_room_for_its_record(
    rig: SingleRig,
) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(*await rig.take(1))
    rig.faults.is_full = True
    await rig.maintain(20)
    assert rig.broker.records.bounds(TopicPartition(TOPIC, 0)).log_start_offset == 1

    rig.faults.is_full = False
    await rig.maintain()
    await rig.send(call(2), after=uuid(1))
    assert await run_all(rig) == [[2]]


@on_one_broker
async def test_results_expire_although_some_job_always_has_parents(rig: SingleRig) -> None:
    """Their hold follows the oldest such job closely, so a short retention does not pile up an hour of segments."""
    await prepare(rig, queue_result_retention_ms="20s")
    await rig.send(call(1), delay="10s")
    await rig.send(call(2), after=uuid(1))
    for parent in range(3, 60, 2):
        await rig.send(call(parent), delay="20s")
        await rig.send(call(parent + 1), after=uuid(parent))
        await rig.maintain(10)
        for _ in range(2):
            await rig.ack(*await rig.take(100, wait_ms=500))

    bounds = rig.broker.records.bounds(TopicPartition(results_topic(GROUP, TOPIC), 0))
    assert bounds.high_watermark > 50
    assert bounds.high_watermark - bounds.log_start_offset <= 14


@on_one_broker
async def test_a_late_copy_of_an_earlier_record_does_not_hide_the_end_of_a_parent(rig: Rig) -> None:
    """A broker that has been replaced may still have been storing it."""
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(*await rig.take(), outcome=Outcome.RETRY, duration_ms=0)
    await run_all(rig)
    topic = results_topic(GROUP, TOPIC)
    retried, _ = await rig.read(topic)
    await rig.send(Content(retried.value, retried.key, retried.headers), topic=topic)
    await rig.restart()

    await rig.send(call(2), after=uuid(1))
    assert await run_all(rig) == [[2]]
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))).ended.outcome == "done"


# -- administration ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("action", ["purge", "seek", "delete the queue", "delete the topic"])
@on_one_broker
async def test_jobs_that_vanish_free_their_keys_and_fail_their_children(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, action: str
) -> None:
    monkeypatch.setattr(changing, "JOBS_CANCELLED_WITH_RECORDS_MAX", 0)
    await prepare(rig)
    queues = rig.broker.queues
    await rig.send(call(1), topic=OTHER, exclusive="x")
    await queues.reports(GROUP)
    await rig.send(call(2), exclusive="x")
    await rig.send(call(3), after=uuid(1))
    assert await run_all(rig) == []

    if action == "purge":
        await asyncio.sleep(600)  # until the child's deadline has passed
        await queues.cancel(GROUP, OTHER, None)
    elif action == "seek":
        await queues.seek(GROUP, OTHER, {0: 1})
    elif action == "delete the queue":
        await queues.delete(GROUP, OTHER)
    else:
        await rig.broker.drop_topic(OTHER)
    assert await run_all(rig) == [[2]]
    if action != "purge":  # then the wait for a missing parent begins again
        await asyncio.sleep(600)
    (child,) = await queues.jobs(GROUP, TOPIC, "failed")
    assert child.error.startswith(f"its parent {uuid(1)}")


@on_one_broker
async def test_after_a_seek_back_a_child_waits_for_the_new_run_of_its_parent(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await rig.send(call(2), after=uuid(1))
    assert await run_all(rig) == [[1], [2]]
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    assert await run_all(rig) == [[1], [2]]


@on_one_broker
async def test_each_child_waits_its_full_time_for_a_missing_parent(rig: Rig) -> None:
    await prepare(rig)
    for child in (2, 3):
        await rig.send(call(child), after=uuid(1))
        assert await rig.take() == []
        await asyncio.sleep(450)
    await rig.send(call(1))
    assert await run_all(rig) == [[1], [3]]


# -- more parents than can be watched ----------------------------------------------------------------------------------


@pytest.fixture
def four_watched_parents(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dependencies, "JOB_PARENTS_WATCHED_MAX", 4)
    monkeypatch.setattr(parent_watch, "STEP_COUNT", 2)


def uuids(*some: int) -> str:
    return ",".join(map(uuid, some))


async def waits_for(rig: Rig, offset: int) -> str:
    return (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, offset))).waits_for


@pytest.mark.parametrize("order", list(permutations(range(3))))
@pytest.mark.usefixtures("four_watched_parents")
@on_one_broker
async def test_a_job_beyond_the_limit_watches_one_parent_and_still_waits_for_all(rig: Rig, order: list[int]) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2), call(3))
    parents = await rig.take(3)
    await rig.send(call(4), call(5), after=uuids(1, 2, 3))
    assert await rig.take() == []
    assert (await waits_for(rig, 3)).startswith("3 of its 3 parents")
    assert await waits_for(rig, 4) == f"at least 1 of its 3 parents, such as {uuid(3)}"

    for index in order:
        assert await rig.take(wait_ms=100) == []
        await rig.ack(parents[index])
    assert sorted(chain(*await run_all(rig))) == [4, 5]


@pytest.mark.usefixtures("four_watched_parents")
@on_one_broker
async def test_a_job_beyond_the_limit_notices_a_failed_parent(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(1, 6)))
    parents = await rig.take(5)
    await rig.send(call(6), after=uuids(1, 2, 3, 4, 5))
    await rig.send(call(7), after=uuids(1, 2, 3, 4, 5), even_if_failed="true")
    assert await rig.take() == []
    await rig.ack(parents.pop(1), outcome=Outcome.REJECT)
    await rig.ack(*parents)

    assert await run_all(rig) == [[7]]
    failed = await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 5))
    assert (failed.state, failed.error) == (JobState.FAILED, f"its parent {uuid(2)} of task step has failed")


@pytest.mark.usefixtures("four_watched_parents")
@on_one_broker
async def test_a_job_beyond_the_limit_waits_once_for_all_missing_parents(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(1, 6)))
    await rig.send(call(6), after=uuids(7, 1, 2, 3, 4, 5, 8, 9, 10), even_if_failed="true")
    assert await run_all(rig) == [[1, 2, 3, 4, 5]]
    await asyncio.sleep(593)
    assert await run_all(rig) == [[6]]


@pytest.mark.usefixtures("four_watched_parents")
@on_one_broker
async def test_parents_make_room_when_they_end_or_their_child_does(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2))
    await rig.send(call(3), after=uuids(1, 2))
    await rig.send(call(4), after=uuids(11, 12))
    assert await run_all(rig) == [[1, 2], [3]]
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 3)])

    await rig.send(call(5), after=uuids(11, 12, 13, 14))
    assert await rig.take() == []
    assert (await waits_for(rig, 4)).startswith("4 of its 4 parents")


@on_one_broker
async def test_a_finished_job_is_found_while_retention_deletes_its_message(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lookup reads the message twice, and retention gets in between."""
    await prepare(rig)
    await rig.send(call(1))
    await rig.ack(*await rig.take(1))
    message_of = by_id.message_of

    async def read_and_delete(*arguments: Any) -> Any:
        message = await message_of(*arguments)
        await rig.maintain(20)
        return message

    monkeypatch.setattr(by_id, "message_of", read_and_delete)
    job = await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))
    assert rig.broker.records.bounds(TopicPartition(TOPIC, 0)).log_start_offset == 1
    assert (job.state, job.ended.outcome) == (None, "done")


@on_one_broker
async def test_a_job_that_is_read_during_a_start_does_not_get_a_held_key(rig, monkeypatch):
    await prepare(rig)
    await rig.send(call(1), exclusive="x")
    running = await rig.take(wait_ms=1000)

    topic = await rig.broker.topics.find(TOPIC)
    second = Content(call(2), None, (("logmq-job-exclusive", b"x"),))

    async def read_a_job_meanwhile(_entries, served):
        monkeypatch.undo()
        await rig.store.append([append_of(topic, TopicPartition(TOPIC, 0), [second], rig.clock.now_ms())])
        await served.intake.read_latest()
        await asyncio.sleep(5)

    monkeypatch.setattr(Entries, "update", read_a_job_meanwhile)
    await rig.restart()
    assert await rig.take(wait_ms=10_000) == []
    await rig.ack(*running)
    assert await run_all(rig) == [[2]]


# -- a failed parent is retried ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("event", ["nothing", "a dead letter", "a restart before", "a restart after"])
@pytest.mark.parametrize("topic", [TOPIC, OTHER])
@on_both_engines_slowly
async def test_a_waiting_join_waits_again_for_a_failed_parent_that_is_retried(rig: Rig, topic: str, event: str) -> None:
    await prepare(rig)
    await rig.send(call(1), topic=topic)
    (failing,) = await rig.take(topic=topic)
    await rig.send(call(2))
    (slow,) = await rig.take(lock_ms=60_000)
    await rig.send(call(3), after=uuids(1, 2), even_if_failed="true")
    assert await rig.take(wait_ms=100) == []

    await finish(rig, topic, failing, Outcome.REJECT)
    if event == "a dead letter":
        await asyncio.sleep(5)
    elif event == "a restart before":
        await rig.restart()
        assert await rig.take(wait_ms=100) == []
    await rig.broker.queues.retry(GROUP, topic, [failing.id])
    (retried,) = await rig.take(topic=topic, wait_ms=1000)
    if event == "a restart after":
        await rig.restart()

    await rig.ack(slow)
    assert await rig.take(wait_ms=1000) == []
    await finish(rig, topic, retried, Outcome.REJECT)
    assert await run_all(rig) == [[3]]


async def finish(rig: Rig, topic: str, job: Job, outcome: Outcome) -> None:
    ack = Ack(topic, job.id.partition, [job.id.offset], outcome, job.token)
    assert await rig.broker.queues.workers.acknowledge(GROUP, "w", [ack]) == [None]


@pytest.mark.parametrize("failing", range(5))
@pytest.mark.usefixtures("four_watched_parents")
@on_one_broker
async def test_a_join_beyond_the_limit_waits_for_a_retried_parent_that_it_had_passed(rig: Rig, failing: int) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(1, 6)))
    parents = await rig.take(5)
    await rig.ack(failed := parents.pop(failing), outcome=Outcome.REJECT)
    await rig.send(call(6), after=uuids(1, 2, 3, 4, 5), even_if_failed="true")
    for parent in reversed(parents[1:]):
        assert await rig.take(wait_ms=100) == []
        await rig.ack(parent)
    assert await rig.take(wait_ms=100) == []

    await rig.broker.queues.retry(GROUP, TOPIC, [failed.id])
    (retried,) = await rig.take()
    await rig.ack(parents[0])
    assert await rig.take(wait_ms=1000) == []
    await rig.ack(retried)
    assert await run_all(rig) == [[6]]


@on_one_broker
async def test_a_join_waits_for_the_job_into_which_its_retried_parent_is_merged(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), unique="u")
    await rig.send(call(2))
    failing, slow = sorted([*await rig.take(wait_ms=100), *await rig.take(wait_ms=100)])
    await rig.send(call(3), after=uuids(1, 2), even_if_failed="true")
    await rig.ack(failing, outcome=Outcome.REJECT)
    await rig.send(call(4), unique="u")
    await rig.broker.queues.reports(GROUP)

    await rig.broker.queues.retry(GROUP, TOPIC, [failing.id])
    await asyncio.sleep(1)
    (original,) = await rig.take(10)
    assert numbers([original]) == [4]
    await rig.ack(slow)
    assert await rig.take(wait_ms=1000) == []
    await rig.ack(original)
    assert await run_all(rig) == [[3]]


@on_one_broker
async def test_a_join_runs_although_its_failed_parent_was_cancelled_meanwhile(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2))
    failing, slow = await rig.take(2)
    await rig.send(call(3), after=uuids(1, 2), even_if_failed="true")
    await rig.ack(failing, outcome=Outcome.REJECT)
    assert await rig.take(wait_ms=100) == []

    await rig.broker.queues.cancel(GROUP, TOPIC, [failing.id])
    await rig.ack(slow)
    assert await run_all(rig) == [[3]]
