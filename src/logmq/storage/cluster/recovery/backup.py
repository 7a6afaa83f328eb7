"""Copies a running cluster to another object store, as it was at one moment.

A plain copy of the bucket takes a while, during which brokers replace and delete objects. So a backup suspends garbage
collection, reads the metadata and all heads at one revision of etcd, and copies the objects that these heads reach.
Objects never change, so those that the target has are skipped.

The last write is a catalog with the heads. Only then are the objects of the previous backup deleted, so the target has
a complete backup at all times. It is never replaced by one with missing or damaged records, of which it may have the
last good copy, nor by one from another branch of the cluster's history (backup_ancestry.py). restoring.py turns it
into the object store of a cluster.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256

from logmq.errors import StartupError
from logmq.records.checksum import crc32c
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import (
    BROKERS,
    HOLDS,
    LANES,
    Head,
    MalformedObject,
    Page,
)
from logmq.storage.cluster.log.head_notes import check_keys
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.maintenance.garbage import KINDS
from logmq.storage.cluster.maintenance.inventory import Inventory, new_inventory
from logmq.storage.cluster.metadata import identity
from logmq.storage.cluster.metadata.catalog import (
    BACKUPS,
    Catalog,
    encode_catalog,
    heads_in,
    list_catalogs,
    location_of,
    metadata_in,
    number_of,
    numbered,
    read_catalog,
    read_whole,
)
from logmq.storage.cluster.metadata.doubts import doubts_in
from logmq.storage.cluster.metadata.meta import dropped_logs_in
from logmq.storage.cluster.metadata.view import announced
from logmq.storage.cluster.recovery.backup_ancestry import MOVE, descends_from, position_of
from logmq.storage.cluster.services.locks import locked
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects, ScannableObjects, answered_within
from logmq.storage.objects.contract import PROBES
from logmq.storage.objects.retrying import RequestAbandoned
from logmq.wire.protocol import PREVIOUS_PROTOCOL

_RETRY_TIME_S = 60.0
_MARKER = b"logmq cluster backup\n"
_UNCONFIRMED = (
    "this cluster was recovered, and may be a rehearsal. Back up to another path, or run logmq cluster confirm if this"
    " cluster replaces the original"
)


@dataclass(slots=True)
class BackedUp:
    """The outcome of a backup."""

    object_count: int = 0
    copied_count: int = 0
    copied_size: int = 0
    problems: list[str] = field(default_factory=list)
    """Which objects are missing or damaged in the cluster, and so in its first backup too."""


async def back_up(
    kv: KVStore,
    source: Objects,
    target: ScannableObjects,
    urls: tuple[str, str],
    clock: Clock,
    *,
    full: bool = False,
    is_replacement: bool = False,
) -> BackedUp:
    """`urls` are those of the source and the target. `full` also copies the objects that the target has already.

    With `is_replacement`, the operator says that a database which has moved since the last backup is no copy.
    Both stores should retry their requests, see `CommandObjects`.

    Raises: StartupError, ForeignObjects, ServiceTimeout.
    """
    source_location, target_location = map(location_of, urls)
    await identity.check_marked(source)
    await identity.check(kv, source)
    await check_keys(kv, source)
    if any(announced(one).protocol < PREVIOUS_PROTOCOL for one in (await kv.under(BROKERS)).values()):
        raise StartupError("a running cluster can be backed up once all of its brokers have been upgraded")

    # One key both suspends garbage collection and keeps other backups away from this target.
    async with locked(kv, f"{HOLDS}{sha256(target_location.encode()).hexdigest()[:16]}/", "backup") as lock:
        stored = await kv.under("")
        heads = heads_in(stored)
        catalog = Catalog(metadata_in(stored), source_location, clock.now_ms(), heads)
        await _prepare(source, target, catalog, is_replacement=is_replacement)
        has_previous = any(map(number_of, await _backups_in(target)))  # number 0 only marks the target

        with new_inventory() as inventory:
            for kind in KINDS:
                await target.scan(kind, inventory.add_listed)
            copier = _Copier(source, target, inventory, full=full, copies_damage=not has_previous)
            try:
                done = await copier.copy_lanes(heads, dropped_logs_in(catalog.values))
            except RequestAbandoned as error:
                state = "the previous backup is kept" if has_previous else "the backup is incomplete"
                raise StartupError(f"{error}; {state}, and the next run continues where this one stopped") from error
            if done.problems and has_previous:
                raise StartupError(
                    f"{done.problems[0]} in the cluster, so the previous backup is kept: see logmq cluster verify, and"
                    " back up to another target until the cluster is repaired"
                )

            if await answered_within(_RETRY_TIME_S, partial(kv.commit, lock, {})) is None:
                raise StartupError(
                    f"the backup has lost its lease in {kv.name}: run it again to continue where it stopped"
                )
            await _replace_catalog(target, catalog, is_replacement=is_replacement)
            async for names in inventory.unneeded():
                await target.delete(names)
        return done


async def copy_back(source: ScannableObjects, kv: KVStore, target: ScannableObjects) -> None:
    """Copy a backup into the empty object store of a cluster that is to be recovered from it. It can be repeated.

    Raises: StartupError, ForeignObjects, ServiceTimeout.
    """
    listing = await list_catalogs(source)
    if not listing.backups or listing.catalog is None:
        raise StartupError("there is no complete backup at this address: check --from")

    found = await list_catalogs(target)
    if found.in_generations or await kv.under(LANES):
        raise StartupError(
            "a backup can only be restored into an empty cluster: choose a new one. If a restore was interrupted after"
            " the copying, repeat it without --from"
        )
    if not found.backups:
        await target.scan("", _check_empty)
    elif found.catalog not in {None, listing.catalog}:
        raise StartupError("the target has another backup already: choose a new one")

    async def copy(name: str) -> None:
        try:
            await target.put(name, *await read_whole(source, name))
        except ObjectMissing as error:
            raise StartupError("the backup is being updated: try again when that has finished") from error

    await target.put(numbered(BACKUPS, 0), _MARKER)  # so that no broker starts on a part of it
    await identity.copy_mark(source, target)
    with new_inventory() as inventory:
        for kind in KINDS:
            await source.scan(kind, inventory.add_listed)
        async for names in inventory.unneeded():
            await for_each(names, copy)
    await copy(listing.catalog)


async def _prepare(source: Objects, target: ScannableObjects, catalog: Catalog, *, is_replacement: bool) -> None:
    """Mark an empty target as a backup of this cluster, or check that it is one that `catalog` may replace."""
    earlier = await _backups_in(target)
    if not earlier:
        await target.scan("", _check_empty)
        await target.put(numbered(BACKUPS, 0), _MARKER)
    await identity.copy_mark(source, target)
    await _check_history(target, earlier, catalog, is_replacement=is_replacement)


def _check_empty(names: list[str]) -> None:
    if any(not name.startswith(PROBES) for name in names):
        raise StartupError("the target is neither empty nor a backup of a cluster: choose another path")


async def _replace_catalog(target: Objects, catalog: Catalog, *, is_replacement: bool) -> None:
    earlier = await _backups_in(target)
    # Again, as the lock does not keep out a cluster with another etcd.
    await _check_history(target, earlier, catalog, is_replacement=is_replacement)
    await target.put(numbered(BACKUPS, max(map(number_of, earlier), default=0) + 1), await encode_catalog(catalog))
    await target.delete(earlier)


async def _check_history(target: Objects, earlier: Sequence[str], catalog: Catalog, *, is_replacement: bool) -> None:
    """Check that a backup would only move forward along its own history. Raises: StartupError."""
    name = max(filter(number_of, earlier), default=None)
    if name is None:
        return
    try:
        previous = await read_catalog(target, name)
    except MalformedObject, ObjectMissing:
        if doubts_in(catalog.values):
            raise StartupError(f"{name} in the target cannot be read, and {_UNCONFIRMED}") from None
        return  # it cannot be restored, so it is repaired

    assert catalog.heads is not None
    position = position_of(previous.values, previous.heads or {})
    refusal = f"refusing to replace the backup of {previous.location} from {previous.time}"
    if not descends_from(catalog.values, catalog.heads, position):
        raise StartupError(
            f"{refusal}: it is not part of this cluster's history, so it may have data that this cluster lacks. One of"
            " the two was restored from an earlier backup or copy, or has lost data. Back up to another path"
        )
    if doubts_in(catalog.values) and position.branch != position_of(catalog.values, catalog.heads).branch:
        raise StartupError(f"{refusal}: {_UNCONFIRMED}")
    if catalog.values.get(MOVE) != previous.values.get(MOVE) and not is_replacement:
        raise StartupError(
            f"{refusal}: the database has got a new address since then, so it may be a copy. If it has taken the place"
            " of the original, back up once with --replacement; otherwise back up to another path"
        )


async def _backups_in(target: Objects) -> list[str]:
    """The backups in a target. Raises: StartupError: a cluster uses it, as after a restore of the backup there."""
    listing = await list_catalogs(target)
    if listing.in_generations:
        raise StartupError("the target is the object store of a cluster, not a backup: choose another path")
    return listing.backups


class _Copier:
    """Copies what lanes need, and marks it as needed in the inventory of the target."""

    def __init__(
        self, source: Objects, target: Objects, inventory: Inventory, *, full: bool, copies_damage: bool
    ) -> None:
        self._source = source
        self._target = target
        self._inventory = inventory
        self._full = full
        self._copies_damage = copies_damage
        self._pages = Pages(source, caches=False)
        self._done = BackedUp()

    async def copy_lanes(self, heads: Mapping[int, Head], dropped: Collection[int] = ()) -> BackedUp:
        """Copy all logs except those with the ids in `dropped`. Raises: StartupError: the index cannot be read."""
        try:
            lanes = (await load(self._source, heads)).values()
            self._inventory.add_needed(*(name for lane in lanes for name in lane.recent.values()))
            logs = [log for lane in lanes for log_id, log in lane.logs.items() if log_id not in dropped]
            await for_each(logs, self._mark_needed)
        except (ObjectMissing, MalformedObject) as error:
            raise StartupError(f"an object is missing or damaged ({error}): see logmq cluster verify") from error
        async for names in self._inventory.needed():
            await for_each(names, self._copy)

        checkpoints = sorted({head.checkpoint for head in heads.values() if head.checkpoint is not None})
        self._inventory.add_needed(*checkpoints)
        await for_each(checkpoints, self._copy)  # never before what they refer to
        return self._done

    def _is_skipped(self, name: str) -> bool:
        return not self._full and self._inventory.is_listed(name)

    async def _mark_needed(self, log: LaneLog) -> None:
        def opens(page: Page) -> bool:
            self._inventory.add_needed(page.object)
            return True

        async for entry in self._pages.walk(log, opens=opens):
            if isinstance(entry, Page):
                raise MalformedObject(f"the index page {entry.object} cannot be read")
            if entry.size:
                self._inventory.add_needed(entry.object)
                if not self._is_skipped(entry.object):
                    self._inventory.add_checksum(entry)

    async def _copy(self, name: str) -> None:
        self._done.object_count += 1
        if self._is_skipped(name):
            return
        try:
            parts = await read_whole(self._source, name)
        except ObjectMissing:
            self._done.problems.append(f"{name} is missing")
            return

        data = memoryview(b"".join(parts))
        checksums = self._inventory.checksums_of(name)
        if any(crc32c(data[one.position : one.position + one.size]) != one.crc for one in checksums):
            self._done.problems.append(f"{name} is damaged")
            if not self._copies_damage:  # the next backup would take it for a good one
                return

        await self._target.put(name, *parts)
        self._done.copied_count += 1
        self._done.copied_size += len(data)
