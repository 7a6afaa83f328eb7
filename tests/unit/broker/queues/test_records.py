"""Every job of a queue with records has one, by which it is found, across crashes and on both engines."""

import asyncio
import json
import random
from unittest.mock import Mock
from uuid import UUID, uuid4

import pytest
from msgspec.structs import astuple
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.producing.contents import Content
from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.lookup.parents import find_parents
from logmq.broker.queues.records import activity, job_index
from logmq.broker.queues.records import results_topic as topic_module
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.state.values import RESULTS_LOG, Block
from logmq.broker.queues.tools import changing
from logmq.errors import Damaged, UnknownJob
from logmq.model import TopicPartition
from logmq.storage.local.names import log_name
from logmq.wire.job_records import new_uuid
from logmq.wire.job_state import (
    COUNTED_STATES,
    DROPPED_STATES,
)
from logmq.wire.jobs import OTHER_TASKS, JobId, JobReport, JobState, Outcome

RESULTS = results_topic(GROUP, TOPIC)


async def set_up(rig: Rig, **settings: object) -> None:
    await rig.create()
    await rig.configure(queue_job_records="true", **settings)
    await rig.broker.queues.open(GROUP, TOPIC)


async def enqueue(rig: Rig, count: int = 1, task: str = "shop.mail", **headers: object) -> list[str]:
    uuids = [new_uuid(rig.clock.now_ms()) for _ in range(count)]
    await rig.send(*[json.dumps({"task": task, "id": uuid}).encode() for uuid in uuids], **headers)
    return uuids


async def find(rig: Rig, uuid: str) -> JobReport:
    topic, id = await rig.broker.queues.locate(GROUP, ["another", TOPIC], uuid)
    return await rig.broker.queues.job(GROUP, topic, id, with_history=True)


def served_queue(rig: Rig) -> ServedQueue:
    return rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC)


@pytest.fixture
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_index, "JOB_INDEX_BLOCK_COUNT", 8)


@pytest.mark.parametrize("pause_s", [0, 2], ids=["unmoved", "moved"])
@on_both_engines_slowly
async def test_a_record_says_how_a_job_has_ended_also_after_a_crash(rig: Rig, pause_s: int) -> None:
    await set_up(rig)
    enqueued_ms = rig.clock.now_ms()
    (uuid,) = await enqueue(rig)
    assert (await find(rig, uuid)).state is JobState.READY
    await rig.ack(*await rig.take(worker="first"), outcome=Outcome.RETRY, duration_ms=0, reason="refused")
    (job,) = await rig.take(worker="second")
    await asyncio.sleep(3)
    await rig.ack(job, json=b"7")
    await asyncio.sleep(pause_s)
    await rig.restart(crash=True)

    found = await find(rig, uuid)
    ended = found.ended
    assert (found.state, found.result) == (None, b"7")
    assert (ended.id, ended.uuid, ended.task, ended.outcome) == ("0-0", uuid, "shop.mail", "done")
    assert (ended.attempts, ended.worker, ended.error, ended.enqueued_ms) == (2, "second", "refused", enqueued_ms)
    assert 3_000 <= ended.finished_ms - ended.started_ms < 4_000
    assert [(one.outcome, one.worker) for one in found.history] == [("retried", "first"), ("done", "second")]


@pytest.mark.parametrize("pause_s", [0, 2], ids=["unmoved", "moved"])
@on_one_broker
async def test_every_way_to_end_has_a_record(rig: Rig, pause_s: int) -> None:
    await set_up(rig, errors_deadletterqueue_topic_name="none")
    done, failed, stopped = await enqueue(rig, 3)
    first, second, third = await rig.take(3)
    await rig.ack(first)
    await rig.ack(second, outcome=Outcome.REJECT, reason="no")
    await rig.broker.queues.cancel(GROUP, TOPIC, [third.id], COUNTED_STATES)
    await rig.ack(third, json=b"1")
    original, duplicate = await enqueue(rig, 2, dedup_id="same")
    (delayed,) = await enqueue(rig, delay="1h")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, DROPPED_STATES) == 2
    await asyncio.sleep(pause_s)

    jobs = [await find(rig, uuid) for uuid in (done, failed, stopped, duplicate, original, delayed)]
    assert [job.outcome for job in jobs] == [None, None, "cancelled", None, "cancelled", "cancelled"]
    assert [job.ended.outcome for job in jobs] == ["done", "failed", "cancelled", "duplicate", "cancelled", "cancelled"]
    assert (jobs[1].ended.error, jobs[3].ended.duplicate_of) == ("no", original)


@on_one_broker
async def test_a_listener_learns_the_uuids_of_stored_records(rig: Rig) -> None:
    await set_up(rig)
    stored = []
    served_queue(rig).results.on_stored(stored.extend)
    uuids = await enqueue(rig, 2)
    await rig.send(b"no task")
    await rig.ack(*await rig.take(3))
    assert stored == []
    await asyncio.sleep(1)
    assert stored == uuids


@on_one_broker
async def test_a_duplicate_names_its_original_after_a_snapshot_and_a_repeated_message_keeps_its_uuid(rig: Rig) -> None:
    await set_up(rig)
    (original,) = await enqueue(rig, dedup_id="same")
    await rig.report()
    rig.broker.queues.coordinators.of(GROUP).log.rewrite()
    await rig.restart()

    (duplicate,) = await enqueue(rig, dedup_id="same")
    await rig.send(json.dumps({"task": "shop.mail", "id": original}).encode(), dedup_id="same")
    await rig.report()
    await asyncio.sleep(2)
    assert (await find(rig, duplicate)).ended.duplicate_of == original
    assert (await find(rig, original)).state is JobState.READY


@pytest.mark.usefixtures("small_blocks")
@on_both_engines_slowly
async def test_jobs_that_end_in_any_order_are_found_after_restarts(rig: Rig) -> None:
    """Some restarts are from a snapshot, and some jobs are still waiting."""
    chance = random.Random(70)
    await set_up(rig)
    uuids: list[str] = []
    held = []
    done = set()
    for step in range(12):
        uuids += await enqueue(rig, 10)
        while missing := 9 + step - len(held):  # in a cluster, a take may not see the newest jobs yet
            held += await rig.take(missing, lock_ms=3_600_000, wait_ms=1000)
        chance.shuffle(held)
        for job in [held.pop() for _ in range(8)]:
            await rig.ack(job, json=b"%d" % job.id.offset)
            done.add(job.id.offset)
        await asyncio.sleep(1)
        await find(rig, uuids[-1])
        if step % 4 == 1:
            if isinstance(rig, SingleRig) and step > 1:
                rig.broker.queues.coordinators.of(GROUP).log.rewrite()
            await rig.restart(crash=step > 1)

    for offset, uuid in enumerate(uuids):
        job = await find(rig, uuid)
        assert (job.id, job.result) == (JobId(0, offset), b"%d" % offset if offset in done else None)
    with pytest.raises(UnknownJob):
        await find(rig, new_uuid(rig.clock.now_ms() - 5_000))


@pytest.mark.usefixtures("small_blocks")
@on_one_broker
async def test_a_lookup_after_a_restart_reads_little_of_a_long_history(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await set_up(rig)
    uuids = []
    for _ in range(50):
        uuids += await enqueue(rig, 10)
        await rig.ack(*await rig.take(10), json=b"1")
        await asyncio.sleep(0.5)

    keys_of = Mock(wraps=topic_module.keys_of)
    monkeypatch.setattr(topic_module, "keys_of", keys_of)
    await rig.restart()
    assert (await find(rig, uuids[17])).result == b"1"
    assert 0 < keys_of.call_count < 20


@on_one_broker
async def test_a_record_outlives_its_message_and_a_seek_and_then_expires(rig: SingleRig) -> None:
    await set_up(rig, queue_result_retention_ms="1h")
    first, second = await enqueue(rig, 2)
    await rig.ack(*await rig.take(2), json=b"1")
    await asyncio.sleep(2)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 2})
    await rig.broker.trim(rig.broker.topics.get(TOPIC).partitions()[0], 1)

    jobs = [await find(rig, uuid) for uuid in (first, second)]
    assert [(job.record is None, job.ended.task, job.result) for job in jobs] == [
        (True, "shop.mail", b"1"),
        (False, "shop.mail", b"1"),
    ]
    await asyncio.sleep(3_600)
    with pytest.raises(UnknownJob):
        await find(rig, first)


@on_one_broker
async def test_a_dead_job_is_found_after_its_record_has_expired_and_ends_anew(rig: Rig) -> None:
    await set_up(rig, queue_result_retention_ms="60s")
    (uuid,) = await enqueue(rig)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT, reason="no")
    assert (await find(rig, uuid)).ended.outcome == "failed"
    await enqueue(rig, 3)
    await asyncio.sleep(70)

    job = await find(rig, uuid)
    assert (job.state, job.ended) == (JobState.FAILED, None)
    await rig.broker.queues.retry(GROUP, TOPIC, [job.id])
    assert (await find(rig, uuid)).state is JobState.READY
    await rig.ack(*await rig.take())
    assert (await find(rig, uuid)).ended.outcome == "done"


@on_one_broker
async def test_attempts_are_counted_by_task_up_to_a_number_of_names(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(activity, "QUEUE_TASK_NAMES_MAX", 2)
    await set_up(rig)
    for task in ("a", "a", "b", "c", "d"):
        await enqueue(rig, task=task)
    await rig.send(b"not a task")
    await asyncio.sleep(4)
    first, *others = await rig.take(6)
    await asyncio.sleep(2)
    await rig.ack(first, outcome=Outcome.RETRY, duration_ms=60_000)
    await rig.ack(*others)
    await asyncio.sleep(1)

    tasks = (await rig.report()).tasks
    outcomes = {name: one.outcomes for name, one in tasks.items()}
    assert outcomes == {"a": {"retried": 1, "done": 1}, "b": {"done": 1}, OTHER_TASKS: {"done": 2}}
    assert (round(tasks["a"].running_s), round(tasks["a"].waiting_s)) == (4, 8)


@on_one_broker
async def test_a_job_does_not_wait_while_it_is_snoozed_or_dead(rig: Rig) -> None:
    await set_up(rig)
    for _ in range(2):
        await enqueue(rig, task="a")
    snoozed, dead = await rig.take(2)
    await rig.ack(snoozed, outcome=Outcome.RETURN, duration_ms=60_000)
    await rig.ack(dead, outcome=Outcome.REJECT)
    await asyncio.sleep(60)
    await rig.broker.queues.retry(GROUP, TOPIC, [dead.id])
    await rig.ack(*await rig.take(2))
    await asyncio.sleep(1)

    counters = (await rig.report()).tasks["a"]
    assert (counters.outcomes, round(counters.waiting_s)) == ({"failed": 1, "done": 2}, 0)


@on_one_broker
async def test_a_celery_task_without_a_report_is_only_acknowledged(rig: Rig) -> None:
    """Its worker acknowledges it before it runs, so it may have failed, and may have taken any time."""
    await set_up(rig)
    uuid = str(uuid4())
    envelope = json.dumps({"headers": {"task": "shop.mail", "id": uuid}}).encode()
    await rig.send(Content(b"[[], {}, {}]", None, (("celery", envelope),)))
    await asyncio.sleep(4)
    await rig.ack(*await rig.take())

    for pause_s in (0, 2):  # before and after the record is moved
        await asyncio.sleep(pause_s)
        ended = (await find(rig, uuid)).ended
        assert (ended.outcome, ended.started_ms) == ("acknowledged", None)
    counters = (await rig.report()).tasks["shop.mail"]
    assert (counters.outcomes, sum(counters.running_counts), round(counters.waiting_s)) == ({"acknowledged": 1}, 0, 4)
    assert counters.per_minute > 0


@on_one_broker
async def test_only_the_queues_of_tasks_keep_records_by_default(rig: Rig) -> None:
    queues = rig.broker.queues
    for topic in (TOPIC, f"{GROUP}.queue.default"):
        await rig.create(topic)
        await queues.open(GROUP, topic)
    assert [queues.settings_of(GROUP, one).keeps_records for one in (TOPIC, f"{GROUP}.queue.default")] == [False, True]

    await enqueue(rig)
    await rig.ack(*await rig.take())
    await asyncio.sleep(2)
    assert RESULTS not in rig.broker.topics.names()


@on_one_broker
async def test_other_messages_in_a_queue_of_tasks_get_no_records(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Celery has a queue for the replies to each client, and one for each listener to its events."""
    monkeypatch.setattr("logmq.broker.queues.operations.settings.is_task_queue", lambda *_: True)
    await rig.create(TOPIC)
    await rig.broker.queues.open(GROUP, TOPIC)
    for value, has_records in [(b'{"type": "worker-heartbeat"}', False), (b'{"task": "shop.mail"}', True)]:
        await rig.send(value)
        await rig.ack(*await rig.take())
        await asyncio.sleep(2)
        assert (RESULTS in rig.broker.topics.names()) == has_records


@on_one_broker
async def test_records_that_cannot_be_stored_do_not_stop_the_queue(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("records.result_mover", "core.capacity"):
        monkeypatch.setattr(f"logmq.broker.queues.{module}.JOB_RESULTS_UNMOVED_SIZE", 2_000)
    await set_up(rig)
    monkeypatch.setattr(topic_module.ResultsTopic, "open", lambda _: rig.broker.topics.find("missing"))
    for _ in range(10):
        await enqueue(rig, 8)
        await rig.ack(*await rig.take(8))
        await asyncio.sleep(2)

    report = await rig.report()
    assert report.ready == 0
    assert any("were dropped" in problem for problem in report.problems)


@pytest.mark.parametrize("pause_s", [0, 2], ids=["unmoved", "moved"])
@on_both_engines
async def test_a_dead_job_whose_message_was_deleted_keeps_its_uuid_when_it_ends(rig: Rig, pause_s: int) -> None:
    """Dead letters are kept for longer than the messages of tasks, and than their records."""
    await set_up(rig, queue_result_retention_ms="60s")
    uuids = await enqueue(rig, 3)
    retried, *cancelled = jobs = await rig.take(3)
    await rig.ack(*jobs, outcome=Outcome.REJECT, reason="no")
    await asyncio.sleep(70)
    await rig.broker.trim(rig.broker.topics.get(TOPIC).partitions()[0], 3)

    await rig.broker.queues.retry(GROUP, TOPIC, [retried.id])
    await rig.ack(*await rig.take(), json=b"7")
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id for job in cancelled], DROPPED_STATES)
    await asyncio.sleep(pause_s)
    for _ in range(2):
        found = [await find(rig, uuid) for uuid in uuids]
        assert [(job.outcome, job.result) for job in found] == [("done", b"7"), *[("cancelled", None)] * 2]
        assert [(job.record, job.ended.task, job.ended.uuid) for job in found] == [
            (None, "shop.mail", uuid) for uuid in uuids
        ]
        await rig.restart(crash=True)


@on_one_broker
async def test_a_long_backlog_is_cancelled_without_being_read(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its jobs get no records, which would take time and memory for each."""
    monkeypatch.setattr(changing, "JOBS_CANCELLED_WITH_RECORDS_MAX", 5)
    await set_up(rig)
    for count, is_recorded in [(5, True), (6, False)]:
        await enqueue(rig, count - 1)
        last = JobId(0, await rig.send(b"last"))
        assert await rig.broker.queues.cancel(GROUP, TOPIC, None, DROPPED_STATES) == count
        job = await rig.broker.queues.job(GROUP, TOPIC, last)
        assert (job.state, job.ended is not None) == (None, is_recorded)


@on_one_broker
async def test_damaged_records_hide_no_job_that_the_queue_knows(rig: SingleRig) -> None:
    await set_up(rig)
    done, dead, cancelled, ready = await enqueue(rig, 4)
    first, second = await rig.take(2)
    await rig.ack(first, json=b"7")
    await rig.ack(second, outcome=Outcome.REJECT, reason="no")
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 2)], DROPPED_STATES)
    await asyncio.sleep(2)
    await rig.restart()
    rig.disk.flip(log_name(TopicPartition(RESULTS, 0), 0), 150, 0)

    async def report(uuid: str) -> JobReport:
        return await rig.broker.queues.job(GROUP, *await rig.broker.queues.locate(GROUP, [TOPIC], uuid))

    assert (await rig.broker.queues.job(GROUP, TOPIC, second.id)).error == "no"
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 2))).outcome == "cancelled"
    assert [(await report(uuid)).state for uuid in (dead, ready)] == [JobState.FAILED, JobState.READY]
    for uuid in (done, cancelled):
        with pytest.raises(Damaged):
            await report(uuid)


@pytest.mark.usefixtures("small_blocks")
@on_one_broker
async def test_a_seek_during_a_lookup_hides_no_job(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    async def slow_page_of(*arguments: object, **options: object) -> object:
        await asyncio.sleep(1)
        return await page_of(*arguments, **options)

    page_of = job_index.page_of
    monkeypatch.setattr(job_index, "page_of", slow_page_of)
    await set_up(rig)
    uuids = await enqueue(rig, 80)
    earlier = asyncio.ensure_future(find(rig, uuids[0]))
    await asyncio.sleep(2.5)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})

    assert (await find(rig, uuids[1])).id == JobId(0, 1)
    assert (await earlier).id == JobId(0, 0)


_OUTLIERS = {
    "a few of version 4": lambda chance, _: [str(UUID(int=chance.getrandbits(128), version=4))],
    "many of version 4": lambda chance, _: [str(UUID(int=chance.getrandbits(128), version=4)) for _ in range(40)],
    "wrong clocks": lambda _, now_ms: [new_uuid(now_ms + hours * 3_600_000) for hours in (-1, 1) for _ in range(10)],
    "random times": lambda chance, _: [new_uuid(chance.getrandbits(42)) for _ in range(40)],
}


@pytest.mark.parametrize("case", _OUTLIERS)
@on_one_broker
async def test_outlying_uuids_do_not_make_a_lookup_read_other_blocks(
    rig: Rig, case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The delayed job keeps all messages in the index of the queue's topic, whose tables are not stored."""
    monkeypatch.setattr(job_index, "JOB_INDEX_BLOCK_COUNT", 100)
    chance = random.Random(1)
    await set_up(rig)
    await enqueue(rig, delay="1h")
    usual, outliers = [], []
    for _ in range(12):
        for _ in range(5):
            usual += await enqueue(rig, 20)
            await asyncio.sleep(0.1)
        outliers += (some := _OUTLIERS[case](chance, rig.clock.now_ms()))
        await rig.send(*[json.dumps({"task": "other", "id": uuid}).encode() for uuid in some])
        await rig.ack(*await rig.take(1000))
    await asyncio.sleep(1)
    assert (await find_parents([served_queue(rig)], usual[:1])).found
    await rig.restart()

    blocks = []
    table_of = job_index.JobIndex._table_of
    monkeypatch.setattr(job_index.JobIndex, "_table_of", lambda self, one: blocks.append(one) or table_of(self, one))
    assert (await find_parents([served_queue(rig)], [usual[650]])).found
    assert len(blocks) <= 3
    blocks.clear()
    assert (await find(rig, usual[650])).ended.uuid == usual[650]
    assert len(blocks) <= 4
    assert (await find_parents([served_queue(rig)], usual + outliers)).found.keys() == {*usual, *outliers}


@pytest.mark.usefixtures("small_blocks")
@on_one_broker
async def test_blocks_work_without_their_gaps(rig: Rig) -> None:
    """An earlier release ignores them, and leaves them out of its snapshots."""
    await set_up(rig)
    uuids = []
    for hours in range(10):
        uuids += await enqueue(rig, 7)
        uuids.append(new_uuid(rig.clock.now_ms() + hours * 3_600_000))
        await rig.send(json.dumps({"task": "other", "id": uuids[-1]}).encode())
        await rig.ack(*await rig.take(8))
        await asyncio.sleep(1)
    blocks = served_queue(rig).queue.state.blocks[RESULTS_LOG]
    assert any(block.uuid_gaps for block in blocks)
    blocks[:] = [Block(*astuple(block)[:7]) for block in blocks]

    assert [(await find(rig, uuid)).ended.uuid for uuid in uuids] == uuids


@pytest.mark.parametrize(("count", "step"), [(600, 100), (2400, 200)])
@on_one_broker
async def test_a_move_takes_small_steps_unless_it_is_large(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, count: int, step: int
) -> None:
    await set_up(rig)
    await enqueue(rig, count)
    mover = served_queue(rig).results._mover
    read = Mock(wraps=mover._messages.read)  # each read ends a turn of the loop
    monkeypatch.setattr(mover._messages, "read", read)
    async with mover.lock:
        for _ in range(count // 600):
            await rig.ack(*await rig.take(600))

    await mover.wait_for_move()
    assert [len(call.args[0]) for call in read.call_args_list] == [step] * (count // step)
