"""Roots and members in the backlog of a queue: what they cost, and what can be done with their trees."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, Rig, on_one_broker, record_calls
from tests.unit.broker.queues.test_unusual_messages import batch, record
from tests.unit.broker.queues.trees.forest import LAST, OTHER, ROOT, STEP, Forest, call, uuid
from tests.unit.broker.queues.trees.test_lone_roots import size_of

from logmq.broker.producing.contents import Content
from logmq.broker.queues.intake import chunks
from logmq.broker.queues.messages.scanning import _roots_within
from logmq.broker.queues.state import packed_table
from logmq.broker.queues.state.values import Range
from logmq.broker.queues.trees.ledger import Ledger
from logmq.records.batches import HEADER_SIZE, header_at
from logmq.records.job_headers import TreeMember
from logmq.records.records import encode_headers
from logmq.wire.trees import TreeCounts

PLAIN = 500_000


@pytest.fixture(autouse=True)
def short_read_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("QUEUE_READ_AHEAD_COUNT", "_READ_AHEAD_MIN", "READ_SIZE"):
        monkeypatch.setattr(chunks, name, 1)


async def fill_read_ahead(rig: Rig, topic: str) -> None:
    """Let the queue read an ordinary job, so that it leaves later messages unread."""
    await rig.send(call(PLAIN), topic=topic)
    await asyncio.sleep(0.1)


@on_one_broker
async def test_unread_roots_take_little_memory_until_they_are_read(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packed_table, "_BUCKET_COUNT", 16)  # as full as with a million roots
    forest = await Forest.on(rig)
    await fill_read_ahead(rig, OTHER)
    roots = [Content(call(root), None, (TreeMember(uuid(root)).header(),)) for root in range(1000)]
    await rig.send(*roots, topic=OTHER)
    assert await forest.state(999) == (None, TreeCounts(pending=1))

    (backlog,) = rig.broker.queues.coordinators.of(GROUP).trees_of(GROUP)._unread._backlogs.values()
    assert size_of(backlog) < 50 * len(roots)

    await forest.take(4, OTHER)
    await forest.take(4, OTHER)
    assert await forest.state(999) == (None, TreeCounts(pending=1))
    assert size_of(backlog) < 5000


@on_one_broker
async def test_an_unread_root_can_be_shown_awaited_cancelled_and_named_as_a_parent(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await fill_read_ahead(rig, OTHER)
    for root in (1, 2):
        await forest.add(root, root=root, topic=OTHER)
    await forest.add_last_step(1)
    waiting = asyncio.ensure_future(forest.report(1, wait_ms=3_600_000))

    report = await forest.report(1)
    assert (report.outcome, report.counts, report.topics) == (None, TreeCounts(pending=1), [OTHER])
    assert report.waits_for == "members that their queue has not read yet"
    assert (await forest.cancel(2)).is_cancelled
    await forest.add(3, root=1)
    assert await forest.run(LAST) == []

    assert await forest.run(OTHER) == [PLAIN, 1]
    assert await forest.state(2) == ("cancelled", TreeCounts(cancelled=1))
    assert await forest.run(LAST) == []
    assert not waiting.done()

    await forest.run()
    assert (await waiting).counts == TreeCounts(done=2)
    assert await forest.run(LAST) == [STEP]


@on_one_broker
async def test_trees_with_unread_members_are_not_checked_again_and_again(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    forest = await Forest.on(rig)
    await fill_read_ahead(rig, OTHER)
    await forest.add(ROOT)
    await forest.add(1, topic=OTHER)
    await forest.run()

    looks = record_calls(monkeypatch, Ledger, "parts_of")
    await asyncio.sleep(10)
    assert looks == []


@on_one_broker
async def test_a_tree_ends_when_an_unread_message_turns_out_to_be_no_member(rig: Rig) -> None:
    """Reading that message changes no count, so only the search notices that it is gone."""
    forest = await Forest.on(rig)
    await fill_read_ahead(rig, OTHER)
    await forest.add(ROOT)
    await forest.add_last_step()
    looks_like_member = encode_headers([TreeMember(uuid(ROOT)).header()])
    await rig.send(looks_like_member, topic=OTHER)
    await forest.run()
    assert await forest.run(LAST) == []

    while await forest.take(topic=OTHER):
        pass
    assert await forest.run(LAST) == [STEP]


def test_a_part_of_a_batch_that_is_cut_off_can_be_searched() -> None:
    """The broker does not look into a large batch for a topic that has no queue yet."""
    members = [record(delta, headers=(TreeMember(uuid(ROOT)).header(),)) for delta in range(4)]
    data = batch(*members[:3], members[3][:-40])
    assert _roots_within(header_at(data, 0), data[HEADER_SIZE:], Range(1, 4)) == {uuid(ROOT).encode(): 2}
