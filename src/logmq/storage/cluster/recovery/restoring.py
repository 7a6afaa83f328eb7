"""Rebuilds an empty or outdated etcd from the object store, which holds everything that was acknowledged.

1. Wait until etcd names no brokers, and check that no others use the store (metadata/fencing.py).
2. Check that the store has all that is needed. Up to here, nothing has changed.
3. Claim the store, and read it again: the metadata from the catalog, and the heads from the objects (commit_chains.py).
4. If data was lost, open a new epoch (epochs.py). If metadata may be outdated, suspend deletion (doubts.py).
5. Write the result to the store, and then to etcd.

etcd counts as outdated until the very last transaction, so no broker starts on half of the metadata, and a recovery
that was interrupted is simply repeated.
"""

import asyncio
import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from logmq.config import Config
from logmq.diagnostics.log_relay import logger
from logmq.errors import StartupError
from logmq.limits import MIB, PRODUCER_ID_BLOCK_SIZE
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import (
    BROKERS,
    COUNTERS,
    LANE_COUNT,
    Head,
    MalformedObject,
    encode_head,
    head_key,
)
from logmq.storage.cluster.log.head_notes import Note, is_outdated, read_notes, replace_notes
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.metadata import fencing, identity
from logmq.storage.cluster.metadata.catalog import (
    LATEST,
    SAVED,
    Catalog,
    Latest,
    decode_latest,
    encode_catalog,
    generation_of,
    heads_in,
    list_catalogs,
    location_of,
    metadata_in,
    next_claim,
    next_log_id,
    numbered,
    read_catalog,
    version_of,
)
from logmq.storage.cluster.metadata.doubts import DOUBTS, RECOVERY_HOLD, doubts_in, with_doubts
from logmq.storage.cluster.metadata.epochs import with_new_epoch
from logmq.storage.cluster.metadata.meta import topics_in
from logmq.storage.cluster.recovery.backup_ancestry import Fork, position_of, with_fork
from logmq.storage.cluster.recovery.commit_chains import find_heads, numbers_in_use
from logmq.storage.cluster.recovery.stray_logs import with_strays
from logmq.storage.cluster.services.locks import locked
from logmq.storage.cluster.services.services import (
    TRANSACTION_SIZE_MAX,
    KVStore,
    ObjectMissing,
    Objects,
    ServiceTimeout,
    StoredValue,
)

_log = logger("logmq.storage.cluster.restoring")

_RECOVERING = "recovering/"
_POLL_S = 0.5
_LEASE_MARGIN_S = 10.0
"""How long to wait for the brokers that a snapshot of etcd names, beyond their leases."""
_LEASE_ROUNDING_S = 3.0
"""etcd rounds the time that a lease has left, and removes expired ones a little late."""
_SKIPPED_NUMBERS = {"log_id": LANE_COUNT * 1_000, "producer_id": 1_000_000, "node_id": 1_000}
_SKIPPED_TERMS = 1_000
"""How many terms a recovery skips. Like ids, some may have been given out without leaving a trace."""
_CLOCK_SKEW_MS = 60_000
"""By how much the clocks of brokers may differ when a database goes back in time."""
_TRANSACTION_BYTES_MAX = MIB
"""The most bytes in one transaction. By default, etcd refuses requests above 1.5 MiB."""
_GAPS_NAMED_MAX = 5
_CHANGES = "changes of topics, settings, users and access rules"


@dataclass(frozen=True, slots=True)
class Survey:
    """The state that a recovery would give to etcd."""

    values: dict[str, str]
    heads: dict[int, Head]
    gaps: list[str]
    """What was acknowledged and is missing, in words."""
    copy: str | None = None
    """Why the objects may lack newer data without showing a gap; None if they are the cluster's own."""
    doubts: list[str] = field(default_factory=list)
    """Why the metadata may be outdated, in words."""
    used: Note = field(default_factory=Note)
    """The numbers that are known to have been given out."""


@dataclass(frozen=True, slots=True)
class Recovered:
    """The outcome of a recovery."""

    topic_count: int
    loss: str | None
    """Why a new epoch was opened; None if nothing was lost."""
    doubts: list[str]
    """Why deletion waits for the operator's confirmation; empty if it does not."""
    strays: list[str]
    """Where the records are that the catalog did not know of, in words."""


async def bring_up_to_date(kv: KVStore, objects: Objects, config: Config, clock: Clock) -> None:
    """Recover if etcd has this cluster, but is outdated. Each broker calls this at its start. Raises: as `recover`."""
    await identity.check(kv, objects)
    if not await is_outdated(kv, objects):
        return
    async with recovery_lock(kv) as lock:
        if await is_outdated(kv, objects):  # else another broker was quicker
            _log.warning(
                f"{kv.name} was restored or is older than the objects; bringing it up to date, which takes a while"
            )
            log_outcome(kv, await rebuild(kv, objects, config, clock, lock, accepts_loss=False))


async def recover(
    kv: KVStore, objects: Objects, config: Config, clock: Clock, *, accepts_loss: bool = False
) -> Recovered:
    """Rebuild etcd, whatever it has of this cluster. With `accepts_loss`, gaps are given up, and a new epoch begins.

    Raises: StartupError, ForeignObjects, ServiceTimeout. It can then be called again.
    """
    await identity.check_recoverable(kv, objects)
    async with recovery_lock(kv) as lock:
        return await rebuild(kv, objects, config, clock, lock, accepts_loss=accepts_loss)


def recovery_lock(kv: KVStore) -> AbstractAsyncContextManager[Mapping[str, int]]:
    """The lock that `rebuild` and `open_epoch` need. Raises: ServiceTimeout."""
    return locked(kv, _RECOVERING, "recovery")


def log_outcome(kv: KVStore, recovered: Recovered) -> None:
    """Report a recovery that a broker has made by itself."""
    if recovered.loss is None:
        _log.warning(f"{kv.name} is up to date again", extra={"topics": recovered.topic_count})
    else:
        _log.error("the newest data may have been lost, so a new epoch begins", extra={"reason": recovered.loss})


async def rebuild(
    kv: KVStore,
    objects: Objects,
    config: Config,
    clock: Clock,
    lock: Mapping[str, int],
    *,
    accepts_loss: bool,
    asks_first: bool = True,
) -> Recovered:
    """Rebuild the KV store, with the lock held. Without `asks_first`, brokers that still use the objects are fenced."""
    location = location_of(config.objects)

    # Until the claim, brokers can join an etcd that is not outdated. So each wait is followed by another look.
    await wait_for_leases(kv, config)
    if asks_first:
        await fencing.check_unused(objects)
        await wait_for_leases(kv, config)
    await _examine(kv, objects, location, accepts_loss=accepts_loss)
    claim = await fencing.take_over(kv, objects)
    await wait_for_leases(kv, config)
    examined = await _examine(kv, objects, location, accepts_loss=accepts_loss)

    declared = "--accept-loss was given" if accepts_loss else None
    return await _install(kv, objects, lock, examined, claim, declared, clock.now_ms())


async def open_epoch(
    kv: KVStore, objects: Objects, lock: Mapping[str, int], reason: str, now_ms: int, *, accepts_loss: bool
) -> Recovered:
    """Continue after a loss in a database that has both keys and objects, and no brokers. Raises: as `recover`.

    No other KV store can speak for these objects, so there is nobody to fence and wait for.
    """
    examined = await _examine(kv, objects, "", accepts_loss=accepts_loss)
    # The lost producer ids are only seconds old, and came from the clocks of other machines too.
    examined.found.used.add(Note(counters={"producer_id": (now_ms + _CLOCK_SKEW_MS) * PRODUCER_ID_BLOCK_SIZE}))
    claim = next_claim((await list_catalogs(objects)).newest, kv)
    return await _install(kv, objects, lock, examined, claim, reason, now_ms)


class _Examined(NamedTuple):
    """What the KV store and the objects at `location` have."""

    location: str
    stored: Mapping[str, StoredValue]
    found: Survey
    logs: Mapping[int, LaneLog]


async def _examine(kv: KVStore, objects: Objects, location: str, *, accepts_loss: bool) -> _Examined:
    stored = await kv.under("")
    if heads_in(stored) and (await list_catalogs(objects)).backups:
        raise StartupError(f"a backup can only be restored into an empty {kv.name}: choose another name in --cluster")
    found = await survey(objects, stored, location)
    if found.gaps and not accepts_loss:
        raise StartupError(
            f"acknowledged data is missing in the object store: {_in_words(found.gaps)}. Restore it from the"
            " bucket's versions or a backup, or give it up with: logmq cluster recover --accept-loss"
        )
    return _Examined(location, stored, found, await _logs(objects, found.heads))


async def _install(
    kv: KVStore,
    objects: Objects,
    lock: Mapping[str, int],
    examined: _Examined,
    claim: str,
    declared_loss: str | None,
    now_ms: int,
) -> Recovered:
    """Begin the generation of `claim` with what was found. `declared_loss` is one that the objects need not show."""
    location, stored, found, logs = examined
    loss = _in_words(found.gaps) or found.copy or declared_loss
    values, strays = _recovered_metadata(found, logs, generation_of(claim), loss, now_ms)
    _report_logs_without_topic(values, logs)

    owner = f"recovery-{generation_of(claim)}"  # no broker has this name, so any may take the lanes
    term = max((head.term for head in found.heads.values()), default=0) + _SKIPPED_TERMS
    heads = {lane: replace(found.heads.get(lane, Head(0, "")), term=term, owner=owner) for lane in range(LANE_COUNT)}

    # The catalog comes first: the new epoch must be stored before the evidence of the loss is removed.
    latest = Latest(numbered(claim, 1), version_of(values))
    await objects.put(latest.name, await encode_catalog(Catalog(values, location, now_ms)))
    listing = await list_catalogs(objects)
    if listing.newest is None or not latest.knows(listing.newest):
        raise StartupError(f"another recovery has taken over the objects; this {kv.name} is unchanged")
    await replace_notes(objects, owner, heads)
    for name in listing.backups:  # in order, so that an interruption leaves the newest
        await objects.delete([name])
    await _write_keys(kv, lock, stored, values, heads, latest)
    return Recovered(sum(not topic.internal for topic in topics_in(values)), loss, doubts_in(values), strays)


def _recovered_metadata(
    found: Survey, logs: Mapping[int, LaneLog], generation: str, loss: str | None, now_ms: int
) -> tuple[dict[str, str], list[str]]:
    """The metadata with which the cluster continues, and `Recovered.strays`."""
    values = with_fork(found.values, Fork(generation, position_of(found.values, found.heads)))

    used = Note(counters={"log_id": max(logs, default=0) + 1})
    used.counters["producer_id"] = now_ms * PRODUCER_ID_BLOCK_SIZE  # see broker/producer_ids.py
    used.add(found.used)
    values[COUNTERS] = _counters_beyond(values[COUNTERS], used)

    doubts = list(found.doubts)
    if loss and not doubts:
        doubts.append(f"the newest data may be lost: {loss}")
    values, strays = with_strays(values, logs, next_log_id(found.values), now_ms)
    values = with_doubts(values, doubts)

    if loss:
        values = with_new_epoch(values, {log_id: log.next_offset for log_id, log in logs.items()}, now_ms)
    return values, strays


async def wait_for_leases(kv: KVStore, config: Config) -> None:
    """Wait until etcd names no brokers. It does so for dead ones, and for those in a snapshot, until their leases end.

    Raises: StartupError: after two leases or more, some have renewed their leases.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + 2 * config.cluster_lease_ms / 1000 + _LEASE_MARGIN_S
    named = await kv.under(BROKERS)
    if not named:
        return

    left_s = await _longest_lease_s(kv, named) + _LEASE_ROUNDING_S
    end_s = loop.time() + left_s
    _log.warning(f"{kv.name} still names {len(named)} brokers; waiting about {left_s:.0f} s for their leases to end")
    while named := await kv.under(BROKERS):
        if loop.time() > deadline_s and loop.time() + await _longest_lease_s(kv, named) > end_s:
            raise StartupError(
                f"{kv.name} cannot be recovered while {len(named)} brokers use it: stop all of them first"
            )
        await asyncio.sleep(_POLL_S)


async def _longest_lease_s(kv: KVStore, names: Iterable[str]) -> float:
    return max([await kv.lease_left_s(name) for name in names])


# -- reading -----------------------------------------------------------------------------------------------------------


async def survey(objects: Objects, stored: Mapping[str, StoredValue], location: str) -> Survey:
    """Read the store at `location`, and change nothing. `stored` is what etcd has.

    Raises: StartupError, ServiceTimeout.
    """
    listing = await list_catalogs(objects)
    name = listing.catalog
    known = heads_in(stored)
    if listing.backups and name is None:
        raise StartupError("this backup was never completed")

    latest = decode_latest(stored.get(LATEST))
    is_current = latest is not None and name is not None and latest.knows(name)
    if latest is not None and name is not None and generation_of(latest.name) != generation_of(name):
        known = {}  # they may describe another copy of the objects

    catalog = None
    problem = "the catalog of topics and users is missing"
    if name is not None:
        try:
            catalog = await read_catalog(objects, name)
        except MalformedObject, ObjectMissing:
            problem = f"{name}, the catalog of topics and users, cannot be read"
    if catalog is not None and catalog.heads is not None:
        backup = f"the objects are a backup of {catalog.location}"
        doubts = [f"{backup}, which lacks any {_CHANGES} after {catalog.time}"]
        used = await numbers_in_use(objects)  # an interrupted run may have left newer objects
        return Survey(catalog.values, catalog.heads, [], backup, doubts, used)
    if catalog is None and not heads_in(stored):
        raise StartupError(
            f"{problem}: restore it from the bucket's versions, or restore a snapshot of the cluster's keys. Earlier"
            " versions of LogMQ wrote no catalog"
        )

    notes = await read_notes(objects)
    chains = await find_heads(objects, notes, known)
    used = Note()
    for note in [chains.used, *notes]:
        used.add(note)
    if catalog is None:
        is_catalog_lost = (name is not None or SAVED in stored) and not is_current
        gaps = [problem, *chains.gaps] if is_catalog_lost else chains.gaps
        doubts = [f"{problem}, so {_CHANGES} after the snapshot of the keys may be lost"]
        return Survey(metadata_in(stored), chains.heads, gaps, None, doubts, used)

    values = metadata_in(stored) if is_current else catalog.values
    copy = None if catalog.location == location else f"the objects are a copy of {catalog.location}"
    later_changes = f"{_CHANGES} after {catalog.time}"
    # The counters in notes prove nothing, as they may include a change that was never confirmed.
    if used.metadata_version > version_of(values) or chains.used.counters["log_id"] > next_log_id(values):
        outdated = f"{name} is older than the data, and lacks {later_changes}"
        return Survey(values, chains.heads, [outdated, *chains.gaps], copy, [outdated], used)

    doubts = [] if copy is None else [f"{copy}, which may lack {later_changes}"]
    if await identity.admits_older_brokers(objects):
        doubts.append(f"brokers of a release without a catalog may have run last, and made {later_changes}")
    elif chains.has_unversioned_data and not is_current:
        doubts.append(f"an earlier release wrote the newest data, which cannot show if {name} lacks {later_changes}")
    return Survey(values, chains.heads, chains.gaps, copy, doubts, used)


async def _logs(objects: Objects, heads: Mapping[int, Head]) -> dict[int, LaneLog]:
    """The logs of all lanes, by id. Raises: StartupError: a broker could not read these lanes."""
    try:
        lanes = await load(objects, heads)
    except (ObjectMissing, MalformedObject) as error:
        raise StartupError(f"an object is missing or damaged ({error}): see logmq cluster verify") from error
    return {log_id: log for lane in lanes.values() for log_id, log in lane.logs.items()}


def _report_logs_without_topic(values: Mapping[str, str], logs: Mapping[int, LaneLog]) -> None:
    topics = topics_in(values, with_dropping=True)
    named = {log_id for topic in topics for log_id in chain(topic.log_ids, topic.new_log_ids)}
    if strays := [log_id for log_id, log in logs.items() if log.next_offset and log_id not in named]:
        _log.error(f"{len(strays)} logs belong to no known topic; their records are kept, but cannot be read")


def _in_words(gaps: list[str]) -> str:
    words = "; ".join(gaps[:_GAPS_NAMED_MAX])
    if len(gaps) > _GAPS_NAMED_MAX:
        words += f"; and {len(gaps) - _GAPS_NAMED_MAX} more lanes"
    return words


def _counters_beyond(text: str, used: Note) -> str:
    """The counters, beyond every number that may have been given out."""
    counters = json.loads(text)
    for name, skipped in _SKIPPED_NUMBERS.items():
        counters[name] = max(counters.get(name, 1), used.counters.get(name, 1)) + skipped
    counters["version"] = max(counters.get("version", 0), used.metadata_version) + 1
    return json.dumps(counters)


# -- writing -----------------------------------------------------------------------------------------------------------


async def _write_keys(
    kv: KVStore,
    lock: Mapping[str, int],
    stored: Mapping[str, StoredValue],
    values: Mapping[str, str],
    heads: Mapping[int, Head],
    latest: Latest,
) -> None:
    """Replace what etcd had, which is `stored`. Raises: ServiceTimeout."""
    last = {head_key(lane): encode_head(head) for lane, head in heads.items()}
    last |= {COUNTERS: values[COUNTERS].encode(), LATEST: msgspec.json.encode(latest), SAVED: b"%d" % latest.version}
    if DOUBTS in values:
        last[RECOVERY_HOLD] = b""
    expected = {key: stored[key].revision if key in stored else 0 for key in last} | dict(lock)

    async def commit(puts: Mapping[str, bytes], deletes: list[str]) -> None:
        if await kv.commit(expected, puts, deletes) is None:
            raise ServiceTimeout(
                f"{kv.name} was changed during the recovery, or the recovery's lease expired; try again"
            )

    old = metadata_in(stored)
    gone = sorted(old.keys() - values.keys())
    for start in range(0, len(gone), TRANSACTION_SIZE_MAX):
        await commit({}, gone[start : start + TRANSACTION_SIZE_MAX])
    changed = {key: text.encode() for key, text in values.items() if key not in last and old.get(key) != text}
    for puts in _in_transactions(changed):
        await commit(puts, [])
    await commit(last, [] if RECOVERY_HOLD in last else [RECOVERY_HOLD])


def _in_transactions(puts: Mapping[str, bytes]) -> Iterator[dict[str, bytes]]:
    """Divide keys into parts that etcd accepts."""
    part: dict[str, bytes] = {}
    size = 0
    for key, value in puts.items():
        if part and (len(part) == TRANSACTION_SIZE_MAX or size + len(value) > _TRANSACTION_BYTES_MAX):
            yield part
            part = {}
            size = 0
        part[key] = value
        size += len(key) + len(value)
    if part:
        yield part
