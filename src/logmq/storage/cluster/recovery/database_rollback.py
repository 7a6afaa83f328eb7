"""Notices that a cluster's database has gone back in time, or is a copy (decision 42).

A `DatabaseKV` works with only one *run* of its server. So after a restart, a failover or a restore
every broker rejoins, and comes through here:

1. Whoever reaches a new run first records the revision at which the run before it ended.
2. Each broker compares that with the last revision that it saw. It either reports a loss, or vouches for the new run.
3. Nobody joins until the brokers of the old run have done so. If one stays away on a new timeline, that is a loss.
4. After a loss, one broker repairs the cluster: from the bucket if there is one, and otherwise with a new epoch.

A new run at a new address may be a copy, so the operator is asked first, unless `cluster_id` has answered in advance.

    continuity     JSON: a `Record`
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping
from hashlib import sha256
from typing import Any

import msgspec
from msgspec.structs import replace

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.runtime.clock import Clock
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import BROKERS, LANES, SECRET
from logmq.storage.cluster.metadata import doubts, identity
from logmq.storage.cluster.metadata.applicants import APPLICANTS
from logmq.storage.cluster.metadata.catalog import heads_in, location_of
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.recovery import restoring
from logmq.storage.cluster.recovery.backup_ancestry import MOVE, MOVE_KIND, MOVE_NAME
from logmq.storage.cluster.services.postgresql.pool import KeptConnections
from logmq.storage.cluster.services.services import (
    RETRY_S,
    DatabaseKV,
    KVStore,
    Objects,
    ServiceRefused,
    ServiceTimeout,
)

_log = logger("logmq.storage.cluster.continuity")

_KEY = "continuity"
_KEPT_MAX = 32
"""How many runs, addresses and incarnations are remembered. Forgetting one can only cause doubt."""
_AWAITED_LEASES = 3
"""For how many leases the brokers of the old run are awaited on a new timeline. Each takes one to notice a failover."""
_EPOCH_MS = 1000
"""Epochs count seconds, so repairs that are this far apart open different ones."""


class Record(msgspec.Struct, frozen=True):
    """What the database knows of its own past."""

    identity: str
    """Tells the KV store from a copy. Only the operator's recovery changes it, so it survives a failover."""
    run: str
    timeline: str
    """The timeline of the last run which brokers were allowed to join."""
    ends: dict[str, int] = {}
    """The last revision that is left of each earlier run."""
    awaited: list[str] | None = None
    """The incarnations that have yet to vouch for this run; None once brokers may join it."""
    loss: str | None = None
    """Why the cluster must be repaired before any broker joins."""
    repaired_ms: int = 0
    addresses: list[str] = []
    """Where brokers have reached this database."""
    objects: str = ""
    """The location of the bucket; empty without one. The first broker decides, before it announces itself."""

    users: list[str] = []
    """The names with which brokers have logged in. Some poolers choose the server by that alone."""
    is_mere_doubt: bool = False
    """Whether `loss` is only that nobody could vouch for a promoted standby."""


class LastSeen:
    """What a process remembers of the database from one membership to the next."""

    def __init__(self) -> None:
        self.incarnations: deque[str] = deque(maxlen=_KEPT_MAX)
        self.kv: DatabaseKV | None = None
        """The store of its last membership, which knows the last revision that it saw."""
        self.repaired_ms = 0
        """The last repair before that membership."""
        self.timeline: str | None = None
        """The last one that it has tried to join."""
        self.connections: KeptConnections[Any] = KeptConnections()

    def missing_in(self, record: Record, kv: DatabaseKV) -> str | None:
        """What this process saw and the database lacks, in words; None if nothing."""
        if self.kv is None or self.kv is kv:
            return None
        seen = self.kv.seen_revision
        ends = record.ends | {kv.run.name: kv.run.revision}
        was_refused_here = self.kv.is_broken and self.kv.run.name == kv.run.name  # others may have caught up
        if was_refused_here or ends.get(self.kv.run.name, 0) < seen:
            return f"the database has gone back in time, and lacks revision {seen}, which a broker had seen"
        return None


async def open_guard(kv: KVStore, last_seen: LastSeen | None = None) -> RollbackGuard:
    """The guard that this store needs. Ordering: as `DatabaseGuard.open`. Raises: ServiceTimeout."""
    return await DatabaseGuard.open(kv, last_seen) if isinstance(kv, DatabaseKV) else RollbackGuard(kv)


class RollbackGuard:
    """Keeps brokers and commands from using an outdated store, or a copy. On etcd, the bucket alone shows that."""

    def __init__(self, kv: KVStore) -> None:
        self._kv = kv

    @property
    def has_bucket(self) -> bool:
        """Whether the brokers keep their objects in an object store."""
        return True

    @property
    def may_be_copy(self) -> bool:
        """Whether this process must leave the bucket alone until `accept_address` has judged the store's address."""
        return False

    def check_address(self) -> None:
        """Refuse a store that may be a copy. Raises: StartupError."""
        if problem := self.address_problem():
            raise StartupError(problem)

    def address_problem(self) -> str | None:
        """A message if the store may be a copy."""
        return None

    def check_objects(self, url: str | None) -> None:
        """Refuse a bucket that the cluster does not have, or the lack of one. Raises: StartupError."""

    def check_copy(self, config: Config) -> None:
        """Refuse a copy that would take over the bucket of its original. Raises: StartupError."""

    async def accept_address(self, config: Config, clock: Clock) -> None:
        """Refuse to start a broker on a store that may be a copy. Raises: StartupError."""

    async def settle(self, incarnation: str, objects: Objects, config: Config, clock: Clock) -> None:
        """Return when this broker may announce itself."""

    async def confirm_joining(self, config: Config) -> None:
        """Check that this broker may stay, after it has announced itself."""

    async def recover(
        self, objects: Objects, config: Config, clock: Clock, *, accepts_loss: bool = False, is_copy: bool = False
    ) -> restoring.Recovered:
        """Rebuild the store from the objects, for the operator."""
        return await restoring.recover(self._kv, objects, config, clock, accepts_loss=accepts_loss)


class DatabaseGuard(RollbackGuard):
    """Reads and changes the `Record` of one database. All methods raise ServiceTimeout."""

    _kv: DatabaseKV

    def __init__(self, kv: DatabaseKV, last_seen: LastSeen) -> None:
        super().__init__(kv)
        self._last_seen = last_seen
        self._record = Record(_new_identity(), kv.run.name, kv.run.timeline)
        self._revision = 0
        self._waited_s = 0.0
        """How long it has waited for other brokers, without the time in which the database did not answer."""

    @classmethod
    async def open(cls, kv: DatabaseKV, last_seen: LastSeen | None = None) -> DatabaseGuard:
        """Record a new run. Ordering: before any other commit, whose revision would hide a lost one."""
        guard = cls(kv, last_seen or LastSeen())
        guard._last_seen.timeline = kv.run.timeline
        while (record := await guard._read()).run != kv.run.name:
            awaited = {key.removeprefix(BROKERS) for key in await kv.under(BROKERS)}
            if record.timeline != kv.run.timeline:  # leases end, but heads still say who could have written last
                awaited |= {head.owner for head in heads_in(await kv.under(LANES)).values()}
            ends = [*record.ends.items(), (record.run, kv.run.revision)][-_KEPT_MAX:]
            begun = replace(record, run=kv.run.name, ends=dict(ends), awaited=sorted(awaited), is_mere_doubt=False)
            await guard._write(begun)
        return guard

    async def _read(self) -> Record:
        if (stored := await self._kv.get(_KEY)) is not None:
            self._record = msgspec.json.decode(stored.value, type=Record)
            self._revision = stored.revision
        self._kv.identity = self._record.identity
        return self._record

    async def _write(self, record: Record, deletes: Iterable[str] = ()) -> bool:
        """Replace the record that was last read; returns False if somebody else was quicker."""
        puts = {_KEY: msgspec.json.encode(record)}
        return await self._kv.commit({_KEY: self._revision}, puts, deletes) is not None

    @property
    def has_bucket(self) -> bool:
        """Whether the brokers keep their objects outside the database."""
        return bool(self._record.objects)

    @property
    def may_be_copy(self) -> bool:
        """Whether this process has never been a member on this database."""
        return self._last_seen.kv is None

    def address_problem(self, *, any_user_counts: bool = False) -> str | None:
        """A message if this may be a copy, whose peers and bucket are those of its original.

        A run that brokers have joined is the same server under any address, such as that of a pooler. Logins are
        rotated, so unless `any_user_counts`, only the part of a name counts by which a pooler has chosen the server.
        """
        record, run = self._record, self._kv.run
        if record.awaited is None or self._last_seen.kv is not None:
            return None

        if any_user_counts:
            is_known_user = run.user in record.users
        else:
            is_known_user = any(user.endswith(run.project) for user in record.users)

        if record.addresses and set(record.addresses).isdisjoint(run.addresses):
            change = f"was at {record.addresses[-1]}, and is now at {run.addresses[0]}"
        elif record.users and not is_known_user:
            change = f"was reached as the user {record.users[-1]}, and now as {run.user}"
        else:
            return None
        return (
            f"this cluster's database {change}. If it replaces that one, run: logmq cluster recover --replacement. If"
            " it is a copy, such as for staging, run: logmq cluster recover --copy"
        )

    def check_objects(self, url: str | None) -> None:
        """Refuse a bucket that the cluster does not have, or the lack of one. Raises: StartupError."""
        if self._revision and self.has_bucket != (url is not None):
            raise self._wrong_objects()

    def _wrong_objects(self) -> StartupError:
        if self.has_bucket:
            return StartupError(f"this cluster keeps its messages in {self._record.objects}: give that in --objects")
        return StartupError("this cluster keeps its messages in the database: leave out --objects")

    # -- a broker that joins -----------------------------------------------------------------------------------------

    async def accept_address(self, config: Config, clock: Clock) -> None:
        """Refuse a possible copy, unless the settings name this cluster. Ordering: before the bucket is contacted.

        A copy may have inherited the settings. Nothing tells it from a replacement, so it must be harmless as either.
        """
        await self._read()
        cluster_id = await identity.id_of(self._kv)
        is_named = config.cluster_id is not None and config.cluster_id == cluster_id
        if config.cluster_id is not None and not is_named:
            _log.warning("cluster_id is not the id of this cluster, and has no effect", extra={"id": cluster_id})

        problem = self.address_problem(any_user_counts=is_named)
        if problem is None:
            return
        if self.has_bucket:
            limit = ". cluster_id cannot decide this, since a copy would share the bucket" if is_named else ""
            raise StartupError(problem + limit)
        if not is_named:
            raise StartupError(f"{problem}. To accept new addresses without asking, set LOGMQ_CLUSTER_ID={cluster_id}")
        self.check_objects(config.objects)
        await self._record_move(config, clock)

    async def _record_move(self, config: Config, clock: Clock) -> None:
        """Cut the ties to what may be an original: the secret of its brokers, and the right to replace its backups."""
        kv, run = self._kv, self._kv.run
        recorded = await kv.get(MOVE)
        if recorded is not None and recorded.value.decode() == run.name:
            return
        if not await self._write(self._record, [SECRET, *await kv.under(APPLICANTS)]):
            raise ServiceTimeout("another broker is joining at the same time")
        meta = ClusterMeta(kv, f"command-{uuid4().hex}", {}, config, clock)
        await meta.change_entries(MOVE_KIND, {MOVE_NAME: run.name})
        _log.warning("accepting the database's new address because of cluster_id", extra={"address": run.addresses[0]})

    async def settle(self, incarnation: str, objects: Objects, config: Config, clock: Clock) -> None:
        """Return when this broker may announce itself. Raises: StartupError, ForeignObjects."""
        kv, last_seen = self._kv, self._last_seen
        location = location_of(config.objects)
        while True:
            record = await self._read()
            self.check_objects(config.objects)
            missing = last_seen.missing_in(record, kv)
            if record.loss is not None:
                await self._repair(objects, config, clock)
            elif missing and record.repaired_ms <= last_seen.repaired_ms:
                await self._report(missing)
            elif record.awaited is not None:
                await self._review(record.awaited, config.cluster_lease_ms / 1000)
            elif self._revision == 0:
                await identity.check(kv, objects)  # another cluster's bucket must not be recorded
                await self._write(replace(record, objects=location))
            elif location != record.objects and not await identity.check(kv, objects):  # a moved bucket is marked
                raise self._wrong_objects()
            else:
                if missing:  # it has been repaired, but perhaps as a mere doubt
                    await doubts.add_proof(kv, ClusterMeta(kv, incarnation, {}, config, clock), missing)
                last_seen.incarnations.append(incarnation)
                last_seen.kv = kv
                last_seen.repaired_ms = record.repaired_ms
                return

    async def _report(self, loss: str, *, is_mere_doubt: bool = False) -> None:
        if not await self._kv.under(LANES):  # a restore may be under way
            raise ServiceRefused(
                "the database no longer has this cluster: restore it, or restart the brokers to begin a new one"
            )
        repaired_ms = max(self._record.repaired_ms, self._last_seen.repaired_ms)
        await self._write(replace(self._record, loss=loss, is_mere_doubt=is_mere_doubt, repaired_ms=repaired_ms))

    async def _review(self, awaited: list[str], lease_s: float) -> None:
        """Take the next step towards a verdict on a new run, in which this broker misses nothing."""
        record, kv = self._record, self._kv
        is_new_timeline = record.timeline != kv.run.timeline
        others = [one for one in awaited if one not in self._last_seen.incarnations]
        if others != awaited:
            await self._write(replace(record, awaited=others))
        elif others and self._waited_s < lease_s * (_AWAITED_LEASES if is_new_timeline else 1):
            await asyncio.sleep(RETRY_S)
            self._waited_s += RETRY_S
        elif others and is_new_timeline and await kv.under(LANES):
            doubt = f"the database has failed over or was restored, and broker {others[0]} is not there to vouch for it"
            await self._report(doubt, is_mere_doubt=await kv.was_promoted_from(record.timeline))
        elif await self._write(replace(record, awaited=None, timeline=kv.run.timeline), await kv.under(BROKERS)):
            what = "failed over" if is_new_timeline else "restarted"
            _log.info(f"the database has {what}, and no broker misses anything")

    async def confirm_joining(self, config: Config) -> None:
        """Record this broker's addresses, and check that no repair has begun. Ordering: after its announcement.

        A repair does the opposite: it records the loss, and then evicts all brokers. So none of them outlives it.
        """
        while True:
            record = await self._read()
            if record.loss is not None or record.repaired_ms != self._last_seen.repaired_ms:
                raise ServiceTimeout("the cluster is being repaired")
            addresses = list(dict.fromkeys([*record.addresses, *self._kv.run.addresses]))[-_KEPT_MAX:]
            users = list(dict.fromkeys([*record.users, self._kv.run.user]))[-_KEPT_MAX:]
            joined = replace(record, addresses=addresses, users=users, objects=location_of(config.objects))
            if joined == record or await self._write(joined):
                return

    # -- repairs -----------------------------------------------------------------------------------------------------

    async def _repair(self, objects: Objects, config: Config, clock: Clock) -> None:
        kv = self._kv
        await identity.check(kv, objects)
        async with restoring.recovery_lock(kv) as lock:
            loss = (await self._read()).loss
            if loss is None:  # another broker was quicker
                return
            now_ms = self._repair_time_ms(clock)
            await self._evict_all(lock)
            if config.objects is None:
                earlier = await doubts.read_doubts(kv)
                recovered = await restoring.open_epoch(kv, objects, lock, loss, now_ms, accepts_loss=False)
                if self._record.is_mere_doubt and (earlier is None or not earlier.need_operator):
                    await self._commit_locked(lock, doubts.timed_hold(now_ms), [])
            else:
                _log.warning("recovering the database from the bucket, which takes a while", extra={"reason": loss})
                # A member knows that the bucket is its own. Peers that have yet to notice the failover would object.
                recovered = await restoring.rebuild(
                    kv, objects, config, clock, lock, accepts_loss=False, asks_first=self._last_seen.kv is None
                )
            await self._finish(self._record, lock, now_ms)
            restoring.log_outcome(kv, recovered)

    def check_copy(self, config: Config) -> None:
        """Refuse a copy that would take over the bucket of its original. Raises: StartupError."""
        if self.has_bucket and location_of(config.objects) in {"", self._record.objects}:
            raise StartupError(
                f"a copy needs objects of its own: copy {self._record.objects} to another path, and give that in"
                " --objects"
            )

    async def recover(
        self, objects: Objects, config: Config, clock: Clock, *, accepts_loss: bool = False, is_copy: bool = False
    ) -> restoring.Recovered:
        """The operator's recovery, after which the cluster belongs at this address. A copy gets an id of its own.

        Without a bucket nothing can show that the database is complete, so a new epoch begins.

        Raises: StartupError, ForeignObjects. It can then be called again.
        """
        kv = self._kv
        async with restoring.recovery_lock(kv) as lock:
            record = await self._read()
            copy_id = sha256(f"{record.identity} {kv.run.addresses} {kv.run.user}".encode()).hexdigest()[:22]
            await identity.finish_renaming(kv, objects, copy_id)
            await identity.check_recoverable(kv, objects)
            if record.awaited is not None:  # they belong to an earlier run
                await self._evict_all(lock)
            await restoring.wait_for_leases(kv, config)

            now_ms = self._repair_time_ms(clock)
            kv.identity = _new_identity()
            if config.objects is None:
                loss = record.loss or "the database was recovered with logmq cluster recover"
                if await kv.under(LANES) and not await self._write(replace(record, loss=loss, is_mere_doubt=False)):
                    raise ServiceTimeout("a broker has started during the recovery: stop all of them, and try again")
                await self._evict_all(lock)
                recovered = await restoring.open_epoch(kv, objects, lock, loss, now_ms, accepts_loss=accepts_loss)
            else:
                recovered = await restoring.rebuild(kv, objects, config, clock, lock, accepts_loss=accepts_loss)

            if is_copy:
                await identity.rename(kv, objects, copy_id)
            moved = replace(
                record,
                identity=kv.identity,
                addresses=list(kv.run.addresses),
                users=[kv.run.user],
                objects=location_of(config.objects),
            )
            await self._finish(moved, lock, now_ms)
            return recovered

    def _repair_time_ms(self, clock: Clock) -> int:
        return max(clock.now_ms(), self._record.repaired_ms + _EPOCH_MS)

    async def _evict_all(self, lock: Mapping[str, int]) -> None:
        """The secret goes too, so that brokers which still use the former database are no peers of the new ones."""
        await self._commit_locked(lock, {}, [SECRET, *await self._kv.under(BROKERS)])

    async def _finish(self, record: Record, lock: Mapping[str, int], now_ms: int) -> None:
        repaired = replace(record, timeline=self._kv.run.timeline, awaited=None, loss=None, repaired_ms=now_ms)
        await self._commit_locked(lock, {_KEY: msgspec.json.encode(repaired)}, [])

    async def _commit_locked(self, lock: Mapping[str, int], puts: Mapping[str, bytes], deletes: list[str]) -> None:
        if await self._kv.commit(lock, puts, deletes) is None:
            raise ServiceTimeout("the lease of this recovery has expired")


def _new_identity() -> str:
    return uuid4().hex[:16]
