"""A tree sees no difference if its root, its members or its last step are left only as copies in bundles."""

import asyncio

from tests.unit.broker.queues.old_jobs import is_empty
from tests.unit.broker.queues.rig import GROUP, TOPIC, ClusterRig, Rig, on_both_engines_slowly, on_one_broker
from tests.unit.broker.queues.trees.forest import LAST, OTHER, ROOT, STEP, Forest, numbers

from logmq.config.quantities import DAY
from logmq.model import TopicPartition
from logmq.wire.jobs import JobId, Outcome
from logmq.wire.trees import TreeCounts


async def copied_tree(rig: Rig) -> Forest:
    """The root and three members are put off for a day, and no log has their messages, or that of the last step."""
    forest = await Forest.on(rig)
    await forest.add(ROOT, 1)
    await forest.add(2, 3, topic=OTHER)
    await forest.add_last_step()
    for topic in (TOPIC, OTHER):
        await forest.end(await forest.take(topic=topic), Outcome.RETURN, duration_ms=DAY)
    for topic in (TOPIC, OTHER, LAST):
        await rig.send(b"done", topic=topic)
        await forest.end(await forest.take(topic=topic))

    await rig.maintain(20 if isinstance(rig, ClusterRig) else 8)
    assert [await is_empty(rig, topic) for topic in (TOPIC, OTHER, LAST)] == [True] * 3
    return forest


async def hurry(rig: Rig, topic: str) -> None:
    await rig.broker.queues.retry(GROUP, topic, None, ["delayed"])


@on_both_engines_slowly
async def test_a_copied_last_step_waits_for_copied_members_through_a_crash(rig: Rig) -> None:
    forest = await copied_tree(rig)
    await rig.restart(crash=True)
    assert await forest.state() == (None, TreeCounts(pending=4))

    await hurry(rig, TOPIC)
    assert await forest.run() == [ROOT, 1]
    assert await forest.run(LAST) == []
    await hurry(rig, OTHER)
    assert await forest.run(OTHER) == [2, 3]
    assert await forest.run(LAST) == [STEP]
    assert await forest.state() == ("done", TreeCounts(done=4))


@on_one_broker
async def test_cancelling_a_tree_cancels_its_copied_members(rig: Rig) -> None:
    forest = await copied_tree(rig)
    await rig.restart()
    await forest.cancel()
    await asyncio.sleep(3)
    assert await forest.state() == ("cancelled", TreeCounts(cancelled=4))
    assert [(await forest.job(number)).ended.outcome for number in (ROOT, 1, 2, 3, STEP)] == ["cancelled"] * 5


@on_one_broker
async def test_a_tree_whose_copied_members_have_failed_can_be_retried(rig: Rig) -> None:
    forest = await copied_tree(rig)
    for topic, outcome in [(TOPIC, Outcome.DONE), (OTHER, Outcome.REJECT)]:
        await hurry(rig, topic)
        await forest.run(topic, outcome)
    assert await forest.state() == ("failed", TreeCounts(done=2, failed=2))

    await rig.restart()
    await forest.retry()
    assert await forest.run(OTHER) == [2, 3]
    assert await forest.state() == ("done", TreeCounts(done=4))


@on_one_broker
async def test_a_seek_counts_only_the_copied_members_that_it_skips_as_cancelled(rig: Rig) -> None:
    forest = await copied_tree(rig)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 0})
    await rig.broker.queues.seek(GROUP, OTHER, {0: 1})
    await rig.restart(crash=True)
    assert await forest.state() == (None, TreeCounts(pending=3, cancelled=1))

    await rig.broker.queues.seek(GROUP, OTHER, {0: 3})
    assert await forest.state() == (None, TreeCounts(pending=2, cancelled=2))
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0), JobId(0, 1)])
    assert numbers(await forest.take()) == [ROOT, 1]


@on_one_broker
async def test_deleted_copies_of_members_count_as_cancelled(rig: Rig) -> None:
    forest = await copied_tree(rig)
    await rig.broker.trim(TopicPartition(OTHER, 0), 3)
    await asyncio.sleep(3)
    assert await forest.state() == (None, TreeCounts(pending=2, cancelled=2))
