"""The contract with the two services that a cluster is built on: a consistent key-value store, and an object store.

Either may answer late or never. Then it is unknown whether a request was carried out, and it may still be carried out
later. Callers must be correct in each of these cases.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple, Protocol, runtime_checkable

from msgspec import UNSET, UnsetType

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.storage.objects.contract import ObjectMissing, Objects, ScannableObjects, ServiceRefused, ServiceTimeout
from logmq.wire.cluster_status import DatabaseStatus, EtcdStatus

# The part of this contract that backups use, too.
__all__ = ["ObjectMissing", "Objects", "ScannableObjects", "ServiceRefused", "ServiceTimeout"]


OBJECT_STORE = "the object store"

RETRY_S = 0.1
"""Pause before a request without an answer is repeated."""
RETRY_MAX_S = 2.0
"""The longest pause where it doubles each time, so that a long outage does not fill the log."""

TRANSACTION_SIZE_MAX = 128
"""How many keys a transaction of etcd may compare, and how many it may change."""
RENEW_TIMEOUTS = 6
"""A lease lasts as long as this many timeouts for its renewal. That leaves time for three attempts: the first two
may fail while etcd elects a new leader."""


class NoCluster(ServiceRefused):
    """The database has no schema for this cluster."""


class StoredValue(NamedTuple):
    """A key's value, and the revision of the transaction that put it there."""

    value: bytes
    revision: int


class StoreStatus(NamedTuple):
    """A KV store's part of the cluster's status."""

    etcd: EtcdStatus | UnsetType = UNSET
    database: DatabaseStatus | UnsetType = UNSET
    split_problem: str | None = None


class Presence(Protocol):
    """A key that exists for as long as its process keeps renewing it."""

    revision: int
    """The key's revision, which this process's transactions can expect. Others may see it rise now and then."""

    async def renew(self) -> bool:
        """Renew the key; returns False if it was too late and the key is gone for good. Raises: ServiceTimeout."""
        ...

    async def withdraw(self) -> None:
        """Delete the key. Raises: ServiceTimeout."""
        ...


class KVStore(Protocol):
    """The key-value store for a cluster's metadata, with revisions and transactions: etcd or PostgreSQL."""

    name: str
    """What messages call the service."""
    identity: str
    """16 hexadecimal digits that tell this store from a copy in another etcd cluster, or under another name."""
    can_hold_objects: bool
    """Whether a cluster on this service can do without a bucket."""
    renewals: int
    """How often a member renews its lease in the time that the lease lasts."""
    problem_kind: ProblemKind
    """How an outage of the service is reported."""
    problems: Problems
    """Where the store reports that it is full. The broker that uses it adds its own problems."""

    def on_break(self, callback: Callable[[], None]) -> None:
        """Replace the function to call if the store may have gone back in time, as only a database can."""
        ...

    async def describe(self) -> StoreStatus:
        """How full the store is, and whether two of its servers accept writes. Raises: ServiceTimeout."""
        ...

    async def monitor(self, metrics: ClusterMetrics) -> None:
        """Keep the store's size in `metrics` and its `problems` up to date, until cancelled."""
        ...

    async def get(self, key: str) -> StoredValue | None:
        """The key, including the effect of every transaction that finished before this call. Raises: ServiceTimeout."""
        ...

    async def is_current(self, key: str, revision: int) -> bool:
        """Whether a key without a lease certainly still has this revision. Cheaper than `get`, and raises the same."""
        ...

    async def revision(self) -> int:
        """A number that changes whenever a key does, also when its lease expires. Raises: as `get`."""
        ...

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        """A consistent snapshot of all keys that begin with `prefix`. Raises: as `get`."""
        ...

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        """If every key in `expected` has that revision (0: does not exist), make all changes, otherwise none.

        Returns the transaction's revision, or None if an expectation did not hold. Raises: ServiceTimeout.
        """
        ...

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """Call `on_change` when the watch has begun, and soon after each change of a key that begins with `prefix`.

        May return after some seconds, so that the caller watches again in case this watch broke unnoticed. Changes are
        missed until then. Raises: ServiceTimeout.
        """
        ...

    async def lease_left_s(self, key: str) -> float:
        """How long an announced key lasts unless it is renewed; 0 if it is gone. Raises: ServiceTimeout."""
        ...

    async def announce(self, key: str, value: bytes, ttl_s: float) -> Presence:
        """Create a key that is deleted if it is not renewed for `ttl_s`. Raises: ServiceTimeout."""
        ...


class Run(NamedTuple):
    """The time from one restart, failover or restore of a database to the next, as a process has first found it."""

    name: str
    timeline: str
    """Stays the same across a restart, but not across a failover or a restore that the server knows of."""
    revision: int
    addresses: tuple[str, ...]
    """The addresses that the process was given for the database, without secrets."""
    user: str = ""
    project: str = ""
    """The end of the user's name, if a pooler has removed that to choose the server, as in `postgres.project`."""


@runtime_checkable
class DatabaseKV(KVStore, Protocol):
    """A KV store in a database, which can go back in time (recovery/database_rollback.py).

    It *breaks* when it meets another run, or a revision below `seen_revision`. That request and all later ones have
    no effect and fail, and so do those for objects in the same database.
    """

    run: Run

    @property
    def seen_revision(self) -> int:
        """The highest revision that was written or read."""
        ...

    @property
    def is_broken(self) -> bool:
        """Whether the store has met another run, and refuses all requests."""
        ...

    async def split_problem(self) -> str | None:
        """A message if more than one of the servers in the address accepts writes."""
        ...

    async def was_promoted_from(self, timeline: str) -> bool:
        """Whether the server shows that it was a standby of that timeline, and not restored from a backup."""
        ...

    async def size(self) -> int:
        """The bytes that the cluster takes up in the database. Raises: ServiceTimeout."""
        ...


@runtime_checkable
class KVWithObjects(Protocol):
    """A KV store in a database that can hold the objects too."""

    async def commit_with_object(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], name: str, data: bytes
    ) -> int | None:
        """Commit changes and write an object in the same transaction, which saves a round trip and a sync."""
        ...


def store_name(kv: KVStore, objects_url: str | None) -> str:
    """What messages call the place of a cluster's objects."""
    return kv.name if objects_url is None and kv.can_hold_objects else OBJECT_STORE


async def until_answered[T](
    ask: Callable[[], Awaitable[T]], pause_s: float = RETRY_S, *, on_failure: Callable[[str], None] | None = None
) -> T:
    """Repeat a request until it is answered. Only for requests that may be carried out twice.

    `on_failure` is called with the reason of each attempt that fails.
    """
    while True:
        try:
            return await ask()
        except ServiceTimeout as error:
            if on_failure is not None:
                on_failure(str(error))
        await asyncio.sleep(pause_s)


async def follow(kv: KVStore, prefix: str, react: Callable[[], Awaitable[object]]) -> None:
    """Call `react` soon after every change of the keys with this prefix, until cancelled.

    The calls do not overlap, and one that raises ServiceTimeout is repeated. There are also calls without a change.
    """
    changed = asyncio.Event()

    async def watch() -> None:
        while True:
            await until_answered(partial(kv.watch, prefix, changed.set))

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(watch())
        while True:
            await changed.wait()
            changed.clear()
            await until_answered(react)


async def answered_within[T](timeout_s: float, ask: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request until it is answered or the time is up. Raises: the last ServiceTimeout, or ServiceRefused."""
    loop = asyncio.get_running_loop()
    until = loop.time() + timeout_s
    while True:
        try:
            return await ask()
        except ServiceTimeout as error:
            if isinstance(error, ServiceRefused) or loop.time() >= until:
                raise
        await asyncio.sleep(RETRY_S)
