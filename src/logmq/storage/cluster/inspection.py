"""What an operator can do with a cluster from outside: each call connects, does its work and disconnects."""

from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager

from logmq.config import Config
from logmq.config.kinds import is_postgresql
from logmq.diagnostics.log_relay import logger
from logmq.errors import InternalTopic, StartupError, UnknownTopic
from logmq.model import INTERNAL_TOPICS, TopicPartition
from logmq.records.checksum import crc32c
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.runtime.sources import uuid4
from logmq.storage.cluster.formats import HOLDS, LANE_COUNT, LANES, TOPICS, Extent, Head, MalformedObject, Page, lane_of
from logmq.storage.cluster.log.head_notes import check_keys, is_outdated
from logmq.storage.cluster.log.lane import Lane, LaneLog
from logmq.storage.cluster.log.missing_objects import missing_ranges, ranges
from logmq.storage.cluster.log.pages import Pages, placeholder
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.maintenance.dropped_objects import visit_dropped
from logmq.storage.cluster.maintenance.inventory import Inventory, new_inventory
from logmq.storage.cluster.metadata import doubts
from logmq.storage.cluster.metadata.catalog import heads_in, list_catalogs, location_of, metadata_in, read_catalog
from logmq.storage.cluster.metadata.catalog_writer import wait_for_brokers
from logmq.storage.cluster.metadata.identity import ForeignObjects, check, check_marked
from logmq.storage.cluster.metadata.meta import ClusterMeta, dropped_logs_in, topics_in
from logmq.storage.cluster.monitoring.overview import overview, with_contents
from logmq.storage.cluster.recovery import backup, restoring
from logmq.storage.cluster.recovery.database_rollback import open_guard
from logmq.storage.cluster.services.connecting import connect_kv, connect_objects, shown_address
from logmq.storage.cluster.services.services import (
    KVStore,
    ObjectMissing,
    Objects,
    ScannableObjects,
    ServiceRefused,
    ServiceTimeout,
    StoredValue,
)
from logmq.storage.objects.connecting import connect
from logmq.storage.objects.retrying import CommandObjects, RequestAbandoned
from logmq.wire.cluster_status import LaneOverview, Overview

_log = logger(__name__)

_ATTEMPTS = 3
_NAMED_MAX = 5
"""Partitions of an unreadable lane that are named."""
_NEEDS_UNKNOWN = (
    "not all leaders have reported which objects they need, so nothing counts as garbage: each does in its next"
    " checkpoint (checkpoint_interval_ms); try again then, with brokers running, and if it stays so, see logmq cluster"
    " verify. If the bucket is full, free space with --delete-topic"
)


@asynccontextmanager
async def connected(cluster: str, *, creates: bool = False) -> AsyncIterator[KVStore]:
    """The KV store. Raises: StartupError: it does not answer, or the objects are not this cluster's."""
    kv = await connect_kv(cluster, creates=creates)
    try:
        with _explained():
            await open_guard(kv)
            yield kv
    finally:
        await kv.close()


@asynccontextmanager
async def _with_objects(cluster: str, objects_url: str | None) -> AsyncIterator[tuple[KVStore, ScannableObjects]]:
    """Connect to the KV store, and to the objects for reading."""
    objects = None
    if objects_url is not None and not is_postgresql(cluster):  # a database may be a copy, so it is asked first
        objects = await _connect(objects_url, to_read=True)
    async with connected(cluster) as kv:
        guard = await open_guard(kv)
        guard.check_address()
        guard.check_objects(objects_url)
        yield kv, objects or await _objects_of(kv, objects_url, to_read=True)


async def _objects_of(kv: KVStore, url: str | None, *, to_read: bool = False) -> ScannableObjects:
    """The object store at an address; without one, the objects in the database."""
    return CommandObjects(await connect_objects(kv, url, to_read=to_read), url or kv.name)


@contextmanager
def _explained() -> Iterator[None]:
    """Turn whatever goes wrong with the services into a StartupError."""
    try:
        yield
    except (ForeignObjects, ServiceTimeout) as error:
        raise StartupError(str(error)) from error


async def _connect(url: str, *, to_read: bool = False) -> ScannableObjects:
    """An object store whose requests are retried for a while, and then raise StartupError."""
    return CommandObjects(await connect(url, to_read=to_read), url)


def no_such_cluster(cluster: str) -> str:
    """The message for an address under which there is nothing."""
    if is_postgresql(cluster):
        return f"there is no cluster at {shown_address(cluster)}: check the database and the schema in --cluster"
    from logmq.storage.cluster.services.etcd_nodes import EtcdAddress  # noqa: PLC0415 - an extra

    return f"there is no cluster named {EtcdAddress.parse(cluster).name!r} in this etcd: check the name in --cluster"


async def look(cluster: str) -> Overview:
    """The state of a cluster. Raises: StartupError: etcd does not answer."""
    async with connected(cluster) as kv:
        return await overview(kv)


def orphaned_lanes(found: Overview) -> int:
    """How many lanes no living broker leads; all of them before the first broker has started."""
    return LANE_COUNT - sum(one.leader is not None for one in found.lanes)


async def topic_names(cluster: str) -> list[str]:
    """The cluster's topics, including the brokers' internal ones. Raises: StartupError: etcd does not answer."""
    async with connected(cluster) as kv:
        return sorted(key.removeprefix(TOPICS) for key in await kv.under(TOPICS))


async def lanes_of(cluster: str, objects_url: str | None) -> list[LaneOverview]:
    """All lanes; if the objects are at hand, also the number of logs and bytes in each.

    Raises: StartupError: a service does not answer, or the lanes cannot be read.
    """
    if objects_url is None:
        async with connected(cluster) as kv:
            if (await open_guard(kv)).has_bucket:
                return (await overview(kv)).lanes
    async with _with_objects(cluster, objects_url) as (kv, objects):
        found = (await overview(kv)).lanes
        await check(kv, objects)
        await check_keys(kv, objects)
        return await with_contents(objects, found)


@asynccontextmanager
async def orphans(
    cluster: str, objects_url: str | None, *, delete: bool, topics: Collection[str] = ()
) -> AsyncIterator[AsyncIterator[list[str]]]:
    """Find the garbage, and `delete` it if wanted; maintenance/garbage.py says why that is safe at any time.

    `topics` are deleted first, or with `delete=False` taken to be. Nothing is written to the store, which may be full.
    The block gets the names, in pages.

    Raises: StartupError: a service fails, or it is not known what is needed. UnknownTopic, InternalTopic, Unavailable.
    """
    with new_inventory() as inventory:
        async with _with_objects(cluster, objects_url) as (kv, objects):
            await _find_unused(kv, objects, inventory, topics, drops=delete)
            if delete:
                async for names in inventory.unneeded():
                    await objects.delete(names)
            if delete and topics:
                await wait_for_brokers(kv)  # only now is there room for the brokers to save the deletion
        yield inventory.unneeded()


async def _find_unused(
    kv: KVStore, objects: ScannableObjects, inventory: Inventory, topics: Collection[str], *, drops: bool
) -> None:
    """Leave the garbage and the objects of deleted topics unneeded in `inventory`. Raises: as `orphans`."""
    unconfirmed = await doubts.read_doubts(kv)
    if unconfirmed is not None and unconfirmed.suspend_deletion:
        if topics:
            raise StartupError(doubts.WAITING)
        _log.warning(doubts.WAITING)  # not an error: scripts collect garbage right after a restore
        return

    await _check_not_held(kv)
    is_garbage_known = await _find_garbage(kv, objects, inventory)  # it also checks that the objects are ours
    log_ids = await _dropped_logs(kv, topics, drops=drops)
    if not is_garbage_known:
        if not log_ids:
            raise StartupError(_NEEDS_UNKNOWN)
        _log.warning("not all leaders have reported which objects they need, so only those of deleted topics count")
        async for names in inventory.unneeded():
            inventory.add_needed(*names)

    if log_ids:
        try:
            await visit_dropped(objects, heads_in(await kv.under(LANES)), log_ids, inventory.remove_needed)
        except (ObjectMissing, MalformedObject) as error:
            raise StartupError(f"a lane cannot be read ({error}): try again, or see logmq cluster verify") from error
        await _check_not_held(kv)


async def _check_not_held(kv: KVStore) -> None:
    if await kv.under(HOLDS):
        raise StartupError("garbage collection is suspended while a backup runs: try again after it")


async def _dropped_logs(kv: KVStore, names: Collection[str], *, drops: bool) -> set[int]:
    """The logs of all topics that are being dropped, and of these. With `drops` it begins to drop them, too."""
    meta = ClusterMeta(kv, f"command-{uuid4().hex}", {}, Config(), SYSTEM_CLOCK)
    existing = {topic.name: topic for topic in await meta.topics()}
    dropped = {topic.name: topic for topic, _ in meta.drops()}
    for name in names:
        if name in INTERNAL_TOPICS:
            raise InternalTopic(name)
        if name not in existing and name not in dropped:
            raise UnknownTopic(name)

    for name in sorted(existing.keys() & names):
        dropped[name] = await meta.begin_drop(name) if drops else existing[name]
    if names and drops:
        await meta.forget()
    return {log_id for topic in dropped.values() for log_id in topic.log_ids}


async def _find_garbage(kv: KVStore, objects: ScannableObjects, inventory: Inventory) -> bool:
    """List all objects into `inventory`, and mark those that are needed. Returns False if nothing may be deleted.

    This retries, as a checkpoint may be replaced before it is read.
    """
    for _ in range(_ATTEMPTS):
        inventory.clear()
        for kind in garbage.KINDS:
            await objects.scan(kind, inventory.add_listed)
        if await garbage.mark_needed(kv, objects, inventory):
            return True
    return False


async def recover(
    cluster: str,
    objects_url: str | None,
    *,
    accepts_loss: bool,
    backup_url: str | None = None,
    is_replacement: bool = False,
    is_copy: bool = False,
) -> restoring.Recovered:
    """Rebuild the KV store from the objects, after copying those from `backup_url` if it is given.

    A database at a new address must be a replacement or a copy. Raises: StartupError.
    """
    config = Config(cluster=cluster, objects=objects_url)
    source_url = backup_url or objects_url
    async with connected(cluster, creates=source_url is not None) as kv:
        guard = await open_guard(kv)
        if is_copy:
            guard.check_copy(config)
        elif not is_replacement:
            guard.check_address()

        if source_url is not None:
            await _check_marked(source_url)
        objects = await _objects_of(kv, objects_url)
        if backup_url is not None:
            await backup.copy_back(await _connect(backup_url, to_read=True), kv, objects)

        recovered = await guard.recover(objects, config, SYSTEM_CLOCK, accepts_loss=accepts_loss, is_copy=is_copy)
        stored = await kv.under("")
        lanes = [one for one in (await _load(objects, heads_in(stored))).values() if isinstance(one, Lane)]
        dropped = dropped_logs_in(metadata_in(stored))
        if missing := [one for one in await missing_ranges(objects, lanes) if one.log_id not in dropped]:
            _log.error(f"some records cannot be read, since {missing[0].reason}: see logmq cluster verify")
        return recovered


async def confirm(cluster: str) -> list[str]:
    """Confirm a recovery; returns the doubts that there were. Raises: StartupError, Unavailable."""
    async with connected(cluster) as kv:
        if not await kv.under(LANES):
            raise StartupError(no_such_cluster(cluster))
        meta = ClusterMeta(kv, f"command-{uuid4().hex}", {}, Config(), SYSTEM_CLOCK)
        confirmed = await doubts.confirm(kv, meta)
        await meta.forget()
        await wait_for_brokers(kv)
        return confirmed


async def _check_marked(objects_url: str) -> None:
    """Check that there is a cluster, without leaving anything at a mistyped address. Raises: StartupError."""
    with _explained():
        await check_marked(await _connect(objects_url, to_read=True))


async def back_up(
    cluster: str, objects_url: str | None, target_url: str, *, full: bool = False, is_replacement: bool = False
) -> backup.BackedUp:
    """Copy the cluster to another object store. Raises: StartupError."""
    if objects_url is not None and location_of(target_url).startswith(f"{location_of(objects_url)}/"):
        raise StartupError("the target is inside the cluster's own objects: choose another path")
    async with _with_objects(cluster, objects_url) as (kv, source):
        urls = objects_url or shown_address(cluster), target_url
        target = await _connect(target_url)
        return await backup.back_up(kv, source, target, urls, SYSTEM_CLOCK, full=full, is_replacement=is_replacement)


async def damage(cluster: str | None, objects_url: str | None) -> tuple[list[str], int]:
    """The missing or damaged records of all lanes, and how many bytes were checked.

    For a backup, without `cluster`, or if etcd is outdated, it checks what a recovery would find. While brokers are
    running, records that they have just trimmed may be reported as missing. Raises: StartupError.
    """
    if objects_url is not None:
        objects = await _connect(objects_url, to_read=True)
        with _explained():
            if cluster is None or (await list_catalogs(objects)).backups:
                return await _damage_after_recovery(objects, {}, objects_url)

    assert cluster is not None
    async with _with_objects(cluster, objects_url) as (kv, objects):
        await check(kv, objects)
        is_current = not await is_outdated(kv, objects)
        stored = await kv.under("")
        if not is_current:
            _log.warning(f"{kv.name} was restored or is older than the objects; checking what a recovery would find")
            return await _damage_after_recovery(objects, stored, objects_url)
        values = metadata_in(stored)
        findings, checked = await _damage(objects, heads_in(stored), _partitions(values), dropped_logs_in(values))
        return await _catalog_damage(objects) + findings, checked


async def _damage_after_recovery(
    objects: Objects, stored: Mapping[str, StoredValue], objects_url: str | None
) -> tuple[list[str], int]:
    await check_marked(objects)
    found = await restoring.survey(objects, stored, location_of(objects_url))
    for doubt in found.doubts:
        if doubt not in found.gaps:
            _log.warning(f"after a recovery, deletion would wait for your confirmation: {doubt}")
    findings, checked = await _damage(objects, found.heads, _partitions(found.values), dropped_logs_in(found.values))
    return found.gaps + findings, checked


async def _catalog_damage(objects: Objects) -> list[str]:
    name = (await list_catalogs(objects)).catalog
    try:
        if name is not None:
            await read_catalog(objects, name)
    except MalformedObject:
        return [f"{name}, the copy of topics and users, is damaged: restart a broker, which writes a new one"]
    except ObjectMissing:
        pass  # replaced in the meantime
    return []


def _partitions(values: Mapping[str, str]) -> dict[int, str]:
    """The name of each log's partition."""
    return {
        log_id: str(TopicPartition(topic.name, index))
        for topic in topics_in(values, with_dropping=True)
        for index, log_id in enumerate(topic.log_ids)
    }


async def _damage(
    objects: Objects, heads: Mapping[int, Head], names: Mapping[int, str], dropped: Collection[int] = ()
) -> tuple[list[str], int]:
    findings: list[str] = []
    checked = 0
    for lane_id, lane in (await _load(objects, heads)).items():
        if isinstance(lane, Exception):
            within = sorted(name for log_id, name in names.items() if lane_of(log_id) == lane_id)[:_NAMED_MAX]
            wrong = f"{lane} is missing" if isinstance(lane, ObjectMissing) else str(lane)
            findings.append(
                f"lane {lane_id} cannot be read completely, which affects {', '.join(within) or 'no topic'}: {wrong}"
            )
            continue
        for log_id, log in lane.logs.items():
            if log_id in dropped:
                continue
            checks = await _check(objects, log)
            findings += [
                f"{names.get(log_id, 'no topic')} (log {log_id}), offsets {one.first_offset} to {one.next_offset}:"
                f" {one.reason}; the next readable offset is {one.next_offset}"
                for one in ranges(log_id, checks)
            ]
            checked += log.size
    return findings, checked


async def _check(objects: Objects, log: LaneLog) -> list[tuple[Extent, str | None]]:
    """The extents that cannot be read, each with the reason, and the first good one after them with None."""
    checks: list[tuple[Extent, str | None]] = []
    async for entry in Pages(objects, caches=False).walk(log):
        if isinstance(entry, Page):
            checks.append((placeholder(entry, log), f"the index page {entry.object} is missing or damaged"))
            continue
        reason = await _wrong(objects, entry)
        if reason is not None or (checks and checks[-1][1] is not None):
            checks.append((entry, reason))
    return checks


async def _load(objects: Objects, heads: Mapping[int, Head]) -> dict[int, Lane | Exception]:
    """All lanes, or the error of each that cannot be read."""
    found: dict[int, Lane | Exception] = {}
    try:
        found |= await load(objects, heads)
    except ObjectMissing, MalformedObject:
        for lane, head in heads.items():
            try:
                found |= await load(objects, {lane: head})
            except (ObjectMissing, MalformedObject) as error:
                found[lane] = error
    return found


async def _wrong(objects: Objects, extent: Extent) -> str | None:
    if not extent.size:
        return "these records were lost before they were migrated to this cluster"
    try:
        data = await objects.get(extent.object, extent.position, extent.size)
    except ObjectMissing:
        return f"{extent.object} is missing"
    except RequestAbandoned as error:
        if not isinstance(error.__cause__, ServiceRefused):
            raise
        return str(error.__cause__)
    return None if crc32c(data) == extent.crc else f"{extent.object} does not match its checksum"
