"""Several brokers in one event loop, which lead different partitions."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from typing import cast

import pytest
from tests.contract.stores import Bench, make_backend
from tests.unit.broker.groups.surroundings import StillMeta
from tests.unit.peers.network import Broker, Network

from logmq.broker.compressor import Compressor
from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.groups.groups import Groups
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.topics import Topics
from logmq.broker.transactions.atomic_writes import AtomicWriter, RunningWrites
from logmq.broker.transactions.transactions import Transactions
from logmq.config import Config
from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, Format, TopicMetadata, TopicPartition
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, LogStore, Meta

ORDERS, AUDIT, PLAIN = TopicPartition("orders", 0), TopicPartition("audit", 0), TopicPartition("plain", 0)
GROUPS, IDS = TopicPartition(OFFSETS_TOPIC, 0), TopicPartition(TRANSACTIONS_TOPIC, 0)
LEADERS = {ORDERS: 0, AUDIT: 1, PLAIN: 0, GROUPS: 1, IDS: 0}


class Member:
    """A broker with all that transactions need."""

    def __init__(self, broker: Broker, bench: Bench, topics: list[TopicMetadata], ids: Callable[[], int]) -> None:
        own = cast(LogStore, broker.store)
        # The topics have just been created by somebody else.
        known = Topics(cast(Meta, StillMeta(topics)), own, bench.config, [one for one in topics if one.internal])
        registry = QueueRegistry(cast(Meta, None))
        settings = GroupSettings(cast(Meta, None), bench.config, registry)
        self.node = broker.node
        self.groups = Groups(own, known, settings, registry, pytest.fail, bench.config, bench.clock, broker.router)
        self.admin = GroupAdmin(self.groups, broker.node)

        async def new_id() -> int:
            return ids()

        running = RunningWrites(broker.node.node_id, broker.router)
        self.transactions = Transactions(
            own, broker.routed, known, self.groups, self.admin, new_id, running.is_abandoned, bench.clock, broker.router
        )
        compress = Compressor(broker.routed, known).compress
        self.atomic_writer = AtomicWriter(
            own, broker.routed, self.groups, self.admin, self.transactions, running, compress
        )
        for feature in (self.admin, self.transactions, running):
            broker.router.serve(feature)


@asynccontextmanager
async def cluster(path: Path) -> AsyncIterator[tuple[Network, LogStore, list[Member]]]:
    """Two brokers; `LEADERS` says who leads what."""
    bench = Bench(Config(group_initial_rebalance_delay_ms=0))
    specs = {
        one: bench.spec(one.topic, format=Format.BATCH if one in {ORDERS, AUDIT} else Format.PLAIN) for one in LEADERS
    }
    topics = [
        TopicMetadata(one.topic, spec.format, (spec.log_id,), {}, spec.settings, 0) for one, spec in specs.items()
    ]
    async with make_backend("simulated", path).open(bench) as store:
        network = Network(store)
        brokers = [network.broker(number) for number in range(2)]
        for partition, number in LEADERS.items():
            network.move(partition, brokers[number].node)
        ids = count(1)
        members = [Member(broker, bench, topics, lambda: next(ids)) for broker in brokers]
        for member in members:
            await member.groups.coordinators.open()
            await member.transactions.coordinators.open()
        yield network, store, members
        for member in members:
            await member.transactions.coordinators.close()
            await member.groups.coordinators.close()
        await network.close()


def records(partition: TopicPartition, *values: bytes) -> Append:
    """An append of one batch."""
    data = encode([BatchRecord(number, 0, b"k", value) for number, value in enumerate(values)])
    return Append(partition, data, (0,), (0,), len(values), 0)


async def seen(store: LogStore) -> list[int]:
    """How many bytes readers see in both partitions."""
    return [len((await store.read(one, 0, 10_000)).data) for one in (ORDERS, AUDIT)]
