"""Compaction of a log with transactions: only committed records count, in both engines and after any restart."""

from collections.abc import Awaitable, Callable

import pytest
from tests.contract.stores import Bench, SimulatedBackend
from tests.contract.transactions import marker
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import World
from tests.simulation.seeds import more_at_length
from tests.support.batches import in_transaction
from tests.unit.storage.cluster import test_compaction as cluster
from tests.unit.storage.local.compaction.compacted_log import T0, Writer, batch_of, compact, compacted_bench

from logmq.model import TRANSACTIONS_TOPIC
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.records import decode
from logmq.storage.engine import Append, Appended, LogStore, ProducerBatch, Role

small = cluster.small


class Transactor(Writer):
    """Writes in transactions of several producers at the same time, and knows what was committed."""

    def __init__(self, seed: int, bench: Bench, commits: float = 0.6) -> None:
        """`commits` is the part of its transactions that it does not abort."""
        super().__init__(seed, bench)
        self.commits = commits
        self.open: dict[int, dict[int, tuple[bytes, bytes | None]]] = {}
        self.sequences = dict.fromkeys(range(4), 0)

    async def write(self, store: LogStore, count: int, *, deletes: float = 0.0) -> None:
        """Go on with so many steps of transactions, then end all of them."""
        for _ in range(count):
            producer = self.rng.choice(list(self.sequences))
            if producer in self.open and self.rng.random() < 0.3:
                await self.end(store, producer)
            else:
                await self.add(store, producer, deletes)
        for producer in list(self.open):
            await self.end(store, producer)

    async def add(self, store: LogStore, producer: int, deletes: float = 0.0) -> None:
        """Write one batch in a transaction of this producer."""
        records = [
            (self.rng.choice(self.keys), None if self.rng.random() < deletes else self.rng.randbytes(50))
            for _ in range(self.rng.randint(1, 5))
        ]
        plain = batch_of(records, self.bench.clock.ms, self.rng.choice(list(Compression)))
        batch = ProducerBatch(producer, 0, self.sequences[producer], len(records), Role.PART)
        data = in_transaction(bytes(plain.data), producer, 0, batch.base_sequence)
        (result,) = await store.append([Append(T0, data, (0,), (0,), len(records), self.bench.clock.ms, batch)])
        assert isinstance(result, Appended)
        self.sequences[producer] += len(records)
        written = zip(range(result.first_offset, result.next_offset), records, strict=True)
        self.open.setdefault(producer, {}).update(written)

    async def end(self, store: LogStore, producer: int) -> None:
        """Commit or abort what the producer has written."""
        commits = self.rng.random() < self.commits
        (result,) = await store.append([marker(producer, Role.COMMIT if commits else Role.ABORT)])
        assert isinstance(result, Appended)
        records = self.open.pop(producer)
        if commits:
            self.written = dict(sorted({**self.written, **records}.items()))


async def seen(store: LogStore) -> dict[int, tuple[bytes, bytes | None]]:
    """The records that readers see."""
    found: dict[int, tuple[bytes, bytes | None]] = {}
    offset = 0
    while (chunk := await store.read(T0, offset, 3000)).data:
        for position, header in batches.headers(chunk.data):
            for record in decode(chunk.data[position : position + header.size], 1 << 20):
                assert record.key is not None
                found[record.offset] = (record.key, record.value)
        offset = chunk.next_offset
    assert chunk.next_offset == store.bounds(T0).last_stable_offset
    return found


async def marker_count(store: LogStore) -> int:
    """How many markers are stored."""
    count = offset = 0
    while (chunk := await store.read(T0, offset, 3000, uncommitted=True)).data:
        count += sum([bool(header.attributes & batches.CONTROL) for _, header in batches.headers(chunk.data)])
        offset = chunk.next_offset
    return count


async def forget_aborted(store: LogStore, bench: Bench, compact: Callable[[LogStore, Bench], Awaitable[None]]) -> None:
    """Compact a log twice, `delete.retention.ms` apart, and check what it knows of its aborted transactions."""
    writer = Transactor(1, bench)
    await writer.write(store, 200)
    await compact(store, bench)
    end = store.bounds(T0).high_watermark
    assert len(store.aborted(T0, 0, end)) > 10
    bench.clock.ms += 100_000
    await writer.write(store, 50)
    await compact(store, bench)
    assert len(store.aborted(T0, 0, end)) < 10
    assert store.aborted(T0, end, store.bounds(T0).high_watermark)
    writer.check(await seen(store))


def transactional_bench() -> Bench:
    """A compacted topic in a store that knows transactions."""
    bench = compacted_bench(delete_retention_ms=100_000, min_cleanable_dirty_ratio="0.0")
    bench.spec(TRANSACTIONS_TOPIC)
    return bench


@pytest.mark.parametrize("seed", more_at_length(2, 5))
async def test_compaction_keeps_the_outcome_of_transactions_on_a_single_broker(seed: int) -> None:
    """The checkpoint may be lost: the compacted log itself still tells how each transaction ended."""
    bench, backend = transactional_bench(), SimulatedBackend(seed)
    writer = Transactor(seed, bench)
    for number in range(4):
        async with backend.open(bench) as store:
            writer.check(await seen(store))
            for _ in range(3):
                await writer.write(store, 100, deletes=0.1)
                await compact(store, bench)
                writer.check(found := await seen(store))
            assert len(found) < len(writer.written) / 3
            await writer.add(store, 0)  # undecided during a compaction and a restart
            await compact(store, bench)
            writer.check(await seen(store))
        if number % 2:
            for name in [one for one in backend.disk.sizes() if not one.endswith(".log")]:
                backend.disk.unlink(name)


async def test_commit_markers_are_removed_with_the_records_of_their_transactions() -> None:
    """So a log that is written in transactions does not grow forever. It still opens without a checkpoint."""
    bench, backend = transactional_bench(), SimulatedBackend(1)
    writer = Transactor(1, bench, commits=1.0)
    async with backend.open(bench) as store:
        counts = []
        for _ in range(5):
            await writer.write(store, 400)
            await compact(store, bench)
            writer.check(await seen(store))
            counts.append(await marker_count(store))
        assert max(counts) < 2 * counts[0] < 400
    for name in [one for one in backend.disk.sizes() if not one.endswith(".log")]:
        backend.disk.unlink(name)
    async with backend.open(bench) as store:
        writer.check(await seen(store))
        assert await marker_count(store) == counts[-1]


async def test_aborted_transactions_are_forgotten_after_their_records() -> None:
    """This happens `delete.retention.ms` after the compaction that removed the records."""
    bench = transactional_bench()
    async with SimulatedBackend(1).open(bench) as store:
        await forget_aborted(store, bench, compact)


def test_aborted_transactions_are_forgotten_in_a_cluster() -> None:

    async def live() -> None:
        bench = transactional_bench()
        async with cluster.leading(World(), bench, "broker", stops=True) as store:
            await forget_aborted(store, bench, cluster.compact)

    run(live())


@pytest.mark.parametrize("seed", more_at_length(2, 5))
def test_compaction_keeps_the_outcome_of_transactions_in_a_cluster(seed: int) -> None:
    """A new leader sees the same records, whether the previous one stopped or died."""

    async def live() -> None:
        world, bench = World(), transactional_bench()
        writer = Transactor(seed, bench)
        for number in range(4):
            async with cluster.leading(world, bench, f"broker-{number}", stops=number % 2 == 0) as store:
                writer.check(await seen(store))
                for _ in range(3):
                    await writer.write(store, 60, deletes=0.1)
                    await cluster.compact(store, bench)
                    writer.check(found := await seen(store))
                assert len(found) < len(writer.written) / 2
                await writer.add(store, 0)

    run(live())
