"""A compacted log starts without one of its segments, which is put back later."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.contract.stores import LocalBackend
from tests.unit.storage.local.compaction.compacted_log import T0, Writer, compact, compacted_bench, records_in

from logmq.errors import Damaged
from logmq.storage.local.names import log_name


@pytest.mark.parametrize("loss", ["missing", "cut short", "missing, and the index before it"])
@pytest.mark.parametrize("history", ["new", "compacted", "no longer compacted"])
async def test_every_record_is_back_with_the_segment(tmp_path: Path, history: str, loss: str) -> None:
    bench, backend = compacted_bench(), LocalBackend(tmp_path)
    async with backend.open(bench) as store:
        await Writer(1, bench, key_count=1000).write(store, 80)
        if history != "new":
            await compact(store, bench)
        records = await records_in(store)
        before, lost, after = (segment.base_offset for segment in store._logs[T0].segments[1:4])

    if history == "no longer compacted":
        bench.specs = [replace(spec, settings=replace(spec.settings, cleanup_policy="delete")) for spec in bench.specs]
    path = tmp_path / log_name(T0, lost)
    content = path.read_bytes()
    if loss == "cut short":
        path.write_bytes(content[:10])
    else:
        path.unlink()
    if "index" in loss:
        path.with_name(log_name(T0, before)).with_suffix(".index").unlink()

    for _ in range(2):
        async with backend.open(bench) as store:
            with pytest.raises(Damaged):
                await records_in(store)
            assert await records_in(store, after) == {offset: one for offset, one in records.items() if offset >= after}

    path.write_bytes(content)
    async with backend.open(bench) as store:
        assert await records_in(store) == records
