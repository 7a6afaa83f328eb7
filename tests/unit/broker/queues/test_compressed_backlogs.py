"""Backlogs of which a few kilobytes expand to many megabytes."""

import threading
from pathlib import Path

import pytest
from tests.support.brokers import core_in
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker

from logmq.broker.queues.messages import split
from logmq.config import Config
from logmq.limits import JOBS_TAKEN_SIZE, MIB
from logmq.model import TopicPartition
from logmq.records.batches import Compression
from logmq.records.compression import decompress
from logmq.records.records import BatchRecord, encode
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.engine import Append

VALUE = bytes(MIB)
COUNT = 20


async def fill(rig: Rig) -> None:
    await rig.create()
    data = encode([BatchRecord(0, rig.clock.now_ms(), None, VALUE)], Compression.ZSTD)
    await rig.broker.records.append([Append(TopicPartition(TOPIC, 0), data, [0], [0], 1, rig.clock.now_ms())] * COUNT)


@on_one_broker
async def test_the_size_limit_of_a_take_counts_uncompressed_bytes(rig: Rig) -> None:
    """That also holds for the second group, for which the batches are not decompressed again."""
    await fill(rig)
    for group in (GROUP, "second"):
        counts = []
        while jobs := await rig.take(COUNT, group=group):
            counts.append(len(jobs))
        assert sum(counts) == COUNT
        assert max(counts) * len(VALUE) <= JOBS_TAKEN_SIZE


async def test_a_new_queue_does_not_decompress_its_backlog_on_the_event_loop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first job itself is small enough for that."""
    sizes = []

    def counting(compression: int, data: bytes, size_max: int) -> bytes:
        body = decompress(compression, data, size_max)
        if threading.current_thread() is threading.main_thread():
            sizes.append(len(body))
        return body

    monkeypatch.setattr(split, "decompress", counting)
    async with core_in(tmp_path, Config(), SYSTEM_CLOCK) as core:  # the simulated brokers have no threads
        rig = Rig()
        rig.broker, rig.clock = core.broker, SYSTEM_CLOCK
        await fill(rig)
        assert await rig.values(1) == [VALUE]
        assert await rig.counts() == (COUNT - 1, 0, 1, 0)
    assert sum(sizes) < 2 * MIB
