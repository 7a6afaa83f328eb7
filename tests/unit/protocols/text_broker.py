"""The real broker on a simulated disk, with switches that delay or fail its storage, for tests of the text protocol."""

import asyncio
import inspect
from collections.abc import Awaitable, Mapping, Sequence
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, cast

from msgspec.structs import replace
from tests.simulation.disk import SimulatedDisk

from logmq.broker.broker import BrokerCore
from logmq.broker.producing.values import append_of, offsets_of
from logmq.config import Config
from logmq.config.sync_mode import SYNC_NOTHING
from logmq.errors import LogMQError
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.calls import all_stored
from logmq.storage.engine import Append, AppendResult, Chunk, LogSpec
from logmq.storage.local.meta import SqliteMeta
from logmq.storage.local.store import LocalStore

_in_progress: set[asyncio.Future[Any]] = set()
"""Calls of a store or a database, which may be waiting for a thread."""
_owners: set[asyncio.Task[None]] = set()


async def settle() -> None:
    """Let everything run that can, including the work of the broker's threads. Nothing depends on their speed."""
    quiet_turns = 0
    while quiet_turns < 60:
        if _in_progress:
            await asyncio.wait(_in_progress)
            quiet_turns = 0
        await asyncio.sleep(0)
        quiet_turns += 1


def _tracked(call: Awaitable[Any]) -> asyncio.Future[Any]:
    future = asyncio.ensure_future(call)
    _in_progress.add(future)
    future.add_done_callback(_in_progress.discard)
    return future


class _Tracked:
    """Passes all calls on, and tells `settle` about those that are in progress."""

    def __init__(self, real: Any) -> None:
        self.real = real

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.real, name)
        if not inspect.iscoroutinefunction(found) or name == "wait_any":  # that waits for a client, not a thread
            return found

        async def call(*arguments: Any, **keywords: Any) -> Any:
            return await _tracked(found(*arguments, **keywords))

        return call


class ControlledStore(_Tracked):
    """A `LocalStore` whose calls a test can count, delay and fail."""

    def __init__(self, real: LocalStore) -> None:
        super().__init__(real)
        self.calls: list[int] = []
        """The number of partitions in each call of `append`."""
        self.reads = 0
        self.held = False
        """Makes appends wait for `commit`."""
        self.cold = False
        """Makes every read wait, as if the page cache were empty."""
        self.full: asyncio.Future[None] | None = None
        """The queue for the disk is full until this completes."""
        self.append_error: LogMQError | None = None
        self.read_errors: dict[int, LogMQError] = {}
        """By offset."""
        self.creating: asyncio.Event | None = None
        """Creating a topic waits for this."""
        self._waiting: list[tuple[Sequence[Append], asyncio.Future[list[AppendResult]]]] = []

    def append(self, appends: Sequence[Append], **options: bool) -> Any:
        self.calls.append(len(appends))
        if not self.held and self.append_error is None:
            appending = self.real.append(appends, **options)
            _tracked(appending)
            return appending
        future: asyncio.Future[list[AppendResult]] = asyncio.get_running_loop().create_future()
        if self.held:
            self._waiting.append((appends, future))
        else:
            future.set_result([self.append_error] * len(appends))
        return future

    async def commit(self, count: int | None = None) -> int:
        """Store the first `count` held appends, or all, and complete them in the same turn. Returns how many."""
        ready = self._waiting[:count]
        del self._waiting[: len(ready)]
        results = [await self.real.append(appends) for appends, _ in ready]
        for (_, future), result in zip(ready, results, strict=True):
            future.set_result(result)
        return len(ready)

    def backpressure(self) -> asyncio.Future[None] | None:
        return self.full if self.full is not None and not self.full.done() else self.real.backpressure()

    async def create(self, specs: Sequence[LogSpec]) -> None:
        if self.creating is not None:
            await self.creating.wait()
        await _tracked(self.real.create(specs))

    def read_nowait(self, partition: TopicPartition, offset: int, size_max: int, **options: bool) -> Chunk | None:
        if self.cold:
            return None
        self._count_read(partition, offset)
        return self.real.read_nowait(partition, offset, size_max, **options)

    async def read(self, partition: TopicPartition, offset: int, size_max: int, **options: bool) -> Chunk:
        self._count_read(partition, offset)
        return await _tracked(self.real.read(partition, offset, size_max, **options))

    def _count_read(self, partition: TopicPartition, offset: int) -> None:
        self.real.bounds(partition)  # an unknown partition is reported first
        self.reads += 1
        if offset in self.read_errors:
            raise self.read_errors[offset]


async def start_broker(config: Config | None = None) -> BrokerCore:
    """A broker whose `store` is a `ControlledStore`. It stops when the test's event loop cancels its last tasks."""
    config = replace(config or Config(), sync=SYNC_NOTHING)
    directory = TemporaryDirectory()
    meta = SqliteMeta(Path(directory.name), config, SYSTEM_CLOCK)
    real = LocalStore.open(SimulatedDisk(Random(0), cache_miss_rate=0), [], config, SYSTEM_CLOCK, lambda error: None)

    async def own() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await real.close()
            await meta.close()
            directory.cleanup()

    owner = asyncio.create_task(own())
    _owners.add(owner)
    owner.add_done_callback(_owners.discard)
    store = ControlledStore(real)
    broker = await BrokerCore.start(cast(Any, _Tracked(meta)), cast(Any, store), config, SYSTEM_CLOCK)
    await settle()
    store.calls.clear()
    store.reads = 0
    return broker


async def add_topic(
    broker: BrokerCore,
    name: str,
    format: Format = Format.PLAIN,
    count: int = 1,
    overrides: Mapping[str, str] | None = None,
) -> TopicMetadata:
    """Create a topic without a client."""
    return await broker.topics.create(name, format=format, partition_count=count, overrides=overrides or {})


async def put(broker: Any, partition: TopicPartition, *payloads: bytes) -> list[int]:
    """Append without a client; returns the offsets."""
    topic = broker.topics.get(partition.topic)
    append = append_of(topic, partition, payloads, SYSTEM_CLOCK.now_ms())
    (appended,) = all_stored(await broker.store.real.append([append]))
    return [appended.first_offset + offset for offset in offsets_of(topic, append)]


async def stored(broker: Any, partition: TopicPartition) -> bytes:
    """The bytes in a partition's log."""
    return bytes((await broker.store.real.read(partition, 0, 1 << 24)).data)
