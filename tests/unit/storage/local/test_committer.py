"""The sync of a large commit continues while the next commit is written."""

import asyncio
import errno
import threading
from collections.abc import Iterator

import pytest
from tests.contract.stores import Bench, SimulatedBackend, append
from tests.simulation.disk import SimulatedFile

from logmq.errors import Unavailable
from logmq.model import TopicPartition
from logmq.storage.engine import Appended, AppendResult, ProducerBatch
from logmq.storage.local.committer import OVERLAPPING_SIZE_MIN
from logmq.storage.local.files import SyncFailed
from logmq.storage.local.store import LocalStore

A, B = TopicPartition("a", 0), TopicPartition("b", 0)
LARGE = bytes(OVERLAPPING_SIZE_MIN)
FRAME_SIZE = len(LARGE) + 4


@pytest.fixture
def may_sync() -> Iterator[threading.Event]:
    """Blocks the syncs of logs until it is set."""
    event = threading.Event()
    sync = SimulatedFile.sync

    def late(file: SimulatedFile) -> None:
        if file.name == "a.log":
            event.wait(20)
        sync(file)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimulatedFile, "sync", late)
        yield event
        event.set()


def ends(results: list[list[AppendResult]]) -> list[int]:
    """The next offset of each call's only append."""
    return [result.next_offset for (result,) in results if isinstance(result, Appended)]


async def test_the_next_commit_is_written_meanwhile(may_sync: threading.Event) -> None:
    """Its bytes are in the file, but neither commit can be read or has been answered."""
    bench = Bench()
    bench.spec("a")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        first = store.append([append(A, LARGE)])
        await asyncio.sleep(0.01)
        calls = [first, store.append([append(A, LARGE)])]
        for _ in range(10_000):
            if backend.disk.sizes()["a.log"] == 2 * FRAME_SIZE:
                break
            await asyncio.sleep(0.001)
        assert backend.disk.sizes()["a.log"] == 2 * FRAME_SIZE
        assert not first.done()
        assert store.bounds(A).high_watermark == 0
        calls += [store.append([append(A, b"small")]), store.append([append(A, LARGE)])]
        may_sync.set()
        assert ends([await call for call in calls]) == [
            FRAME_SIZE, 2 * FRAME_SIZE, 2 * FRAME_SIZE + 9, 3 * FRAME_SIZE + 9
        ]  # fmt: skip
        assert store.bounds(A).high_watermark == 3 * FRAME_SIZE + 9


async def test_a_repeated_batch_waits_for_the_first_one(may_sync: threading.Event) -> None:
    """The first one is written but not durable yet, so the commit of the repeated one must wait for its sync."""
    bench = Bench()
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as store:
        batch = append(A, LARGE)
        batch.producer = ProducerBatch(7, 0, 0, 1)
        first = store.append([batch])
        await asyncio.sleep(0.01)
        again = store.append([batch])
        await asyncio.sleep(0.1)
        assert not first.done()
        assert not again.done()
        may_sync.set()
        assert ends([await first, await again]) == [FRAME_SIZE, FRAME_SIZE]


async def test_a_small_commit_follows_a_large_one_that_nothing_came_behind() -> None:
    """The loop carries out the small commit itself, after the thread's last one."""
    bench = Bench()
    bench.spec("a")
    async with SimulatedBackend(seed=1).open(bench) as store:
        results = []
        for _ in range(20):
            results += [await store.append([append(A, LARGE)]), await store.append([append(A, b"small")])]
        assert ends(results)[-1] == 20 * (FRAME_SIZE + 9)


@pytest.mark.parametrize("behind", [0, 2])
async def test_a_sync_that_fails_meanwhile_fails_all(behind: int) -> None:
    """The calls being synced, those being written, and all later ones fail."""
    bench = Bench()
    bench.spec("a")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        backend.disk.fail("sync", 1, errno.EIO, only="a.log")
        calls = [store.append([append(A, LARGE)])]
        await asyncio.sleep(0)
        calls += [store.append([append(A, LARGE)]) for _ in range(behind)]
        assert [type((await call)[0]) for call in calls] == [Unavailable] * len(calls)
        assert [type(error) for error in bench.failures] == [SyncFailed]
        assert isinstance((await store.append([append(A, b"after")]))[0], Unavailable)


async def test_calls_are_answered_once_when_the_next_write_fails(may_sync: threading.Event) -> None:
    """The commit before is being synced then; its callers are told at once that the outcome is unknown."""
    bench = Bench()
    bench.spec("a")
    bench.spec("b")
    backend = SimulatedBackend(seed=1)
    async with backend.open(bench) as store:
        answers: list[AppendResult] = []
        first = store.append([append(A, LARGE)])
        first.add_done_callback(lambda call: answers.extend(call.result()))
        await asyncio.sleep(0.01)
        backend.disk.fail("write", 1, errno.EIO, only="b.log")
        await store.append([append(B, b"x")])
        may_sync.set()
        await asyncio.sleep(0.05)
        assert [type(answer) for answer in answers] == [Unavailable]


async def test_the_loop_makes_no_commit_that_needs_a_new_journal_file() -> None:
    """That may take a checkpoint, which the loop has to go on with. Each partition takes room in the journal."""
    bench = Bench()
    partitions = [bench.spec("wide", index).partition for index in range(200)]
    async with SimulatedBackend(seed=1).open(bench) as store:
        assert isinstance(store, LocalStore)
        journal = store._journal
        while (rest := journal.active_size - journal.used_size) > 8_000:
            await store.append([append(partitions[0], bytes(min(60_000, max(10, rest - 7_000))))])
        call = store.append([append(partition, b"x") for partition in partitions], at_once=True)
        assert not call.done()
        assert all(isinstance(result, Appended) for result in await call)
