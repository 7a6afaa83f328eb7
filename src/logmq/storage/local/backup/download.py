"""Fetching the bytes of a point, from whichever objects have them, in any order.

Pieces that a file has already, with the right checksum, are not fetched. That is how an interrupted restore resumes.
"""

import asyncio
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, field

from logmq.limits import BACKUP_DOWNLOADS_MAX
from logmq.model import TopicPartition
from logmq.storage.local.backup.catalog import StoredObject, list_objects
from logmq.storage.local.backup.format import PACKS, RECENT, ObjectDamaged, Piece, Run, StoredLog
from logmq.storage.local.index import HEADER_SIZE
from logmq.storage.local.names import index_name, log_name
from logmq.storage.local.opened import OpenFiles
from logmq.storage.objects.contract import ObjectMissing, Objects


class Hole(NamedTuple):
    """Positions `[start, end)` of a file that no object has."""

    start: int
    end: int
    next_offset: int
    """The offset of the record at the position `end`; -1 if none is known to begin there."""


class _Target(Struct):
    """Where a stream belongs, and the ranges of it that have arrived."""

    name: str
    is_index: bool
    start: int
    end: int
    starts: list[int] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    offsets: list[int] = field(default_factory=list)

    def lacks(self, piece: Piece) -> bool:
        number = bisect_right(self.starts, piece.position) - 1
        end = min(piece.position + piece.size, self.end)
        return piece.position < end and (number < 0 or self.ends[number] < end)

    def add(self, piece: Piece) -> int:
        """Note that a piece has arrived; returns how many of its bytes are new."""
        start, end, offset = piece.position, min(piece.position + piece.size, self.end), piece.offset
        touched = slice(bisect_left(self.ends, start), bisect_right(self.starts, end))
        starts, ends = self.starts[touched], self.ends[touched]
        if starts and starts[0] < start:
            start, offset = starts[0], self.offsets[touched.start]
        end = max([end, *ends])
        self.starts[touched], self.ends[touched], self.offsets[touched] = [start], [end], [offset]
        return end - start - (sum(ends) - sum(starts))

    def holes(self) -> Iterator[Hole]:
        around = zip([self.start, *self.ends], [*self.starts, self.end], [*self.offsets, -1], strict=True)
        return (Hole(start, end, offset) for start, end, offset in around if start < end)


class Download:
    """Writes the records and index entries of some logs to their files."""

    def __init__(
        self,
        objects: Objects,
        logs: Mapping[TopicPartition, StoredLog],
        opened: OpenFiles,
        sizes: Mapping[str, int],
        *,
        only_check: bool = False,
    ) -> None:
        """`sizes` are those of the files that exist. `only_check` reads all objects whole, and keeps no records."""
        self._objects = objects
        self._opened = opened
        self._sizes = sizes
        self._only_check = only_check
        self._targets: dict[int, _Target] = {}
        for partition, log in logs.items():
            for segment in log.stored_segments():
                self._expect(log_name(partition, segment.base_offset), segment.records, is_index=False)
                self._expect(index_name(partition, segment.base_offset), segment.entries, is_index=True)
        self._lacking = sum([target.end - target.start for target in self._targets.values()])
        self.damaged: set[str] = set()
        """The names of damaged objects."""

    def _expect(self, name: str, runs: Sequence[Run], *, is_index: bool) -> None:
        start = 0
        for stream, end in runs:
            self._targets[stream] = _Target(name, is_index, start, end)
            start = end

    def holes(self) -> dict[str, list[Hole]]:
        """What is lacking, by file. Positions in an index count from its first entry."""
        holes: dict[str, list[Hole]] = {}
        for target in self._targets.values():
            for hole in target.holes():
                holes.setdefault(target.name, []).append(hole)
        return holes

    async def run(self, advance: Callable[[int], None]) -> None:
        """Fetch all there is, and call `advance` with the size of new records. Raises: OSError, BackupError."""
        seen: set[str] = set()
        missed: set[str] = set()
        while True:
            # A running broker moves bytes from recent/ to packs/, and from there to packs with later names.
            listed = [*await list_objects(self._objects, RECENT), *await list_objects(self._objects, PACKS)]
            names = [one.name for one in listed if one.name not in seen]
            seen.update(names)
            lacking = self._lacking
            vanished = await self._fetch_all(iter(names), advance)
            seen -= vanished - missed  # one that is listed again was not merged: the store's answer was wrong
            missed |= vanished
            if not self._lacking or (self._lacking == lacking and not vanished):
                return

    async def _fetch_all(self, names: Iterator[str], advance: Callable[[int], None]) -> set[str]:
        """Returns the names of the objects that have vanished."""
        vanished = set()

        async def work() -> None:
            for name in names:
                if not self._lacking and not self._only_check:
                    return
                try:
                    await self._fetch(await StoredObject.open(self._objects, name), advance)
                except ObjectMissing:
                    vanished.add(name)
                except ObjectDamaged:
                    self.damaged.add(name)

        workers = [asyncio.create_task(work()) for _ in range(BACKUP_DOWNLOADS_MAX)]
        try:
            await asyncio.gather(*workers)
        finally:
            for worker in workers:
                worker.cancel()
        return vanished

    async def _fetch(self, stored: StoredObject, advance: Callable[[int], None]) -> None:
        if self._sizes:
            candidates = list(filter(self._lacks, stored.header.pieces))
            self._note(await asyncio.to_thread(lambda: list(filter(self._is_in_file, candidates))), advance)
        pieces = [piece for piece in stored.header.pieces if self._only_check or self._lacks(piece)]
        contents = await stored.read(pieces)
        if any(data is None for data in contents):
            self.damaged.add(stored.name)
        good = {piece: data for piece, data in zip(pieces, contents, strict=True) if data and self._lacks(piece)}
        if good:
            await asyncio.to_thread(self._write, good)
            self._note(list(good), advance)

    def _lacks(self, piece: Piece) -> bool:
        target = self._targets.get(piece.stream)
        return target is not None and target.lacks(piece)

    def _note(self, pieces: list[Piece], advance: Callable[[int], None]) -> None:
        for piece in pieces:
            target = self._targets[piece.stream]
            size = target.add(piece)
            self._lacking -= size
            advance(0 if target.is_index else size)

    def _is_in_file(self, piece: Piece) -> bool:
        target = self._targets[piece.stream]
        position = piece.position + HEADER_SIZE * target.is_index
        if position + piece.size > self._sizes.get(target.name, 0):
            return False
        return piece.matches(self._opened.get(target.name).read_at(position, piece.size))

    def _write(self, pieces: Mapping[Piece, memoryview]) -> None:
        for piece, data in pieces.items():
            target = self._targets[piece.stream]
            if target.is_index or not self._only_check:
                position = piece.position + HEADER_SIZE * target.is_index
                self._opened.get(target.name).write_at(position, [data[: target.end - piece.position]])
