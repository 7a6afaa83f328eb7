"""`KVStore` and `Presence` on PostgreSQL. Every call is sent once: the caller decides what a missing answer means."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from logmq.diagnostics.metrics import ClusterMetrics
from logmq.diagnostics.problems import ProblemKind, Problems
from logmq.runtime.clock import monotonic
from logmq.storage.cluster.services.database_watch import watch_database
from logmq.storage.cluster.services.lease import DATABASE_RENEWALS
from logmq.storage.cluster.services.postgresql.connection import Connection
from logmq.storage.cluster.services.postgresql.database import Database
from logmq.storage.cluster.services.postgresql.gathering import Gathering
from logmq.storage.cluster.services.postgresql.pool import KeptConnections, Purpose
from logmq.storage.cluster.services.postgresql.schema import is_next_timeline
from logmq.storage.cluster.services.postgresql.watches import Snapshot, Watches
from logmq.storage.cluster.services.refusals import DATABASE_FULL
from logmq.storage.cluster.services.services import Run, ServiceRefused, ServiceTimeout, StoredValue, StoreStatus
from logmq.storage.objects.contract import StoreFull
from logmq.wire.cluster_status import DatabaseStatus

_FULL_S = 300.0
"""For how long the database counts as full if the refused change is not tried again."""
_SIZE = """
select coalesce(sum(pg_total_relation_size(format('%I.%I', schemaname, tablename))), 0)::bigint from pg_tables
where schemaname = $1 and tablename in ('counter', 'keys', 'leases', 'objects')
"""
_SAME_REVISION = "{schema}.counter where revision = $1"
_NOTHING_NEW = (
    f"{_SAME_REVISION} and current_setting('transaction_read_only') = 'off'"
    " and not exists (select from {schema}.leases where clock_timestamp() not between expires - duration and expires)"
)
_SAME_KEY = "{schema}.keys k, {schema}.counter c where id = $1 and k.revision = $2 and c.revision >= $3"
_WAS_STANDBY = "select where pg_last_wal_receive_lsn() is not null"
"""A server that was restored from archived WAL has received none."""


class PostgresKV:
    """A `DatabaseKV` on PostgreSQL. Created by `connect`."""

    can_hold_objects = True
    renewals = DATABASE_RENEWALS
    problem_kind = ProblemKind.DATABASE

    def __init__(self, database: Database) -> None:
        server, address = database.server, database.address
        assert server is not None
        addresses = tuple(one.shown for one in address.servers())
        user = database.user
        project = user.removeprefix(server.role) if user.startswith(server.role) else ""
        self.run = Run(f"{server.token} {server.timeline}", server.timeline, server.revision, addresses, user, project)
        self.name = "PostgreSQL"
        self.identity = "0" * 16
        """`DatabaseGuard` replaces it with the stored one."""
        self.database = database
        self.problems = Problems()
        self._refused_keys: set[str] = set()
        """The keys of the last commit that found no space, until one is written. Others may still fit."""
        self._watches = Watches(self._read)
        self._listings = Gathering(self._under_each)
        self._is_in_doubt = False
        """Whether a commit has ever gone unanswered. It may arrive at any later time."""
        self._durable_revision = 0
        """The revision of the last commit that was answered. All earlier ones are durable too."""
        self._read_revision: int | None = None
        self._quiet_revision: int | None = None
        """A revision that two reads in a row have found, and that is therefore likely to last."""

    @classmethod
    async def connect(
        cls,
        url: str,
        *,
        creates: bool = True,
        seen_timeline: str | None = None,
        kept: KeptConnections[Connection] | None = None,
    ) -> PostgresKV:
        """Open the first connection to the database at `url`. With `creates`, a missing schema is created.

        `Database.connect` explains the other arguments. Raises: StartupError.
        """
        return cls(await Database.connect(url, creates=creates, seen_timeline=seen_timeline, kept=kept))

    async def close(self) -> None:
        """Fail all statements, now and later. The connections are closed, unless they are to be kept."""
        await self.database.close()

    async def get(self, key: str) -> StoredValue | None:
        """Read a key's value and revision; None if the key does not exist.

        Durability: this is how callers learn the outcome of an unanswered commit. After a restart or a cancelled wait,
        the server shows a commit that its synchronous standby may lack. An empty commit waits for the standby.
        """
        value, revision = await self.database.call(Purpose.READ, "read_key", key.encode())
        if revision is None:
            return None
        self.database.see(revision)
        if self._is_in_doubt and revision > self._durable_revision:
            await self.commit({}, {})
        return StoredValue(value, revision)

    async def is_current(self, key: str, revision: int) -> bool:
        """Whether a key without a lease certainly still has this revision. This is cheaper than `get`."""
        return await self.database.has_row(Purpose.CHECK, _SAME_KEY, key.encode(), revision, self.seen_revision)

    async def revision(self) -> int:
        """A number that changes whenever a key does.

        While nothing changes, one cheap query confirms the last number.
        """
        seen = self.seen_revision
        if seen == self._quiet_revision and await self.database.has_row(Purpose.READ, _NOTHING_NEW, seen):
            return seen
        return (await self._read([], None)).revision

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        """A consistent snapshot of all keys that begin with `prefix`."""
        return await self._listings.ask(prefix)

    async def _under_each(self, prefixes: list[str]) -> list[dict[str, StoredValue]]:
        snapshot = await self._read(set(prefixes), None)
        return [snapshot.under(prefix) for prefix in prefixes]

    async def _read(self, prefixes: Iterable[str], earlier: Snapshot | None) -> Snapshot:
        """The keys with these prefixes. An `earlier` snapshot of them is returned if it is still current."""
        is_quiet = self._quiet_revision == self.seen_revision
        if is_quiet and earlier is not None and await self._is_latest(earlier):
            return earlier

        encoded = [prefix.encode() for prefix in prefixes]
        unless_revision = None if earlier is None else earlier.revision
        latest, kv, values, revisions = await self.database.call(Purpose.READ, "read_keys", encoded, unless_revision)
        self.database.see(latest)
        if latest == self._read_revision:
            self._quiet_revision = latest
        self._read_revision = latest

        if earlier is not None and latest == earlier.revision:
            return earlier
        rows = sorted(zip(kv, values, revisions, strict=True)) if kv else []
        return Snapshot(latest, {key.decode(): StoredValue(value, revision) for key, value, revision in rows})

    async def _is_latest(self, snapshot: Snapshot) -> bool:
        revision = snapshot.revision
        return revision == self.seen_revision and await self.database.has_row(Purpose.READ, _SAME_REVISION, revision)

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        """Make the changes in one transaction, if every key in `expected` has that revision (0: does not exist).

        Returns the transaction's revision, or None if an expectation did not hold. Raises: ServiceTimeout.
        """
        return await self._commit(expected, {**puts, **dict.fromkeys(deletes)}, None, None)

    async def commit_with_object(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], name: str, data: bytes
    ) -> int | None:
        """Commit changes of keys and write an object in the same transaction, which saves a round trip and a sync."""
        return await self._commit(expected, puts, name, data)

    async def _commit(
        self, expected: Mapping[str, int], changes: Mapping[str, bytes | None], name: str | None, data: bytes | None
    ) -> int | None:
        compared = [key.encode() for key in expected], list(expected.values())
        changed = [key.encode() for key in changes], list(changes.values())
        try:
            (revision,) = await self.database.call(Purpose.COMMIT, "commit_keys", *compared, *changed, name, data)
        except StoreFull as error:
            self._report_full(error, changes)
            raise
        except ServiceRefused:  # so it was certainly not carried out
            raise
        except BaseException:
            self._is_in_doubt = True
            raise
        if revision is None:
            return None
        self._committed(revision, changes)
        return int(revision)

    def _report_full(self, error: StoreFull, keys: Iterable[str]) -> None:
        self._refused_keys = set(keys)
        end_s = monotonic() + _FULL_S

        def lasts() -> bool:
            return bool(self._refused_keys) and monotonic() < end_s

        self.problems.report(ProblemKind.DATABASE, str(error), DATABASE_FULL, lasts=lasts)

    def _committed(self, revision: int, keys: Iterable[str]) -> None:
        if not self._refused_keys.isdisjoint(keys):
            self._refused_keys.clear()
        self.database.see(revision)
        self._durable_revision = revision
        self._watches.tell(keys)

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """Poll the database, and call `on_change` at first and after each change of a key that begins with `prefix`."""
        await self._watches.watch(prefix, on_change)

    async def lease_left_s(self, key: str) -> float:
        """For how long an announced key lasts unless it is renewed; 0 if it is gone."""
        (left_s,) = await self.database.call(Purpose.READ, "read_lease", key.encode())
        return max(0.0, left_s or 0.0)

    async def announce(self, key: str, value: bytes, ttl_s: float) -> PostgresPresence:
        """Create a key that expires unless it is renewed within `ttl_s`."""
        (revision,) = await self.database.call(Purpose.COMMIT, "announce", key.encode(), value, f"{ttl_s:f} seconds")
        self._committed(revision, [key])
        return PostgresPresence(self, key, revision)

    @property
    def seen_revision(self) -> int:
        """The highest revision that this process has written or read."""
        return self.database.revision

    @property
    def is_broken(self) -> bool:
        """Whether the database may have gone back in time, so that this store refuses all requests."""
        return self.database.is_broken

    def on_break(self, callback: Callable[[], None]) -> None:
        """Replace the function to call if the database may have gone back in time."""
        self.database.on_break = callback

    async def describe(self) -> StoreStatus:
        """The cluster's size in the database, and whether several of its servers accept writes."""
        return StoreStatus(split_problem=await self.split_problem(), database=DatabaseStatus(await self.size()))

    async def monitor(self, metrics: ClusterMetrics) -> None:
        """Keep the database's size in `metrics` and its problems up to date, until cancelled."""
        await watch_database(self, metrics)

    async def split_problem(self) -> str | None:
        """A message if more than one of the servers in the address accepts writes; otherwise None."""
        return await self.database.split_problem()

    async def was_promoted_from(self, timeline: str) -> bool:
        """Whether the server shows that it was a standby of this timeline, and was not restored from a backup."""
        if not is_next_timeline(self.run.timeline, timeline):
            return False
        try:
            return bool(await self.database.query(_WAS_STANDBY))
        except ServiceTimeout:  # a provider may withhold the function, with any error
            return False

    async def size(self) -> int:
        """The bytes that the cluster's schema takes up in the database. Raises: ServiceTimeout."""
        ((size,),) = await self.database.query(_SIZE, self.database.address.schema)
        return int(size)


@dataclass(slots=True)
class PostgresPresence:
    """A key with a lease, which counts on the server's clock. The first reader after its end deletes the key."""

    kv: PostgresKV
    key: str
    revision: int

    async def renew(self) -> bool:
        """Renew the key's lease. Returns False if it was too late, and the key is gone for good."""
        (is_renewed,) = await self.kv.database.call(Purpose.LEASE, "renew_lease", self.key.encode())
        return bool(is_renewed)

    async def withdraw(self) -> None:
        """Delete the key, so that nobody has to wait until its lease expires."""
        await self.kv.commit({}, {}, [self.key])
