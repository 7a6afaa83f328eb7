"""What a cluster of many brokers asks of etcd and the object store.

Counted in virtual time on the real engine, one broker of them at its share of the load.
A lane has one leader, so that no more brokers than lanes carry anything. Prices are S3's and AWS' list prices.
"""

import asyncio
import statistics
from dataclasses import asdict, dataclass, replace

from tests.simulation.cluster.sizing import Broker, Load, Services
from tests.simulation.cluster.virtual_time import run as in_virtual_time

from bench.rounds import Rows, Run, column
from logmq.config import Config
from logmq.storage.cluster.formats import BROKERS, LANE_COUNT
from logmq.storage.cluster.membership.member import LOOK_INTERVAL_S

CLUSTERS = [(1, 1000, 10, 250, 60), (1, 1000, 10, 250, 15), (100, 10_000, 1000, 250, 15), (100, 10_000, 1000, 20, 60)]
"""Brokers, partitions, MB/s, the linger in milliseconds, and seconds between checkpoints."""
MONTH_S = 30 * 86_400
DOLLARS_A_PUT = 0.005 / 1000
DOLLARS_A_GET = 0.0004 / 1000
DOLLARS_A_GB_MONTH = 0.023
READS_A_LOOK = 5
"""Heads, brokers, drains, changes and counters, each time that a broker looks what there is to do."""


@dataclass
class Figures:
    """Of the whole cluster, but for what is a broker's."""

    leading_brokers: int
    mb_per_s_a_broker: float
    puts_per_s: float
    segment_puts_per_s: float
    """Those of them that move small pieces together."""
    gets_per_s: float
    transactions_per_s: float
    reads_per_s: float
    """Of etcd, by all brokers, which look what there is to do."""
    written_bytes_a_byte: float
    """Bytes of objects for each byte that was produced: once in a commit, and once more where it is moved."""
    ack_p50_ms: float
    ack_p99_ms: float
    failover_s: float
    """From the death of a broker until its lanes are led again: the lease, the look, the takeover."""
    request_dollars_a_month: float
    storage_dollars_a_month_a_day: float
    """For each day of retention."""


async def simulate(brokers: int, partitions: int, bytes_per_s: float, config: Config, seconds: float) -> Figures:
    """One broker that leads its share, for so long, after it has warmed up for almost as long."""
    leading = min(brokers, LANE_COUNT)
    lanes = max(1, LANE_COUNT // leading)
    load = Load(partitions // leading, bytes_per_s / leading, lanes=lanes, seconds=seconds)
    services = Services()
    broker = await Broker.start(services, load, config)
    await broker.carry(replace(load, seconds=seconds - 2))
    services.calls.clear()
    services.put_bytes = 0
    broker.ack_s.clear()
    await broker.carry(load)
    calls = services.calls.copy()
    written, puts = services.put_bytes, services.puts
    loop = asyncio.get_running_loop()
    services.world.commit({}, {}, [BROKERS + "a"])  # it is gone without a word, and its lease is over
    began = loop.time()
    await Broker.start(services, load, config, "b")
    takeover = loop.time() - began
    rates = {kind: leading * count / seconds for kind, count in calls.items()}
    puts_per_s = leading * puts / seconds
    gets_per_s = rates.get("get", 0.0)
    dollars = MONTH_S * (puts_per_s * DOLLARS_A_PUT + gets_per_s * DOLLARS_A_GET)
    acks = sorted(broker.ack_s)
    return Figures(
        leading_brokers=leading,
        mb_per_s_a_broker=round(load.bytes_per_s / 1e6, 1),
        puts_per_s=round(puts_per_s),
        segment_puts_per_s=round(rates.get("put segments", 0.0) + rates.get("put packs", 0.0)),
        gets_per_s=round(gets_per_s),
        transactions_per_s=round(rates.get("transaction", 0.0)),
        reads_per_s=round(brokers * READS_A_LOOK / LOOK_INTERVAL_S),
        written_bytes_a_byte=round(written / (load.bytes_per_s * seconds), 2),
        ack_p50_ms=round(1000 * statistics.median(acks)),
        ack_p99_ms=round(1000 * acks[int(0.99 * len(acks))]),
        failover_s=round(config.cluster_lease_ms / 1000 + LOOK_INTERVAL_S + takeover, 1),
        request_dollars_a_month=round(dollars),
        storage_dollars_a_month_a_day=round(bytes_per_s * 86_400 / 1e9 * DOLLARS_A_GB_MONTH),
    )


def cluster_sizing(run: Run) -> Rows:
    for brokers, partitions, mb_per_s, linger_ms, checkpoint_s in CLUSTERS:
        config = Config(cluster_linger_ms=linger_ms, checkpoint_interval_ms=1000 * checkpoint_s)
        figures = in_virtual_time(simulate(brokers, partitions, mb_per_s * 1e6, config, run.count(checkpoint_s, 3)))
        yield from column(f"{mb_per_s} MB/s, {linger_ms} ms, {checkpoint_s} s", asdict(figures))
