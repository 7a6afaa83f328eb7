"""What a leader of a cluster carries, beside etcd and SeaweedFS on this machine.

The engine alone, without a protocol around it: appends as the broker makes them, acknowledged as to its clients.
Both services are the tests' own; neither syncs as one would let it in production, and all share the machine's cores.
"""

import asyncio
import os
import statistics
import time
from dataclasses import asdict, dataclass
from uuid import uuid4

from tests.contract.stores import Bench, lead_all
from tests.integration.cluster.etcd_nodes import EtcdNodes
from tests.integration.cluster.processes import Seaweed

from bench.rounds import Rows, Run, column
from logmq.config import Config, topic_settings
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.records import BatchRecord, encode
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.services.etcd import EtcdKV
from logmq.storage.cluster.store import ClusterStore
from logmq.storage.engine import Append, Appended, LogSpec
from logmq.storage.objects.connecting import connect

PARTITIONS = [TopicPartition("t", index) for index in range(16)]


@dataclass
class Figures:
    """What was measured."""

    ack_p50_ms: float
    ack_p99_ms: float
    tail_p50_ms: float
    """From the acknowledgement to the reader's having the record; below 0 the reader was first."""
    tail_gets: int
    mb_per_s: float
    large_ack_p50_ms: float
    cpu_s_per_gb: float
    """Of this process; the services have their own."""


def batch(partition: TopicPartition, size: int) -> Append:
    """One Kafka batch of a single record."""
    data = encode([BatchRecord(0, 0, None, b"x" * size)])
    batches.check(data)
    return Append(partition, bytearray(data), (0,), (0,), 1, 0)


async def small(store: ClusterStore, seconds: float) -> tuple[list[float], list[float], int]:
    """1 KiB at a time, with a reader at the end: seconds to each acknowledgement, and from it to the reader."""
    acks: list[float] = []
    acked: dict[int, float] = {}
    seen: dict[int, float] = {}
    partition = PARTITIONS[0]
    before = store.metrics.cold_reads
    offset = store.bounds(partition).high_watermark

    async def read() -> None:
        at = offset
        while True:
            await store.wait_any({partition: at}, None)
            chunk = store.read_nowait(partition, at, 1 << 20) or await store.read(partition, at, 1 << 20)
            seen.update(dict.fromkeys(range(at, chunk.next_offset), time.perf_counter()))
            at = chunk.next_offset

    reader = asyncio.create_task(read())
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        (result,) = await store.append([batch(partition, 1024)])
        assert isinstance(result, Appended), result
        acked[result.first_offset] = time.perf_counter()
        acks.append(acked[result.first_offset] - began)
    await asyncio.sleep(0.1)
    reader.cancel()
    return acks, [seen[one] - when for one, when in acked.items()], store.metrics.cold_reads - before


async def large(store: ClusterStore, seconds: float) -> tuple[float, list[float]]:
    """256 KiB batches, 64 under way: bytes a second, and seconds to each acknowledgement."""
    acks: list[float] = []
    began = time.perf_counter()

    async def produce(number: int) -> None:
        while (start := time.perf_counter()) < began + seconds:
            (result,) = await store.append([batch(PARTITIONS[number % len(PARTITIONS)], 256 * 1024)])
            assert isinstance(result, Appended), result
            acks.append(time.perf_counter() - start)

    await asyncio.gather(*(produce(number) for number in range(64)))
    return len(acks) * 256 * 1024 / (time.perf_counter() - began), acks


async def measure(etcd: EtcdNodes, url: str, seconds: float) -> Figures:
    """A leader, taken through both loads."""
    config = Config(cluster_linger_ms=5)
    keys = await EtcdKV.connect(f"etcd://{etcd.address}/{uuid4().hex}")
    objects = await connect(url)
    presence = await keys.announce(BROKERS + "bench", b"", 600)
    settings = topic_settings(config, {})
    specs = [LogSpec(partition, 1 + number, Format.BATCH, settings) for number, partition in enumerate(PARTITIONS)]
    store = await lead_all(keys, objects, "bench", presence, Bench(config, specs=specs), SYSTEM_CLOCK)
    await small(store, 1)
    acks, tails, gets = await small(store, seconds)
    cpu = time.process_time()
    rate, large_acks = await large(store, seconds)
    cpu = time.process_time() - cpu
    await store.close()
    await keys.close()
    return Figures(
        round(1000 * statistics.median(acks), 1), round(1000 * sorted(acks)[int(0.99 * len(acks))], 1),
        round(1000 * statistics.median(tails), 2), gets, round(rate / 1e6, 1),
        round(1000 * statistics.median(large_acks), 1), round(cpu / (rate * seconds / 1e9), 2),
    )  # fmt: skip


def cluster(run: Run) -> Rows:
    with run.temporary() as path, EtcdNodes(path / "etcd") as etcd, Seaweed(path / "s3", 2_000) as seaweed:
        seaweed.await_ready()
        os.environ.update(seaweed.variables)
        figures = asyncio.run(measure(etcd, f"s3://test/{uuid4().hex}", run.seconds(8)))
    yield from column("LogMQ", asdict(figures))
