"""A log that was compacted is treated as such after its policy has changed."""

from pathlib import Path

from msgspec.structs import replace
from tests.contract.batch_appends import T0
from tests.contract.stores import LocalBackend
from tests.unit.storage.local.compaction.compacted_log import batch_of, compact, compacted_bench, records_in

from logmq.records.batches import Compression


def indexes_in(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*.index")}


async def test_an_index_from_before_a_compaction_hides_no_record(tmp_path: Path) -> None:
    bench = compacted_bench(segment_bytes=100_000)
    backend = LocalBackend(tmp_path)
    async with backend.open(bench) as store:
        for number in range(12):
            key = b"odd" if number % 2 else b"%d" % number
            await store.append([batch_of([(key, bytes(20_000))], bench.clock.ms, Compression.NONE)])
    indexes = indexes_in(tmp_path)
    async with backend.open(bench) as store:
        await compact(store, bench)
        records = await records_in(store)

    for path in indexes.keys() & indexes_in(tmp_path).keys():
        path.write_bytes(indexes[path])
    bench.specs = [replace(spec, settings=replace(spec.settings, cleanup_policy="delete")) for spec in bench.specs]
    async with backend.open(bench) as store:
        assert await records_in(store) == records
        assert store.statistics(T0).was_compacted
