"""Copies a running cluster to another object store, as it was at one moment.

A plain copy of the bucket takes a while, during which brokers replace and delete objects. So a backup suspends garbage
collection, reads the metadata and all heads at one revision of etcd, and copies the objects that these heads reach.
Objects never change, so those that the target has are skipped.

The last write is a catalog with the heads. Only then are the objects of the previous backup deleted, so the target has
a complete backup at all times. It is never replaced by one with missing or damaged records, of which it may have the
last good copy. restoring.py turns it into the object store of a cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256

from logmq.checksum import crc32c
from logmq.clock import Clock
from logmq.errors import StartupError
from logmq.storage.cluster import identity
from logmq.storage.cluster.acknowledged import check_keys
from logmq.storage.cluster.catalog import (
    BACKUPS,
    Catalog,
    encode_catalog,
    heads_in,
    list_catalogs,
    location_of,
    metadata_in,
    number_of,
    numbered,
    read_whole,
)
from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    HOLDS,
    PACKS,
    PROBES,
    SEGMENTS,
    WAL,
    Extent,
    Head,
    MalformedObject,
)
from logmq.storage.cluster.lane import LaneLog
from logmq.storage.cluster.locks import locked
from logmq.storage.cluster.pages import Pages
from logmq.storage.cluster.parallel import for_each
from logmq.storage.cluster.services.services import Keys, ObjectMissing, Objects, answered_within
from logmq.storage.cluster.takeover import load
from logmq.storage.cluster.view import announced

_FIRST_FORMAT_WITH_HOLDS = 3
_RETRY_TIME_S = 60.0


@dataclass(slots=True)
class BackedUp:
    """The outcome of a backup."""

    object_count: int = 0
    copied_count: int = 0
    copied_size: int = 0
    problems: list[str] = field(default_factory=list)
    """Which objects are missing or damaged in the cluster, and so in its first backup too."""


async def back_up(
    keys: Keys, source: Objects, target: Objects, urls: tuple[str, str], clock: Clock, *, full: bool = False
) -> BackedUp:
    """`urls` are those of the source and the target. `full` also copies the objects that the target has already.

    Raises: StartupError, ForeignObjects, ServiceTimeout.
    """
    source_location, target_location = map(location_of, urls)
    await identity.check_marked(source)
    await identity.check(keys, source)
    await check_keys(keys, source)
    if any(announced(one).format < _FIRST_FORMAT_WITH_HOLDS for one in (await keys.under(BROKERS)).values()):
        raise StartupError("a running cluster can be backed up once all of its brokers have been upgraded")

    # One key both suspends garbage collection and keeps other backups away from this target.
    async with locked(keys, f"{HOLDS}{sha256(target_location.encode()).hexdigest()[:16]}/", "backup") as lock:
        await _prepare(source, target)
        stored = await keys.under("")
        heads = heads_in(stored)
        catalog = Catalog(metadata_in(stored), source_location, clock.now_ms(), heads)
        checkpoints = {head.checkpoint for head in heads.values() if head.checkpoint is not None}
        present = {name for kind in (WAL, CHECKPOINTS, SEGMENTS, PACKS) for name in await target.names(kind)}
        skipped = set() if full else present
        records, extents = await _reached(source, heads, skipped)
        has_previous = any(map(number_of, await _backups_in(target)))  # number 0 only marks the target

        done = BackedUp(len(records) + len(checkpoints))
        copy = partial(_copy, source, target, extents, done, copies_damage=not has_previous)
        await copy(records - skipped)
        await copy(checkpoints - skipped)  # never before what they refer to
        if done.problems and has_previous:
            raise StartupError(
                f"{done.problems[0]} in the cluster, so the previous backup is kept: see logmq cluster verify, and"
                " back up to another target until the cluster is repaired"
            )

        if await answered_within(_RETRY_TIME_S, partial(keys.commit, lock, {})) is None:
            raise StartupError("the backup has lost its lease in etcd: run it again, and it continues where it stopped")
        earlier = await _backups_in(target)
        await target.put(numbered(BACKUPS, max(map(number_of, earlier), default=0) + 1), await encode_catalog(catalog))
        await target.delete(earlier)
        await target.delete(sorted(present - records - checkpoints))
        return done


async def _prepare(source: Objects, target: Objects) -> None:
    """Mark an empty target as a backup of this cluster, or check that it is one."""
    if not await _backups_in(target):
        if any(not name.startswith(PROBES) for name in await target.names("")):
            raise StartupError("the target is neither empty nor a backup of a cluster: choose another path")
        await target.put(numbered(BACKUPS, 0), b"logmq cluster backup\n")
    await identity.copy_mark(source, target)


async def _backups_in(target: Objects) -> list[str]:
    """Raises: StartupError: a cluster uses the target, as it does once the backup there has been restored."""
    listing = await list_catalogs(target)
    if listing.in_generations:
        raise StartupError("the target is the object store of a cluster, not a backup: choose another path")
    return listing.backups


async def _reached(
    objects: Objects, heads: Mapping[int, Head], skipped: set[str]
) -> tuple[set[str], dict[str, list[Extent]]]:
    """All objects that these lanes need, except their checkpoints; and the extents in those that are not skipped."""
    names: set[str] = set()
    extents: dict[str, list[Extent]] = {}
    pages = Pages(objects)

    async def visit(log: LaneLog) -> None:
        await pages.visit_objects(log, names.add)
        async for entry in pages.walk(log):
            if isinstance(entry, Extent) and entry.size and entry.object not in skipped:
                extents.setdefault(entry.object, []).append(entry)

    try:
        lanes = (await load(objects, heads)).values()
        names.update(name for lane in lanes for name in lane.recent.values())
        logs = [log for lane in lanes for log in lane.logs.values()]
        await for_each(logs, visit)
    except (ObjectMissing, MalformedObject) as error:
        raise StartupError(f"an object is missing or damaged ({error}): see logmq cluster verify") from error
    return names, extents


async def _copy(
    source: Objects,
    target: Objects,
    extents: Mapping[str, list[Extent]],
    done: BackedUp,
    names: Iterable[str],
    *,
    copies_damage: bool,
) -> None:
    async def copy(name: str) -> None:
        try:
            parts = await answered_within(_RETRY_TIME_S, partial(read_whole, source, name))
        except ObjectMissing:
            done.problems.append(f"{name} is missing")
            return

        data = memoryview(b"".join(parts))
        if any(crc32c(data[one.position : one.position + one.size]) != one.crc for one in extents.get(name, ())):
            done.problems.append(f"{name} is damaged")
            if not copies_damage:  # the next backup would take it for a good one
                return

        await answered_within(_RETRY_TIME_S, partial(target.put, name, *parts))
        done.copied_count += 1
        done.copied_size += sum(map(len, parts))

    await for_each(sorted(names), copy)
