"""What the gate decides about keys and parents, that it stores these decisions, and that waiting costs nothing."""

import asyncio
from itertools import chain
from operator import attrgetter
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines, on_one_broker, record_calls
from tests.unit.broker.queues.test_gate import OTHER, call, numbers, prepare, run_all, uuid, uuids, waits_for

from logmq.broker.producing.contents import Content
from logmq.broker.producing.rules import RecordRefused
from logmq.broker.queues.core.chains import Chains
from logmq.broker.queues.core.key_lines import KeyLines
from logmq.broker.queues.gate import conditions, keys_and_places, parent_watch, uniqueness
from logmq.broker.queues.gate.jobs import Job
from logmq.broker.queues.gate.lines import Lines
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.messages import stretches
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.queues.tools import changing
from logmq.broker.queues.tools.selection import JobSelection
from logmq.limits import JOB_PARENT_WAIT_MS
from logmq.model import TopicPartition
from logmq.wire.http.outboxes import RelayReport
from logmq.wire.jobs import JobId, JobState, Outcome

# -- the order behind an exclusive key ---------------------------------------------------------------------------------


@on_both_engines
async def test_exclusive_jobs_keep_their_order_across_partitions(rig: Rig) -> None:
    await rig.configure(queue_job_records=True)
    await rig.create(partitions=4)
    for number in range(40):
        await rig.send(call(number), partition=3 - number % 4, exclusive="x")
        await asyncio.sleep(0.002)
    assert await run_all(rig) == [[number] for number in range(40)]


@on_both_engines
async def test_a_place_in_line_outlasts_a_restart(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), exclusive="x")
    holder = await rig.take()
    await rig.send(call(2), exclusive="x", delay="2s")
    await rig.send(call(3), exclusive="x", delay="1s")
    await asyncio.sleep(3)
    await rig.restart()
    await rig.ack(*holder)
    assert await run_all(rig) == [[3], [2]]


@on_one_broker
async def test_a_slow_clock_does_not_put_a_job_ahead_of_earlier_ones_in_its_partition(rig: Rig) -> None:
    await rig.create()
    for number, behind_ms in enumerate([0, 5000, 9000]):
        headers = (("logmq-job-exclusive", b"x"),)
        await rig.send(Content(call(number), None, headers, rig.clock.now_ms() - behind_ms))
    assert await run_all(rig) == [[0], [1], [2]]


@pytest.mark.parametrize(("is_unique", "first"), [(False, [0]), (True, [5])])
@on_one_broker
async def test_an_urgent_job_in_a_backlog_overtakes_only_if_it_cannot_be_in_line(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, is_unique: bool, first: list[int]
) -> None:
    for module, name in [
        (chunks, "QUEUE_READ_AHEAD_COUNT"),
        (chunks, "_READ_AHEAD_MIN"),
        (chunks, "READ_SIZE"),
        (stretches, "READ_SIZE"),
    ]:
        monkeypatch.setattr(module, name, 1)
    await prepare(rig)
    await rig.send(call(100), priority=-1)
    for number in range(6):
        key = f"{number:032x}"
        keys = {"unique": key, "exclusive": key} if is_unique else {"exclusive": "x"}
        await rig.send(call(number), **keys, priority=number // 5)

    assert numbers(await rig.take()) == first
    cursor, gaps = attrgetter("cursor", "gaps")(
        rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0]
    )
    assert (cursor, bool(gaps)) == (7, is_unique)


@on_one_broker
async def test_a_job_that_is_retried_while_it_is_in_line_keeps_its_place(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2), call(3), exclusive="x")
    holder = await rig.take(3)
    await asyncio.sleep(1)
    assert await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 1)]) == 1
    await rig.ack(*holder)
    assert await run_all(rig) == [[2], [3]]


@on_one_broker
async def test_a_child_joins_the_line_when_its_parents_have_ended(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1))
    await rig.send(call(2), exclusive="x")
    await rig.send(call(3), exclusive="x", after=uuid(1))
    await rig.send(call(4), exclusive="x")
    await rig.broker.queues.reports(GROUP)
    parent, holder = await rig.take(2)
    await asyncio.sleep(1)
    await rig.ack(parent)
    await rig.restart()
    await rig.ack(holder)
    assert await run_all(rig) == [[4], [3]]


# -- several jobs for each key -----------------------------------------------------------------------------------------


@on_both_engines
async def test_a_key_admits_its_number_of_jobs_and_holds_up_no_other_key(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(*map(call, range(1, 9)), exclusive="ada", max_per_key=3)
    await rig.send(call(9), exclusive="bob", max_per_key=3)
    await rig.broker.queues.reports(GROUP)
    running = await rig.take(100)
    assert numbers(running) == [1, 2, 3, 9]

    await rig.restart()
    assert await rig.take(100, wait_ms=1000) == []
    await rig.ack(running.pop(1), outcome=Outcome.REJECT)
    running += await rig.take(100, wait_ms=1000)
    assert numbers(running) == [1, 3, 9, 4]
    await rig.ack(*running)
    assert await run_all(rig) == [[5, 6, 7], [8]]


@on_one_broker
async def test_each_job_counts_by_its_own_number_and_nobody_overtakes(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), limit="x", limit_places=2)
    await rig.send(call(2), limit="x", limit_places=1)
    await rig.send(call(3), call(4), limit="x", limit_places=2)
    await rig.broker.queues.reports(GROUP)
    assert numbers(await rig.take(100)) == [1]
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)])
    assert numbers(await rig.take(100)) == [3]


@pytest.mark.parametrize("value", ["0", "10001", "-1", "1.5", "", "٣"])
@on_one_broker
async def test_a_wrong_number_is_refused(rig: Rig, value: str) -> None:
    await rig.create()
    with pytest.raises(RecordRefused, match="from 1 to 10000"):
        await rig.send(call(1), exclusive="x", max_per_key=value)
    with pytest.raises(RecordRefused, match="also needs"):
        await rig.send(call(1), max_per_key=2)


# -- locks -------------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_lock_does_not_expire_while_its_commit_is_held_up(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    flush = state_log.StateLog.flush
    is_writable = asyncio.Event()

    async def flush_late(self: state_log.StateLog) -> None:
        await is_writable.wait()
        await flush(self)

    await prepare(rig)
    await rig.send(call(1), exclusive="x")
    monkeypatch.setattr(state_log.StateLog, "flush", flush_late)
    takes = asyncio.gather(*[rig.take(worker=name, wait_ms=40_000, lock_ms=30_000) for name in "ab"])
    await asyncio.sleep(38)
    is_writable.set()
    (job,) = [job for jobs in await takes for job in jobs]
    assert job.attempt == 1

    assert await rig.take(wait_ms=25_000) == []
    assert [job.attempt for job in await rig.take(wait_ms=10_000)] == [2]


# -- merging -----------------------------------------------------------------------------------------------------------


@on_both_engines
async def test_unique_calls_are_merged_only_if_they_have_the_same_parents(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2))
    await run_all(rig)
    for number, parent in [(3, 1), (4, 2), (5, 1)]:
        await rig.send(call(number), unique="u", after=uuid(parent))
        await rig.broker.queues.reports(GROUP)
    await rig.restart()
    await rig.send(call(6), unique="u", after=uuid(2))
    await rig.broker.queues.reports(GROUP)
    assert await run_all(rig) == [[3, 4]]


@on_one_broker
async def test_calls_with_the_same_hash_stay_apart(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (conditions, uniqueness):
        monkeypatch.setattr(module, "short_hash", lambda _: 1)
    await prepare(rig)
    for number, key in enumerate("abab"):
        await rig.send(call(number), unique=key)
        await rig.broker.queues.reports(GROUP)
    assert await run_all(rig) == [[0, 1]]


@on_one_broker
async def test_a_parent_is_not_merged_into_a_job_that_key_order_keeps_behind_its_child(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", after=uuid(3))
    await rig.send(call(2), key=b"a", unique="u")
    await rig.broker.queues.reports(GROUP)
    await rig.send(call(3), unique="u")
    assert await run_all(rig) == [[3], [1], [2]]


@on_one_broker
async def test_a_parent_is_not_merged_into_a_job_behind_its_failed_child(rig: Rig) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(call(1), key=b"a", unique="u")
    await rig.send(call(2), key=b"a", after=uuid(1))
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.send(call(3), key=b"a", unique="u")
    for offset in (0, 1):
        await asyncio.sleep(1)
        assert await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, offset)]) == 1
    assert await run_all(rig) == [[1], [2], [3]]


# -- what is stored ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_snapshot", [False, True])
@on_both_engines
async def test_a_restart_reads_no_message_of_a_job_that_was_cleared(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, has_snapshot: bool
) -> None:
    if has_snapshot:
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    await prepare(rig)
    await rig.send(call(0))
    await run_all(rig)
    await rig.send(call(1), after=uuid(0), delay="1h")
    for number in range(2, 30):
        await rig.send(call(number), unique=number, exclusive=number, delay="1h")
    await rig.broker.queues.reports(GROUP)
    await asyncio.sleep(1)

    examined = record_calls(monkeypatch, Job, "of")
    await rig.restart(crash=True)
    report, _ = await rig.broker.queues.reports(GROUP)
    assert (report.delayed, report.waiting, examined) == (29, 0, [])

    await rig.send(call(30), unique=7, exclusive=7, delay="2h")
    job = await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 30))
    assert job.ended.duplicate_of == uuid(7)


@on_one_broker
async def test_jobs_that_an_earlier_release_has_stored_keep_their_keys(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Such a release drops `cleared` from the log, also if it takes the queue over during an upgrade."""
    await prepare(rig)
    await rig.send(call(1), exclusive="x", delay="1s")
    await rig.send(call(2), exclusive="x")
    await rig.send(call(3), unique="u", delay="1h")
    holder = await rig.take()
    changes_in = state_log.changes_in
    monkeypatch.setattr(state_log, "changes_in", lambda row: () if row.cleared else changes_in(row))
    await rig.restart()

    await rig.send(call(4), unique="u", delay="2h")
    assert await rig.take(wait_ms=5000) == []
    await rig.ack(*holder)
    assert await run_all(rig) == [[1]]
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 3))).ended.duplicate_of == uuid(3)


@on_one_broker
async def test_ordinary_jobs_do_not_wait_for_the_gate(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await prepare(rig)
    await rig.send(call(1), unique="u", delay="1h")
    await rig.broker.queues.reports(GROUP)
    monkeypatch.setattr(conditions.GateSteps, "_load", lambda _: asyncio.Event().wait())
    await rig.restart()

    began_s = rig.clock.monotonic()
    assert await rig.take(topic=OTHER) == []
    for topic in (OTHER, TOPIC):
        await rig.send(call(2), topic=topic)
        assert numbers(await rig.take(topic=topic)) == [2]
    assert rig.clock.monotonic() - began_s < 1


@on_one_broker
async def test_a_retried_job_that_is_purged_is_not_reported_with_its_old_failure(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(changing, "JOBS_CANCELLED_WITH_RECORDS_MAX", 0)
    await prepare(rig)
    await rig.send(call(1), call(2))
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0)])
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None) == 2
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))).ended.outcome == "cancelled"


# -- parents that are in no queue --------------------------------------------------------------------------------------


@on_both_engines
async def test_missing_parents_are_looked_up_again_only_when_there_is_news(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    lookups = record_calls(monkeypatch, parent_watch, "find_parents")
    await prepare(rig)
    await rig.send(call(3), after=uuids(1, 2))
    assert await rig.take(wait_ms=1000) == []
    lookups.clear()

    await rig.send(call(4))
    assert await run_all(rig) == [[4]]
    await asyncio.sleep(30)
    assert lookups == []

    await rig.send(call(1), call(2))
    assert await run_all(rig) == [[1, 2], [3]]


@on_one_broker
async def test_a_tool_sees_that_a_missing_parent_has_arrived(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(2), after=uuid(1))
    assert await waits_for(rig, 0) == f"its parent {uuid(1)}, which is in no queue yet"
    await rig.send(call(1))
    assert await waits_for(rig, 0) == f"its parent {uuid(1)}"


@on_one_broker
async def test_a_job_names_the_outbox_that_keeps_it_waiting_for_a_missing_parent(rig: Rig) -> None:
    await prepare(rig)
    await rig.broker.outboxes.report(GROUP, "old", RelayReport())
    await rig.send(call(2), after=uuid(1))
    await asyncio.sleep(JOB_PARENT_WAIT_MS / 1000 + 5)
    reason = "which is in no queue yet, and the outbox old, which has no relay"
    assert await waits_for(rig, 0) == f"its parent {uuid(1)}, {reason}"

    await rig.broker.outboxes.forget(GROUP, "old")
    await asyncio.sleep(5)
    (failed,) = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert "was not found" in failed.error


@on_one_broker
async def test_a_parent_that_arrives_late_and_takes_long_is_not_given_up(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(2), after=uuid(1))
    assert await rig.take() == []
    await rig.send(call(1), delay="602s")
    await asyncio.sleep(598)
    assert await run_all(rig) == [[1], [2]]


@pytest.mark.parametrize("is_direct", [True, False])
@on_one_broker
async def test_a_job_that_stands_in_for_its_own_ancestor_fails(rig: Rig, is_direct: bool) -> None:
    await prepare(rig)
    await rig.send(call(3), after=uuid(1 if is_direct else 2), dedup_id="d")
    await rig.send(call(2), after=uuid(1))
    await rig.send(call(1), dedup_id="d")
    assert await run_all(rig) == []
    await asyncio.sleep(598)
    assert "can only end after this job" in (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 0))).error


# -- retrying chains ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_by_task", [True, False])
@on_one_broker
async def test_one_retry_recovers_a_chain_across_partitions_and_queues(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, is_by_task: bool
) -> None:
    monkeypatch.setattr(changing, "JOBS_PER_STEP", 1)
    topics = [TOPIC, OTHER] if is_by_task else [TOPIC]
    await rig.configure(queue_job_records=True)
    for topic in topics:
        await rig.create(topic, partitions=3)
        await rig.broker.queues.open(GROUP, topic)
    for number in range(40):
        parent = {"after": uuid(number - 1)} if number else {}
        await rig.send(call(number), topic=topics[number % len(topics)], partition=-number % 3, **parent)
        await asyncio.sleep(0.002)
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await asyncio.sleep(5)

    queues = rig.broker.queues
    retrying = (
        queues.bulk_changes.change(GROUP, topics, JobSelection("step", ["failed"]), is_retry=True)
        if is_by_task
        else queues.retry(GROUP, TOPIC, None)
    )
    assert await retrying == 40
    await asyncio.sleep(5)
    reports = await queues.reports(GROUP)
    assert [sum(one.failed for one in reports), sum(one.waiting for one in reports)] == [0, 39]


# -- rare ways to wait for ever, or to keep the broker busy ------------------------------------------------------------


@pytest.fixture
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_child_fails_if_its_parent_is_deleted_before_it_is_read(rig: SingleRig) -> None:
    await prepare(rig)
    for number in (10, 11, 12, 2):
        await rig.send(call(number), topic=OTHER)
        await asyncio.sleep(1)
    await rig.send(call(3), after=uuid(2))
    assert await waits_for(rig, 0) == f"its parent {uuid(2)}"

    await rig.store.trim(TopicPartition(OTHER, 0), 4)
    assert await rig.take(topic=OTHER) == []
    await asyncio.sleep(603)
    assert [report.failed for report in await rig.broker.queues.reports(GROUP)] == [1, 0]


@pytest.mark.usefixtures("short_read_ahead")
@on_one_broker
async def test_a_job_fails_if_it_begins_to_wait_for_itself_after_its_deadline(rig: Rig) -> None:
    await prepare(rig)
    await rig.send(call(3), after=uuid(2), dedup_id="d")
    for number in (10, 11, 12):
        await rig.send(call(number))
        await asyncio.sleep(0.2)
    await rig.send(call(2), dedup_id="d")
    await asyncio.sleep(700)
    assert list(chain(*await run_all(rig))) == [10, 11, 12]
    await asyncio.sleep(61)
    assert [report.failed for report in await rig.broker.queues.reports(GROUP)] == [1, 0]


@on_one_broker
async def test_a_line_in_which_nobody_can_borrow_the_key_is_searched_once(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await prepare(rig, queue_key_order=True)
    await rig.send(*map(call, range(30)), key=b"a", exclusive="x", max_per_key=10)
    checks = record_calls(monkeypatch, Chains, "is_follower")
    assert numbers(await rig.take(100, wait_ms=1000)) == [0]
    await asyncio.sleep(10)
    assert len(checks) == 20

    await rig.send(call(30), key=b"b", exclusive="x", max_per_key=10)
    assert numbers(await rig.take(100, wait_ms=5000)) == [30]


@on_one_broker
async def test_a_job_leaves_a_line_of_jobs_with_one_due_time_without_walking_through_it(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keys_and_places, "_JOBS_PER_TURN", 1)
    await prepare(rig)
    await rig.send(*map(call, range(50)), exclusive="x")
    await asyncio.sleep(1)
    searches = record_calls(monkeypatch, KeyLines, "discard")
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 48)]) == 1
    assert len(searches) <= 2
    assert await run_all(rig) == [[number] for number in range(50) if number != 48]


@on_one_broker
async def test_jobs_that_end_in_line_leave_nothing_in_it(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await prepare(rig)
    await rig.send(call(1), call(2), exclusive="x")
    await rig.send(*map(call, range(3, 30)), exclusive="x", expires="1s")
    await asyncio.sleep(3)
    leaving = record_calls(monkeypatch, Lines, "remove")
    assert await run_all(rig) == [[1], [2]]
    assert len(leaving) == 1


# -- batches -----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_jobs_in_runs_and_other_jobs_of_a_batch_share_their_keys_and_keep_their_order(rig: Rig) -> None:
    """Jobs with equal headers are read together, although their tasks, and so their keys, may differ."""
    key = (("logmq-job-exclusive", b"x"),)
    urgent = (*key, ("logmq-job-priority", b"5"))
    other_task = call(5).replace(b"step", b"other")
    await prepare(rig)
    await rig.send(
        *[Content(call(number), None, urgent if number == 2 else key) for number in range(5)],
        Content(other_task, None, key),
        Content(call(6), None, ()),
        Content(call(7), None, key),
    )
    assert await run_all(rig) == [[0, 5, 6], [1], [2], [3], [4], [7]]


@on_one_broker
async def test_a_crash_after_a_snapshot_cannot_undo_an_end_that_has_released_a_job_of_another_queue(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await prepare(rig)
    await rig.send(call(1), exclusive="x")
    await rig.take()
    await rig.send(call(2), topic=OTHER, exclusive="x")
    await rig.broker.queues.reports(GROUP)
    coordinator = rig.broker.queues.coordinators.of(GROUP)
    snapshot_of, append = state_log.snapshot_of, coordinator.log._append
    loaded: dict[int, Any] = {}

    def end_holder_first(state: Any) -> Any:
        if state.topic == OTHER:
            coordinator.find(GROUP, TOPIC).queue.outcomes.finish(0, [0], [], "done")
        return snapshot_of(state)

    def load_and_append(rows: list[bytes]) -> Any:
        for row in map(decode_row, rows):
            if not isinstance(row, state_log.SnapshotStart | state_log.SnapshotEnd):
                state_log._replay(loaded, row)
        return append(rows)

    monkeypatch.setattr(state_log, "snapshot_of", end_holder_first)
    monkeypatch.setattr(coordinator.log, "_append", load_and_append)
    coordinator.log.rewrite()
    await coordinator.log.flush()
    assert [state.partitions[0].state_of(0) for state in loaded.values()] == [None, JobState.READY]
