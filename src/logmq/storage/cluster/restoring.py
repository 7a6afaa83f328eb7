"""Bringing keys from an old snapshot up to date with the object store, which holds everything that was acknowledged.

For each lane the newest checkpoint is looked for, and the commits after it. Among several commits of the same number
the one of the latest term counts: its broker led the lane after the others, and would have begun with a later number if
one of them had been committed. All heads and counters change in one transaction, or none.

Topics, users, rules and settings are only in the keys, so those that were made since the snapshot are not restored. The
records of such topics stay in their lanes.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from uuid import uuid4

from logmq.errors import StartupError
from logmq.log_relay import logger
from logmq.storage.cluster.acknowledged import Note, unknown_to_keys
from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    COUNTERS,
    LANE_COUNT,
    LANES,
    WAL,
    Head,
    MalformedObject,
    Section,
    decode_head,
    encode_head,
    head_key,
)
from logmq.storage.cluster.lane import Lane
from logmq.storage.cluster.services.services import Keys, ObjectMissing, Objects, StoredValue
from logmq.storage.cluster.takeover import CheckpointReader, sections_of

_log = logger(__name__)

_POLL_S = 0.5
_READS_AT_ONCE = 32
_SKIPPED_NUMBERS = {"log_id": LANE_COUNT * 1_000, "producer_id": 1_000_000, "node_id": 1_000}
"""Numbers that are passed over, as some may have been given out after the last note."""


@dataclass(slots=True)
class _Found:
    """What the object store has of a lane."""

    checkpoints: list[tuple[Lane, str, int, int]] = field(default_factory=list)
    """The lane in each checkpoint, with the name of that, the lane's term, and the number of missing objects."""
    commits: dict[int, list[tuple[Section, str]]] = field(default_factory=dict)
    """By number, with the names of their objects."""


async def restore(keys: Keys, objects: Objects, timeout_s: float) -> Note:
    """Bring the keys up to date if they are older than the objects; returns what they did not know.

    The brokers that the snapshot names are waited for until their leases end, at most `timeout_s`.

    Raises: StartupError: it cannot be decided, and nothing was changed. OutcomeUnknown.
    """
    clock = asyncio.get_running_loop()
    deadline = clock.time() + timeout_s
    waited = False
    while unknown := await unknown_to_keys(keys, objects):
        if running := await keys.under(BROKERS):
            if clock.time() > deadline:
                raise StartupError(
                    f"etcd is older than the objects, as after restoring an old snapshot, and {len(running)} brokers"
                    " still run: stop all of them, then start again"
                )
            if not waited:
                _log.warning("etcd is older than the objects: waiting for the leases of its brokers to end")
                waited = True
        elif await _replace(keys, objects, unknown):
            return unknown
        await asyncio.sleep(_POLL_S)
    return Note()


async def _replace(keys: Keys, objects: Objects, unknown: Note) -> bool:
    """Returns False if the keys have changed in the meantime."""
    stored, counters = await keys.under(LANES), await keys.get(COUNTERS)
    assert counters is not None, "the location would not be this cluster's"
    heads = {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in stored.items()}
    found = await _look(objects)
    owner = f"restored-{uuid4().hex}"  # no broker has this name, so any may take the lanes
    new = {
        lane: _newest(
            lane, found.get(lane, _Found()), heads.get(lane) or Head(0, ""), owner, unknown.lanes.get(lane, 0)
        )
        for lane in sorted(heads.keys() | found.keys())
    }
    puts = {head_key(lane): encode_head(head) for lane, head in new.items()}
    puts[COUNTERS] = _counted(counters, unknown, found.values())
    expected = {head_key(lane): 0 for lane in new} | {key: one.revision for key, one in stored.items()}
    return await keys.commit(expected | {COUNTERS: counters.revision}, puts) is not None


async def _look(objects: Objects) -> dict[int, _Found]:
    found: dict[int, _Found] = {}
    there = {name for kind in ("segments/", "packs/", WAL) for name in await objects.names(kind)}
    checkpoints = CheckpointReader(objects)
    for name in await objects.names(CHECKPOINTS):
        try:
            for entry in (await checkpoints.header(name)).lanes:
                lane = await checkpoints.lane(entry.lane, name)
                missing = len(set(entry.objects) - there)
                found.setdefault(entry.lane, _Found()).checkpoints.append((lane, name, entry.term, missing))
        except (MalformedObject, ObjectMissing):
            continue
    names = sorted(name for name in there if name.startswith(WAL))
    for start in range(0, len(names), _READS_AT_ONCE):
        some = names[start : start + _READS_AT_ONCE]
        for name, sections in zip(some, await asyncio.gather(*(_sections(objects, one) for one in some)), strict=True):
            for section in sections:
                commits = found.setdefault(section.lane, _Found()).commits
                commits.setdefault(section.commit_number, []).append((section, name))
    return found


async def _sections(objects: Objects, name: str) -> Sequence[Section]:
    try:
        return (await sections_of(objects, name))[0]
    except (MalformedObject, ObjectMissing):
        return ()


def _newest(lane: int, found: _Found, known: Head, owner: str, acknowledged: int) -> Head:
    """The lane's head according to the objects. Raises: StartupError: they lack acknowledged commits."""
    best: tuple[tuple[int, int, int, str], Head] | None = None
    for start, name, term, missing in [*found.checkpoints, (Lane(lane), None, 0, 0)]:
        number, last, latest = _follow(lane, found, start.commit_number, term)
        if last is None and number == known.commit_number:
            last = known.object
        head = Head(max(known.term, latest) + 1, owner, number, last, name)
        rank = number, -missing, term, name or ""
        if best is None or rank > best[0]:
            best = rank, head
    assert best is not None
    needed = max(acknowledged, known.commit_number)
    if best[1].commit_number < needed:
        raise StartupError(
            f"etcd is older than the objects, as after restoring an old snapshot, and the objects of lane {lane} lack"
            f" its commits {best[1].commit_number + 1} to {needed}: restore them from the bucket's versions, or a newer"
            " snapshot of etcd (to go on without these records, delete the objects below acknowledged/)"
        )
    return best[1]


def _follow(lane: int, found: _Found, number: int, term: int) -> tuple[int, str | None, int]:
    """The lane's last commit after this one of this term, the object that holds it, and its term."""
    last = None
    while rivals := [one for one in found.commits.get(number + 1, ()) if one[0].term >= term or not one[0].term]:
        latest = max(section.term for section, _ in rivals)
        names = [name for section, name in rivals if section.term == latest]
        term = max(term, latest)
        if len(names) > 1:
            raise StartupError(
                f"etcd is older than the objects, as after restoring an old snapshot, and {' and '.join(names)} both"
                f" hold commit {number + 1} of lane {lane}: restore a newer snapshot, or remove the wrong one"
            )
        last, number = names[0], number + 1
    return number, last, term


def _counted(stored: StoredValue, unknown: Note, found: Iterable[_Found]) -> bytes:
    """The counters, beyond every number that may have been given out."""
    fields = json.loads(stored.value)
    used: Mapping[str, int] = {
        "log_id": max((log_id for one in found for lane, *_ in one.checkpoints for log_id in lane.logs), default=0) + 1
    }
    for name, left_out in _SKIPPED_NUMBERS.items():
        fields[name] = max(fields.get(name, 1), unknown.counters.get(name, 1), used.get(name, 1)) + left_out
    fields["version"] = fields.get("version", 0) + 1
    return json.dumps(fields).encode()
