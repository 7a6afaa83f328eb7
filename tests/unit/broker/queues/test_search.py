"""A search finds jobs in all states, the newest first, and the jobs of a task can be retried and cancelled."""

import asyncio
import json
from unittest.mock import Mock

import pytest
from tests.unit.broker.queues.held_moves import lock_of_moves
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
from logmq.broker.queues.operations import search
from logmq.broker.queues.records import activity, result_mover
from logmq.broker.queues.tools import search_logs, search_records
from logmq.broker.queues.tools.arguments import arguments_of, shown
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import InvalidJobRequest, Unavailable
from logmq.model import Format
from logmq.records.records import BatchRecord
from logmq.wire.http.tasks import FoundJob
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import OTHER_TASKS, Outcome


async def set_up(rig: Rig, **settings: object) -> None:
    await rig.create()
    await rig.configure(queue_job_records="true", **settings)
    await rig.broker.queues.open(GROUP, TOPIC)


async def enqueue(rig: Rig, *arguments: object, task: str = "shop.mail", **headers: object) -> None:
    """One job for each argument, a second after those before."""
    await asyncio.sleep(1)
    calls = [{"task": task, "id": new_uuid(rig.clock.now_ms()), "kwargs": {"to": one}} for one in arguments]
    await rig.send(*[json.dumps(call).encode() for call in calls], **headers)


async def pages(rig: Rig, count_max: int = 50, **wanted: object) -> list[list[FoundJob]]:
    found = []
    cursor = ""
    while cursor is not None:
        page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(**wanted), cursor, count_max)
        found.append(page.jobs)
        cursor = page.next
    return found


async def found(rig: Rig, count_max: int = 50, **wanted: object) -> list[tuple[object, str]]:
    """The argument and the state of each job."""
    jobs = [job for page in await pages(rig, count_max, **wanted) for job in page]
    return [(json.loads(job.arguments.removeprefix("to=")), job.state) for job in jobs]


@pytest.mark.slow
@on_both_engines
async def test_jobs_in_all_states_are_found_once_with_the_newest_first(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "done", "dead", "running", "ready")
    await enqueue(rig, "delayed", task="shop.bill", delay="1h")
    done, dead, _ = await rig.take(3, worker="w", lock_ms=600_000)
    await asyncio.sleep(1)
    await rig.ack(dead, outcome=Outcome.REJECT, reason="no")
    await rig.ack(done)

    everything = [("done", "done"), ("delayed",) * 2, ("ready",) * 2, ("running",) * 2, ("dead", "failed")]
    assert await found(rig) == await found(rig, 1) == everything
    assert await found(rig, task="shop.bill") == [("delayed", "delayed")]
    assert await found(rig, states=["failed"]) == [("dead", "failed")]
    assert await found(rig, states=["done"]) == [("done", "done")]
    assert await found(rig, states=["finished"]) == []
    ((done, delayed, _, running, dead),) = await pages(rig)
    assert (done.ended.outcome, running.worker, dead.error, dead.attempts) == ("done", "w", "no", 1)
    assert delayed.due_ms > rig.clock.now_ms()
    assert await found(rig, since_ms=done.time_ms, until_ms=done.time_ms + 1) == [("done", "done")]


@on_one_broker
async def test_all_words_must_occur_in_the_call_as_it_is_shown(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "Zoë García", "Zoë Smith", "Ann García")
    await asyncio.sleep(0.01)  # so that the end of the first job is the newest event
    await rig.ack(*await rig.take())

    assert await found(rig, words=["garcía", 'to="zoë']) == [("Zoë García", "done")]
    assert [name for name, _ in await found(rig, words=["mail", "garcía"])] == ["Zoë García", "Ann García"]
    assert await found(rig, words=["kwargs"]) == []
    assert await found(rig, words=["0-1"]) == [("Zoë Smith", "ready")]


@on_one_broker
async def test_a_range_of_time_applies_to_the_end_of_a_job_or_else_to_its_message(rig: Rig) -> None:
    await set_up(rig)
    times_ms = []
    for number in range(3):
        await asyncio.sleep(60)
        times_ms.append(rig.clock.now_ms())
        await enqueue(rig, number)
        await rig.ack(*await rig.take())
        await enqueue(rig, -number, delay="1h")

    assert await found(rig, since_ms=times_ms[1], until_ms=times_ms[2]) == [(-1, "delayed"), (1, "done")]


@on_one_broker
async def test_a_range_of_time_finds_a_job_that_has_died_in_it_but_was_enqueued_before(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "long dead", "old")
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await asyncio.sleep(60)
    since_ms = rig.clock.now_ms()
    await enqueue(rig, "new")
    await rig.ack(*await rig.take(2), outcome=Outcome.REJECT)

    dead = [("new", "failed"), ("old", "failed")]
    assert sorted(await found(rig, since_ms=since_ms, states=["failed"])) == dead
    assert sorted(await found(rig, 1, since_ms=since_ms)) == dead


@pytest.mark.parametrize("keeps_records", [True, False])
@on_one_broker
async def test_both_ends_of_a_range_concern_the_time_of_a_failure(rig: Rig, keeps_records: bool) -> None:
    await set_up(rig)
    await rig.configure(queue_job_records=keeps_records)
    await enqueue(rig, "early", "late", "ready")
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await asyncio.sleep(60)
    between_ms = rig.clock.now_ms()
    await asyncio.sleep(60)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)

    assert await found(rig, until_ms=between_ms) == [("ready", "ready"), ("early", "failed")]
    assert await found(rig, since_ms=between_ms) == [("late", "failed")]
    await rig.restart()
    wanted = JobSelection(states=["failed"], until_ms=between_ms)
    assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, is_retry=False) == 1
    assert await found(rig, states=["failed"]) == [("late", "failed")]


@on_one_broker
async def test_a_uuid_without_hyphens_finds_its_job(rig: Rig) -> None:
    """That is how SQLite and MySQL store one, and how `uuid4().hex` makes the id of a Celery task."""
    await set_up(rig)
    await enqueue(rig, "wanted", "other")
    ((_, job),) = await pages(rig)
    assert await found(rig, words=[job.uuid.replace("-", "")]) == [("wanted", "ready")]


@on_one_broker
async def test_a_job_that_has_failed_and_was_retried_is_found_only_as_it_is_now(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "again")
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await enqueue(rig, *range(40), task="other")
    await rig.ack(*await rig.take(40))
    assert (
        await rig.broker.queues.bulk_changes.change(
            GROUP, [TOPIC], JobSelection("shop.mail", ["failed"]), is_retry=True
        )
        == 1
    )
    assert await found(rig, task="shop.mail") == [("again", "ready")]

    await rig.ack(*await rig.take())
    assert await found(rig, task="shop.mail") == [("again", "done")]
    assert await found(rig, states=["failed"]) == []


@on_one_broker
async def test_a_page_ends_after_its_share_of_work_and_the_next_continues(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "JOB_SEARCH_EXAMINED_MAX", 20)
    await set_up(rig)
    await enqueue(rig, "needle", *range(200))
    await rig.ack(*await rig.take(201))

    *empty, last = await pages(rig, words=["needle"])
    assert (len(empty) > 2, any(empty), len(last)) == (True, False, 1)
    with pytest.raises(InvalidJobRequest, match="cursor"):
        await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(), "nonsense", 1)


@pytest.mark.parametrize("moved_after", [0, 1, 3, 5, None])
@on_both_engines_slowly
async def test_jobs_that_have_just_ended_are_found_once_whenever_their_records_are_moved(
    rig: Rig, moved_after: int | None
) -> None:
    """The records are moved after so many pages of one job. The cancelled jobs share a record until then."""
    await set_up(rig)
    await enqueue(rig, *range(6))
    await rig.ack(*await rig.take(wait_ms=1000))
    await asyncio.sleep(2)
    await lock_of_moves(rig).acquire()
    await rig.ack(*await rig.take(2))
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None) == 3

    jobs = []
    cursor = ""
    while cursor is not None:
        if len(jobs) == moved_after:
            lock_of_moves(rig).release()
            moved_after = None
            await asyncio.sleep(1)
        page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection(), cursor, 1)
        jobs += [(job.id, job.state) for job in page.jobs]
        cursor = page.next
    assert jobs == [(f"0-{offset}", "done" if offset < 3 else "cancelled") for offset in reversed(range(6))]


@pytest.mark.parametrize("is_appended", [False, True])
@on_one_broker
async def test_the_first_records_of_a_queue_are_found_once_during_their_move(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, is_appended: bool
) -> None:
    """Before the append there is no results topic. After it, they are both in the topic and in the queue."""
    append = result_mover.ResultMover._append

    async def stalling(*arguments: object) -> None:
        if is_appended:
            await append(*arguments)
        await asyncio.Event().wait()

    monkeypatch.setattr(result_mover.ResultMover, "_append", stalling)
    await set_up(rig)
    await enqueue(rig, 1, 2)
    await rig.ack(*await rig.take(2))
    await asyncio.sleep(1)
    assert await found(rig) == await found(rig, 1) == [(2, "done"), (1, "done")]


@on_one_broker
async def test_an_end_that_cannot_be_stored_is_not_shown(rig: SingleRig) -> None:
    await set_up(rig)
    await enqueue(rig, "stored", "unstored")
    stored, unstored = await rig.take(2)
    await rig.ack(stored)
    await asyncio.sleep(1)
    rig.faults.is_full = True
    with pytest.raises(Unavailable):
        await rig.ack(unstored)

    assert await found(rig, states=["done"]) == [("stored", "done")]


@pytest.mark.parametrize("wanted", [{"task": 'rare "é"'}, {"states": ["failed"]}])
@on_one_broker
async def test_batches_of_records_without_the_task_or_the_outcome_are_not_decoded(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, wanted: dict[str, object]
) -> None:
    await set_up(rig, errors_deadletterqueue_topic_name="none")
    await enqueue(rig, "rare", task='rare "é"')
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await enqueue(rig, *range(50))
    await rig.ack(*await rig.take(50))
    await asyncio.sleep(1)

    monkeypatch.setattr(search_records, "stored_end_of", decode := Mock(wraps=search_records.stored_end_of))
    assert await found(rig, **wanted) == [("rare", "failed")]
    assert decode.call_count == 1


@pytest.mark.parametrize("headers", [{}, {"priority": 5}], ids=["plain", "priorities"])
@on_one_broker
async def test_a_backlog_that_the_queue_has_not_read_is_searched_and_cancelled(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, headers: dict[str, int]
) -> None:
    for name in "QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE":
        monkeypatch.setattr(chunks, name, 5)
    await set_up(rig)
    for start in range(0, 60, 10):
        await enqueue(rig, *range(start, start + 10), task=f"task{start % 20}", **(headers if start == 30 else {}))

    assert await found(rig, 7) == [(number, "ready") for number in reversed(range(60))]
    assert not rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0].has_read(59)
    assert (
        await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], JobSelection("task10", ["ready"]), is_retry=False)
        == 30
    )
    assert {number // 10 for number, _ in await found(rig, states=["ready"])} == {0, 2, 4}
    assert len(await found(rig, states=["cancelled"])) == 30


@pytest.mark.parametrize("format", Format)
@on_one_broker
async def test_unread_messages_that_are_large_or_plain_are_found(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, format: Format
) -> None:
    for name in "QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE":
        monkeypatch.setattr(chunks, name, 1)
    monkeypatch.setattr(search_logs, "READ_SIZE", 300)
    await rig.create(format=format)
    for start in range(0, 60, 20):
        await rig.send(*[b"%0100d" % number for number in range(start, start + 20)])
    await rig.broker.queues.open(GROUP, TOPIC)

    assert [int(job.arguments) for page in await pages(rig, 7) for job in page] == list(reversed(range(60)))


@pytest.mark.slow
@on_both_engines
async def test_only_the_jobs_of_the_task_in_the_states_are_changed(rig: Rig) -> None:
    await set_up(rig)
    await enqueue(rig, "running", "ready")
    await enqueue(rig, "delayed", delay="1h")
    await enqueue(rig, "other", task="shop.bill", delay="1h")
    (running,) = await rig.take(lock_ms=600_000)

    jobs = rig.broker.queues.bulk_changes
    assert await jobs.change(GROUP, [TOPIC], JobSelection("shop.mail", ["ready", "running"]), is_retry=False) == 2
    assert await jobs.change(GROUP, [TOPIC], JobSelection("shop.mail", ["delayed"]), is_retry=True) == 1
    await rig.ack(running)
    await rig.restart(crash=True)
    assert await found(rig, states=["cancelled"]) == [("running", "cancelled"), ("ready", "cancelled")]
    assert await found(rig, states=["ready", "delayed"]) == [("other", "delayed"), ("delayed", "ready")]


@on_one_broker
async def test_a_job_that_moves_on_while_its_task_is_cancelled_does_not_stop_the_others(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await set_up(rig)
    await enqueue(rig, 1, 2, 3)
    jobs = rig.broker.queues.bulk_changes
    change = jobs._change

    async def after_a_worker(*arguments: object, **options: object) -> int:
        done, _ = await rig.take(2)
        await rig.ack(done)
        return await change(*arguments, **options)

    monkeypatch.setattr(jobs, "_change", after_a_worker)
    assert await jobs.change(GROUP, [TOPIC], JobSelection("shop.mail", ["ready"]), is_retry=False) == 1


@on_one_broker
async def test_a_finished_job_is_found_without_its_message_until_its_record_expires(rig: SingleRig) -> None:
    await set_up(rig, queue_result_retention_ms="60s")
    await enqueue(rig, 1)
    await rig.ack(*await rig.take())
    await asyncio.sleep(2)
    await rig.broker.trim(rig.broker.topics.get(TOPIC).partitions()[0], 1)

    ((job,),) = await pages(rig)
    assert (job.task, job.arguments) == ("shop.mail", None)
    await asyncio.sleep(60)
    assert await pages(rig) == [[]]


@on_one_broker
async def test_rates_are_those_of_the_last_five_minutes(rig: Rig) -> None:
    await set_up(rig)
    await asyncio.sleep(100)
    await enqueue(rig, *range(10))
    failed, *done = await rig.take(10)
    await rig.ack(failed, outcome=Outcome.REJECT)
    await rig.ack(*done)

    await asyncio.sleep(200)
    counters = (await rig.report()).tasks["shop.mail"]
    assert (round(counters.per_minute), round(counters.failures_per_minute, 1)) == (2, 0.2)
    await asyncio.sleep(110)
    assert (await rig.report()).tasks["shop.mail"].per_minute == 0


@on_one_broker
async def test_the_queues_of_a_broker_share_a_number_of_names(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(activity, "BROKER_TASK_NAMES_MAX", 3)
    await set_up(rig)
    for task in "abc":
        await enqueue(rig, 1, task=task)
    shared = rig.broker.queues._context.task_name_counts
    shared["another queue"] = 1
    await rig.ack(*await rig.take(3))
    await asyncio.sleep(1)

    assert list((await rig.report()).tasks) == ["a", "b", OTHER_TASKS]
    await rig.broker.queues.delete(GROUP)
    assert shared == {"another queue": 1}


def celery(args: str, kwargs: str) -> BatchRecord:
    envelope = {"headers": {"task": "t", "argsrepr": args, "kwargsrepr": kwargs}}
    return BatchRecord(0, 0, None, b"secret", (("celery", json.dumps(envelope).encode()),))


def call(value: str) -> BatchRecord:
    return BatchRecord(0, 0, None, value.encode())


@pytest.mark.parametrize(
    ("message", "text"),
    [
        (call('{"task":"t","args":[12345678901234567890123],"kwargs":{"a":[1]}}'), "12345678901234567890123, a=[1]"),
        (call(r'{"task":"t","args":["\u00e9\/\u0000","\\u00e9"]}'), r'"é/\u0000", "\\u00e9"'),
        (call('{"task":"t","args":["' + "x" * 300 + '",7]}'), '"' + "x" * 199 + "…, 7"),
        (call('{"task":"resize","image":"a.png"}'), '{"task":"resize","image":"a.png"}'),
        (call('{"task":"from.a.schedule"}'), ""),
        (call("not a call"), "not a call"),
        (celery("(7,)", "{'to': 'a, }b', 'more': {'x': (1, 2)}}"), "7, to='a, }b', more={'x': (1, 2)}"),
        (celery("<hidden>", "{}"), "<hidden>"),
        (celery("[1, 'cut of", "{}"), "1, 'cut of"),
    ],
)
def test_arguments_are_shown_as_in_a_call(message: BatchRecord, text: str) -> None:
    assert shown(arguments_of(message, {})) == text
