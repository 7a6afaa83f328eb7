"""Notes in the object store about the state of etcd, which reveal that etcd was restored from an old snapshot.

Every leader writes down the last commit of each of its lanes, and the numbers that were given out last: after the first
commit in a while, every few seconds while there are more, and a second after the last one.

    acknowledged/<incarnation>/<number>     JSON: a `Note`

These numbers never decrease. So if the KV store has a lower one, it is older than the objects. Then objects must not
be taken for garbage because it does not name them, and no number may be given out again; restoring.py brings it
up to date. The notes also tell it which commits, and which version of the metadata, it must find.
"""

import asyncio
import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from logmq.diagnostics.log_relay import logger
from logmq.runtime.clock import Clock
from logmq.storage.cluster.formats import ACKNOWLEDGED, BROKERS, COUNTERS, FIRST_LANE, LANES, Head
from logmq.storage.cluster.log.partitions import Partitions
from logmq.storage.cluster.metadata.catalog import (
    LATEST,
    belongs_to,
    decode_latest,
    generation_of,
    heads_in,
    list_catalogs,
)
from logmq.storage.cluster.metadata.identity import ForeignObjects
from logmq.storage.cluster.metadata.leadership import Leadership
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects, ServiceTimeout

_log = logger("logmq.storage.cluster.acknowledged")

_BUSY_INTERVAL_S = 5.0
_FLUSH_TIMEOUT_S = 5.0
_TIDY_EVERY = 60
"""After this many notes, the redundant notes of dead brokers are deleted."""
_SIZE_MAX = 64 * 1024
_NUMBERS = ("log_id", "producer_id", "node_id")
_NAME = re.compile(r"acknowledged/[^/]+/\d{12}")


@dataclass(slots=True)
class Note:
    """The last commit and the term by lane, and the next number by counter."""

    lanes: dict[int, int] = field(default_factory=dict)
    counters: dict[str, int] = field(default_factory=dict)
    terms: dict[int, int] = field(default_factory=dict)
    """Empty in notes of earlier versions."""
    metadata_version: int = 0
    """As in a `Section`. It is not among the counters."""

    @classmethod
    def of(cls, heads: Mapping[int, Head]) -> Note:
        """The note about these heads, without counters."""
        numbers = {lane: head.commit_number for lane, head in heads.items()}
        return cls(numbers, terms={lane: head.term for lane, head in heads.items()})

    def add(self, other: Note) -> None:
        """Raise each number to that of the other note, if that is higher."""
        _raise_to(self.lanes, other.lanes)
        _raise_to(self.counters, other.counters)
        _raise_to(self.terms, other.terms)
        self.metadata_version = max(self.metadata_version, other.metadata_version)

    def beyond(self, other: Note) -> Note:
        """The numbers that are higher in this note than in the other."""
        return Note(
            {lane: number for lane, number in self.lanes.items() if number > other.lanes.get(lane, 0)},
            {name: number for name, number in self.counters.items() if number > other.counters.get(name, 0)},
            {lane: term for lane, term in self.terms.items() if term > other.terms.get(lane, 0)},
            self.metadata_version if self.metadata_version > other.metadata_version else 0,
        )

    def __bool__(self) -> bool:
        return bool(self.lanes or self.counters or self.terms or self.metadata_version)


def _raise_to(numbers: dict, others: Mapping) -> None:  # type: ignore[type-arg]
    for key, number in others.items():
        numbers[key] = max(number, numbers.get(key, 0))


async def _names(objects: Objects) -> list[str]:
    return [name for name in await objects.names(ACKNOWLEDGED) if _NAME.fullmatch(name)]


async def _read(objects: Objects, names: Iterable[str]) -> dict[str, Note]:
    """The notes of these names that still exist. Raises: ServiceTimeout."""
    found: dict[str, Note] = {}
    for name in names:
        with suppress(ObjectMissing, ValueError):  # replaced in the meantime, or damaged
            found[name] = msgspec.json.decode(await objects.get(name, 0, _SIZE_MAX), type=Note)
    return found


async def read_notes(objects: Objects) -> list[Note]:
    """All notes. Raises: ServiceTimeout."""
    return list((await _read(objects, await _names(objects))).values())


async def replace_notes(objects: Objects, author: str, heads: Mapping[int, Head]) -> None:
    """Replace all notes by one about the heads that a recovery has decided on. Raises: ServiceTimeout."""
    names = await _names(objects)
    await objects.put(f"{ACKNOWLEDGED}{author}/{1:012d}", msgspec.json.encode(Note.of(heads)))
    await objects.delete(names)


async def _counters(kv: KVStore) -> dict[str, int]:
    stored = await kv.get(COUNTERS)
    fields = {} if stored is None else json.loads(stored.value)
    return {name: fields[name] for name in _NUMBERS if name in fields}


async def is_outdated(kv: KVStore, objects: Objects) -> bool:
    """Whether etcd lacks something that the objects show, or is a restored copy and therefore may.

    Raises: ForeignObjects: only an operator can decide that this etcd is to have the objects. ServiceTimeout.
    """
    listing = await list_catalogs(objects)
    if listing.backups:
        raise ForeignObjects(f"the objects are a backup: restore it into an empty {kv.name} with logmq cluster recover")
    notes = await read_notes(objects)

    # The KV store is read last, as it can only be newer then.
    latest = decode_latest(await kv.get(LATEST))
    newest = listing.newest
    if latest is not None and not belongs_to(latest.name, kv):
        return True
    if newest is not None and (latest is None or not latest.knows(newest)):
        if latest is not None and not belongs_to(newest, kv):
            raise ForeignObjects(
                f"these objects now belong to another {kv.name} or cluster name (generation {generation_of(newest)}):"
                f" check --cluster and --objects, or move the cluster to this {kv.name} with logmq cluster recover"
            )
        return True
    known = Note.of(heads_in(await kv.under(LANES)))
    known.counters = await _counters(kv)
    # Whether etcd has the newest metadata was decided above, by the name of the catalog.
    known.metadata_version = max((note.metadata_version for note in notes), default=0)
    return any(note.beyond(known) for note in notes)


async def check_keys(kv: KVStore, objects: Objects) -> None:
    """Check that etcd speaks for the objects. Raises: ForeignObjects, ServiceTimeout."""
    if await is_outdated(kv, objects):
        raise ForeignObjects(
            f"{kv.name} is older than the objects, as after restoring an old snapshot: start a broker, which brings"
            " it up to date, or run logmq cluster recover"
        )


class Notes:
    """Writes the notes of one broker."""

    def __init__(self, partitions: Partitions, leadership: Leadership, objects: Objects, clock: Clock) -> None:
        self._partitions = partitions
        self._leadership = leadership
        self._objects = objects
        self._clock = clock
        self._number = 0
        self._seen = Note()
        self._written = Note()
        self._names: list[str] = []
        """The names of this broker's notes that may exist."""
        self._due_s = clock.monotonic()
        self._writing: asyncio.Task[None] | None = None

    def committed(self) -> None:
        """Write a note at once if there was none for a while: one later commit reveals an old KV store."""
        if self._writing is None and self._clock.monotonic() >= self._due_s:
            self._start()

    async def maintain(self) -> None:
        """Write a note if one is due; to be called every second or so. A failure is made up for at the next call."""
        lanes = self._lanes()
        is_quiet = lanes == self._seen
        self._seen = lanes
        if self._writing is None and (is_quiet or self._clock.monotonic() >= self._due_s):
            self._start()

    async def flush(self) -> None:
        """Try for a short time to note the very last commits."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_FLUSH_TIMEOUT_S):
                while self._writing is not None:  # that note may lack them
                    await asyncio.wait([self._writing])
                self._start()
                if self._writing is not None:
                    await asyncio.wait([self._writing])

    def _lanes(self) -> Note:
        note = Note.of({lane: head for lane, head in self._leadership.heads.items() if head.commit_number})
        if FIRST_LANE in self._leadership.heads:  # one note is enough for a change that no commit follows
            note.metadata_version = self._partitions.metadata_version()
        return note

    def _start(self) -> None:
        note = self._lanes()
        if note.beyond(self._written):
            note.add(self._written)
            self._due_s = self._clock.monotonic() + _BUSY_INTERVAL_S
            self._writing = asyncio.get_running_loop().create_task(self._write(note))
            self._writing.add_done_callback(self._end)

    def _end(self, writing: asyncio.Task[None]) -> None:
        self._writing = None
        if not writing.cancelled() and isinstance(error := writing.exception(), Exception):
            _log.debug("writing the note of acknowledged commits failed; will retry", extra={"reason": str(error)})

    async def _write(self, note: Note) -> None:
        """`note` includes the lanes that others lead now. Raises: ServiceTimeout."""
        own = f"{ACKNOWLEDGED}{self._leadership.incarnation}/"
        with suppress(ServiceTimeout):  # the note matters most when etcd has just been lost
            note.add(Note(counters=await _counters(self._leadership.kv)))
        self._number += 1
        name = f"{own}{self._number:012d}"
        before, self._names = self._names, [*self._names, name]
        await self._objects.put(name, msgspec.json.encode(note))
        self._written = note
        await self._objects.delete(before)
        self._names = [name]
        if self._number % _TIDY_EVERY == 1 and FIRST_LANE in self._partitions.lanes:
            await self._tidy()

    async def _tidy(self) -> None:
        """Delete notes of dead brokers that others repeat or exceed."""
        names = await _names(self._objects)
        living = {key.removeprefix(BROKERS) for key in await self._leadership.kv.under(BROKERS)}
        notes = await _read(self._objects, names)
        for name in [name for name in notes if name.split("/")[1] not in living]:
            others = Note()
            for other, note in notes.items():
                if other != name:
                    others.add(note)
            if not notes[name].beyond(others):
                del notes[name]
                await self._objects.delete([name])
