"""`KeyStorage` in the data directory."""

import errno
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

from logmq.model import Octets, TopicPartition
from logmq.storage.key_storage import SUFFIX, BatchPlace, CompactionMark, KeyStorageFailed, PositionOf
from logmq.storage.local.files import Files
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.maintenance import LocalMaintenance
from logmq.storage.local.opened import OpenFiles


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
        """The sorted names of the index files that begin with `prefix`, from memory."""
        return sorted(name for name in self._names if name.startswith(prefix))

    async def read(self, name: str, position: int, size: int) -> bytes:
        """Read a range of an index file, on a thread unless it is cached. A lost or unreadable file reads as empty."""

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
        """Write and sync a new index file on a thread.

        Raises: KeyStorageFailed, also if it would use the disk's reserve.
        """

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
        """Delete index files on a thread. Missing ones are no error."""

        def delete() -> None:
            for name in names:
                self._opened.delete(name)

        await self._in_thread(delete)
        self._names.difference_update(names)

    def compaction_mark(self, partition: TopicPartition) -> CompactionMark | None:
        """How far a log is compacted; None if it never was."""
        log = self._find(partition)
        if not log.was_compacted:
            return None
        state = self._maintenance.compaction.state_of(log)
        return CompactionMark(state.next_offset, state.expiring_from, state.round_ms)

    async def extent_offsets(self, partition: TopicPartition, start: int, end: int) -> list[int]:
        """The base offsets of the segments that have any of the offsets `[start, end)`. Here a segment is an extent."""
        log = self._find(partition)
        first_offset = log.segment_at(start).base_offset
        return [segment.base_offset for segment in log.segments if first_offset <= segment.base_offset < end]

    def read_batch_nowait(self, partition: TopicPartition, place: BatchPlace, position_of: PositionOf) -> bytes | None:
        """The bytes at a place of a log, or None if the page cache lacks them. The caller must verify them."""
        segment = self._find(partition).segment_at(place.offset)
        if (origin := position_of(segment.base_offset)) is None:
            return None
        try:
            return segment.file.read_cached_at(place.position_in(origin), place.size)
        except OSError:  # an ordinary read reports it
            return None

    async def read_batches(
        self, partition: TopicPartition, places: Sequence[BatchPlace], position_of: PositionOf
    ) -> dict[BatchPlace, bytes]:
        """The bytes at these places of a log, as far as they can be read. The caller must verify them.

        What the page cache lacks is read on a thread.
        """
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

    async def _in_thread[T](self, function: Callable[[], T]) -> T:
        try:
            return await self._maintenance.in_thread(function)
        except OSError as error:
            raise KeyStorageFailed(str(error)) from error
