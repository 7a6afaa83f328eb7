"""Keeping a backup small, beside the uploads.

    merging    every five minutes, the objects in recent/ become a pack, an object in history/ and a state
    expiry     every hour, states and history from before the window are deleted, and small packs are merged
    sweeping   once per window, but at most hourly and at least daily, packs lose the streams that no point needs

Each step lists what there is, writes new objects, and only then deletes old ones. So it can be interrupted at any
moment, and the next broker finishes it. A step runs only if there is something to do.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from itertools import groupby
from math import inf
from operator import attrgetter

from logmq.clock import Clock
from logmq.limits import BACKUP_PACK_SIZE
from logmq.storage.local.backup.catalog import StoredObject, list_objects
from logmq.storage.local.backup.format import (
    HISTORY,
    PACKS,
    RECENT,
    STATES,
    BytesLost,
    ObjectDamaged,
    ObjectName,
    Point,
    encode_header,
    generation_of,
    history_name,
    recent_name,
)
from logmq.storage.local.backup.ownership import check_generation
from logmq.storage.local.backup.packing import Packer, Part, Uploads
from logmq.storage.objects.contract import ObjectMissing, Objects

MERGE_INTERVAL_S = 300.0
EXPIRY_INTERVAL_S = 3600.0
_SWEEP_INTERVAL_MAX_S = 24 * 3600.0
_SMALL_PACKS_MAX = 8
_PACKS_AT_ONCE = 64
"""How many packs are rewritten before they are deleted."""
_HISTORY_ENTRIES_MAX = 20_000
"""Segments and rows in one object of history/, which is built in memory."""


class Tidier:
    """Tidies up for the owner of one generation, also what earlier ones have left."""

    def __init__(self, objects: Objects, uploads: Uploads, clock: Clock, window_ms: int) -> None:
        self._uploads = uploads
        self._objects = objects
        self._clock = clock
        self._window_ms = window_ms
        self._merged = 0
        """The number of the last point that was merged."""
        self._merge_due_s = self._expiry_due_s = self._sweep_due_s = clock.monotonic() + MERGE_INTERVAL_S
        self._work_due_ms: float = 0
        """The date from which expiry has something to do."""
        self._swept: tuple[int, int] | None = None
        """The generation and the `deletions` of the oldest point at the last sweep."""

    def is_due(self, newest: Point) -> bool:
        """Whether `tidy` has anything to do."""
        return self._is_merge_due(newest) or self._is_expiry_due()

    def _is_merge_due(self, newest: Point) -> bool:
        return newest.number > self._merged and self._clock.monotonic() >= self._merge_due_s

    def _is_expiry_due(self) -> bool:
        return self._clock.monotonic() >= self._expiry_due_s and self._clock.now_ms() >= self._work_due_ms

    async def tidy(self, newest: Point) -> None:
        """Do what is due, given a copy of the newest point. Raises: Refused, BytesLost, BackupError."""
        if self._is_merge_due(newest):
            self._merge_due_s = self._clock.monotonic() + MERGE_INTERVAL_S
            await self._merge_recent(newest)
            self._merged, self._work_due_ms = newest.number, 0
        if self._is_expiry_due():
            self._expiry_due_s = self._clock.monotonic() + EXPIRY_INTERVAL_S
            states = await self._expire(newest)
            is_swept = await self._sweep(states, newest)
            small = [one for one in await list_objects(self._objects, PACKS) if one.detail < BACKUP_PACK_SIZE // 2]
            if len(small) >= _SMALL_PACKS_MAX:
                await self._replace_packs(small, newest, lambda stream: True)
            self._work_due_ms = self._next_work_ms(states, is_swept=is_swept)

    def _next_work_ms(self, states: list[ObjectName], *, is_swept: bool) -> float:
        expiry_ms = min([one.detail + self._window_ms for one in states if one[:2] > states[0][:2]], default=inf)
        sweep_ms = self._clock.now_ms() + (self._sweep_due_s - self._clock.monotonic()) * 1000
        return expiry_ms if is_swept else min(expiry_ms, sweep_ms)

    async def _delete(self, names: Sequence[ObjectName], newest: Point) -> None:
        """Delete objects that are not needed. A generation that begins after the check does not need them either."""
        if names:
            await check_generation(self._objects, newest.generation, newest.token)
            await self._objects.delete([one.name for one in names])

    # -- merging -----------------------------------------------------------------------------------------------------

    async def _merge_recent(self, newest: Point) -> None:
        recent = [
            one for one in await list_objects(self._objects, RECENT) if one[:2] <= (newest.generation, newest.number)
        ]
        numbers = {one.number for one in recent if one.generation == newest.generation}
        for number in range(max(1, self._merged) + 1, newest.number + 1):
            if number not in numbers:
                raise BytesLost(f"{recent_name(newest.generation, number)} is missing")
        repacking, history = _Repacking(self._objects, self._uploads, newest), _History(self._objects)
        for one in recent:
            if (stored := await repacking.open(one)) is not None:
                await repacking.add(stored, lambda stream: True)
                await history.add(stored.header.points)
        await repacking.flush()
        await history.flush()
        if newest.number > 1:
            await check_generation(self._objects, newest.generation, newest.token)
            await self._uploads.put_state(newest)
        await self._delete(recent, newest)

    async def _replace_packs(self, packs: list[ObjectName], newest: Point, is_needed: Callable[[int], bool]) -> None:
        repacking = _Repacking(self._objects, self._uploads, newest)
        for start in range(0, len(packs), _PACKS_AT_ONCE):
            some = packs[start : start + _PACKS_AT_ONCE]
            for one in some:
                if (stored := await repacking.open(one)) is not None:
                    await repacking.add(stored, is_needed)
            await repacking.flush()
            await self._delete(some, newest)

    # -- deleting ----------------------------------------------------------------------------------------------------

    async def _expire(self, newest: Point) -> list[ObjectName]:
        """Delete what precedes the last state before the window. Returns the remaining states."""
        states = await list_objects(self._objects, STATES)
        start_ms = self._clock.now_ms() - self._window_ms
        first = max([one[:2] for one in states if one.detail <= start_ms], default=(0, 0))
        history = await list_objects(self._objects, HISTORY)
        await self._delete([one for one in states if one[:2] < first], newest)
        await self._delete([one for one in history if (one.generation, one.detail) <= first], newest)
        return [one for one in states if one[:2] >= first]

    async def _sweep(self, states: list[ObjectName], newest: Point) -> bool:
        """Remove the streams that went out of use before the oldest state. Returns False if that has to wait."""
        generations = [list(group) for _, group in groupby(states, key=attrgetter("generation"))]
        oldest = await self._read_first(generations[0]) if generations else None
        if oldest is None or (oldest.generation, oldest.deletions) == self._swept:
            return True
        if self._clock.monotonic() < self._sweep_due_s:
            return False
        interval_s = min(self._window_ms / 1000, _SWEEP_INTERVAL_MAX_S)
        self._sweep_due_s = self._clock.monotonic() + interval_s
        used = oldest.streams() | newest.streams()
        for group in generations[1:]:  # it may descend from an earlier point than the last of its predecessor
            first = await self._read_first(group)
            used |= set() if first is None else first.streams()

        def is_needed(stream: int) -> bool:
            return stream in used or stream >= oldest.next_stream

        repacking, affected = _Repacking(self._objects, self._uploads, newest), []
        for one in await list_objects(self._objects, PACKS):
            stored = await repacking.open(one)
            if stored is None or not all(is_needed(piece.stream) for piece in stored.header.pieces):
                affected.append(one)
        await self._replace_packs(affected, newest, is_needed)
        self._swept = oldest.generation, oldest.deletions
        return True

    async def _read_first(self, states: list[ObjectName]) -> Point | None:
        """The first of these states that can be read."""
        for one in states:
            try:
                return (await StoredObject.open(self._objects, one.name)).header.points[0]
            except (ObjectMissing, ObjectDamaged):
                continue
        return None


class _Repacking:
    """Copies the pieces of objects into new packs. Damaged ones are left behind, unless the newest point needs them."""

    def __init__(self, objects: Objects, uploads: Uploads, newest: Point) -> None:
        self._objects = objects
        self._uploads = uploads
        self._streams = newest.streams()
        self._next_stream = newest.next_stream
        self._generation_min = generation_of(min(self._streams, default=newest.next_stream))
        self._packer = Packer()

    async def open(self, one: ObjectName) -> StoredObject | None:
        """None for an object that cannot be read, and does not matter. Raises: BytesLost."""
        try:
            return await StoredObject.open(self._objects, one.name)
        except ObjectMissing:
            return None  # it was listed, so the last generation has just merged it
        except ObjectDamaged:
            if one.generation >= self._generation_min:
                raise BytesLost(f"{one.name} is damaged") from None
            return None

    async def add(self, stored: StoredObject, is_needed: Callable[[int], bool]) -> None:
        """Raises: BytesLost."""
        pieces = [piece for piece in stored.header.pieces if is_needed(piece.stream)]
        try:
            contents = await stored.read(pieces)
        except ObjectMissing:
            return
        for piece, data in zip(pieces, contents, strict=True):
            if data is not None:
                self._packer.add(Part(piece.stream, piece.position, bytes(data), piece.offset, piece.is_index))
            elif piece.stream in self._streams or piece.stream >= self._next_stream:
                raise BytesLost(f"{stored.name} is damaged")
        if self._packer.size >= BACKUP_PACK_SIZE // 2:
            await self.flush()

    async def flush(self) -> None:
        await self._uploads.put_pack(await asyncio.to_thread(self._packer.take))


class _History:
    """Collects changes into objects of history/, each with consecutive points of one generation."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._changes: list[Point] = []
        self._entry_count = 0
        self._last = (0, 0)

    async def add(self, changes: list[Point]) -> None:
        for change in changes:
            if (change.generation, change.number) <= self._last:
                continue
            if (change.generation, change.number - 1) != self._last or self._entry_count > _HISTORY_ENTRIES_MAX:
                await self.flush()
            self._changes.append(change)
            self._entry_count += len(change.rows) + sum([len(log.segments) for _, log in change.stored_logs()])
            self._last = change.generation, change.number

    async def flush(self) -> None:
        changes, self._changes, self._entry_count = self._changes, [], 0
        if changes:
            await self._objects.put(
                history_name(changes[0], changes[-1]), await asyncio.to_thread(encode_header, changes)
            )
