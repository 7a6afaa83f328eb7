"""A root that has been read but has not started takes little memory, and its tree works like any other."""

import asyncio
import gc
import sys
from random import Random

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker, record_calls
from tests.unit.broker.queues.trees.forest import LAST, STEP, Forest, uuid
from tests.unit.broker.queues.trees.test_ends import relay_finds

from logmq.broker.queues.state import packed_table
from logmq.broker.queues.state.changes import Created, Finished, MessagesRead, TreesExpired, TreesSet
from logmq.broker.queues.state.fact_lists import TreeNumbers
from logmq.broker.queues.state.job_list import pack_run
from logmq.broker.queues.state.packed_table import PackedTable
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.values import TreePart
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.queues.trees import cancelling
from logmq.errors import UnknownJob
from logmq.wire.jobs import JobId, Outcome
from logmq.wire.trees import TreeCounts


def size_of(value: object) -> int:
    """The bytes of an object and of all that it refers to, apart from classes and functions."""
    reached = [value]  # grows during the loop
    seen = {id(value)}
    for one in reached:
        new = {id(other): other for other in gc.get_referents(one) if id(other) not in seen and not callable(other)}
        seen.update(new)
        reached += new.values()
    return sum(map(sys.getsizeof, reached))


def new_state() -> QueueState:
    return QueueState(Created(1, GROUP, TOPIC, topic_id=1, version=1))


def read_roots(state: QueueState, offsets: range) -> None:
    """Each root is named after its offset."""
    members = {uuid(offset): [offset] for offset in offsets}
    ready = pack_run(list(offsets), 0)
    state.apply(MessagesRead(1, 0, offsets.stop, ready=ready, new_members=members, roots=list(members)))


def loaded(state: QueueState) -> QueueState:
    queues: dict[int, QueueState] = {}
    for row in state_log.snapshot_of(state):
        state_log._replay(queues, decode_row(state_log._encode(row)))
    return queues[1]


def numbers_by_root(state: QueueState) -> list[tuple[str, int]]:
    return [(part.root, part.number) for part in state.trees.parts_now()]


def test_a_packed_table_behaves_like_a_dictionary() -> None:
    """With so few different bytes, keys often occur within other entries."""
    random = Random(1)
    table = PackedTable(key_size=3, value_size=2, bucket_of=lambda key: key[0])
    expected: dict[bytes, bytes] = {}
    for _ in range(2000):
        key = bytes(random.choices([0, 1], k=3))
        assert table.get(key) == expected.get(key)
        if random.random() < 0.4:
            expected[key] = bytes(random.choices([0, 1], k=2))
            table.put(key, expected[key])
        else:
            expected.pop(key, None)
            table.remove(key)
        assert bool(table) == bool(expected)


def test_lone_roots_take_little_memory_also_after_a_load(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packed_table, "_BUCKET_COUNT", 16)  # as full as with a million roots
    state = new_state()
    read_roots(state, range(2000))
    for trees in (state.trees, loaded(state).trees):
        trees.news.clear()
        assert size_of(trees) < 70 * 2000
        assert trees.part_of(uuid(7)) == TreePart(uuid(7), 8, unfinished=1, has_root=True, first_member=JobId(0, 7))


def test_a_snapshot_has_the_lone_roots_as_they_were_and_all_parts_in_the_order_of_their_numbers() -> None:
    state = new_state()
    read_roots(state, range(200))
    for offset in (150, 3):
        state.apply(Finished(1, 0, [offset], outcome="done"))

    parts = state.trees.parts_now()
    state.apply(Finished(1, 0, [100], outcome="done"))
    read_roots(state, range(200, 201))
    assert [(part.number, part.done) for part in parts] == [(at + 1, at in {3, 150}) for at in range(200)]


def test_a_new_part_gets_the_number_after_the_highest_that_exists() -> None:
    """Stored rows rely on that: they do not say which number a new part has got, and later rows refer to it."""
    state = new_state()
    read_roots(state, range(3))
    for offset in (0, 2):
        state.apply(Finished(1, 0, [offset], outcome="done"))
    state.apply(TreesExpired(1, [], [uuid(2)]))
    read_roots(state, range(3, 4))
    assert numbers_by_root(state) == [(uuid(0), 1), (uuid(1), 2), (uuid(3), 3)]

    state = loaded(state)
    state.apply(TreesSet(1, [TreePart(uuid(9), is_cancelled=True)]))
    assert numbers_by_root(state)[-1] == (uuid(9), 4)


@on_one_broker
async def test_roots_under_a_limit_can_be_shown_cancelled_and_awaited_through_a_restart(rig: Rig) -> None:
    forest = await Forest.on(rig)
    for root in (10, 11, 12):
        await forest.add(root, root=root, limit="imports", limit_places=1)
    await forest.add_last_step(12)
    assert await forest.state(12) == (None, TreeCounts(pending=1))
    await rig.restart()

    await forest.cancel(11)
    assert await forest.state(11) == ("cancelled", TreeCounts(cancelled=1))
    assert await forest.state(12) == (None, TreeCounts(pending=1))
    with pytest.raises(UnknownJob):
        await rig.broker.queues.trees.report(GROUP, uuid(12).upper())

    await forest.end(await forest.take())
    last_root = await forest.take()
    assert await forest.state(12) == (None, TreeCounts(running=1))
    assert await forest.run(LAST) == []
    await forest.end(last_root)
    assert await forest.run(LAST) == [STEP]


@on_one_broker
async def test_a_root_that_was_waiting_at_a_restart_may_have_used_any_outbox_and_a_later_root_not(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await relay_finds(rig, "none")
    await forest.add(1, root=1)
    await asyncio.sleep(1)
    await rig.restart()
    await forest.add(2, root=2)
    assert await forest.run() == [1, 2]

    assert await forest.state(1) == (None, TreeCounts(done=1))
    assert await forest.state(2) == ("done", TreeCounts(done=1))
    await relay_finds(rig, "none")
    assert await forest.state(1) == ("done", TreeCounts(done=1))


@on_one_broker
async def test_cancelling_a_waiting_root_does_not_search_the_other_roots(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cancelling, "JOBS_PER_STEP", 1)
    forest = await Forest.on(rig)
    for root in range(20):
        await forest.add(root, root=root)
    await asyncio.sleep(1)

    steps = record_calls(monkeypatch, TreeNumbers, "between")
    await forest.cancel(19)
    assert await forest.state(19) == ("cancelled", TreeCounts(cancelled=1))
    assert len(steps) <= 1


@on_one_broker
async def test_the_waiting_roots_of_a_deleted_queue_count_as_cancelled(rig: Rig) -> None:
    forest = await Forest.on(rig)
    await forest.add(1, root=1)
    await asyncio.sleep(1)
    await rig.broker.queues.delete(GROUP, TOPIC)
    assert await forest.state(1) == ("failed", TreeCounts(cancelled=1))


@on_one_broker
async def test_a_last_step_is_retried_with_a_tree_whose_root_was_retried_alone(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a load from a snapshot, the root is lone again."""
    monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 0)
    monkeypatch.setattr(state_log, "_SNAPSHOT_FACTOR", 1 << 30)
    forest = await Forest.on(rig)
    await forest.add(1, root=1)
    await forest.add_last_step(1, topic=TOPIC)
    await forest.run(outcome=Outcome.REJECT)
    await rig.broker.queues.retry(GROUP, TOPIC, [JobId(0, 0)])
    await rig.restart()

    assert await forest.retry(1) == 1
    assert await forest.run() == [1, STEP]
