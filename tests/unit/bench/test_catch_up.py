"""The catch-up counts only records that have arrived, and only if they came from the disk."""

import sys

import pytest
from bench import machine, page_cache
from bench.kafka import catch_up
from bench.kafka.batches import batch
from bench.peers.logmq import LogMQServer

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks read /proc")


def batch_at(offset: int, count: int) -> bytes:
    return offset.to_bytes(8) + batch(10, count)[8:]


@pytest.mark.parametrize("cut_size", [0, 5, 40])
def test_a_batch_that_is_cut_off_is_fetched_again(cut_size):
    """Kafka ends a response at its limit, in the middle of a batch."""
    records = batch_at(7, 3) + batch_at(10, 2) + batch_at(12, 4)[:cut_size]
    assert catch_up.offset_after(memoryview(records), 7) == 12


@pytest.mark.parametrize("records", [b"", batch_at(8, 1), batch_at(7, 1) + batch_at(9, 1)], ids=["none", "late", "gap"])
def test_missing_records_end_the_measurement(records):
    with pytest.raises(RuntimeError, match="offset"):
        catch_up.offset_after(memoryview(records), 7)


@pytest.mark.slow
def test_the_backlog_comes_from_the_disk(tmp_path_factory):
    tmp_path = tmp_path_factory.mktemp("disk")  # the usual one of unit tests is in memory
    if machine.file_system(tmp_path) not in {"ext4", "xfs"}:
        pytest.skip("other file systems may have no disk, or a cache of their own")
    with LogMQServer(tmp_path) as server:
        figures = catch_up.measure(server, tmp_path, 1000, warm_up_s=0, duration_s=0.001)
    assert figures.from_disk >= 0.95
    assert figures.alone_s
    assert figures.beside_s


@pytest.mark.slow
def test_a_backlog_in_the_page_cache_is_refused(tmp_path_factory, monkeypatch):
    tmp_path = tmp_path_factory.mktemp("disk")
    monkeypatch.setattr(page_cache, "evict", lambda _: None)
    with LogMQServer(tmp_path) as server, pytest.raises(RuntimeError, match="was read from the disk"):
        catch_up.measure(server, tmp_path, 1000, warm_up_s=0, duration_s=0.001)
