"""Work on many jobs is done in steps, between which the queue keeps changing. The steps are tiny here."""

import asyncio
from collections import Counter
from itertools import count
from random import Random
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_one_broker

from logmq.broker.producing.contents import Content
from logmq.broker.queues.core import choosing, key_lines, locking, locks, timer, unreadable_jobs
from logmq.broker.queues.core.key_order import KeyOrder
from logmq.broker.queues.intake import key_reader
from logmq.broker.queues.state import job_list
from logmq.broker.queues.state.changes import Created, MessagesRead
from logmq.broker.queues.state.job_list import Columns, JobList
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.snapshots import snapshot_of
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.queues.tools import changing
from logmq.limits import MIB
from logmq.model import QUEUES_TOPIC, TopicPartition
from logmq.wire.jobs import Outcome

COUNT = 400


@pytest.fixture(autouse=True)
def tiny_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    for module, name in (
        (choosing, "JOBS_PER_STEP"),
        (locks, "JOBS_PER_STEP"),
        (timer, "JOBS_PER_STEP"),
        (unreadable_jobs, "JOBS_PER_STEP"),
        (changing, "JOBS_PER_STEP"),
        (key_reader, "_KEYS_AT_ONCE"),
        (job_list, "_BLOCK_COUNT"),
        (job_list, "_PACKED_BLOCKS"),
        (key_lines, "_BLOCK_COUNT"),
        (state_log, "_TURN_WEIGHT"),
    ):
        monkeypatch.setattr(module, name, 4)


def count_moves(monkeypatch: pytest.MonkeyPatch) -> Counter[int]:
    """From now on, count the jobs that are added to any list, for each turn of the event loop."""
    moves, turn, added = Counter[int](), [0], JobList._added

    def next_turn() -> None:
        turn[0] += 1

    def counting(self: JobList, number: int, values: Any) -> None:
        if not moves[turn[0]]:
            asyncio.get_running_loop().call_soon(next_turn)
        moves[turn[0]] += len(values)
        added(self, number, values)

    monkeypatch.setattr(JobList, "_added", counting)
    return moves


@on_one_broker
async def test_an_ordered_queue_moves_few_jobs_at_a_time(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """When jobs of one key become due, a dead one is retried, and the order is turned off and on."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    assert await rig.take() == []
    await rig.send(*[b"%d" % number for number in range(COUNT)], key=b"k", delay="1m")
    await rig.send(b"other key", key=b"other", delay="1m")
    assert await rig.counts() == (0, COUNT + 1, 0, 0)
    moves = count_moves(monkeypatch)
    await asyncio.sleep(61)
    (first,), (other,) = await rig.take(), await rig.take()
    await rig.ack(first, outcome=Outcome.REJECT)
    (second,) = await rig.take(2)
    await rig.broker.queues.retry(GROUP, TOPIC, [first.id], is_out_of_order=True)
    assert (other.value, second.value, await rig.take()) == (b"other key", b"1", [])
    await rig.ack(second)
    await rig.configure(queue_key_order=False)
    assert await rig.counts() == (COUNT - 1, 0, 1, 0)
    await rig.configure(queue_key_order=True)
    assert await rig.values(2) == [b"0"]
    assert await rig.broker.queues.cancel(GROUP, TOPIC, None, ["ready", "delayed", "waiting"]) == COUNT - 2
    assert max(moves.values()) < COUNT // 8


@on_one_broker
async def test_a_waiting_worker_gets_a_blocked_job_when_the_order_is_turned_off(rig: Rig) -> None:
    """Without another request."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(b"1", b"2", key=b"k")
    assert await rig.values() == [b"1"]
    poll = asyncio.ensure_future(rig.values(wait_ms=9000))
    await asyncio.sleep(1)
    await rig.configure(queue_key_order=False)
    assert await poll == [b"2"]


@on_one_broker
async def test_empty_partitions_do_not_count_as_turns(rig: Rig) -> None:
    """Those that have jobs are served alternately."""
    await rig.create(partitions=12)
    for partition in (0, 1):
        await rig.send(*[b"job"] * 6, partition=partition)
    assert [job.id.partition for _ in range(6) for job in await rig.take()] == [0, 1] * 3


@on_one_broker
async def test_many_locks_expire_in_steps(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """All of them do, without anybody asking."""
    await rig.create()
    await rig.send(*[b"job"] * 20)
    for _ in range(20):
        await rig.take(lock_ms=60_000)
    await rig.restart()  # now they all expire at the same time
    moves = count_moves(monkeypatch)
    await asyncio.sleep(70)
    assert max(moves.values()) < 20
    assert await rig.counts() == (20, 0, 0, 0)


@on_one_broker
async def test_a_take_waits_while_many_jobs_expire(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """If it were woken for the job that has no deadline, it would try for ever and keep the others from expiring."""
    await rig.create()
    await rig.send(*[b"job"] * COUNT, delay="5s", expires="6s")
    assert await rig.take() == []
    await rig.send(b"lasting")
    await rig.stop()
    await asyncio.sleep(60)
    await rig.start()

    tries, next_jobs = count(), locking.next_jobs

    def counted(*arguments: Any, **options: Any) -> Any:
        assert next(tries) < 100
        return next_jobs(*arguments, **options)

    monkeypatch.setattr(locking, "next_jobs", counted)
    assert await rig.values(wait_ms=1000) == [b"lasting"]


@on_one_broker
async def test_queues_keep_changing_during_a_snapshot(rig: SingleRig) -> None:
    """Every change is stored once, whether or not the snapshot has reached its queue."""
    await rig.broker.queues.coordinators.open()
    log = StateLog(rig.store, TopicPartition(QUEUES_TOPIC, 0), MIB)

    def add_job(number: int) -> None:
        cursor = log.queues[number].partitions[0].cursor
        log.change(MessagesRead(number, 0, cursor + 1, ready=Columns([cursor], [0], [0]).pack()))

    for number in (1, 2, 3):
        log.change(Created(number, "group", f"t{number}", 1, 1))
        add_job(number)
    log.rewrite()
    flushing, change_count = asyncio.ensure_future(log.flush()), 0
    while not flushing.done() and change_count < 300:
        add_job(change_count % 3 + 1)
        change_count += 1
        await asyncio.sleep(0)
    await log.flush()
    loaded = StateLog(rig.store, TopicPartition(QUEUES_TOPIC, 0), MIB)
    await loaded.load()
    assert change_count > 10
    assert list(map(_jobs_of, loaded.queues.values())) == list(map(_jobs_of, log.queues.values()))


@on_one_broker
async def test_many_changes_are_stored_in_small_commits(rig: SingleRig, monkeypatch: pytest.MonkeyPatch) -> None:
    await rig.broker.queues.coordinators.open()
    log, loaded = (StateLog(rig.store, TopicPartition(QUEUES_TOPIC, 0), 500) for _ in range(2))
    sizes = []
    append = rig.store.append

    def measured(appends, **options):
        sizes.append(len(appends[0].data))
        return append(appends, **options)

    monkeypatch.setattr(rig.store, "append", measured)
    for number in range(9):
        log.change(Created(number, "g" * 200, f"t{number}", 1, 1))
    await log.flush()
    await loaded.load()
    assert list(loaded.queues) == list(range(9))
    assert max(sizes) < 500


def _jobs_of(state: QueueState) -> list[Any]:
    return list(state.partitions[0].ready.entries())


@on_one_broker
async def test_a_snapshot_is_of_the_moment_at_which_it_began(rig: Rig) -> None:
    """Jobs, locks and deduplication ids that change while it is iterated are not affected."""
    await rig.create()
    await rig.send(*[Content(b"job", None, (("logmq-job-dedup-id", b"%d" % number),)) for number in range(50)])
    jobs = await rig.take(10)
    state = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state
    expected, snapshot = list(map(state_log._encode, snapshot_of(state))), snapshot_of(state)
    await rig.ack(*jobs[:5], outcome=Outcome.RETRY, duration_ms=0)
    await rig.send(b"new", dedup_id="new")
    await rig.take(30)
    assert list(map(state_log._encode, snapshot)) == expected


@pytest.mark.parametrize("seed", range(5))
def test_the_first_job_of_a_key_is_its_oldest_unless_a_later_one_was_running(seed: int) -> None:
    """Under random additions and removals, compared with a dictionary."""
    random, order = Random(seed), KeyOrder()
    keys: dict[int, bytes] = {}
    leading: set[int] = set()

    def first(key: bytes) -> int | None:
        offsets = [offset for offset in keys if keys[offset] == key]
        return min(offsets, key=lambda offset: (offset not in leading, offset), default=None)

    for _ in range(1000):
        offset, key = random.randrange(80), b"%d" % random.randrange(8)
        if offset in keys:
            key = keys.pop(offset)
            leading.discard(offset)
            assert order.finish([offset]) == ([] if first(key) is None else [first(key)])
        else:
            running = {one for one in [first(key)] if one is not None and random.random() < 0.3}
            others = set(random.choices(range(offset, 80), k=random.choice([0, 0, 0, 3, 15]))) - keys.keys()
            added = {one: random.choice([key, key, None]) for one in others} | {offset: key}
            order.add(dict(sorted(added.items())), running)
            leading |= {one for one in running if one > offset}
            keys |= {one: key for one in added if added[one]}
        assert keys.keys() - order.followers(sorted(keys)) == set(map(first, keys.values()))
        assert order.lacking(list(range(offset, 80))) == sorted(set(range(offset, 80)) - keys.keys())
