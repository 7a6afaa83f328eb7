"""Uploading the files that compaction and conversion have written, before they replace the old ones.

A point needs all files of its commit. If a large rewritten file took its place first, no new message could be backed
up until that file was. So the replacement waits for the upload, and points continue meanwhile, with the old files. It
waits only while the backup keeps up: otherwise there is nothing to gain, and the broker must not depend on the store.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from math import inf

from msgspec import Struct

from logmq.limits import BACKUP_PACK_SIZE, BACKUP_REWRITTEN_SIZE_MAX
from logmq.storage.local.backup.format import BackupError, Run
from logmq.storage.local.backup.packing import Pack, Packer, Part, Uploads
from logmq.storage.local.backup.source import LogSnapshot, Source
from logmq.storage.local.files import File
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.segment import Segment

_POLL_S = 0.2


class _Staged(Struct):
    """The beginning of a segment's records, in a stream that no point has yet."""

    stream: int
    base_offset: int
    segment: Segment | None
    """None for one of a conversion, whose switch opens the segments again."""
    size: int = 0
    is_being_replaced: bool = False

    def is_for(self, segment: Segment) -> bool:
        return self.segment is None or self.segment is segment


class Staging:
    """The rewritten files of one generation. Belongs to the event loop, except `run_of`."""

    def __init__(self, source: Source, uploads: Uploads, streams: Iterator[int]) -> None:
        self._source = source
        self._uploads = uploads
        self._streams = streams
        self._staged: dict[tuple[int, int], _Staged] = {}
        """By log id and base offset."""
        self._passes: dict[int, tuple[asyncio.Task[None], int]] = {}
        """The last upload of each conversion and its size, by the first log id."""
        self._unstaged_size = 0
        """What has been rewritten since the last point, and goes with the next."""
        self._keeps_up: Callable[[], bool] = lambda: False

    @contextmanager
    def attached(self, keeps_up: Callable[[], bool]) -> Iterator[None]:
        """Let replacements wait within this block, for as long as `keeps_up` returns True."""
        self._keeps_up = keeps_up
        self._source.stage_with(self)
        try:
            yield
        finally:
            self._source.stage_with(None)
            self._keeps_up = lambda: False
            for task, _ in self._passes.values():
                task.cancel()

    # -- for compaction and conversion -------------------------------------------------------------------------------

    @asynccontextmanager
    async def replacing(self, log: PartitionLog, segment: Segment, file: File, size: int) -> AsyncIterator[None]:
        """Upload the file of a new segment, which the block puts in the place of others."""
        staged = _Staged(next(self._streams), segment.base_offset, segment, is_being_replaced=True)
        self._staged[log.spec.log_id, segment.base_offset] = staged
        try:
            if self._should_wait(size):
                task = asyncio.create_task(self._upload([(staged, file, size)]))
                try:
                    while not task.done() and self._keeps_up():
                        await asyncio.wait([task], timeout=_POLL_S)
                finally:
                    task.cancel()
            yield
        finally:
            staged.is_being_replaced = False

    def may_switch_to(self, copies: Sequence[PartitionLog]) -> bool:
        """Whether a conversion may finish now. If not, its copies are being uploaded, and it should ask again.

        They grow meanwhile, so it can take several passes. These go on for as long as each halves what is left.
        """
        key = copies[0].spec.log_id
        task, last_size = self._passes.get(key, (None, inf))
        if task is not None and not task.done() and self._keeps_up():
            return False
        files = [(self._stage_copy(log, segment), log, segment) for log in copies for segment in log.segments]
        size = sum([log.size() for log in copies]) - sum([staged.size for staged, _, _ in files])
        if 2 * size > last_size or not self._should_wait(size):
            return True
        work = ((staged, segment.file, _committed_size(log, segment)) for staged, log, segment in files)
        self._passes[key] = asyncio.create_task(self._upload(work)), size
        return False

    def _stage_copy(self, log: PartitionLog, segment: Segment) -> _Staged:
        key = log.spec.log_id, segment.base_offset
        if key not in self._staged:
            self._staged[key] = _Staged(next(self._streams), segment.base_offset, None)
        return self._staged[key]

    def _should_wait(self, size: int) -> bool:
        if self._unstaged_size + size > BACKUP_REWRITTEN_SIZE_MAX:
            return self._keeps_up()
        self._unstaged_size += size
        return False

    async def _upload(self, work: Iterable[tuple[_Staged, File, int]]) -> None:
        """Upload files up to these sizes, one pack at a time, which leaves most of the link to new messages."""
        packs = _read_packs(work)
        with suppress(OSError, BackupError):  # the next point tries again, and reports it
            while (found := await self._source.in_backup_thread(lambda: next(packs, None))) is not None:
                await self._uploads.put_pack(found[0])
                for staged, size in found[1]:
                    staged.size = size

    # -- for the shipper ---------------------------------------------------------------------------------------------

    def run_of(self, log: LogSnapshot, segment: Segment) -> Run | None:
        """What has been uploaded of a segment's records."""
        staged = self._staged.get((log.log.spec.log_id, segment.base_offset))
        return Run(staged.stream, staged.size) if staged and staged.size and staged.is_for(segment) else None

    def first_stream(self) -> int:
        """The lowest id of the streams that no point has yet."""
        return min([next(self._streams), *(staged.stream for staged in self._staged.values())])

    def forget(self, shipped: Iterable[LogSnapshot]) -> bool:
        """Forget the segments of these logs, and those that have vanished. Returns whether there were any."""
        self._unstaged_size = 0
        if not self._staged:
            return False
        waiting = self._matching((log.spec.log_id, log.segments) for log in self._source.logs())
        waiting -= self._matching((one.log.spec.log_id, one.segments) for one in shipped)
        gone = [key for key, staged in self._staged.items() if key not in waiting and not staged.is_being_replaced]
        for key in gone:
            del self._staged[key]
        for log_id in self._passes.keys() - {log_id for log_id, _ in self._staged}:
            self._passes.pop(log_id)[0].cancel()
        return bool(gone)

    def _matching(self, logs: Iterable[tuple[int, Sequence[Segment]]]) -> set[tuple[int, int]]:
        keyed = (((log_id, segment.base_offset), segment) for log_id, segments in logs for segment in segments)
        return {key for key, segment in keyed if key in self._staged and self._staged[key].is_for(segment)}


def _committed_size(log: PartitionLog, segment: Segment) -> int:
    end = log.committed
    if segment.base_offset < end.base_offset:
        return segment.file.size()
    return end.position if segment.base_offset == end.base_offset else 0


def _read_packs(work: Iterable[tuple[_Staged, File, int]]) -> Iterator[tuple[Pack, list[tuple[_Staged, int]]]]:
    """Packs, each with the sizes that the files have in the backup once it is written. Raises: OSError."""
    packer, sizes = Packer(), []
    for staged, file, size in work:
        position = staged.size
        while position < size and (
            data := file.read_at(position, min(size - position, BACKUP_PACK_SIZE - packer.size))
        ):
            packer.add(Part(staged.stream, position, data, -1 if position else staged.base_offset, is_index=False))
            position += len(data)
            sizes.append((staged, position))
            if packer.size >= BACKUP_PACK_SIZE:
                yield packer.take(), sizes
                sizes = []
    yield packer.take(), sizes
