"""The storage contract for transactions: what readers see, before and after a restart."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.contract.stores import BACKENDS, Backend, Bench, SimulatedBackend, make_backend
from tests.contract.transactions import T0, data, marker, part

from logmq.config import DAY, Config
from logmq.errors import InvalidTransactionState, LogMQError, OutOfOrderSequence, ProducerFenced, Throttled
from logmq.model import TRANSACTIONS_TOPIC, Format, TopicPartition
from logmq.records import batches
from logmq.records.records import decode
from logmq.storage.engine import CONTINUES, Aborted, Append, Appended, LogStore, ProducerBatch, Role

T1 = TopicPartition("t", 1)


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest, tmp_path: Path) -> Backend:
    return make_backend(request.param, tmp_path)


@pytest.fixture
def bench() -> Bench:
    bench = Bench()
    bench.spec("t", format=Format.BATCH)
    bench.spec("t", 1, format=Format.BATCH)
    bench.spec(TRANSACTIONS_TOPIC)
    return bench


async def put(store: LogStore, *appends: Append, atomic: bool = False) -> list[int]:
    """Append in one call; returns the first offsets."""
    results = await store.append(appends, atomic=atomic)
    assert all(isinstance(one, Appended) for one in results), results
    return [one.first_offset for one in results if isinstance(one, Appended)]


async def refusal(store: LogStore, append: Append) -> type[LogMQError]:
    """The kind of error with which an append is refused."""
    (result,) = await store.append([append])
    assert isinstance(result, LogMQError), result
    return type(result)


async def seen(store: LogStore, partition: TopicPartition = T0, size_max: int = 1) -> list[str]:
    """The values that a reader sees from the start on, in order. It must end where readers have to wait."""
    found: list[str] = []
    offset = store.bounds(partition).log_start_offset
    while (chunk := await store.read(partition, offset, size_max)).data:
        found += values_of(chunk.data)
        assert chunk.next_offset > offset
        offset = chunk.next_offset
    assert chunk.next_offset == store.bounds(partition).last_stable_offset
    assert not await store.wait_any({partition: chunk.next_offset}, 0)
    return found


def values_of(found: bytes) -> list[str]:
    """The values in whole batches without markers."""
    values = []
    for position, header in batches.headers(found):
        assert not header.attributes & batches.CONTROL
        values += [(one.value or b"").decode() for one in decode(found[position : position + header.size], 1 << 20)]
    return values


async def test_records_become_visible_when_their_transaction_commits(backend: Backend, bench: Bench) -> None:
    """Readers stop at the oldest open transaction, which also holds back the records of other producers."""
    async with backend.open(bench) as store:
        await put(store, data("a"))
        await put(store, part(7, 0, "b", "c"))
        await put(store, data("d"))
        assert await seen(store) == ["a"]
        assert (store.bounds(T0).last_stable_offset, store.bounds(T0).high_watermark) == (1, 4)
        assert store.undecided(T0) == {7: 1}
    async with backend.open(bench) as store:
        assert await seen(store) == ["a"]
        assert store.undecided(T0) == {7: 1}
        await put(store, part(7, 2, "e"))
        await put(store, marker(7, Role.COMMIT))
        assert await seen(store) == ["a", "b", "c", "d", "e"]
        assert store.undecided(T0) == {}
        assert store.aborted(T0, 0, 100) == []
    async with backend.open(bench) as store:
        assert await seen(store) == ["a", "b", "c", "d", "e"]


async def test_aborted_records_and_markers_are_hidden(backend: Backend, bench: Bench) -> None:
    """The records of other producers between them are visible."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), data("b"), part(8, 0, "c"), part(7, 1, "d"))
        await put(store, marker(7, Role.ABORT))
        assert await seen(store) == ["b"]
        assert store.undecided(T0) == {8: 2}
        await put(store, part(7, 2, "e"), marker(8, Role.COMMIT))
        assert await seen(store) == ["b", "c"]
        await put(store, marker(7, Role.COMMIT))
    async with backend.open(bench) as store:
        assert await seen(store) == await seen(store, size_max=1 << 20) == ["b", "c", "e"]
        assert store.aborted(T0, 0, 100) == store.aborted(T0, 4, 5) == [Aborted(7, 0, 4)]
        assert store.aborted(T0, 5, 100) == []


async def test_uncommitted_reads_return_every_batch(backend: Backend, bench: Bench) -> None:
    """An uncommitted wait also ends at a batch of an open transaction."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), marker(7, Role.ABORT), part(7, 1, "b"))
        chunk = await store.read(T0, 0, 1 << 20, uncommitted=True)
        assert [header.base_offset for _, header in batches.headers(chunk.data)] == [0, 1, 2]
        assert await store.wait_any({T0: 2}, 0, uncommitted=True)
        assert not await store.wait_any({T0: 2}, 0)


async def test_a_waiting_reader_is_woken_only_when_the_transaction_ends(backend: Backend, bench: Bench) -> None:
    """If uncommitted records woke it, it would find nothing and ask again at once."""
    async with backend.open(bench) as store:
        follower = asyncio.ensure_future(store.wait_any({T0: 0}, None))
        other = asyncio.ensure_future(store.wait_any({T0: 0}, None, uncommitted=True))
        await put(store, part(7, 0, "a"))
        assert await other
        assert not follower.done()
        await put(store, marker(7, Role.COMMIT))
        assert await follower


async def test_lag_ignores_trailing_markers_and_aborted_records(backend: Backend, bench: Bench) -> None:
    """A reader that has seen the last visible record is not behind, whatever markers and aborted records follow."""
    async with backend.open(bench) as store:
        await put(store, data("a", "b"))
        await put(store, part(7, 0, "c"), marker(7, Role.COMMIT))
        assert store.bounds(T0).lag(3) == 0
        await put(
            store, part(7, 1, "d"), part(8, 0, "e"), part(7, 2, "f"), marker(8, Role.ABORT), marker(7, Role.ABORT)
        )
        assert store.bounds(T0).lag(3) == 0
        assert store.bounds(T0).lag(2) == 1
    async with backend.open(bench) as store:
        assert store.bounds(T0).lag(3) == 0
        assert await seen(store) == ["a", "b", "c"]
        await put(store, data("g"))
        assert store.bounds(T0).lag(3) > 0


async def test_a_marker_keeps_the_sequence_unless_it_raises_the_epoch(backend: Backend, bench: Bench) -> None:
    """A marker with a newer epoch fences the older one, and the sequence restarts at 0."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a", "b"), marker(7, Role.COMMIT))
        assert await refusal(store, part(7, 0, "x")) is OutOfOrderSequence
        await put(store, part(7, 2, "c"))
        await put(store, marker(7, Role.ABORT, epoch=1))
        assert await refusal(store, part(7, 3, "x")) is ProducerFenced
        assert await refusal(store, marker(7, Role.COMMIT)) is ProducerFenced
    async with backend.open(bench) as store:
        assert await refusal(store, part(7, 3, "x")) is ProducerFenced
        assert await refusal(store, part(7, 3, "x", epoch=1)) is OutOfOrderSequence
        await put(store, part(7, 0, "d", epoch=1), marker(7, Role.COMMIT, epoch=1))
        assert await seen(store) == ["a", "b", "d"]


async def test_a_marker_without_a_transaction_only_fences_its_producer(backend: Backend, bench: Bench) -> None:
    """A first batch of an older epoch that arrives later is refused."""
    async with backend.open(bench) as store:
        await put(store, data("a"), marker(7, Role.ABORT, epoch=3), marker(7, Role.ABORT, epoch=3))
        assert await refusal(store, part(7, 0, "x", epoch=2)) is ProducerFenced
        assert await refusal(store, part(7, 5, "b", epoch=3)) is Throttled
        await put(store, part(7, 5, "b", epoch=3))
        assert await seen(store) == ["a"]
        assert store.aborted(T0, 0, 100) == []


async def test_a_late_marker_does_not_end_the_next_transaction(backend: Backend, bench: Bench) -> None:
    """A duplicate marker returns its original offset. Once the next transaction has begun, it is refused."""
    async with backend.open(bench) as store:
        late = marker(7, Role.COMMIT, decision=5)
        await put(store, part(7, 0, "a"))
        assert await put(store, late) == await put(store, late) == [1]
        await put(store, part(7, 1, "b"))
        assert await refusal(store, late) is InvalidTransactionState
        assert await refusal(store, marker(7, Role.ABORT, decision=4)) is InvalidTransactionState
        assert store.undecided(T0) == {7: 2}
        await put(store, marker(7, Role.ABORT, decision=6), part(7, 0, "c", epoch=1))
        assert await refusal(store, marker(7, Role.COMMIT, epoch=1, decision=6)) is InvalidTransactionState
        await put(store, marker(7, Role.COMMIT, epoch=1))  # an administrator's has no number
        assert await seen(store) == ["a", "c"]


async def test_markers_in_several_logs_are_atomic(backend: Backend, bench: Bench) -> None:
    """If one of them is refused in an atomic call, the others are undone, and nothing is decided."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), part(7, 0, "b", partition=T1, epoch=1))
        refused = await store.append([marker(7, Role.ABORT), marker(7, Role.ABORT, partition=T1)], atomic=True)
        assert all(isinstance(one, ProducerFenced) for one in refused)
        assert (store.undecided(T0), store.undecided(T1)) == ({7: 0}, {7: 0})
        assert store.aborted(T0, 0, 100) == []
        both = [marker(7, Role.COMMIT, epoch=1), marker(7, Role.COMMIT, epoch=1, partition=T1), data("c")]
        await put(store, *both, atomic=True)
        assert (await seen(store), await seen(store, T1)) == (["a", "c"], ["b"])


async def test_a_producer_with_an_open_transaction_never_expires(backend: Backend) -> None:
    """It is listed with the first offset of its transaction."""
    bench = Bench(Config(retention_check_interval_ms=100))
    bench.spec("t", format=Format.BATCH)
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), part(8, 0, "b"), marker(8, Role.COMMIT))
        bench.clock.ms += 3 * DAY
        await store.maintain()
        assert [(one.producer_id, one.transaction_offset) for one in await store.producers(T0)] == [(7, 0)]
        await put(store, marker(7, Role.COMMIT))
        bench.clock.ms += 3 * DAY
        await store.maintain()
        assert await store.producers(T0) == []
        assert await seen(store) == ["a", "b"]


async def test_trimming_forgets_aborted_transactions_but_not_open_ones(backend: Backend, bench: Bench) -> None:
    """Readers of a log that now begins inside an open transaction wait at its start."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), marker(7, Role.ABORT), part(7, 1, "b"), part(7, 2, "c"))
        await store.trim(T0, 3)
        assert store.aborted(T0, 0, 100) == []
        assert store.bounds(T0).last_stable_offset == 3
        await put(store, marker(7, Role.COMMIT))
    async with backend.open(bench) as store:
        assert await seen(store) == ["c"]


async def test_transactions_survive_a_power_cut(bench: Bench) -> None:
    """Open and aborted transactions are recovered from the journal."""
    backend = SimulatedBackend(seed=3)
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), data("b"), marker(7, Role.ABORT), part(8, 0, "c"))
        backend.disk = backend.disk.crash()
    async with backend.open(bench) as store:
        assert await seen(store) == ["b"]
        assert store.undecided(T0) == {8: 3}
        assert store.aborted(T0, 0, 100) == [Aborted(7, 0, 2)]


@pytest.mark.parametrize("lost", [["checkpoint"], ["checkpoint", "journal.1"]])
async def test_transactions_are_recovered_from_the_logs_alone(bench: Bench, lost: list[str]) -> None:
    """This works without the checkpoint, and without the journal too."""
    backend = SimulatedBackend(seed=3)
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"), data("b"), marker(7, Role.ABORT), part(8, 0, "c"))
    async with backend.open(bench) as store:
        await put(store, part(9, 0, "d", partition=T1))
        backend.disk = backend.disk.kill()
    for name in lost:
        backend.disk.unlink(name)
    async with backend.open(bench) as store:
        assert (await seen(store), await seen(store, T1)) == (["b"], [])
        assert (store.undecided(T0), store.undecided(T1)) == ({8: 3}, {9: 0})
        assert store.aborted(T0, 0, 100) == [Aborted(7, 0, 2)]
        assert await refusal(store, part(8, 5, "x")) is OutOfOrderSequence


async def test_transactions_are_recovered_after_the_first_index_is_lost() -> None:
    """The checkpoint and the journal are lost too, and the later segments still have their indexes."""
    bench = Bench()
    bench.spec("t", format=Format.BATCH, segment_bytes=200)
    bench.spec(TRANSACTIONS_TOPIC)
    backend = SimulatedBackend(seed=3)
    async with backend.open(bench) as store:
        for number in range(5):
            await put(store, part(7, number, "a" * 100), part(8, number, "b" * 100))
            await put(store, marker(7, Role.ABORT))
    for name in ("checkpoint", "journal.1", "t.index"):
        backend.disk.unlink(name)
    async with backend.open(bench) as store:
        assert store.statistics(T0).segment_count > 5
        assert store.undecided(T0) == {8: 1}
        assert store.aborted(T0, 0, 100) == [Aborted(7, 3 * number, 3 * number + 2) for number in range(5)]


def guarded(append: Append, decision: int) -> Append:
    """The same part of a transaction, with the guard that its verification gave it."""
    return replace(append, producer=append.producer._replace(decision=decision))


@pytest.mark.parametrize("guard", [1, CONTINUES])
async def test_a_batch_cannot_follow_the_marker_of_its_transaction(backend: Backend, bench: Bench, guard: int) -> None:
    """Such a batch was checked while the marker was in flight. If stored, it would join the next transaction."""
    async with backend.open(bench) as store:
        await put(store, guarded(part(7, 0, "a"), 1))
        ending = store.append([marker(7, Role.ABORT, decision=1)])
        assert await refusal(store, guarded(part(7, 1, "late"), guard)) is InvalidTransactionState
        await ending
        await put(store, guarded(part(7, 1, "b"), 2), guarded(part(7, 2, "c"), CONTINUES))
        await put(store, marker(7, Role.COMMIT, decision=2))
        assert await seen(store) == ["b", "c"]


async def test_an_open_transaction_refuses_other_batches_of_its_producer(backend: Backend, bench: Bench) -> None:
    """It refuses non-transactional ones, and those of a later epoch, whose commit would reveal the old records."""
    async with backend.open(bench) as store:
        await put(store, part(7, 0, "a"))
        assert await refusal(store, guarded(part(7, 0, "b", epoch=1), CONTINUES)) is InvalidTransactionState
        assert await refusal(store, guarded(part(7, 0, "b", epoch=1), 5)) is InvalidTransactionState
        assert await refusal(store, replace(data("b"), producer=ProducerBatch(7, 0, 1, 1))) is InvalidTransactionState
        await put(store, replace(data("b"), producer=ProducerBatch(8, 0, 0, 1)))
