"""Notes in the object store about the state of etcd, which reveal that etcd was restored from an old snapshot.

Every leader writes down the last commit of each of its lanes, and the numbers that were given out last: after the first
commit in a while, every few seconds while there are more, and a second after the last one.

    acknowledged/<incarnation>/<number>     JSON: {"lanes": {lane: commit number}, "counters": {name: next number}}

Neither ever decreases. So if the keys have a lower one, they are older than the objects: etcd was restored from an old
snapshot. Then objects must not be taken for garbage because the keys do not name them, and no number may be given out
again; restoring.py brings the keys up to date. A backup that is copied in the order of names has these objects first,
and everything that they speak of after them.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from logmq.clock import Clock
from logmq.log_relay import logger
from logmq.storage.cluster.formats import ACKNOWLEDGED, BROKERS, COUNTERS, FIRST_LANE, LANES, decode_head
from logmq.storage.cluster.identity import ForeignObjects
from logmq.storage.cluster.leadership import Leadership
from logmq.storage.cluster.partitions import Partitions
from logmq.storage.cluster.services.services import Keys, ObjectMissing, Objects

_log = logger(__name__)

_BUSY_INTERVAL_S = 5.0
_TIDY_EVERY = 60
"""After this many notes, the redundant notes of dead brokers are deleted."""
_SIZE_MAX = 64 * 1024
_NUMBERS = ("log_id", "producer_id", "node_id")


@dataclass(slots=True)
class Note:
    """The last commit by lane, and the next number by counter."""

    lanes: dict[int, int] = field(default_factory=dict)
    counters: dict[str, int] = field(default_factory=dict)

    def add(self, other: Note) -> None:
        """Raise each number to that of the other note, if that is higher."""
        _raise_to(self.lanes, other.lanes)
        _raise_to(self.counters, other.counters)

    def beyond(self, other: Note) -> Note:
        """The numbers that are higher in this note than in the other."""
        return Note(
            {lane: number for lane, number in self.lanes.items() if number > other.lanes.get(lane, 0)},
            {name: number for name, number in self.counters.items() if number > other.counters.get(name, 0)},
        )

    def __bool__(self) -> bool:
        return bool(self.lanes or self.counters)


def _raise_to(numbers: dict, others: Mapping) -> None:  # type: ignore[type-arg]
    for key, number in others.items():
        numbers[key] = max(number, numbers.get(key, 0))


async def read(objects: Objects, names: Iterable[str]) -> dict[str, Note]:
    """The notes of these names that still exist. Raises: OutcomeUnknown."""
    found: dict[str, Note] = {}
    for name in names:
        try:
            fields = json.loads(await objects.get(name, 0, _SIZE_MAX))
        except (ObjectMissing, ValueError):
            continue  # replaced in the meantime, or damaged
        found[name] = Note({int(lane): number for lane, number in fields["lanes"].items()}, fields["counters"])
    return found


async def in_keys(keys: Keys) -> Note:
    """The commit numbers and counters that etcd has. Raises: OutcomeUnknown."""
    heads = {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in (await keys.under(LANES)).items()}
    return Note({lane: head.commit_number for lane, head in heads.items()}, await _counters(keys))


async def _counters(keys: Keys) -> dict[str, int]:
    stored = await keys.get(COUNTERS)
    fields = {} if stored is None else json.loads(stored.value)
    return {name: fields[name] for name in _NUMBERS if name in fields}


async def unknown_to_keys(keys: Keys, objects: Objects) -> Note:
    """What was acknowledged, and the keys do not know; nothing unless they are from an old snapshot.

    Raises: OutcomeUnknown.
    """
    known = Note()
    for note in (await read(objects, await objects.names(ACKNOWLEDGED))).values():
        known.add(note)
    return known.beyond(await in_keys(keys))  # the keys last, as they may only be newer then


async def check_keys(keys: Keys, objects: Objects) -> None:
    """Check that the keys are not older than the objects. Raises: ForeignObjects, OutcomeUnknown."""
    unknown = await unknown_to_keys(keys, objects)
    if unknown:
        raise ForeignObjects(
            "etcd is older than the objects, as after restoring an old snapshot: it lacks the last commits of"
            f" {len(unknown.lanes)} lanes; the next broker that starts brings it up to date"
        )


class Notes:
    """Writes the notes of one broker."""

    def __init__(self, partitions: Partitions, leadership: Leadership, objects: Objects, clock: Clock) -> None:
        self._partitions = partitions
        self._leadership = leadership
        self._objects = objects
        self._clock = clock
        self._number = 0
        self._seen: dict[int, int] = {}
        self._written: dict[int, int] = {}
        self._names: list[str] = []
        """Those that may exist."""
        self._due_s = clock.monotonic()
        self._writing: asyncio.Task[None] | None = None

    def committed(self) -> None:
        """Write a note at once if there was none for a while: one later commit is enough to notice old keys."""
        if self._writing is None and self._clock.monotonic() >= self._due_s:
            self._start()

    async def maintain(self, *, at_once: bool = False) -> None:
        """Write a note if one is due; to be called every second or so. A failure is made up for at the next call."""
        lanes = self._lanes()
        is_quiet, self._seen = lanes == self._seen, lanes
        if self._writing is None and (at_once or is_quiet or self._clock.monotonic() >= self._due_s):
            self._start()
        if at_once and self._writing is not None:
            await asyncio.wait([self._writing])

    def _lanes(self) -> dict[int, int]:
        return {lane.id: lane.commit_number for lane in self._partitions.lanes.values() if lane.commit_number}

    def _start(self) -> None:
        lanes = self._lanes()
        if any(self._written.get(lane) != number for lane, number in lanes.items()):
            self._due_s = self._clock.monotonic() + _BUSY_INTERVAL_S
            self._writing = asyncio.get_running_loop().create_task(self._write({**self._written, **lanes}))
            self._writing.add_done_callback(self._end)

    def _end(self, writing: asyncio.Task[None]) -> None:
        self._writing = None
        if not writing.cancelled() and isinstance(error := writing.exception(), Exception):
            _log.debug("writing the note of acknowledged commits failed; will retry", extra={"reason": str(error)})

    async def _write(self, lanes: dict[int, int]) -> None:
        """`lanes` includes those that others lead now. Raises: OutcomeUnknown."""
        own = f"{ACKNOWLEDGED}{self._leadership.incarnation}/"
        note = {"lanes": lanes, "counters": await _counters(self._leadership.keys)}
        self._number += 1
        name = f"{own}{self._number:012d}"
        before, self._names = self._names, [*self._names, name]
        await self._objects.put(name, json.dumps(note).encode())
        self._written = lanes
        await self._objects.delete(before)
        self._names = [name]
        if self._number % _TIDY_EVERY == 1 and FIRST_LANE in self._partitions.lanes:
            await self._tidy()

    async def _tidy(self) -> None:
        """Delete notes of dead brokers that others repeat or exceed."""
        names = await self._objects.names(ACKNOWLEDGED)
        living = {key.removeprefix(BROKERS) for key in await self._leadership.keys.under(BROKERS)}
        notes = await read(self._objects, names)
        for name in [name for name in notes if name.split("/")[1] not in living]:
            others = Note()
            for other, note in notes.items():
                if other != name:
                    others.add(note)
            if not notes[name].beyond(others):
                del notes[name]
                await self._objects.delete([name])
