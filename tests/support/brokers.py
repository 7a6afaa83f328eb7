"""A broker's core on local files, in the test's own event loop. For a process, see integration/broker.py."""

from contextlib import asynccontextmanager, closing
from typing import NamedTuple

from logmq.broker.broker import BrokerCore
from logmq.security.security import Security
from logmq.storage.engine import specs_of
from logmq.storage.local.files import Directory
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.store import LocalStore


class Core(NamedTuple):
    broker: BrokerCore
    store: LocalStore
    security: Security


async def store_on(files, meta, config, clock):
    """Open the logs of all topics in `meta`, on real files or a simulated disk."""
    specs = [spec for topic in await meta.topics() for spec in specs_of(topic)]
    return LocalStore.open(files, specs, config, clock, lambda error: None)


@asynccontextmanager
async def core_on(meta, store, config, clock):
    """A running broker and its users, on an open store of either engine."""
    broker = await BrokerCore.start(meta, store, config, clock)
    try:
        yield Core(broker, store, await Security.open(meta, config, clock))
    finally:
        await broker.stop()
        await broker.transactions.coordinators.close()  # the loop outlives the broker, and would run its timers


@asynccontextmanager
async def core_in(directory, config, clock):
    """The same on the files of a directory, which may be empty."""
    with closing(Directory(directory)) as files:
        meta = SqliteMeta(directory, config, clock)
        store = await store_on(files, meta, config, clock)
        try:
            async with core_on(meta, store, config, clock) as core:
                yield core
        finally:
            await store.close()
            await meta.close()
