"""Trees stop waiting for an outbox that has had no relay while its application had workers for a day."""

import asyncio

from tests.unit.broker.queues.moved_time import with_movable_clock
from tests.unit.broker.queues.rig import GROUP, SingleRig, on_one_broker
from tests.unit.broker.queues.trees.forest import LAST, ROOT, SECOND_ROOT, Forest

from logmq.broker.outbox_absences import SAMPLE_INTERVAL_S, WorkerSamples
from logmq.wire.http.outboxes import RelayReport
from logmq.wire.trees import ALL_OUTBOXES, TreeQuestion

WAITING = "the outbox old, which has no relay"
_STEP_S = 1.9 * SAMPLE_INTERVAL_S


async def pass_hours(rig: SingleRig, hours: float, *, has_workers: bool = True, relay: str | None = None) -> None:
    """`relay` names an outbox whose relay keeps reporting."""
    for _ in range(round(hours * 3600 / _STEP_S)):
        rig.clock.moved_s += _STEP_S
        worker = rig.take(topic=LAST, wait_ms=1100) if has_workers else asyncio.sleep(1.1)
        working = asyncio.ensure_future(worker)
        await asyncio.sleep(0.01)
        if relay is not None:
            await rig.broker.outboxes.report(GROUP, relay, RelayReport())
        await working


async def obstacle(rig: SingleRig) -> str | None:
    """What a tree would wait for that may have used any outbox."""
    [found] = await rig.broker.outboxes.look_for_trees(GROUP, [TreeQuestion("root", 1, [ALL_OUTBOXES])])
    return found


def problem_count(rig: SingleRig) -> int:
    return sum("--forget-outbox old" in message for message in rig.store.metrics.problems.messages())


async def forest_with_old_outbox(rig: SingleRig) -> Forest:
    await with_movable_clock(rig)
    forest = await Forest.on(rig)
    await rig.broker.outboxes.report(GROUP, "old", RelayReport())
    return forest


@on_one_broker
async def test_a_tree_ends_after_a_day_with_workers_in_total_unless_it_has_named_the_outbox(rig: SingleRig) -> None:
    forest = await forest_with_old_outbox(rig)
    await forest.add(SECOND_ROOT, root=SECOND_ROOT)
    await forest.run(outboxes=["old"])
    await forest.add(ROOT)
    await forest.run(outboxes=[ALL_OUTBOXES])

    await pass_hours(rig, 12)
    await rig.restart(crash=True)
    await pass_hours(rig, 2, has_workers=False)
    await pass_hours(rig, 11.5)
    assert ((await forest.report()).waits_for, problem_count(rig)) == (WAITING, 0)

    await pass_hours(rig, 1.5)
    assert ((await forest.report()).outcome, problem_count(rig)) == ("done", 1)
    assert (await forest.report(SECOND_ROOT)).waits_for == WAITING

    await rig.broker.outboxes.report(GROUP, "old", RelayReport())
    assert not problem_count(rig)
    await rig.restart(crash=True)
    assert await obstacle(rig) is not None


@on_one_broker
async def test_the_outbox_of_a_renamed_database_is_abandoned_before_any_tree_waits(rig: SingleRig) -> None:
    await forest_with_old_outbox(rig)
    await pass_hours(rig, 25, relay="new")
    assert (await obstacle(rig), problem_count(rig)) == ("a relay to look at the outbox new", 1)

    await rig.broker.outboxes.forget(GROUP, "old")
    assert not problem_count(rig)


@on_one_broker
async def test_a_relay_that_cannot_reach_its_database_is_still_waited_for(rig: SingleRig) -> None:
    await forest_with_old_outbox(rig)
    for _ in range(2):
        await rig.broker.outboxes.report(GROUP, "old", RelayReport(error="connection refused"))
        await pass_hours(rig, 13, relay="new")
    assert await obstacle(rig) == WAITING


def test_only_the_time_between_two_close_samples_with_workers_counts() -> None:
    samples = WorkerSamples()
    history = [(0, True), (300, True), (600, False), (900, True), (1200, True), (3600, True)]
    added_ms = [samples.add(time_s, has_workers=has_workers) for time_s, has_workers in history]
    assert added_ms == [0, 300_000, 0, 0, 300_000, 0]
