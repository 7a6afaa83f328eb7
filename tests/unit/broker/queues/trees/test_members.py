"""What becomes of the members of a tree, and how they are counted."""

import asyncio
from collections import Counter
from functools import partial
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines_slowly, on_one_broker
from tests.unit.broker.queues.trees.forest import LAST, OTHER, ROOT, SECOND_ROOT, STEP, Forest, call, numbers, uuid

from logmq.broker.queues.intake import chunks
from logmq.broker.queues.messages.scanning import members_in
from logmq.broker.queues.state.changes import TreesSet
from logmq.broker.queues.state.trees import QueueTrees, Tally
from logmq.broker.queues.state.values import TreePart
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.tools import changing, tree_retries
from logmq.broker.queues.trees import unread
from logmq.errors import InvalidJobRequest, UnknownJob, WrongJobState
from logmq.wire.jobs import JobState, Outcome
from logmq.wire.trees import TreeCounts

RETENTION_S = 20


@pytest.fixture
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)


@pytest.fixture(params=["rows", "snapshots"])
def stored_form(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "snapshots":
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
        monkeypatch.setattr(state_log, "_SNAPSHOT_FACTOR", 1 << 30)


async def pass_time(rig: Rig, seconds: int) -> None:
    """Store a result every ten seconds, and apply retention."""
    for number in range(seconds // 10):
        await rig.send(call(rig.clock.now_ms() + number))
        await rig.ack(*await rig.take(wait_ms=1000))
        await asyncio.sleep(9)
        await rig.maintain(1)


# -- merging -----------------------------------------------------------------------------------------------------------


@on_one_broker
async def test_a_deduplication_id_counts_only_within_its_tree_and_has_no_window(rig: Rig, stored_form: None) -> None:
    forest = await Forest.on(rig, queue_deduplication_window_ms="1s")
    await rig.send(call(1), dedup_id="page")
    await forest.add(ROOT)
    await forest.add(2, 3, dedup_id="page")
    await forest.add(4, root=SECOND_ROOT, dedup_id="page")
    assert await forest.run() == [1, ROOT, 2, 4]

    await asyncio.sleep(600)
    await rig.restart(crash=True)
    await forest.add(5, dedup_id="page")
    assert await forest.run() == []
    assert (await forest.job(5)).ended.duplicate_of == uuid(2)
    assert await forest.state() == ("done", TreeCounts(done=2))


@on_one_broker
async def test_a_unique_call_merges_only_within_its_tree(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await rig.send(call(1), unique="x")
    await forest.add(ROOT)
    await forest.add(2, 3, unique="x")
    await forest.add(4, root=SECOND_ROOT, unique="x")
    await rig.send(call(5), unique="x")
    assert sorted(await forest.run()) == [1, 2, 4, ROOT]
    assert await forest.state() == ("done", TreeCounts(done=2))


@on_one_broker
async def test_members_with_any_options_are_counted(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT, 1, 2)
    await forest.add(3, 4, limit="api", limit_places=1)
    await forest.add(5, priority=3)
    await forest.add(6, delay="1h", expires="0ms")
    await forest.add(7, delay="1s", expires="1ms", topic=OTHER)
    await asyncio.sleep(3700)
    assert sorted(await forest.run()) == [1, 2, 3, 4, 5, ROOT]
    assert await forest.state() == ("failed", TreeCounts(done=6, expired=2))


# -- failures ----------------------------------------------------------------------------------------------------------


@on_both_engines_slowly
async def test_a_retry_brings_back_the_failed_members_and_then_the_last_step(rig: Rig, stored_form: None) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.add_last_step()
    await forest.add(1, after=uuid(2))
    await forest.add(2, topic=OTHER)
    await forest.run()
    await forest.run(OTHER, Outcome.REJECT)
    assert await forest.state() == ("failed", TreeCounts(done=1, failed=2))
    assert "the tree of its parent" in (await forest.job(STEP)).error

    await rig.restart()
    assert await forest.retry() == 3
    assert await forest.state() == (None, TreeCounts(pending=2, done=1))
    assert await forest.run(LAST) == []
    assert [await forest.run(topic) for topic in (OTHER, TOPIC, LAST)] == [[2], [1], [STEP]]
    assert await forest.state() == ("done", TreeCounts(done=3))


@on_one_broker
async def test_a_last_step_that_is_retried_first_waits_for_the_members(rig: Rig, monkeypatch) -> None:
    """The queues take their turns, and the gate has time to work between them."""
    forest = await Forest.on(rig)
    await forest.add(ROOT, topic=OTHER)
    await forest.add_last_step(topic=TOPIC)
    await forest.run(OTHER, Outcome.REJECT)
    assert await forest.run(TOPIC) == []

    async def slow_turns(steps, _count):
        for step in steps:
            yield step
            await asyncio.sleep(0.1)

    monkeypatch.setattr(tree_retries, "in_turns", slow_turns)
    assert await forest.retry() == 2
    assert [await forest.run(topic) for topic in (TOPIC, OTHER, TOPIC)] == [[], [ROOT], [STEP]]


@on_one_broker
async def test_members_that_fail_in_a_queue_without_dead_letters_stay_failed(rig: Rig) -> None:
    forest = await Forest.on(rig, errors_deadletterqueue_topic_name="")
    await forest.add(ROOT)
    await forest.add_last_step(even_if_failed="true")
    await forest.run(outcome=Outcome.REJECT)
    assert await forest.run(LAST) == [STEP]
    assert await forest.retry() == 0
    assert await forest.state() == ("failed", TreeCounts(failed=1))


@pytest.mark.parametrize("removal", ["purge", "seek", "queue", "topic"])
@on_one_broker
async def test_members_that_are_removed_count_as_cancelled_even_if_unread(
    rig: Rig, removal: str, short_read_ahead: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(changing, "JOBS_CANCELLED_WITH_RECORDS_MAX", 0)
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.add_last_step()
    for number in range(10):
        await forest.add(number, topic=OTHER)
    await forest.end(await forest.take(1, OTHER))
    await forest.run()

    queues = rig.broker.queues
    match removal:
        case "purge":
            await queues.cancel(GROUP, OTHER, None)
        case "seek":
            await queues.seek(GROUP, OTHER, {0: 10})
        case "queue":
            await queues.delete(GROUP, OTHER)
        case "topic":
            await rig.broker.topics.drop(OTHER)
    await asyncio.sleep(3)
    await rig.restart()
    assert await forest.state() == ("failed", TreeCounts(done=2, cancelled=9))
    assert await forest.run(LAST) == []


@on_both_engines_slowly
async def test_the_first_root_counts_as_cancelled_if_its_queue_is_deleted_unread(
    rig: Rig, short_read_ahead: None
) -> None:
    forest = await Forest.on(rig)
    for number in range(10):
        await rig.send(call(number), topic=OTHER)
    await forest.add(ROOT, topic=OTHER)
    await rig.broker.queues.delete(GROUP, OTHER)
    assert await forest.state() == ("failed", TreeCounts(cancelled=1))


@on_both_engines_slowly
async def test_a_purge_does_not_count_the_jobs_that_arrive_during_its_search(
    rig: Rig, short_read_ahead: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def search_slowly(*arguments: Any) -> Counter[str]:
        await asyncio.sleep(0.1)
        return await members_in(*arguments)

    monkeypatch.setattr(changing, "JOBS_CANCELLED_WITH_RECORDS_MAX", 0)
    monkeypatch.setattr(unread, "members_in", search_slowly)
    forest = await Forest.on(rig)
    for number in range(10):
        await rig.send(call(number))

    purging = asyncio.create_task(rig.broker.queues.cancel(GROUP, TOPIC, None))
    await asyncio.sleep(0.05)
    await rig.send(call(10))
    assert await purging + len(await forest.run()) == 11


@pytest.mark.parametrize("then", ["nothing", "restart", "no topic"])
@on_both_engines_slowly
async def test_a_member_that_is_sent_to_a_deleted_queue_fails_only_its_own_tree(
    rig: Rig, then: str, stored_form: None
) -> None:
    retired = f"{GROUP}.queue.retired"
    forest = await Forest.on(rig)
    await rig.create(retired)
    await rig.broker.queues.open(GROUP, retired)
    for number, root in enumerate([ROOT, SECOND_ROOT]):
        await forest.add(root, root=root)
        await forest.add(number, root=root, topic=retired)
    await forest.run(retired)

    await rig.broker.queues.delete(GROUP, retired)
    await forest.add(7, topic=retired)
    if then == "restart":
        await rig.restart()
    elif then == "no topic":
        await asyncio.sleep(3)
        await rig.broker.topics.drop(retired)
    await forest.run()
    assert await forest.state(SECOND_ROOT) == ("done", TreeCounts(done=2))

    await asyncio.sleep(35)
    assert await forest.state() == ("failed", TreeCounts(done=2))
    assert not (await forest.report()).is_exact


@on_both_engines_slowly
async def test_a_tree_waits_for_the_queue_that_is_created_just_after_its_first_member(rig: Rig) -> None:
    recreated = f"{GROUP}.queue.recreated"
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await rig.create(recreated)
    await forest.add(1, topic=recreated)
    await forest.run()
    report = await forest.report(wait_ms=1000)
    assert (report.outcome, report.is_exact, report.waits_for) == (None, False, "members in a topic that has no queue")

    await rig.broker.queues.open(GROUP, recreated)
    assert await forest.run(recreated) == [1]
    assert await forest.state() == ("done", TreeCounts(done=2))


# -- cancelling --------------------------------------------------------------------------------------------------------


@on_both_engines_slowly
async def test_a_cancelled_tree_loses_its_waiting_running_and_later_members(rig: Rig, stored_form: None) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT, 1, 2)
    await forest.add(3, delay="1h")
    await forest.add(4, root=SECOND_ROOT)
    await forest.add_last_step()
    root, failing = await forest.take(2)
    await forest.end([failing], Outcome.REJECT)

    assert (await forest.cancel()).is_cancelled
    await rig.restart(crash=True)
    assert (await forest.job(ROOT)).is_cancelled
    await forest.add(5, topic=OTHER)
    assert await forest.run(OTHER) == []
    assert await forest.state() == (None, TreeCounts(running=1, failed=1, cancelled=3))

    await forest.end([root])
    assert await forest.state() == ("cancelled", TreeCounts(failed=1, cancelled=4))
    assert (await forest.job(STEP)).is_cancelled
    with pytest.raises(InvalidJobRequest, match="was cancelled"):
        await forest.retry()
    with pytest.raises(InvalidJobRequest, match="was cancelled"):
        await rig.broker.queues.retry(GROUP, TOPIC, [failing.id])
    assert await forest.run() == [4]
    assert await forest.state() == ("cancelled", TreeCounts(failed=1, cancelled=4))


@on_both_engines_slowly
async def test_a_tree_that_has_failed_since_it_was_seen_running_is_not_cancelled(rig: Rig) -> None:
    forest = await Forest.on(rig)
    cancel = partial(rig.broker.queues.trees.cancel, GROUP, uuid(ROOT), "running")
    await forest.add(ROOT)
    await forest.end(await forest.take(), Outcome.REJECT)
    assert await forest.state() == ("failed", TreeCounts(failed=1))

    with pytest.raises(WrongJobState, match="is failed instead of running"):
        await cancel()
    assert await forest.retry() == 1
    assert (await cancel()).is_cancelled
    assert await forest.state() == ("cancelled", TreeCounts(cancelled=1))
    assert (await cancel()).is_cancelled  # as after a lost answer


@on_one_broker
async def test_a_tree_can_be_cancelled_before_its_root_is_read(rig: Rig, short_read_ahead: None) -> None:
    forest = await Forest.on(rig)
    for number in range(5):
        await rig.send(call(number))
    await forest.add(ROOT)
    await forest.cancel()
    assert await forest.run() == list(range(5))
    assert await forest.state() == ("cancelled", TreeCounts(cancelled=1))


@on_one_broker
async def test_a_tree_that_is_done_stays_done(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.run()
    assert (await forest.cancel()).outcome == "done"


# -- retention ---------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@on_one_broker
async def test_the_counts_and_the_root_last_while_a_member_is_failed_and_the_ids_do_not(rig: Rig) -> None:
    forest = await Forest.on(rig, queue_result_retention_ms=f"{RETENTION_S}s")
    await forest.add(ROOT)
    await forest.run(json=b"7")
    await forest.add(1, dedup_id="page", topic=OTHER)
    await forest.run(OTHER, Outcome.REJECT)
    await pass_time(rig, 200)
    await rig.restart()
    await pass_time(rig, 100)

    assert await forest.state() == ("failed", TreeCounts(done=1, failed=1))
    root = await forest.job(ROOT)
    assert (root.ended.outcome, root.result) == ("done", b"7")
    await forest.add(2, dedup_id="page", topic=OTHER)
    await forest.retry()
    assert await forest.run(OTHER) == [1, 2]

    await pass_time(rig, 10)
    assert await forest.state() == ("done", TreeCounts(done=3))
    await pass_time(rig, 30)
    for lookup in (forest.report(), forest.job(ROOT)):
        with pytest.raises(UnknownJob):
            await lookup


@pytest.mark.slow
@on_one_broker
async def test_a_tree_is_kept_for_a_last_step_that_has_not_run(rig: Rig) -> None:
    forest = await Forest.on(rig, queue_result_retention_ms=f"{RETENTION_S}s")
    await forest.add(ROOT)
    await forest.add(SECOND_ROOT, root=SECOND_ROOT)
    await forest.add_last_step()
    await forest.run()
    await pass_time(rig, 200)

    assert await forest.state() == ("done", TreeCounts(done=1))
    with pytest.raises(UnknownJob):
        await forest.report(SECOND_ROOT)
    assert numbers(await forest.take(topic=LAST)) == [STEP]


@on_one_broker
async def test_a_tree_expires_although_its_broker_runs_only_briefly_each_day(rig: SingleRig) -> None:
    """Just after a start, the broker cannot tell yet whether a job needs the tree."""
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.run()
    await rig.stop()
    await asyncio.sleep(40 * 86_400)
    await rig.start()

    await asyncio.sleep(180)
    with pytest.raises(UnknownJob):
        await forest.report()


@on_one_broker
async def test_a_last_step_does_not_take_the_root_of_an_expired_tree_for_the_tree(rig: Rig) -> None:
    forest = await Forest.on(rig, queue_result_retention_ms=f"{RETENTION_S}s")
    await forest.add(ROOT)
    await forest.add(1, topic=OTHER)
    await forest.run()
    await forest.cancel()
    await asyncio.sleep(2 * RETENTION_S)

    await forest.add_last_step()
    assert await forest.run(LAST) == []
    step = await forest.job(STEP)
    assert step.state is JobState.FAILED
    assert "no longer known" in step.error


@pytest.mark.parametrize("ended_ms", [None, 5])
def test_the_parts_for_a_snapshot_stay_as_they_were(ended_ms: int | None) -> None:
    trees = QueueTrees()
    trees.apply(TreesSet(1, [TreePart("root", failed=1, ended_ms=ended_ms)]))
    parts = trees.parts_now()
    trees.count_retried(Tally(Counter(), Counter([1])))
    assert list(parts) == [TreePart("root", 1, failed=1, ended_ms=ended_ms)]
    assert list(trees.parts_now()) == [trees.by_root["root"]] == [TreePart("root", 1, unfinished=1)]
