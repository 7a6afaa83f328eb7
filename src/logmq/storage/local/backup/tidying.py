"""Keeping a backup small, beside the uploads.

    merging    every five minutes, the objects in recent/ become a pack, an object in history/ and a state
    expiry     every hour, states and history from before the window are deleted, and small packs are merged
    sweeping   once per window, but at most hourly and at least daily, packs lose the streams that no point needs

Each step lists what there is, writes new objects, and only then deletes old ones. So it can be interrupted at any
moment, and the next broker finishes it. A step runs only if there is something to do, and first right after the start,
as the broker may not run for long.

The packs grow with the data, so they are listed only after a start and for a sweep. A sweep notes which streams each
block of packs has. The next one opens only the blocks whose packs are different, or have a stream that must go.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from hashlib import blake2b
from itertools import groupby, starmap, takewhile
from math import inf
from operator import attrgetter

from logmq.limits import BACKUP_DOWNLOADS_MAX, BACKUP_PACK_SIZE
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.runtime.turns import in_turns
from logmq.storage.local.backup.catalog import StoredObject, list_objects
from logmq.storage.local.backup.dates import CautiousDate
from logmq.storage.local.backup.format import (
    HISTORY,
    PACKS,
    RECENT,
    STATES,
    SWEPT,
    BytesLost,
    ObjectDamaged,
    ObjectName,
    PackSummary,
    Point,
    StoredLog,
    encode_header,
    generation_of,
    history_name,
    parse_names,
    recent_name,
    swept_name,
)
from logmq.storage.local.backup.ownership import check_generation
from logmq.storage.local.backup.packing import Packer, Part, Uploads
from logmq.storage.objects.contract import ObjectMissing, Objects

MERGE_INTERVAL_S = 300.0
EXPIRY_INTERVAL_S = 3600.0
_DAY_MS = 24 * 3600_000
_SMALL_PACKS_MAX = 8
_PACKS_AT_ONCE = 64
"""How many packs are rewritten before they are deleted."""
_PACKS_PER_BLOCK = 256
"""Consecutive packs of one generation that share a `PackSummary`."""
_HISTORY_ENTRIES_MAX = 20_000
"""Logs, their parts and rows in one object of history/, which is built in memory."""
_SMALL_CHANGE_LOGS_MAX = 32
"""History keeps every point that has changed at most this many logs."""
_SPACING_MS, _SPACING_MAX_MS = 30, 60_000
"""Other points are this far apart for each log that they have changed, so that history does not grow with the logs."""


class Tidier:
    """Tidies up for the owner of one generation, also what earlier ones have left."""

    def __init__(self, objects: Objects, uploads: Uploads, clock: Clock, window_ms: int) -> None:
        self._uploads = uploads
        self._objects = objects
        self._clock = clock
        self._window_ms = window_ms
        self._sweep_interval_ms = min(window_ms, _DAY_MS)
        self._date = CautiousDate(clock, self._sweep_interval_ms)
        self._has_expired = False
        self._has_listed_packs = False
        self._small_packs: set[ObjectName] = set()
        self._merged = 0
        """The number of the last point that was merged."""
        self._merge_due_s = self._expiry_due_s = clock.monotonic()
        self._work_due_ms: float = 0
        """The date from which expiry has something to do."""

    def is_due(self, newest: Point) -> bool:
        """Whether `tidy` has anything to do."""
        return self._is_merge_due(newest) or self._is_expiry_due()

    def _is_merge_due(self, newest: Point) -> bool:
        return newest.number > self._merged and self._clock.monotonic() >= self._merge_due_s

    def _is_expiry_due(self) -> bool:
        return self._clock.monotonic() >= self._expiry_due_s and self._date.now_ms() >= self._work_due_ms

    async def tidy(self, newest: Point) -> None:
        """Do what is due, given the newest point. Raises: Refused, BytesLost, BackupError."""
        if self._is_merge_due(newest):
            self._merge_due_s = self._clock.monotonic() + MERGE_INTERVAL_S
            await self._merge_recent(newest)
            self._merged, self._work_due_ms = newest.number, 0
        if self._is_expiry_due():
            self._expiry_due_s = self._clock.monotonic() + EXPIRY_INTERVAL_S
            states = await self._expire(newest)
            sweep_due_ms = await self._sweep(states, newest)
            await self._merge_small_packs(newest)
            later = [one.detail + self._window_ms for one in states if one[:2] > states[0][:2]]
            self._work_due_ms = min([sweep_due_ms, *later])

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

    async def _merge_small_packs(self, newest: Point) -> None:
        if not self._has_listed_packs:
            await self._list_packs()
        self._small_packs.update(filter(_is_small, parse_names(self._uploads.new_packs)))
        self._uploads.new_packs.clear()
        if len(self._small_packs) >= _SMALL_PACKS_MAX:
            await self._replace_packs(sorted(self._small_packs), newest, lambda stream: True)

    async def _list_packs(self) -> list[ObjectName]:
        """All packs in order. The small ones are remembered for merging."""
        self._uploads.new_packs.clear()  # the listing includes them
        packs = await asyncio.to_thread(parse_names, await self._objects.names(PACKS))
        self._small_packs = set(filter(_is_small, packs))
        self._has_listed_packs = True
        return packs

    async def _replace_packs(self, packs: list[ObjectName], newest: Point, is_needed: Callable[[int], bool]) -> None:
        repacking = _Repacking(self._objects, self._uploads, newest)
        for start in range(0, len(packs), _PACKS_AT_ONCE):
            some = packs[start : start + _PACKS_AT_ONCE]
            for one in some:
                if (stored := await repacking.open(one)) is not None:
                    await repacking.add(stored, is_needed)
            await repacking.flush()
            await self._delete(some, newest)
            self._small_packs.difference_update(some)

    # -- deleting ----------------------------------------------------------------------------------------------------

    async def _expire(self, newest: Point) -> list[ObjectName]:
        """Delete what precedes the last state before the window. Returns the remaining states."""
        states = await list_objects(self._objects, STATES)
        earlier = [one.detail for one in states if one.generation < newest.generation]
        if earlier and not self._has_expired:
            self._date.continue_from(earlier[-1])
        self._has_expired = True
        start_ms, now_ms = self._date.now_ms() - self._window_ms, self._clock.now_ms()
        # A state that a wrong clock has dated neither holds up the later ones, nor takes the earlier ones with it.
        old = takewhile(lambda one: one.detail <= start_ms, [one for one in states if one.detail <= now_ms])
        first = max([one[:2] for one in old], default=(0, 0))
        history = await list_objects(self._objects, HISTORY)
        await self._delete([one for one in states if one[:2] < first], newest)
        await self._delete([one for one in history if (one.generation, one.detail) <= first], newest)
        return [one for one in states if one[:2] >= first]

    async def _sweep(self, states: list[ObjectName], newest: Point) -> float:
        """Remove the streams that went out of use before the oldest state. If it is too early, returns the due date."""
        generations = [list(group) for _, group in groupby(states, key=attrgetter("generation"))]
        oldest = await self._read_first(generations[0]) if generations else None
        notes, now_ms = await list_objects(self._objects, SWEPT), self._date.now_ms()
        if oldest is None or (oldest.generation, oldest.deletions) in [one[:2] for one in notes]:
            return inf
        if notes and abs(now_ms - notes[-1].detail) < self._sweep_interval_ms:
            return notes[-1].detail + self._sweep_interval_ms
        used = oldest.streams() | newest.streams()
        for group in generations[1:]:  # it may descend from an earlier point than the last of its predecessor
            first = await self._read_first(group)
            used |= set() if first is None else first.streams()

        def is_needed(stream: int) -> bool:
            return stream in used or stream >= oldest.next_stream

        repacking = _Repacking(self._objects, self._uploads, newest)
        known = await self._read_summaries(notes)
        summaries: list[PackSummary] = []
        affected: list[ObjectName] = []
        async for _, block in in_turns(groupby(await self._list_packs(), key=_block_of)):
            packs = list(block)
            summary = known.get(_digest(packs))
            if summary is None or not all(map(is_needed, summary.streams)):
                summary, to_replace = await repacking.examine(packs, is_needed)
                affected += to_replace
            summaries.append(summary)

        await self._replace_packs(affected, newest, is_needed)
        await self._objects.put(swept_name(oldest, now_ms), await asyncio.to_thread(encode_header, summaries=summaries))
        await self._delete(notes, newest)
        return inf

    async def _read_summaries(self, notes: list[ObjectName]) -> dict[bytes, PackSummary]:
        """The summaries of the last sweep by their digests; none if its note cannot be read."""
        if notes:
            with suppress(ObjectMissing, ObjectDamaged):
                note = await StoredObject.open(self._objects, notes[-1].name)
                return {summary.digest: summary for summary in note.header.summaries}
        return {}

    async def _read_first(self, states: list[ObjectName]) -> Point | None:
        """The first of these states that can be read."""
        for one in states:
            try:
                return (await StoredObject.open(self._objects, one.name)).header.points[0]
            except ObjectMissing, ObjectDamaged:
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

    async def examine(
        self, packs: list[ObjectName], is_needed: Callable[[int], bool]
    ) -> tuple[PackSummary, list[ObjectName]]:
        """The summary of the packs that can stay as they are, and the other packs. Raises: BytesLost."""
        kept: list[ObjectName] = []
        others: list[ObjectName] = []
        streams: set[int] = set()
        for start in range(0, len(packs), BACKUP_DOWNLOADS_MAX):
            some = packs[start : start + BACKUP_DOWNLOADS_MAX]
            for one, stored in zip(some, await asyncio.gather(*map(self.open, some)), strict=True):
                if stored is not None and all(is_needed(piece.stream) for piece in stored.header.pieces):
                    kept.append(one)
                    streams.update(piece.stream for piece in stored.header.pieces)
                else:
                    others.append(one)
        return PackSummary(_digest(kept), sorted(streams)), others

    async def add(self, stored: StoredObject, is_needed: Callable[[int], bool]) -> None:
        """Copy the needed pieces of an object into the new packs.

        Raises: BytesLost: a piece that the newest point needs is damaged.
        """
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
    """Collects changes into objects of history/, each with consecutive points of one generation.

    Points that change many logs are thinned out: their changes are merged with the next ones.
    """

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._changes: list[Point] = []
        self._entry_count = 0
        """Of all changes but the last, which may still grow."""
        self._began_ms = 0
        """The time of the first point in the last change."""
        self._last = (0, 0)

    async def add(self, changes: list[Point]) -> None:
        for change in changes:
            if (change.generation, change.number) <= self._last:
                continue
            if (change.generation, change.number - 1) != self._last:
                await self.flush()
            self._last = change.generation, change.number
            if self._changes and self._can_skip(self._changes[-1], change):
                self._changes[-1] = await asyncio.to_thread(self._changes[-1].merged_with, change)
                continue
            self._entry_count += sum(map(_entry_count, self._changes[-1:]))
            if self._entry_count > _HISTORY_ENTRIES_MAX:
                await self.flush()
            self._changes.append(change)
            self._began_ms = change.time_ms

    def _can_skip(self, point: Point, following: Point) -> bool:
        spacing_ms = min(_SPACING_MAX_MS, _SPACING_MS * len(point.logs))
        is_close = len(point.logs) > _SMALL_CHANGE_LOGS_MAX and following.time_ms < self._began_ms + spacing_ms
        return is_close and not _may_delete(following, point)

    async def flush(self) -> None:
        changes, self._changes, self._entry_count = self._changes, [], 0
        if changes:
            await self._objects.put(
                history_name(changes[0], changes[-1]), await asyncio.to_thread(encode_header, changes)
            )


def _is_small(pack: ObjectName) -> bool:
    return pack.detail < BACKUP_PACK_SIZE // 2


def _block_of(pack: ObjectName) -> tuple[int, int]:
    return pack.generation, pack.number // _PACKS_PER_BLOCK


def _digest(packs: list[ObjectName]) -> bytes:
    return blake2b(" ".join(one.name for one in packs).encode(), digest_size=16).digest()


def _entry_count(change: Point) -> int:
    parts = [len(log.segments) + len(log.producers) + len(log.aborted) for _, log in change.stored_logs()]
    return len(change.rows) + len(change.logs) + sum(parts)


def _may_delete(change: Point, before: Point) -> bool:
    """Whether a change deletes records or alters topics or users. The point before it is the one that people want."""

    def loses_records(partition: TopicPartition, log: StoredLog | None) -> bool:
        earlier = before.logs.get(partition)
        return log is None or (earlier is not None and earlier.ends.log_start_offset < log.ends.log_start_offset)

    return bool(change.rows) or any(starmap(loses_records, change.logs.items()))
