"""A compacted topic under test: what was written to it, and what must be left of it."""

from random import Random

from tests.contract.stores import Bench

from logmq.config import Config
from logmq.limits import MIB
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, decode, encode
from logmq.storage.engine import Append, Appended, LogStore
from logmq.storage.local.store import LocalStore

T0 = TopicPartition("t", 0)


def compacted_bench(**settings: int | str) -> Bench:
    """A store with the topic `t`, which is compacted."""
    bench = Bench(Config(journal_file_size_bytes=8 * MIB))
    bench.spec("t", format=Format.BATCH, **{"cleanup_policy": "compact", "segment_bytes": 4096, **settings})  # type: ignore[arg-type]
    return bench


def batch_of(records: list[tuple[bytes, bytes | None]], now_ms: int, compression: Compression) -> Append:
    """An append of one batch with these keys and values."""
    data = encode([BatchRecord(number, now_ms, key, value) for number, (key, value) in enumerate(records)], compression)
    return Append(T0, data, (0,), (0,), len(records), now_ms)


class Writer:
    """Writes random records to `t`, and knows all of them."""

    def __init__(self, seed: int, bench: Bench, key_count: int = 20) -> None:
        self.rng = Random(seed)
        self.bench = bench
        self.keys = [b"key-%d" % number for number in range(key_count)]
        self.written: dict[int, tuple[bytes, bytes | None]] = {}

    async def write(self, store: LogStore, count: int, *, deletes: float = 0.0) -> None:
        """Append so many batches."""
        for _ in range(count):
            records = [
                (self.rng.choice(self.keys), None if self.rng.random() < deletes else self.rng.randbytes(50))
                for _ in range(self.rng.randint(1, 8))
            ]
            append = batch_of(records, self.bench.clock.ms, self.rng.choice(list(Compression)))
            (result,) = await store.append([append])
            assert isinstance(result, Appended)
            self.written.update(zip(range(result.first_offset, result.next_offset), records, strict=True))

    def check(self, found: dict[int, tuple[bytes, bytes | None]]) -> None:
        """What is there was written, and the last record of each key is there, unless it only deletes it."""
        assert found.items() <= self.written.items()
        latest = {key: offset for offset, (key, _) in self.written.items()}
        missing = {key for key, offset in latest.items() if offset not in found}
        assert all(self.written[latest[key]][1] is None for key in missing), missing
        assert not missing & {key for key, _ in found.values()}, "a deleted key is back"


async def records_in(store: LogStore, first: int = 0) -> dict[int, tuple[bytes, bytes | None]]:
    """All records of `t` by offset. Their batches must follow each other."""
    found: dict[int, tuple[bytes, bytes | None]] = {}
    offset = first
    while (chunk := await store.read(T0, offset, 3000)).data:
        assert chunk.first_offset <= offset < chunk.next_offset
        expected = chunk.first_offset
        for position, header in batches.headers(chunk.data):
            assert header.base_offset == expected
            assert batches.matches_checksum(chunk.data, position)
            expected = header.next_offset
            for record in decode(chunk.data[position : position + header.size], 4 << 20):
                assert record.key is not None
                found[record.offset] = (record.key, record.value)
        assert expected == chunk.next_offset
        offset = chunk.next_offset
    return found


async def compact(store: LogStore, bench: Bench) -> None:
    """Let the store look for due logs, and wait for the compaction."""
    assert isinstance(store, LocalStore)
    bench.clock.ms += bench.config.retention_check_interval_ms
    await store.maintain()
    compaction = store._maintenance.compaction
    if compaction.task is not None:
        await compaction.task
    await store._maintenance.erasure.wait()
