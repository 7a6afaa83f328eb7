"""A queue holds delayed and waiting jobs in the same lists. The tools read only the messages of the wanted ones."""

import asyncio
import json

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker, record_calls

from logmq.broker.queues.intake import chunks
from logmq.broker.queues.tools import listing
from logmq.broker.queues.tools.search_unfinished import Unfinished
from logmq.broker.queues.tools.selection import JobSelection
from logmq.wire.jobs import JobId, Outcome

ONE_PLACE = {"limit": "crm", "limit_key": "acme", "limit_places": 1}
CALL = json.dumps({"task": "deliver", "kwargs": {"customer": "acme"}}).encode()
MANY = 600


async def prepare(rig: Rig) -> None:
    await rig.create()
    await rig.broker.queues.open(GROUP, TOPIC)


async def few_delayed(rig: Rig) -> list[int]:
    """Let many jobs wait for a place, and return the offsets of four delayed jobs among them."""
    await prepare(rig)
    snoozed = await rig.send(CALL, **ONE_PLACE)
    await rig.ack(*await rig.take(), outcome=Outcome.RETURN, duration_ms=3_600_000)
    await rig.send(*[CALL] * MANY, **ONE_PLACE)
    at_gate = await rig.send(CALL, CALL, delay="1h", **ONE_PLACE)
    await rig.send(*[CALL] * MANY, **ONE_PLACE)
    plain = await rig.send(CALL, delay="1h")
    await rig.report()
    return [snoozed, at_gate, at_gate + 1, plain]


async def found(rig: Rig, state: str) -> list[int]:
    page = await rig.broker.queues.search.page(GROUP, [TOPIC], JobSelection("deliver", [state]), "", 100)
    assert page.next is None
    return [JobId.parse(job.id).offset for job in reversed(page.jobs)]


def offsets_read(calls: list[tuple[Unfinished, JobId, object, object]]) -> list[int]:
    return sorted(id.offset for _, id, _, _ in calls)


@pytest.mark.parametrize("is_retry", [True, False])
@on_one_broker
async def test_changing_delayed_jobs_reads_no_waiting_job(
    rig: Rig, is_retry: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    delayed = await few_delayed(rig)
    reads = record_calls(monkeypatch, Unfinished, "_match")
    wanted = JobSelection("deliver", ["delayed"], argument="customer=acme")
    assert await rig.broker.queues.bulk_changes.change(GROUP, [TOPIC], wanted, is_retry=is_retry) == 4
    assert offsets_read(reads) == delayed
    assert await found(rig, "delayed") == []


@on_one_broker
async def test_showing_delayed_jobs_reads_no_waiting_job(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    delayed = await few_delayed(rig)
    searched = record_calls(monkeypatch, Unfinished, "_match")
    listed = record_calls(monkeypatch, listing, "with_message")
    assert await found(rig, "delayed") == delayed == offsets_read(searched)
    assert [job.id.offset for job in await rig.broker.queues.jobs(GROUP, TOPIC, "delayed")] == delayed
    assert len(listed) == 4


@pytest.mark.parametrize(("state", "left"), [("delayed", (0, 2 * MANY - 1)), ("waiting", (4, 0))])
@on_one_broker
async def test_cancelling_all_jobs_in_one_state_spares_the_others(rig: Rig, state: str, left: tuple[int, int]) -> None:
    await few_delayed(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, None, [state])
    report = await rig.report()
    assert (report.delayed - report.waiting, report.waiting) == left


@on_one_broker
async def test_a_search_for_waiting_jobs_reads_no_delayed_job(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await prepare(rig)
    await rig.send(*[CALL] * 3, **ONE_PLACE)
    await rig.send(*[CALL] * MANY, delay="1h", **ONE_PLACE)
    await rig.send(*[CALL] * MANY, delay="1h")
    await rig.report()
    reads = record_calls(monkeypatch, Unfinished, "_match")
    assert await found(rig, "waiting") == [1, 2] == offsets_read(reads)


@on_one_broker
async def test_a_search_for_delayed_jobs_skips_a_backlog_without_due_times(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chunks, "QUEUE_READ_AHEAD_COUNT", 1)
    monkeypatch.setattr(chunks, "_READ_AHEAD_MIN", 1)
    monkeypatch.setattr(chunks, "READ_SIZE", 1)
    await prepare(rig)
    delayed = await rig.send(CALL, delay="1h")
    for _ in range(10):
        await rig.send(*[CALL] * 200)
    await rig.take()
    await asyncio.sleep(1)
    reads = record_calls(monkeypatch, Unfinished, "_match")
    assert await found(rig, "delayed") == [delayed] == offsets_read(reads)

    jobs = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0]
    assert jobs.cursor < 1000
    await rig.send(*[CALL] * 200)
    late = await rig.send(CALL, delay="1h")
    await rig.send(*[CALL] * 200)
    assert await found(rig, "delayed") == [delayed, late]
