"""Attempts are summed up as they end, by task, release, cause and minute, and the sums are stored."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines, on_one_broker
from tests.unit.broker.queues.test_failures import (
    HOUR_S,
    KEY_ERROR,
    TIMEOUT,
    change,
    counts,
    end,
    enqueue,
    groups,
    outcomes,
    run,
    set_up,
    skip,
)

from logmq.api.jobs.reasons import reason_text
from logmq.broker.queue_topics import results_topic
from logmq.broker.queues.records import activity, failed_jobs, summaries
from logmq.broker.queues.serving.served import ServedQueue
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.rows import Scanned
from logmq.broker.queues.tools import admin
from logmq.broker.queues.tools.selection import JobSelection
from logmq.errors import Unavailable
from logmq.wire.failure_causes import cause_of, chain_of
from logmq.wire.http.tasks import FailureGroup
from logmq.wire.job_state import FailingTask
from logmq.wire.jobs import Outcome, WorkerProfile


def wrapped(inner: Exception, message: str = "import failed") -> str:
    try:
        try:
            raise inner
        except Exception as error:
            raise RuntimeError(message) from error
    except RuntimeError as error:
        return reason_text(error)


def served(rig: Rig) -> ServedQueue:
    return rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC)


async def fail_once(rig: Rig, count: int, error: str, release: str = "") -> None:
    """Enqueue jobs, whose second attempts are then ten minutes away."""
    await enqueue(rig, *range(count))
    jobs = await rig.take(count, profile=WorkerProfile(release))
    await rig.ack(*jobs, outcome=Outcome.RETRY, reason=error, duration_ms=600_000)


async def attempts(rig: Rig) -> list[FailureGroup]:
    return (await rig.broker.queues.failures.failures(GROUP, [TOPIC], None, None, 0, attempts=True)).groups


async def numbers(rig: Rig) -> list[tuple[str, int, int, int]]:
    return [(one.exception, one.attempts, one.retrying, one.count) for one in await attempts(rig)]


@asynccontextmanager
async def earlier_release(rig: Rig) -> AsyncIterator[None]:
    """Within the block, rows are stored as by a release without summaries. Afterwards the broker is upgraded."""
    encode = state_log._encode
    await asyncio.sleep(2)
    with patch.object(
        state_log, "_encode", lambda row: encode(replace(row, summary=None) if isinstance(row, Scanned) else row)
    ):
        yield
        await asyncio.sleep(2)
    await rig.restart()


@pytest.mark.parametrize("message", ["short", "long " * 1000, wrapped(OSError())], ids=["short", "long", "traceback"])
def test_a_chain_names_the_exceptions_behind_a_cause(message: str) -> None:
    errors = [wrapped(KeyError(1)), wrapped(KeyError(2), message), wrapped(ValueError())]
    (cause,) = {cause_of("t", error) for error in errors}
    first, same, other = [chain_of(cause, error) for error in errors]

    assert first == same
    assert len({cause.id, first.id, other.id, chain_of(cause, "").id}) == 4
    assert [link.partition(":")[0] for link in other.links] == ["ValueError at test_summaries.py"]


@on_both_engines
async def test_a_group_counts_attempts_and_follows_its_jobs(rig: Rig) -> None:
    await set_up(rig)
    await fail_once(rig, 4, KEY_ERROR)
    await asyncio.sleep(1)
    assert await numbers(rig) == [("KeyError", 4, 4, 0)]
    assert await groups(rig) == []

    await change(rig, JobSelection(states=["delayed"]))
    for error in None, KEY_ERROR, TIMEOUT:
        await end(rig, 1, error)
    await rig.restart(crash=True)
    await asyncio.sleep(2)
    assert await numbers(rig) == [("KeyError", 5, 1, 1), ("TimeoutError", 1, 0, 1)]

    await change(rig, JobSelection(states=["ready", "failed"]), is_retry=False)
    assert sorted(await numbers(rig)) == [("KeyError", 5, 0, 0), ("TimeoutError", 1, 0, 0)]
    assert {one.example.error for one in await attempts(rig)} == {KEY_ERROR, TIMEOUT}


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_one_broker
async def test_a_restart_reads_no_records(rig: Rig, has_snapshot: bool) -> None:
    await set_up(rig)
    await run(rig, 3, None, "v1")
    await run(rig, 1, TIMEOUT, "v1")
    skip(rig, 2 * HOUR_S)
    await fail_once(rig, 2, KEY_ERROR, "v2")
    before = await attempts(rig), await outcomes(rig)
    if has_snapshot:
        served(rig).queue.log.rewrite()
    await asyncio.sleep(2)

    with patch.object(summaries, "read", None):
        await rig.restart(crash=True)
        assert (await attempts(rig), await outcomes(rig)) == before


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_both_engines
async def test_what_ends_during_a_rollback_is_counted_once(rig: Rig, has_snapshot: bool) -> None:
    await set_up(rig)
    await run(rig, 1, KEY_ERROR, "v1")
    for _ in range(2):
        async with earlier_release(rig):
            await run(rig, 2, KEY_ERROR, "v2")
            await fail_once(rig, 1, KEY_ERROR, "v2")
            if has_snapshot:
                with patch.multiple(state_log, QUEUE_LOG_SIZE_MIN=0, _SNAPSHOT_FACTOR=1_000_000):
                    await asyncio.sleep(2)
        await run(rig, 4)

    await asyncio.sleep(2)
    assert await outcomes(rig) == {"shop.mail": {"failed": 5, "retried": 2, "done": 8}}
    assert await numbers(rig) == [("KeyError", 7, 2, 5)]
    assert await counts(rig) == [("KeyError", {"v1": 1, "v2": 4})]


@on_one_broker
async def test_counting_after_an_upgrade_goes_on_across_restarts(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await set_up(rig)
    async with earlier_release(rig):
        for _ in range(3):
            await run(rig, 50)
    monkeypatch.setattr(admin, "JOB_SEARCH_TIME_S", 0)
    monkeypatch.setattr(summaries, "_RECORDS_PER_TURN", 1)

    for expected in (50, True), (100, True), (150, False):
        history = await rig.broker.queues.failures.history(GROUP, [TOPIC], None)
        assert (sum(history.hour.done), history.is_counting) == expected
        await asyncio.sleep(2)
        await rig.restart()


@on_one_broker
async def test_dead_letters_stand_in_for_the_expired_records_of_an_earlier_release(rig: Rig) -> None:
    await set_up(rig, queue_result_retention_ms="60s")
    async with earlier_release(rig):
        await run(rig, 2, KEY_ERROR, "v1")
        skip(rig, 70)
    assert await counts(rig) == [("KeyError", {None: 2})]


@on_one_broker
async def test_an_error_is_not_new_again_after_its_jobs_were_cancelled(rig: Rig) -> None:
    await set_up(rig)
    await run(rig, 2, KEY_ERROR, "v1")
    await asyncio.sleep(1)
    await change(rig, JobSelection(states=["failed"]), is_retry=False)
    for days, release, expected in (20, "v2", None), (20, "v3", None), (31, "v4", "v4"):
        skip(rig, days * 24 * HOUR_S)
        await run(rig, 1, None, "v1")
        assert await attempts(rig) == []
        await rig.restart()
        await run(rig, 1, KEY_ERROR, release)
        assert [one.new_in for one in await attempts(rig) + await groups(rig)] == [expected] * 2
        await change(rig, JobSelection(states=["failed"]), is_retry=False)


@on_one_broker
async def test_a_task_mostly_fails_within_a_minute_and_recovers_as_quickly(rig: Rig) -> None:
    async def failing_after(count: int, error: str | None) -> list[FailingTask]:
        skip(rig, 60)
        await (run(rig, count) if error is None else fail_once(rig, count, error))
        await asyncio.sleep(1)
        return (await rig.report()).failing_tasks

    await set_up(rig)
    assert await failing_after(4, KEY_ERROR) == []
    assert await failing_after(1, KEY_ERROR) == [FailingTask("shop.mail", 5, 5)]
    assert await failing_after(100, None) == []
    assert await failing_after(20, KEY_ERROR) == [FailingTask("shop.mail", 20, 20)]
    await rig.restart()
    assert (await rig.report()).failing_tasks == [FailingTask("shop.mail", 20, 20)]
    skip(rig, 300)
    assert (await rig.report()).failing_tasks == []


@on_one_broker
async def test_a_rare_task_has_recovered_when_its_retries_succeed(rig: Rig) -> None:
    await set_up(rig)
    await rig.send(b'{"task": "shop.mail"}')
    for _ in range(5):
        await rig.ack(*await rig.take(), outcome=Outcome.RETRY, reason=KEY_ERROR, duration_ms=1000)
        await asyncio.sleep(2)
    assert (await rig.report()).failing_tasks == [FailingTask("shop.mail", 5, 5)]
    await rig.ack(*await rig.take())
    await asyncio.sleep(2)
    assert (await rig.report()).failing_tasks == []


@on_both_engines
async def test_a_handler_is_counted_without_records(rig: Rig) -> None:
    await rig.create()
    await rig.send(b"a", b"b", b"c")
    done, retried, failed = await rig.take(3, profile=WorkerProfile("v1", handlers=((TOPIC, "shop.on_order"),)))
    await rig.ack(done)
    await rig.ack(retried, outcome=Outcome.RETRY, reason=KEY_ERROR, duration_ms=600_000)
    await rig.ack(failed, outcome=Outcome.REJECT, reason=KEY_ERROR)
    await rig.restart(crash=True)
    await asyncio.sleep(2)

    assert await outcomes(rig) == {"shop.on_order": {"done": 1, "retried": 1, "failed": 1}}
    assert [(one.task, one.attempts, one.retrying, one.count) for one in await attempts(rig)] == [
        ("shop.on_order", 2, 1, 1)
    ]
    assert [one.id for one in await groups(rig)] == [cause_of(None, KEY_ERROR).id]
    assert results_topic(GROUP, TOPIC) not in rig.broker.topics.by_name


@on_one_broker
async def test_endless_names_take_bounded_room_and_lose_no_count(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failed_jobs, "QUEUE_FAILURE_KINDS_MAX", 3)
    monkeypatch.setattr(activity, "QUEUE_ACTIVITY_CELLS_MAX", 5)
    await set_up(rig)
    for number in range(30):
        await run(rig, 1, f"Error{number}", f"v{number}", task=f"task{number}")
    await asyncio.sleep(2)
    await rig.restart()

    summary = served(rig).queue.state.summary
    assert len(summary.kinds) <= 3 * 3 + 1
    assert sum(map(len, summary.intervals.values())) <= 5 + len(summary.intervals)
    assert (
        sum(one["failed"] for one in (await outcomes(rig)).values())
        == sum(one.count for one in await attempts(rig))
        == 30
    )


@on_one_broker
async def test_a_queue_may_close_while_its_summary_is_tidied(rig: Rig) -> None:
    await set_up(rig)
    await fail_once(rig, 1, TIMEOUT)
    await asyncio.sleep(2)
    own = served(rig)
    intervals = own.queue.state.summary.intervals
    (cells,) = intervals.values()
    intervals.update({0: cells.copy(), 60_000: cells.copy()})

    tidying = asyncio.create_task(own.results.summaries.activity.tidy())
    await asyncio.sleep(0)
    own.queue.close(Unavailable("the broker has left its cluster"))
    await tidying
    assert not intervals
