"""Runs a scenario on a simulated cluster."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from tests.simulation.interleaving import scheduler
from tests.simulation.interleaving.brokers import Cluster

from logmq.model import Format, TopicPartition

ORDERS = [TopicPartition("orders", index) for index in range(8)]


def in_cluster(test: Callable[[Cluster], Any]) -> None:
    random = Random(1)

    async def main() -> None:
        cluster = Cluster(random, Path())
        await cluster.start()
        await cluster.servers[0].broker.topics.create("orders", format=Format.BATCH, partition_count=len(ORDERS))
        await asyncio.sleep(1)
        await test(cluster)

    scheduler.run(main(), random)


def undecided_count(cluster: Cluster) -> int:
    return sum(len(server.broker.transactions.undecided()) for server in cluster.servers)
