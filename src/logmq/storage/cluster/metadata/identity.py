"""Marking a location in the object store with the cluster that it belongs to.

Brokers delete all objects that their cluster does not need. Two clusters at one location would delete each other's
objects, and so would a cluster that started over without its KV store. So the location is marked with the cluster's
id, which the KV store holds too; if the two differ, nothing is written or deleted.

    cluster     JSON: the id of the cluster, and as `format` its protocol number; beside `wal/` and the others

A broker with a lower protocol number leaves the location alone: it would misread the objects, or report damage.
"""

import json
from typing import NamedTuple

from logmq.storage.cluster.formats import COUNTERS, FORMAT, LANES, OLDEST_FORMAT, decode_head
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects
from logmq.storage.objects.contract import CLUSTER_MARK
from logmq.wire.protocol import PROTOCOL

_MARK_SIZE_MAX = 1024


class ForeignObjects(Exception):
    """The objects belong to another cluster than the keys, or to another LogMQ version; the message says what to do."""


class _Mark(NamedTuple):
    cluster_id: str
    protocol: int


async def check(kv: KVStore, objects: Objects) -> bool:
    """Check that the location belongs to this cluster; returns False if it is not marked yet.

    Raises: ForeignObjects, OutcomeUnknown.
    """
    ours = await id_of(kv)
    theirs = await _theirs(objects)
    if ours is not None and theirs is None:
        heads = await kv.under(LANES)
        if any(decode_head(one.value).object is not None for one in heads.values()):
            theirs = await _theirs(objects)  # another broker may have just marked it
            if theirs is None:
                raise ForeignObjects(f"the objects of cluster {ours} are not there: is this its bucket and path?")
    if theirs is None:
        return False
    if ours == theirs:
        return True
    if ours is None or not await kv.under(LANES):  # `logmq user add` leaves an id in an empty etcd
        raise ForeignObjects(
            f"the objects belong to cluster {theirs}, of which {kv.name} knows nothing: check --cluster and"
            f" --objects, and give a new cluster a path of its own; if {kv.name} was lost or this is a backup, run:"
            " logmq cluster recover --cluster ... --objects ..."
        )
    raise ForeignObjects(f"the objects belong to cluster {theirs}, not to {ours}: give each cluster a path of its own")


async def claim(kv: KVStore, objects: Objects) -> None:
    """Mark the location as this cluster's. The KV store must hold its id. Raises: ForeignObjects, OutcomeUnknown."""
    if not await check(kv, objects):
        await objects.put(CLUSTER_MARK, json.dumps({"cluster_id": await id_of(kv), "format": PROTOCOL}).encode())


async def raise_protocol(kv: KVStore, objects: Objects, protocol: int, *, unless: int | None = None) -> int | None:
    """Raise the mark's protocol number, which keeps older brokers out, except if the mark has the number `unless`.

    Returns the mark's number afterwards, or None if there is no mark. Raises: ForeignObjects, ServiceTimeout.
    """
    if not await check(kv, objects):
        return None
    try:
        mark = json.loads(await objects.get(CLUSTER_MARK, 0, _MARK_SIZE_MAX))
    except ObjectMissing:
        return None
    if mark["format"] >= protocol or mark["format"] == unless:
        return int(mark["format"])
    await objects.put(CLUSTER_MARK, json.dumps(mark | {"format": protocol}).encode())
    return protocol


async def check_marked(objects: Objects) -> None:
    """Check that the location has a cluster that this version can read. Raises: ForeignObjects, ServiceTimeout."""
    if await _theirs(objects) is None:
        raise ForeignObjects("there is no cluster in this object store: check the bucket and path in --objects")


async def admits_older_brokers(objects: Objects) -> bool:
    """Whether brokers of an older format can still use a marked location. Raises: ObjectMissing, ServiceTimeout."""
    return bool(json.loads(await objects.get(CLUSTER_MARK, 0, _MARK_SIZE_MAX))["format"] < FORMAT)


async def check_recoverable(kv: KVStore, objects: Objects) -> None:
    """Check that the location has a cluster, and etcd no other one. Raises: ForeignObjects, ServiceTimeout."""
    await check_marked(objects)
    ours = await id_of(kv)
    if ours != await _theirs(objects) and await kv.under(LANES):
        raise ForeignObjects(
            f"{kv.name} has another cluster ({ours}) under this name: choose another name in --cluster"
        )


async def copy_mark(source: Objects, target: Objects) -> None:
    """Give a backup the mark of its cluster. Raises: ForeignObjects: it has that of another. ServiceTimeout."""
    theirs = await _theirs(target)
    if theirs not in {None, await _theirs(source)}:
        raise ForeignObjects(f"the target is a backup of another cluster ({theirs}): choose another path")
    await target.put(CLUSTER_MARK, await source.get(CLUSTER_MARK, 0, _MARK_SIZE_MAX))


async def rename(kv: KVStore, objects: Objects, cluster_id: str) -> None:
    """Give a copy its own id, so that its original's bucket and backups refuse it. Raises: ServiceTimeout."""
    mark = json.loads(await objects.get(CLUSTER_MARK, 0, _MARK_SIZE_MAX))
    await objects.put(CLUSTER_MARK, json.dumps(mark | {"cluster_id": cluster_id}).encode())
    await finish_renaming(kv, objects, cluster_id)


async def finish_renaming(kv: KVStore, objects: Objects, cluster_id: str) -> None:
    """If the objects have this id, give it to the KV store too. Raises: ForeignObjects, ServiceTimeout."""
    while await _theirs(objects) == cluster_id and (stored := await kv.get(COUNTERS)) is not None:
        counters = json.dumps(json.loads(stored.value) | {"cluster_id": cluster_id})
        if await kv.commit({COUNTERS: stored.revision}, {COUNTERS: counters.encode()}) is not None:
            return


async def id_of(kv: KVStore) -> str | None:
    """The id of the cluster in these keys, if they have one. Raises: ServiceTimeout."""
    stored = await kv.get(COUNTERS)
    return None if stored is None else json.loads(stored.value).get("cluster_id")


async def _theirs(objects: Objects) -> str | None:
    mark = await _read_mark(objects)
    return None if mark is None else mark.cluster_id


async def _read_mark(objects: Objects) -> _Mark | None:
    try:
        mark = json.loads(await objects.get(CLUSTER_MARK, 0, _MARK_SIZE_MAX))
        theirs, format = str(mark["cluster_id"]), int(mark.get("format", 1))
    except ObjectMissing:
        return None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ForeignObjects(f"the object {CLUSTER_MARK!r} was not written by LogMQ: choose another path") from error
    if format > PROTOCOL:
        raise ForeignObjects(
            f"the cluster has protocol {format}, and this LogMQ has protocol {PROTOCOL}: run the newer LogMQ"
        )
    if format < OLDEST_FORMAT:
        raise ForeignObjects(
            f"the objects are of format {format}, this LogMQ knows {FORMAT}: copy them into a data directory with the"
            " older LogMQ (logmq migrate to-local), and from there into a new cluster with this one"
        )
    return _Mark(theirs, format)
