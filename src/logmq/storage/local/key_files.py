"""`KeyStorage` in the data directory."""

from __future__ import annotations

import errno
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import TypeVar

from logmq.model import Octets, TopicPartition
from logmq.storage.key_storage import SUFFIX, BatchPlace, CompactionMark, KeyStorageFailed, PositionOf
from logmq.storage.local.files import Files
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.maintenance import LocalMaintenance
from logmq.storage.local.opened import OpenFiles

T = TypeVar("T")


class KeyFiles:
    """Runs on the event loop, and passes whatever may wait for the disk to a work thread."""

    def __init__(
        self,
        files: Files,
        opened: OpenFiles,
        find: Callable[[TopicPartition], PartitionLog],
        maintenance: LocalMaintenance,
    ) -> None:
        self._files = files
        self._opened = opened
        self._find = find
        self._maintenance = maintenance
        self._names = {name for name in files.names() if name.endswith(SUFFIX)}

    async def names(self, prefix: str = "") -> list[str]:
        """See `KeyStorage.names`."""
        return sorted(name for name in self._names if name.startswith(prefix))

    async def read(self, name: str, position: int, size: int) -> bytes:
        """See `KeyStorage.read`."""

        def read() -> bytes:
            try:
                return self._opened.get(name).read_at(position, size)
            except OSError as error:
                if error.errno not in {errno.ENOENT, errno.EIO, errno.EACCES}:
                    raise
                return b""

        with suppress(OSError):
            if (data := self._opened.get(name).read_cached_at(position, size)) is not None:
                return data
        return await self._in_thread(read)

    async def write(self, name: str, parts: Sequence[Octets]) -> None:
        """See `KeyStorage.write`."""

        def write() -> None:
            try:
                file = self._opened.create(name)
                file.write_at(0, parts)
            except OSError:
                self._opened.delete(name)
                raise
            file.sync()  # the files that it replaces are deleted next
            self._files.sync_names()

        reserve = self._maintenance.reserve
        if reserve is not None and not reserve.admits(sum(map(len, parts))):
            raise KeyStorageFailed("the disk is full")
        await self._in_thread(write)
        self._names.add(name)

    async def delete(self, names: Collection[str]) -> None:
        """See `KeyStorage.delete`."""

        def delete() -> None:
            for name in names:
                self._opened.delete(name)

        await self._in_thread(delete)
        self._names.difference_update(names)

    def compaction_mark(self, partition: TopicPartition) -> CompactionMark | None:
        """See `KeyStorage.compaction_mark`."""
        log = self._find(partition)
        if not log.was_compacted:
            return None
        state = self._maintenance.compaction.state_of(log)
        return CompactionMark(state.next_offset, state.expiring_from, state.round_ms)

    async def extent_offsets(self, partition: TopicPartition, start: int, end: int) -> list[int]:
        """See `KeyStorage.extent_offsets`."""
        log = self._find(partition)
        first_offset = log.segment_at(start).base_offset
        return [segment.base_offset for segment in log.segments if first_offset <= segment.base_offset < end]

    async def read_batches(
        self, partition: TopicPartition, places: Sequence[BatchPlace], position_of: PositionOf
    ) -> dict[BatchPlace, bytes]:
        """See `KeyStorage.read_batches`."""
        log = self._find(partition)
        found: dict[BatchPlace, bytes] = {}
        cold = []
        with suppress(OSError):  # an ordinary read reports it
            for place in places:
                segment = log.segment_at(place.offset)
                if (origin := position_of(segment.base_offset)) is None:
                    continue
                position = place.position_in(origin)
                if (data := segment.file.read_cached_at(position, place.size)) is not None:
                    found[place] = data
                else:
                    cold.append((place, segment, position))
            if cold:
                found |= await self._maintenance.in_thread(
                    lambda: {place: segment.file.read_at(position, place.size) for place, segment, position in cold}
                )
        return found

    async def _in_thread(self, function: Callable[[], T]) -> T:
        try:
            return await self._maintenance.in_thread(function)
        except OSError as error:
            raise KeyStorageFailed(str(error)) from error
