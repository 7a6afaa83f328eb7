"""Reading a backup: its objects, and the point that is to be restored.

The broker may be writing meanwhile. It writes a merged object before it deletes what that replaces, so whatever has
vanished is found by listing again.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from itertools import accumulate

from msgspec import Struct

from logmq.limits import BACKUP_DOWNLOADS_MAX, KIB
from logmq.storage.local.backup.format import (
    HISTORY,
    RECENT,
    STATES,
    BackupError,
    Header,
    ObjectDamaged,
    ObjectName,
    Piece,
    Point,
    StoreUnusable,
    data_position,
    decode_header,
    has_intact_header,
    parse_names,
    recent_name,
)
from logmq.storage.objects.contract import ObjectMissing, Objects

_FIRST_READ_SIZE = 16 * KIB
"""Enough for most headers, and for all of a small object."""
_EQUAL_READS = 3
_READS_MAX = 10


class StoredObject:
    """An object whose header has been read. Created by `open`."""

    def __init__(self, objects: Objects, name: str, header: Header, beginning: bytes) -> None:
        self._objects = objects
        self.name = name
        self.header = header
        self._beginning = beginning

    @classmethod
    async def open(cls, objects: Objects, name: str) -> StoredObject:
        """Read an object's header. Raises: ObjectMissing, ObjectDamaged, BackupError."""

        async def read() -> bytes:
            data = await objects.get(name, 0, _FIRST_READ_SIZE)
            if (size := data_position(data)) > len(data):
                data += await objects.get(name, len(data), size - len(data))
            return data

        data = await _read_intact(name, read, has_intact_header)
        if data is None:
            raise ObjectDamaged
        return cls(objects, name, decode_header(data), data)

    async def read(self, pieces: Sequence[Piece]) -> list[memoryview | None]:
        """The bytes of some of its pieces; None for a damaged one. Raises: ObjectMissing, StoreUnusable."""
        if not pieces:
            return []
        sizes = [piece.size for piece in self.header.pieces]
        positions = dict(
            zip(self.header.pieces, accumulate(sizes, initial=data_position(self._beginning)), strict=False)
        )
        start, end = positions[pieces[0]], positions[pieces[-1]] + pieces[-1].size
        if end <= len(self._beginning):
            data = memoryview(self._beginning)[start:]
        else:
            data = memoryview(await self._objects.get(self.name, start, end - start))

        def check(piece: Piece) -> memoryview | None:
            view = data[positions[piece] - start :][: piece.size]
            return view if piece.matches(view) else None

        contents = await asyncio.to_thread(lambda: list(map(check, pieces)))
        for number, piece in enumerate(pieces):
            if contents[number] is None:
                read = partial(self._objects.get, self.name, positions[piece], piece.size)
                intact = await _read_intact(self.name, read, piece.matches)
                contents[number] = None if intact is None else memoryview(intact)
        return contents


async def _read_intact(
    name: str, read: Callable[[], Awaitable[bytes]], is_intact: Callable[[bytes], bool]
) -> bytes | None:
    """Read until the bytes match their checksum. None if the object is damaged, not just a response.

    Only the same wrong bytes, again and again, are taken for the object's. Raises: ObjectMissing, StoreUnusable.
    """
    wrong: Counter[int] = Counter()
    for _ in range(_READS_MAX):
        if is_intact(data := await read()):
            return data
        wrong[hash(data)] += 1
        if wrong[hash(data)] == _EQUAL_READS:
            return None
    raise StoreUnusable(f"the object store returns different bytes for {name} each time; check it and the network")


async def list_objects(objects: Objects, kind: str) -> list[ObjectName]:
    """The objects of one kind, in order."""
    return parse_names(await objects.names(kind))


class Found(Struct, frozen=True):
    """A point, and what is wrong with the objects that lead to it."""

    point: Point
    earliest_ms: int
    """The time of the oldest point in the backup."""
    problems: list[str]
    is_newest: bool
    """Whether the newest point was asked for, rather than a certain time."""
    skips_changes: bool = False
    """Whether changes before the point are lost, so that its settings may be older than its records."""


async def has_expired(objects: Objects, point: Point) -> bool:
    """Whether the backup no longer reaches back to a point. Its bytes are deleted only after that."""
    states = await list_objects(objects, STATES)
    return bool(states) and (states[0].generation, states[0].number) > (point.generation, point.number)


async def find_point(objects: Objects, until_ms: int | None = None) -> Found | None:
    """The newest point, or the newest that is not later than `until_ms`. None if there is no backup.

    Raises: BackupError: the backup has no such point, or none that can be read.
    """
    before = None
    while True:
        search = _Search(objects, until_ms)
        found = await search.run()
        if not search.problems:
            return found
        if search.problems == before:  # so they do not come from a merge
            break
        before = search.problems
    if found is None:
        raise BackupError(f"the backup is damaged, and no point of it can be read: {'; '.join(search.problems[:3])}")
    return found


def show_time(time_ms: int) -> str:
    """A time as `--until` takes it."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


async def find_point_to_continue(objects: Objects) -> Found | None:
    """The newest point of the backup that a directory continues; None if the backup has no state.

    Objects without any state are not worth protecting.
    """
    return await find_point(objects) if await list_objects(objects, STATES) else None


class _Search:
    """One attempt to find a point: the last state before it, and the changes from there on."""

    def __init__(self, objects: Objects, until_ms: int | None) -> None:
        self._objects = objects
        self._until_ms = until_ms
        self.problems: list[str] = []
        self._skips_changes = False

    def _is_too_late(self, time_ms: int) -> bool:
        return self._until_ms is not None and time_ms > self._until_ms

    async def run(self) -> Found | None:
        states = await list_objects(self._objects, STATES)
        changes = sorted([*await list_objects(self._objects, RECENT), *await list_objects(self._objects, HISTORY)])
        if changes and (not states or changes[-1].generation > states[-1].generation):
            self.problems.append(f"the objects in {STATES} for generation {changes[-1].generation} are missing")
        early = [state for state in states if not self._is_too_late(state.detail)]
        earliest_ms = min([state.detail for state in states], default=0)
        if states and not early:
            raise BackupError(f"the backup reaches back only to {show_time(earliest_ms)}; choose a later time")
        for state in reversed(early):
            if points := await self._read_points(state.name):
                following = [one for one in changes if one.generation == state.generation and one.detail > state.number]
                point = await self._follow(points[0], following)
                return Found(
                    point,
                    earliest_ms,
                    self.problems,
                    is_newest=self._until_ms is None,
                    skips_changes=self._skips_changes,
                )
        return None

    async def _read_points(self, name: str) -> list[Point]:
        try:
            return (await StoredObject.open(self._objects, name)).header.points
        except ObjectMissing:
            self.problems.append(f"{name} is missing")
        except ObjectDamaged:
            self.problems.append(f"{name} is damaged")
        return []

    async def _follow(self, point: Point, names: list[ObjectName]) -> Point:
        """Apply the changes in these objects, as far as they are early enough."""
        listed = point.number
        for start in range(0, len(names), BACKUP_DOWNLOADS_MAX):
            some = names[start : start + BACKUP_DOWNLOADS_MAX]
            contents = await asyncio.gather(*[self._read_points(one.name) for one in some])
            for one, changes in zip(some, contents, strict=True):
                if any(change.token != point.token for change in changes):
                    continue  # from a broker whose backup was emptied, before it noticed
                if one.number == listed + 2:  # its change is repeated in this object, but not its bytes
                    self.problems.append(f"{recent_name(one.generation, listed + 1)} is missing")
                listed = max(listed, one.detail)
                for change in changes:
                    follows_gap = change.number - change.skipped > point.number + 1
                    if follows_gap:
                        self.problems.append(_describe_gap(point, change))
                    if self._is_too_late(change.time_ms):
                        return point
                    self._skips_changes |= follows_gap
                    if change.number > point.number:
                        point = point.followed_by(change)
        return point


def _describe_gap(before: Point, after: Point) -> str:
    return (
        f"the changes between {show_time(before.time_ms)} and {show_time(after.time_ms)} are missing: partitions and"
        " settings that they affect may be restored as they were before"
    )
