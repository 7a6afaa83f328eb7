"""`Keys` and `Presence` on PostgreSQL. Every call is sent once: the caller decides what a missing answer means."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from hashlib import sha256

from logmq.storage.cluster.services.postgresql.database import Admit, Database, Purpose
from logmq.storage.cluster.services.postgresql.watches import Snapshot, Watches
from logmq.storage.cluster.services.services import StoredValue
from logmq.storage.overview import EtcdStatus


class PostgresKeys:
    """Created by `connect`."""

    def __init__(self, database: Database) -> None:
        assert database.server is not None
        place = f"{database.server.system_id}/{database.address.database}/{database.address.schema}"
        self.identity = sha256(place.encode()).hexdigest()[:16]
        self.database = database
        self._watches = Watches(self._read)
        self._is_in_doubt = False
        """Whether a commit has ever gone unanswered. It may arrive at any later time."""
        self._durable_revision = 0
        """That of the last commit that was answered. All earlier ones are durable too."""

    @classmethod
    async def connect(cls, url: str, admit: Admit | None = None, *, creates: bool = True) -> PostgresKeys:
        """See `Database.connect`."""
        return cls(await Database.connect(url, admit, creates=creates))

    async def close(self) -> None:
        """Close the connections."""
        await self.database.close()

    async def get(self, key: str) -> StoredValue | None:
        """See `Keys.get`.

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

    async def under(self, prefix: str) -> dict[str, StoredValue]:
        """See `Keys.under`."""
        return (await self._read([prefix], None)).keys

    async def _read(self, prefixes: Iterable[str], earlier: Snapshot | None) -> Snapshot:
        """The keys with these prefixes. An `earlier` snapshot of them is returned if it is still current."""
        encoded = [prefix.encode() for prefix in prefixes]
        unless_revision = None if earlier is None else earlier.revision
        latest, keys, values, revisions = await self.database.call(Purpose.READ, "read_keys", encoded, unless_revision)
        self.database.see(latest)
        if earlier is not None and latest == earlier.revision:
            return earlier
        rows = sorted(zip(keys, values, revisions, strict=True)) if keys else []
        return Snapshot(latest, {key.decode(): StoredValue(value, revision) for key, value, revision in rows})

    async def commit(
        self, expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
    ) -> int | None:
        """See `Keys.commit`."""
        changes = {**puts, **dict.fromkeys(deletes)}
        compared = [key.encode() for key in expected]
        changed = [key.encode() for key in changes]
        revision: int | None
        try:
            (revision,) = await self.database.call(
                Purpose.COMMIT, "commit_keys", compared, list(expected.values()), changed, list(changes.values())
            )
        except BaseException:
            self._is_in_doubt = True
            raise
        if revision is not None:
            self._committed(revision, changes)
        return revision

    def _committed(self, revision: int, keys: Iterable[str]) -> None:
        self.database.see(revision)
        self._durable_revision = revision
        self._watches.tell(keys)

    async def watch(self, prefix: str, on_change: Callable[[], None]) -> None:
        """See `Keys.watch`."""
        await self._watches.watch(prefix, on_change)

    async def lease_left_s(self, key: str) -> float:
        """See `Keys.lease_left_s`."""
        (left_s,) = await self.database.call(Purpose.READ, "read_lease", key.encode())
        return max(0.0, left_s or 0.0)

    async def announce(self, key: str, value: bytes, ttl_s: float) -> PostgresPresence:
        """See `Keys.announce`."""
        (revision,) = await self.database.call(Purpose.COMMIT, "announce", key.encode(), value, f"{ttl_s:f} seconds")
        self._committed(revision, [key])
        return PostgresPresence(self, key, revision)

    async def status(self) -> EtcdStatus:
        """PostgreSQL does not say how much space it has left."""
        return EtcdStatus()


@dataclass(slots=True)
class PostgresPresence:
    """A key with a lease, which counts on the server's clock. The first reader after its end deletes the key."""

    keys: PostgresKeys
    key: str
    revision: int

    async def renew(self) -> bool:
        """See `Presence.renew`."""
        (is_renewed,) = await self.keys.database.call(Purpose.LEASE, "renew_lease", self.key.encode())
        return bool(is_renewed)

    async def withdraw(self) -> None:
        """See `Presence.withdraw`."""
        await self.keys.commit({}, {}, [self.key])
