"""The state log while it writes snapshots: what a crash at any row leaves, and who has to wait."""

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Coroutine
from math import inf
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from tests.simulation.interleaving import scheduler
from tests.unit.broker.queues.rig import GROUP, Rig, on_both_engines, on_one_broker

from logmq.broker.queues.state.changes import Created, Deleted, Finished, MessagesRead
from logmq.broker.queues.state.job_list import Columns
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.log_format import InterleavedStart, SnapshotEnd, SnapshotStart, decode_row
from logmq.broker.queues.storing.state_log import StateLog
from logmq.broker.tables.table import read_rows
from logmq.errors import Damaged, Unavailable
from logmq.limits import MIB, QUEUE_RETRY_S
from logmq.model import QUEUES_TOPIC, Format, TopicPartition
from logmq.records import frames
from logmq.storage.engine import Append, Appended, Bounds, Chunk
from logmq.storage.sole_member import SoleMember

PARTITION = TopicPartition(QUEUES_TOPIC, 0)
COMMIT_S = QUEUE_RETRY_S / 4
"""Commits are so slow that the pause after a failed write spans only a few changes."""
SETTLE_S = 100 * COMMIT_S

type Contents = dict[int, tuple[int, list[int]]]
"""The cursor and the ready jobs of each queue."""


class Store:
    """One plain log in memory. A commit takes `COMMIT_S`, and stores its rows one by one."""

    def __init__(self, rows: list[bytes] | None = None, *, unreadable: int | None = None) -> None:
        self.rows = list(rows or [])
        self.first = 0
        """The index of the first row that has not been trimmed."""
        self.commit_count = 0
        self.fails: Callable[[], bool] = lambda: False
        """Asked before each row, and at the end of each commit and trim."""
        self.on_change: Callable[[], None] = lambda: None
        self.metrics = SimpleNamespace(problems=SimpleNamespace(report=lambda *_, **__: None))
        self._unreadable = unreadable

    def _offset(self, index: int) -> int:
        return sum(map(len, self.rows[:index])) + index * frames.HEADER_SIZE

    def _index(self, offset: int) -> int:
        return bisect_left(range(len(self.rows)), offset, key=self._offset)

    def bounds(self, _: TopicPartition) -> Bounds:
        end = self._offset(len(self.rows))
        return Bounds(self._offset(self.first), end, end, 0)

    async def read(self, partition: TopicPartition, offset: int, _: int) -> Chunk:
        index = self._index(offset)
        if index == self._unreadable:
            raise Damaged(str(partition), offset, self._offset(index + 1))
        end = self._unreadable if index < (self._unreadable or 0) else len(self.rows)
        data = frames.encode(self.rows[index:end])[0]
        return Chunk(data=data, first_offset=offset, next_offset=offset + len(data), format=Format.PLAIN)

    def append(self, appends: list[Append], *, at_once: bool) -> asyncio.Future[list[Any]]:
        return asyncio.ensure_future(self._commit(*appends))

    async def _commit(self, append: Append) -> list[Any]:
        await asyncio.sleep(COMMIT_S)
        self.commit_count += 1
        offset = self._offset(len(self.rows))
        for row in frames.cut(append.data, *frames.walk(append.data)):
            if self.fails():
                return [Unavailable("a part is stored")]
            self.rows.append(bytes(row))
            self.on_change()
        return [Unavailable("all is stored") if self.fails() else Appended(offset, offset + len(append.data), 0)]

    async def trim(self, _: TopicPartition, offset: int) -> None:
        await asyncio.sleep(COMMIT_S)
        if self.fails():
            raise Unavailable("not trimmed")
        assert self._offset(self._index(offset)) == offset
        self.first = max(self.first, self._index(offset))
        self.on_change()

    def backpressure(self) -> None:
        return None

    def request_commit(self, callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_soon(callback)

    def kinds(self) -> list[type]:
        return [type(decode_row(row)) for row in self.rows[self.first :]]


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """A snapshot adds one row in each turn, and has about three in a commit."""
    monkeypatch.setattr(state_log, "_TURN_WEIGHT", 1)
    monkeypatch.setattr(state_log, "_APPEND_SIZE", 400)


def run(test: Coroutine[Any, Any, None]) -> None:
    scheduler.run(test, Random(1))


async def load(store: Any, *, may_interleave: bool = True) -> StateLog:
    log = StateLog(store, PARTITION, MIB)
    await log.load()
    log.may_interleave = lambda: may_interleave
    return log


def contents(log: StateLog) -> Contents:
    partitions = {number: state.partitions[0] for number, state in log.queues.items()}
    return {number: (jobs.cursor, [one[0] for one in jobs.ready.entries()]) for number, jobs in partitions.items()}


def add_queue(log: StateLog) -> int:
    number = log.next_number()
    log.change(Created(number, "group", f"topic-{number}", 1, 1))
    return number


def add_job(log: StateLog, number: int) -> None:
    cursor = log.queues[number].partitions[0].cursor
    log.change(MessagesRead(number, 0, cursor + 1, ready=Columns([cursor], [0], [0]).pack()))


async def filled(store: Store, queue_count: int) -> StateLog:
    log = await load(store)
    for _ in range(queue_count):
        add_job(log, add_queue(log))
    await log.flush()
    return log


class Crash(NamedTuple):
    rows: list[bytes]
    confirmed: int
    """The index in `History.states` of the last state that had been confirmed."""


class History:
    """Changes the queues of a log at random, and notes what a crash would leave after each row and each trim."""

    def __init__(self, log: StateLog, store: Store, random: Random) -> None:
        self.states = [contents(log)]
        self.crashes: list[Crash] = []
        self.confirmed = 0
        self._log, self._store, self._random = log, store, random
        store.on_change = self._note_crash

    def _note_crash(self) -> None:
        self.crashes.append(Crash(self._store.rows[self._store.first :], self.confirmed))

    def change(self) -> None:
        log, choice = self._log, self._random.random()
        number = self._random.choice(sorted(log.queues))
        _, ready = self.states[-1][number]
        if choice < 0.08:
            add_queue(log)
        elif choice < 0.16 and len(log.queues) > 3:
            log.change(Deleted(number))
        elif choice < 0.5 and ready:
            log.change(Finished(number, 0, [self._random.choice(ready)]))
        else:
            add_job(log, number)
        self.states.append(contents(log))
        self._confirm_when_stored(len(self.states) - 1)

    def change_without_a_row(self) -> None:
        self._log.queues[min(self._log.queues)].partitions[0].cursor += 1
        self._log.rewrite()
        self.states.append(contents(self._log))

    def _confirm_when_stored(self, index: int) -> None:
        def stored(error: Exception | None) -> None:
            if error is None:
                self.confirmed = max(self.confirmed, index)
                self._note_crash()

        self._log.when_stored(stored)

    async def pause(self) -> None:
        await asyncio.sleep(self._random.choice([0, 0, COMMIT_S / 2, COMMIT_S]))

    async def check(self) -> None:
        """Every crash leaves all queues as they were at one moment, which is not before the last confirmed change."""
        for rows, confirmed in {tuple(one.rows): one for one in self.crashes}.values():
            assert contents(await load(Store(rows))) in self.states[confirmed:], list(map(decode_row, rows))


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("trouble", ["none", "failed writes", "changes without rows", "protocol 4"])
def test_a_crash_at_any_row_keeps_all_confirmed_changes(
    seed: int, trouble: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    random, store = Random(seed), Store()

    async def test() -> None:
        (await filled(store, 4)).close()
        monkeypatch.setattr(state_log, "QUEUE_LOG_SIZE_MIN", 1000)  # only now, so that the first log has no snapshot
        log = await load(store, may_interleave=trouble != "protocol 4")
        history = History(log, store, random)
        store.fails = lambda: trouble == "failed writes" and random.random() < 0.02
        for _ in range(80):
            history.change()
            if trouble == "changes without rows" and random.random() < 0.03:
                history.change_without_a_row()
            await history.pause()
        store.fails = lambda: False
        await asyncio.sleep(SETTLE_S)

        await history.check()
        assert contents(await load(store)) == history.states[-1]
        assert store.first > 0
        assert (InterleavedStart in Store(store.rows).kinds()) == (trouble != "protocol 4")

    run(test())


def test_a_log_continues_after_a_crash_at_any_row_of_a_snapshot() -> None:
    """No change waits for the next snapshot either, and a second crash keeps all confirmed changes too."""

    async def test() -> None:
        store = Store()
        log = await filled(store, 3)
        history = History(log, store, Random(1))
        log.delete_old_rows(inf)
        while not store.first:
            history.change()
            await history.pause()
        log.close()

        start, end = store.first, Store(store.rows).kinds().index(SnapshotEnd)
        for count in range(start + 1, end + 1):
            after_crash = Store(store.rows[:count])
            log = await load(after_crash)
            history = History(log, after_crash, Random(count))
            history.change()
            await log.flush()
            assert after_crash.commit_count == 1
            history.change()
            await asyncio.sleep(SETTLE_S)
            assert after_crash.first > count
            history.crashes = history.crashes[count % 4 :: 4]
            await history.check()

    run(test())


@pytest.mark.parametrize("queue_count", [10, 100])
def test_a_change_waits_for_two_commits_however_large_the_snapshot_is(queue_count: int) -> None:
    async def test() -> None:
        store = Store()
        log = await filled(store, queue_count)
        log.delete_old_rows(inf)
        waits = []
        while not store.first:
            commit_count = store.commit_count
            add_job(log, 1)
            await log.flush()
            waits.append(store.commit_count - commit_count)
        assert len(waits) > queue_count // 2
        assert max(waits) <= 2

    run(test())


def test_the_rows_before_a_snapshot_are_deleted() -> None:
    """A change that is stored during the snapshot stays until the next one. After that, the log is left alone."""

    async def test() -> None:
        store = Store()
        log = await filled(store, 3)
        log.change(Deleted(1))
        log.delete_old_rows(inf)
        await log.flush()
        log.change(Deleted(3))
        await asyncio.sleep(SETTLE_S)
        assert store.kinds()[0] is InterleavedStart
        assert store.kinds().count(Deleted) == 1

        log.close()
        log = await load(store)
        log.delete_old_rows(inf)
        await asyncio.sleep(SETTLE_S)
        assert Deleted not in store.kinds()
        assert not any(b"topic-1" in row or b"topic-3" in row for row in store.rows[store.first :])

        commit_count = store.commit_count
        log.delete_old_rows(inf)
        await asyncio.sleep(SETTLE_S)
        assert store.commit_count == commit_count

    run(test())


def test_a_broker_that_always_stops_after_one_change_finishes_a_snapshot() -> None:
    async def test() -> None:
        store = Store()
        log = await filled(store, 10)
        log.delete_old_rows(inf)
        for _ in range(4):
            add_job(log, 1)
            await log.flush()
            log.close()
            await asyncio.sleep(SETTLE_S)
            log = await load(store)
        assert store.kinds()[0] is SnapshotStart
        assert contents(log)[1] == (5, [0, 1, 2, 3, 4])

    run(test())


def test_no_change_is_applied_after_an_unreadable_row() -> None:
    """Only a whole snapshot after that row makes up for it."""

    async def test() -> None:
        store = Store()
        log = await filled(store, 3)
        history = History(log, store, Random(2))
        log.delete_old_rows(inf)
        while not store.first:
            history.change()
            await history.pause()
        await log.flush()

        for index in range(len(store.rows)):
            loaded = await load(Store(store.rows, unreadable=index))
            is_before_snapshot = index < store.first
            expected = log if is_before_snapshot else await load(Store(store.rows[:index]))
            assert contents(loaded) == contents(expected)
            assert (loaded.damage is None) == is_before_snapshot

    run(test())


def test_the_later_queues_of_a_snapshot_are_loaded_without_its_start() -> None:
    async def test() -> None:
        store = Store()
        log = await filled(store, 3)
        log.delete_old_rows(inf)
        await asyncio.sleep(SETTLE_S)
        store.first += 2
        assert contents(await load(store)) == {2: (1, [0]), 3: (1, [0])}

    run(test())


async def snapshot_rows(rig: Rig) -> list[Any]:
    """Have a queue with a delayed job store a snapshot, restart its broker, and return the rows that it has loaded."""
    await rig.create()
    await rig.send(b"job", delay="1h")
    await rig.take()
    brokers = [server.broker for server in rig.cluster.servers] if hasattr(rig, "cluster") else [rig.broker]
    partition = rig.broker.queues.coordinators.partition_of(GROUP)
    (broker,) = [one for one in brokers if partition.index in one.queues.coordinators.all()]
    broker.queues.coordinators.of(GROUP).log.delete_old_rows(inf)
    await asyncio.sleep(5)
    rows = [decode_row(data) async for data in read_rows(broker.led, partition)]

    await rig.restart(crash=True)
    assert await rig.counts() == (0, 1, 0, 0)
    return rows


@on_both_engines
async def test_brokers_interleave_their_snapshots(rig: Rig) -> None:
    assert type((await snapshot_rows(rig))[0]) is InterleavedStart


@on_one_broker
async def test_the_previous_protocol_gets_exclusive_snapshots(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SoleMember, "has_previous_protocol", True)
    start, *rows, end = await snapshot_rows(rig)
    assert (type(start), type(end)) == (SnapshotStart, SnapshotEnd)
    assert {row.queue for row in rows} == {1}
