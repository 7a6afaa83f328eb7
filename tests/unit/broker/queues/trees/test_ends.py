"""A tree ends when no member is unfinished or on its way, and a last step waits for that."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_both_engines_slowly, on_one_broker
from tests.unit.broker.queues.trees.forest import LAST, OTHER, ROOT, SECOND_ROOT, STEP, Forest, call, uuid

from logmq.broker.queues.gate.parent_watch import ParentWatch
from logmq.broker.queues.gate.tree_cycles import break_tree_cycles
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.trees import unread
from logmq.errors import NotCoordinator, UnknownJob
from logmq.limits import JOB_PARENT_WAIT_MS
from logmq.runtime.turns import Turns
from logmq.wire.http.outboxes import Finding, Look, RelayReport
from logmq.wire.jobs import JobState
from logmq.wire.trees import TreeCounts


@pytest.fixture
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)


async def relay_finds(rig: Rig, found: Finding, outbox: str = "main") -> None:
    """Play a relay for a few seconds, which gives the same answer to every question."""
    looks: list[Look] = []
    for _ in range(20):
        orders = await rig.broker.outboxes.report(GROUP, outbox, RelayReport())
        looks = [Look(question.ticket, found) for question in orders.questions]
        await rig.broker.outboxes.report(GROUP, outbox, RelayReport(looks=looks))
        await asyncio.sleep(0.2)


@on_both_engines_slowly
async def test_a_last_step_waits_for_the_members_of_all_queues_through_crashes(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.add_last_step()
    root = await forest.take()
    await forest.add(1, 2, topic=OTHER)
    assert (await forest.report()).counts == TreeCounts(pending=2, running=1)

    await forest.end(root)
    await rig.restart(crash=True)
    assert await forest.run(LAST) == []
    assert (await forest.job(STEP)).waits_for == f"its parent {uuid(ROOT)}, whose tree has not ended"

    members = await forest.take(topic=OTHER)
    await forest.add(3)
    await forest.end(members)
    assert await forest.run(LAST) == []
    assert await forest.run() == [3]
    assert await forest.run(LAST) == [STEP]

    await rig.restart(crash=True)
    report = await forest.report()
    assert (report.outcome, report.counts, report.is_exact) == ("done", TreeCounts(done=4), True)
    assert report.topics == [TOPIC, OTHER]


@on_one_broker
async def test_a_tree_without_an_outbox_ends_with_its_last_member_and_needs_no_timer(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await relay_finds(rig, "rows")
    await asyncio.sleep(0.1)
    await forest.add(ROOT)
    root = await forest.take()
    waiting = asyncio.ensure_future(forest.report(wait_ms=60_000))
    await asyncio.sleep(1.3)

    await forest.end(root)
    acknowledged_ms = rig.clock.now_ms()
    assert (await waiting).ended_ms <= acknowledged_ms


@on_one_broker
async def test_an_unread_member_holds_its_tree_and_an_unrelated_backlog_does_not(
    rig: Rig, short_read_ahead: None
) -> None:
    forest = await Forest.on(rig)
    await rig.broker.queues.set_paused(GROUP, OTHER, True)
    for number in range(10):
        await rig.send(call(number), topic=OTHER)
    await forest.add(ROOT)
    await forest.add(SECOND_ROOT, root=SECOND_ROOT)
    await forest.add(20, 21, topic=OTHER)
    await forest.run()

    assert await forest.state(SECOND_ROOT) == ("done", TreeCounts(done=1))
    report = await forest.report(wait_ms=5000)
    assert (report.outcome, report.counts, report.is_exact) == (None, TreeCounts(pending=2, done=1), False)
    assert report.waits_for == "members that their queue has not read yet"

    await rig.broker.queues.set_paused(GROUP, OTHER, False)
    await forest.run(OTHER)
    assert await forest.state() == ("done", TreeCounts(done=3))


@on_one_broker
async def test_a_backlog_is_searched_only_once(
    rig: Rig, short_read_ahead: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    forest = await Forest.on(rig)
    for number in range(10):
        await forest.add(number, root=SECOND_ROOT, topic=OTHER)
    await forest.add(ROOT)
    await forest.report()

    monkeypatch.setattr(unread, "members_in", None)
    await forest.run()
    assert await forest.state() == ("done", TreeCounts(done=1))


@on_both_engines_slowly
async def test_a_tree_waits_for_a_look_at_the_outbox_that_a_run_has_used(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.add_last_step()
    await forest.run(outboxes=["main"])
    await rig.restart(crash=True)

    await relay_finds(rig, "refused")
    report = await forest.report()
    assert (report.outcome, report.is_exact) == (None, False)
    assert "refused" in report.waits_for
    assert await forest.run(LAST) == []

    await forest.add(1)
    await relay_finds(rig, "none")
    assert await forest.run(LAST) == []
    await forest.run()
    await relay_finds(rig, "none")
    assert await forest.run(LAST) == [STEP]


@pytest.mark.parametrize("loss", ["lock", "crash"])
@on_one_broker
async def test_a_lost_run_may_have_used_any_outbox(rig: Rig, loss: str) -> None:
    forest = await Forest.on(rig)
    await relay_finds(rig, "none")
    await forest.add(ROOT)
    await forest.take(lock_ms=1000)
    if loss == "crash":
        await rig.restart(crash=True)
    await asyncio.sleep(60)
    assert await forest.run() == [ROOT]

    assert await forest.state() == (None, TreeCounts(done=1))
    await relay_finds(rig, "none")
    assert await forest.state() == ("done", TreeCounts(done=1))


@on_one_broker
async def test_a_root_is_not_given_up_while_an_outbox_has_it(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await relay_finds(rig, "rows")
    await forest.add_last_step()
    await asyncio.sleep(2 * JOB_PARENT_WAIT_MS / 1000)
    await relay_finds(rig, "rows")
    assert (await forest.job(STEP)).state is JobState.DELAYED
    assert (await forest.report()).counts.total == 0

    await relay_finds(rig, "none")
    await relay_finds(rig, "none")
    assert "was not found" in (await forest.job(STEP)).error


@on_one_broker
async def test_a_member_that_overtakes_its_root_does_not_end_the_tree(rig: Rig) -> None:
    """The root is in an outbox, which no outcome has named."""
    forest = await Forest.on(rig)
    await relay_finds(rig, "rows")
    await forest.add(1)
    assert await forest.run() == [1]
    await relay_finds(rig, "rows")
    assert await forest.state() == (None, TreeCounts(done=1))

    await forest.add(ROOT)
    assert await forest.run() == [ROOT]
    assert await forest.state() == ("done", TreeCounts(done=2))


@on_one_broker
async def test_a_uuid_that_is_no_root_is_an_unknown_tree(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await rig.send(call(ROOT))
    for operation in (forest.report, forest.cancel, forest.retry):
        with pytest.raises(UnknownJob, match="has no tree"):
            await operation()

    await forest.add(1)
    await forest.run()
    with pytest.raises(UnknownJob, match="some jobs name it"):
        await forest.report()


@on_one_broker
async def test_a_coordinator_that_stops_while_a_root_is_in_an_outbox_does_not_judge_the_tree(rig: Rig) -> None:
    """Its queues are closed, so the root would seem to be missing although it has arrived at the next coordinator."""
    forest = await Forest.on(rig)
    await rig.broker.outboxes.report(GROUP, "main", RelayReport())
    report = asyncio.create_task(forest.report())
    await asyncio.sleep(0.2)

    await rig.restart()
    with pytest.raises(NotCoordinator):
        await report


@on_one_broker
async def test_for_a_member_the_root_means_its_own_job(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await forest.add(1, after=uuid(ROOT))
    assert await forest.run() == [ROOT, 1]
    assert await forest.state() == ("done", TreeCounts(done=2))


@on_one_broker
async def test_a_late_member_keeps_a_last_step_waiting_that_has_another_parent(
    rig: Rig, short_read_ahead: None
) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    await rig.send(call(1))
    await forest.add_last_step(ROOT, 1)
    await forest.end(await forest.take(1))
    assert await forest.state() == ("done", TreeCounts(done=1))

    for number in range(10, 15):
        await rig.send(call(number), topic=OTHER)
    await forest.add(2, topic=OTHER)
    assert await forest.run() == [1]
    assert await forest.run(LAST) == []

    await forest.run(OTHER)
    assert await forest.run(LAST) == [STEP]


@pytest.mark.parametrize("through", ["a job", "another tree"])
@on_one_broker
async def test_a_member_that_waits_for_its_own_tree_fails(rig: Rig, through: str) -> None:
    forest = await Forest.on(rig)
    await forest.add(ROOT)
    if through == "a job":
        await forest.add_last_step(even_if_failed="true")
        await forest.add(1, after=uuid(STEP), even_if_failed="true")
    else:
        await forest.add(SECOND_ROOT, root=SECOND_ROOT)
        await forest.add(STEP, root=SECOND_ROOT, after=uuid(ROOT), topic=LAST, even_if_failed="true")
        await forest.add(1, after=uuid(SECOND_ROOT), even_if_failed="true")
    ran = [number for topic in (TOPIC, LAST, TOPIC) for number in await forest.run(topic)]

    errors = [(await forest.job(number)).error for number in (1, STEP)]
    assert sum(["waits for the end of that tree" in error for error in errors]) == 1
    assert len({1, STEP}.intersection(ran)) == 1


@pytest.mark.parametrize("count", [20, 200])
@on_one_broker
async def test_the_search_for_cycles_visits_each_tree_of_a_chain_once(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    forest = await Forest.on(rig)
    await forest.add(1, root=1)
    for root in range(2, count + 1):
        await forest.add(root, root=root, after=uuid(root - 1))
    await asyncio.sleep(5)

    visited = []
    children_of = ParentWatch.children_of
    monkeypatch.setattr(ParentWatch, "children_of", lambda *call: visited.append(call) or children_of(*call))
    gate = rig.broker.queues.coordinators.of(GROUP).gate_of(GROUP)
    await asyncio.sleep(5)
    assert visited == []  # nothing has changed since the last search

    gate._steps.dependencies.may_have_new_cycles = True
    await break_tree_cycles(gate._steps.dependencies, Turns(count * count))
    assert count - 1 <= len(visited) <= 2 * count


@on_one_broker
async def test_a_last_step_lets_the_members_with_its_message_key_go_first(rig: Rig) -> None:
    forest = await Forest.on(rig, queue_key_order=True)
    await forest.add(ROOT, key=b"customer")
    await forest.add_last_step(topic=TOPIC, key=b"customer")
    await forest.add(1, 2, key=b"customer")
    assert await forest.run() == [ROOT, 1, 2, STEP]
