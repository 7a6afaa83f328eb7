"""A group coordinator on a store of its own."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import cast

import pytest
from tests.contract.stores import Bench, LocalBackend

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.classic.groups import ClassicGroups
from logmq.broker.groups.coordinator import GroupCoordinator
from logmq.broker.groups.offsets import CommittedOffsets
from logmq.broker.groups.settings import GroupSettings
from logmq.broker.queue_registry import QueueRegistry
from logmq.broker.topics import Topics
from logmq.model import OFFSETS_TOPIC, TopicPartition
from logmq.storage.engine import Meta

ORDERS = TopicPartition("orders", 0)
LOG = TopicPartition(OFFSETS_TOPIC, 0)
NOBODY = Caller("")


@asynccontextmanager
async def coordinating(path: Path, bench: Bench) -> AsyncIterator[GroupCoordinator]:
    new = not bench.specs
    if new:
        bench.spec(OFFSETS_TOPIC)
    async with LocalBackend(path).open(bench) as store:
        if new:
            await store.create(bench.specs)
        table = CommittedOffsets(store, LOG)
        await table.load()
        topics = Topics(cast(Meta, None), store, bench.config, ())
        registry = QueueRegistry(cast(Meta, None))
        settings = GroupSettings(cast(Meta, None), bench.config, registry)
        yield GroupCoordinator(table, topics, settings, registry, pytest.fail, bench.config, bench.clock)


def classic(groups: GroupCoordinator) -> ClassicGroups:
    return groups.groups_of(ClassicGroups)
