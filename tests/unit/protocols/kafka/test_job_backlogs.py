"""A stream that drains a backlog gets its next jobs from the commit of its outcomes. Nothing else may differ."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.unit.protocols.kafka.kafka_session import NOW_MS, Stage, batch, produce_fields, stage
from tests.unit.protocols.kafka.stream_worker import AN_HOUR_MS, Worker, counts, send, sessions_of_alice

from logmq.broker.queues.intake import chunks
from logmq.broker.queues.state.changes import Finished, Requeued
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.tables.table import read_rows
from logmq.config import Config
from logmq.model import QUEUES_TOPIC, Format, TopicPartition
from logmq.records import job_headers
from logmq.records.records import BatchRecord, encode
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.job_messages import DELIVERY
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import Ack, JobId, Outcome, TakeRequest, WorkerProfile

VALUES = [b"%d" % number for number in range(8)]


@pytest.fixture
async def staged(tmp_path: Path) -> AsyncIterator[Stage]:
    async with stage(tmp_path) as made:
        await made.broker.topics.create("t", format=Format.BATCH, partition_count=1)
        yield made
        await made.broker.stop()


async def send_with(staged: Stage, value: bytes, header: str, text: str) -> None:
    data = encode([BatchRecord(0, NOW_MS, None, value, ((header, text.encode()),))])
    await staged.session().ask("produce", 9, **produce_fields("t", data))


async def next_values(worker: Worker, count: int) -> list[bytes | None]:
    """Finish the jobs of the last delivery, make room for `count`, and return those that arrive."""
    earlier = await worker.values(0)
    await worker.ask(worker.done(-1), limit=len(earlier) + count)
    return (await worker.values(0))[len(earlier) :]


async def test_the_answer_and_the_next_jobs_share_one_write(staged: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(2)
    writes = []
    transport = worker.session.transport
    write = transport.write
    monkeypatch.setattr(transport, "write", lambda data: (writes.append(data), write(data)))

    assert await next_values(worker, 2) == [b"2", b"3"]
    assert len(writes) == 1
    assert int.from_bytes(writes[0][4:8], signed=True) != DELIVERY, "only an answer tells a worker that jobs are fresh"
    assert await counts(staged) == (4, 2)


async def test_an_urgent_job_behind_the_unread_backlog_is_next(staged: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chunks, "_read_ahead_count", lambda _: 1)
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    assert await next_values(worker, 1) == [b"1"]

    await send_with(staged, b"urgent", job_headers.PRIORITY, "9")
    await next_values(worker, 1)
    assert await worker.values(3) == [b"0", b"1", b"urgent"]  # it may have to be read on a thread


async def test_a_job_that_has_run_before_keeps_its_attempts(staged: Stage) -> None:
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    await worker.ask(replace(worker.done(0), outcome=Outcome.RETRY, duration_ms=0), limit=2)
    assert await worker.values(2) == [b"0", b"0"]
    assert worker.taken[1].attempts == [2]


async def test_a_paused_queue_sends_nothing(staged: Stage) -> None:
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    await staged.broker.queues.set_paused("g", "t", True)
    assert await next_values(worker, 1) == []


async def test_the_limit_on_running_jobs_holds(staged: Stage) -> None:
    await staged.broker.groups.settings.alter("g", {"queue.max.in.progress": "2"})
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    assert await next_values(worker, 5) == [b"1", b"2"]


async def test_a_key_runs_one_job_at_a_time(staged: Stage) -> None:
    await staged.broker.groups.settings.alter("g", {"queue.key.order": "true"})
    data = encode([BatchRecord(number, NOW_MS, key, key) for number, key in enumerate([b"a", b"b", b"b", b"c"])])
    await staged.session().ask("produce", 9, **produce_fields("t", data))
    worker = await Worker(staged.session()).start(1)
    assert await next_values(worker, 2) == [b"b", b"c"]


async def test_a_job_is_not_sent_to_a_worker_that_lacks_its_task(staged: Stage) -> None:
    known, unknown = b'{"task":"known"}', b'{"task":"unknown"}'
    await send(staged, known, unknown, known, known)
    worker = Worker(staged.session())
    profile = WorkerProfile(tasks=frozenset({"known"}), slots=1)
    worker.send(take=TakeRequest({"t": None}, "w", 1, AN_HOUR_MS, profile=profile))
    await worker.values(1)
    assert await next_values(worker, 1) == [known]
    assert worker.taken[-1].offsets == [2]


async def test_a_deleted_message_is_not_sent_from_the_cache(staged: Stage) -> None:
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    await staged.broker.records.trim(TopicPartition("t", 0), 4)
    assert await next_values(worker, 1) == [b"4"]


async def test_partitions_take_turns(staged: Stage) -> None:
    await staged.broker.topics.alter("t", partition_count=2)
    data = encode([BatchRecord(number, NOW_MS, None, value) for number, value in enumerate(VALUES)])
    await staged.session().ask("produce", 9, **produce_fields("t", data, data))
    worker = await Worker(staged.session()).start(1)
    for _ in range(5):
        await next_values(worker, 1)
    assert [taken.partition for taken in worker.taken] == [0, 1, 0, 1, 0, 1]


async def test_a_worker_of_two_queues_is_served_from_the_one_that_has_waited_longest(staged: Stage) -> None:
    await staged.broker.topics.create("u", format=Format.BATCH, partition_count=1)
    await staged.session().ask("produce", 9, **produce_fields("u", batch(*VALUES)))
    await send(staged, *VALUES)
    worker = await Worker(staged.session()).start(1)
    for _ in range(3):
        (taken,) = await staged.broker.queues.workers.take("g", TakeRequest({"t": None, "u": None}, "both"))
        assert taken.topic == "u"
        await next_values(worker, 1)


async def test_a_revoked_right_stops_the_next_job(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, authentication="required")) as staged:
        producer, session = await sessions_of_alice(staged)
        data = encode([BatchRecord(number, NOW_MS, None, value) for number, value in enumerate(VALUES)])
        await producer.ask("produce", 9, **produce_fields("t", data))
        worker = await Worker(session).start(1)

        await staged.security.rules.remove([EVERY_RULE])
        await worker.ask(limit=2)
        await worker.until(lambda: worker.deliveries)
        assert worker.deliveries[0].error is not None
        assert await worker.values(1) == [b"0"]
        await staged.broker.stop()


# -- results that are acknowledged together ----------------------------------------------------------------------------


def with_results(worker: Worker, *results: bytes | None) -> list[Ack]:
    done = worker.done(0)
    return [replace(done, offsets=[offset], json=one) for offset, one in zip(done.offsets, results, strict=True)]


async def results_of(staged: Stage, count: int) -> list[bytes | None]:
    return [(await staged.broker.queues.job("g", "t", JobId(0, offset))).result for offset in range(count)]


@pytest.mark.parametrize("results", [(b"1", b"2", b"3"), (b"1", None, b"3")])
async def test_each_job_gets_its_own_result(staged: Stage, results: tuple[bytes | None, ...]) -> None:
    await send(staged, *VALUES[:3])
    worker = await Worker(staged.session()).start(3)
    answer = await worker.ask(*reversed(with_results(worker, *results)), limit=3)
    assert answer.refusals == [None] * 3
    assert await results_of(staged, 3) == list(results)


async def test_one_job_that_is_cancelled_or_finished_does_not_affect_the_others(staged: Stage) -> None:
    await send(staged, *VALUES[:4])
    worker = await Worker(staged.session()).start(4)
    first, second, third, fourth = with_results(worker, b"1", b"2", b"3", b"4")
    await staged.broker.queues.cancel("g", "t", [JobId(0, 0)], COUNTED_STATES)
    assert (await worker.ask(first, second, limit=4)).refusals == [None, None]

    refusals = (await worker.ask(replace(second, json=b"9"), third, fourth, limit=4)).refusals
    assert [one and one.kinds[0] for one in refusals] == ["JobFinished", None, None]
    assert await results_of(staged, 4) == [None, b"2", b"3", b"4"]


async def test_each_result_is_stored_in_the_row_that_ends_its_job(staged: Stage) -> None:
    """Earlier releases read only one result from a row."""
    await send(staged, *VALUES[:3])
    worker = await Worker(staged.session()).start(3)
    await worker.ask(*with_results(worker, b"1", b"2", b"3"), limit=3)

    rows = [decode_row(data) async for data in read_rows(staged.broker.records, TopicPartition(QUEUES_TOPIC, 0))]
    ends = [(row.offsets, row.result.value, row.records) for row in rows if isinstance(row, Finished)]
    assert ends == [([0], b"1", []), ([1], b"2", []), ([2], b"3", [])]


@pytest.mark.parametrize(("delay_ms", "delays"), [(None, [False]), (AN_HOUR_MS, [False, False, True])])
async def test_returned_jobs_share_a_row_unless_one_is_snoozed(
    staged: Stage, delay_ms: int | None, delays: list[bool]
) -> None:
    await send(staged, *VALUES[:3])
    worker = await Worker(staged.session()).start(3)
    first, second, third = [replace(ack, outcome=Outcome.RETURN) for ack in with_results(worker, None, None, None)]
    for _ in range(2):  # a repeated request changes nothing
        answer = await worker.ask(first, second, replace(third, duration_ms=delay_ms), limit=3)
        assert answer.refusals == [None] * 3

    rows = [decode_row(data) async for data in read_rows(staged.broker.records, TopicPartition(QUEUES_TOPIC, 0))]
    assert [row.is_delayed for row in rows if isinstance(row, Requeued)] == delays
