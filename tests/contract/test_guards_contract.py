"""The storage contract for guards: an append is stored only if no write since its verdict concerns it."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.contract.stores import SHAKEN, Bench, make_backend
from tests.support.batches import with_producer

from logmq.errors import Conflict
from logmq.model import Format, TopicPartition
from logmq.records.batches import HEADER_SIZE, Compression, header_at
from logmq.records.compression import compress, with_codec
from logmq.records.records import BatchRecord, encode
from logmq.storage import guards
from logmq.storage.engine import Append, Appended, Guard, LogStore, ProducerBatch
from logmq.storage.guards import Overtaken

T0 = TopicPartition("t", 0)


class Log:
    def __init__(self, store: LogStore, log_id: int) -> None:
        self.store = store
        self.id = log_id

    def guarded(self, key: bytes, checked_offset: int, refusal=None, producer=None) -> Append:
        append = batch(key)
        if producer is not None:
            append.data = with_producer(append.data, producer.producer_id, producer.epoch, 0)
        append.producer = producer
        append.guard = Guard(self.id, key, checked_offset, refusal)
        return append

    async def results(self, *appends: Append) -> list[object]:
        """The offset or the kind of error of appends that are all in progress together."""
        calls = [self.store.append([append]) for append in appends]
        results = [(await call)[0] for call in calls]
        return [one.first_offset if isinstance(one, Appended) else type(one) for one in results]


@pytest.fixture(params=["local", "simulated", SHAKEN])
async def log(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Log]:
    bench = Bench()
    spec = bench.spec("t", format=Format.BATCH)
    async with make_backend(request.param, tmp_path).open(bench) as store:
        yield Log(store, spec.log_id)


def batch(*keys: bytes, codec: Compression = Compression.NONE) -> Append:
    data = encode([BatchRecord(number, 0, key, b"v") for number, key in enumerate(keys)])
    data = with_codec(header_at(data, 0), codec, compress(codec, data[HEADER_SIZE:]))
    return Append(T0, data, (0,), (0,), len(keys), 0)


async def test_of_two_guards_for_one_key_only_the_first_passes(log: Log) -> None:
    results = await log.results(log.guarded(b"a", 0), log.guarded(b"b", 0), log.guarded(b"a", 0))
    assert results == [0, 1, Overtaken]
    assert await log.results(log.guarded(b"a", 2)) == [2]


@pytest.mark.parametrize("codec", [Compression.NONE, Compression.ZSTD])
@pytest.mark.parametrize("count", [1, 1500])
async def test_writes_in_progress_count_even_without_a_guard(log: Log, codec: Compression, count: int) -> None:
    await log.results(log.guarded(b"first", 0))
    other = batch(*[b"filler"] * count, b"alice", codec=codec)
    assert await log.results(other, log.guarded(b"alice", 1), log.guarded(b"bob", 1)) == [1, Overtaken, count + 2]


async def test_writes_that_were_not_noted_overtake_every_guard(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is so before the first guard, and when the memory for them was full."""
    await log.results(batch(b"a"))
    assert await log.results(log.guarded(b"a", 0), log.guarded(b"b", 0)) == [Overtaken, Overtaken]
    monkeypatch.setattr(guards, "GUARDS_SIZE_MAX", 1)
    assert await log.results(batch(b"a"), log.guarded(b"a", 1)) == [1, Overtaken]


async def test_a_guard_without_a_key_needs_the_very_end_of_its_own_log(log: Log) -> None:
    appends = [batch(b"a") for _ in range(3)]
    for append, guard in zip(appends, [(log.id + 1, None, 0), (log.id, None, 0), (log.id, None, 0)], strict=True):
        append.guard = Guard(*guard)
    assert await log.results(*appends) == [Overtaken, 0, Overtaken]


async def test_a_refusal_yields_to_a_repetition_and_to_later_writes(log: Log) -> None:
    conflict = Conflict("", 0, 0)
    producer = ProducerBatch(7, 0, 0, 1)
    assert await log.results(log.guarded(b"a", 0, producer=producer), log.guarded(b"a", 0, conflict)) == [0, Overtaken]
    assert await log.results(log.guarded(b"a", 1, conflict, producer), log.guarded(b"a", 1, conflict)) == [0, Conflict]
    assert log.store.bounds(T0).high_watermark == 1
