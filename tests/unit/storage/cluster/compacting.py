"""A simulated leader with a compacted topic."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest
from tests.contract.stores import Bench, lead_all
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World

from logmq.limits import KIB
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.log import paging
from logmq.storage.cluster.maintenance import compaction
from logmq.storage.cluster.services.services import until_answered
from logmq.storage.cluster.store import ClusterStore


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without threads, which virtual time does not know, and with little data at a time."""

    async def here(function: Callable[..., Any], *arguments: Any) -> Any:
        return function(*arguments)

    monkeypatch.setattr(compaction, "in_thread", here)
    monkeypatch.setattr(compaction, "RUN_SIZE", 8 * KIB)
    monkeypatch.setattr(compaction, "CLUSTER_EXTENT_SIZE_MAX", 2 * KIB)
    monkeypatch.setattr(paging, "CLUSTER_TAIL_EXTENTS", 1)
    monkeypatch.setattr(paging, "CLUSTER_PAGE_ENTRIES", 3)


@asynccontextmanager
async def leading(
    world: World, bench: Bench, incarnation: str, *, stops: bool, faults: Faults | None = None
) -> AsyncIterator[ClusterStore]:
    """A broker that leads everything. At the end it writes a last checkpoint, if it `stops`, or is taken for dead."""
    link = Link(world, Random(1), faults or Faults(delay_max_s=0))
    presence = await link.announce(BROKERS + incarnation, b"", 1e9)
    store = await lead_all(link, LinkObjects(link), incarnation, presence, bench)
    yield store
    if not stops:
        store.lose_presence()
    await store.close()
    await until_answered(presence.withdraw)


async def compact(store: ClusterStore, bench: Bench) -> None:
    bench.clock.ms += 60_000
    await store.maintain()
    if store.compaction.task is not None:
        await store.compaction.task
