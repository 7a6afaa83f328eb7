"""The log of one partition: a row of segments, appended to by one thread and read by any.

The committing thread calls `place` to give appends their offsets, `write` once the journal has them, and `publish` once
the commit is durable; readers see nothing beyond what was published. What readers use (`segments`, `committed`) is
replaced as a whole and never changed in place, so they need no lock.

Each segment begins where the one before it ends. If it begins later, the offsets between are missing: their file was
lost. Reading them fails with an error that names them, and everything else is served.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import count

from msgspec import Struct

from logmq.errors import Damaged, LogMQError, OffsetOutOfRange
from logmq.limits import RECENT_COMMIT_SIZE_MAX
from logmq.model import Bounds, Format, Octets
from logmq.records.checksum import crc32c
from logmq.records.codec import CODECS
from logmq.storage.engine import Append, Chunk, LogSpec
from logmq.storage.local.files import File, Files
from logmq.storage.local.index import IndexDamaged, IndexEntry, WrongEntry, encode_header
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.recent import RecentCommits
from logmq.storage.local.refusal import NO_SPACE
from logmq.storage.local.replacements import Replacements
from logmq.storage.local.segment import Segment
from logmq.storage.local.tail import LogEnd, Tail
from logmq.storage.producers import Producers
from logmq.storage.transactions import LogTransactions

_BATCH = Format.BATCH
"""A module constant, because looking up a member of an enumeration takes longer than the rest of a test."""

_NO_RECORD = b"\0"

_HIDDEN_CHUNKS_MAX = 8
"""After so many chunks with nothing that readers see, a thread goes on looking, as the event loop must not wait."""


class PlacedAppends(Struct, frozen=True):
    """What one commit appends to one log, as the journal needs it."""

    log: PartitionLog
    segment: Segment
    file: File
    before: LogEnd
    before_ms: int
    """The time of the last append before these."""
    after: LogEnd
    buffers: list[Octets]
    size: int


class LogState(Struct, frozen=True):
    """The state in which a log is opened: its segments, its start and its end."""

    segments: tuple[Segment, ...]
    log_start_offset: int
    end: IndexEntry
    """The end of the last segment, which must be a boundary in its index or the segment's start."""


class PartitionLog:
    """One partition's records."""

    __slots__ = (
        "_files",
        "_opened",
        "codec",
        "cold_offset",
        "committed",
        "dirty",
        "freed_size",
        "index_changes",
        "last_append_ms",
        "log_start_offset",
        "producers",
        "recent",
        "replacements",
        "sealed_size",
        "segments",
        "spec",
        "tail",
        "transactions",
        "was_compacted",
        "written_offset",
    )  # fmt: skip

    def __init__(self, files: Files, opened: OpenFiles, spec: LogSpec, state: LogState) -> None:
        self._files = files
        self._opened = opened
        self.spec = spec
        self.codec = CODECS[spec.format]
        self.segments = state.segments
        self.log_start_offset = state.log_start_offset
        self.last_append_ms = state.end.timestamp_ms
        self.tail = Tail(self.segments[-1].index, state.end)
        self.committed = self.tail.end
        self.dirty: dict[Segment, File] = {}
        """Segments with unsynced bytes in their own files, which stay open until a checkpoint."""
        self.producers = Producers()
        self.transactions: LogTransactions | None = None
        """The transactions that readers know of, at least all before `committed`; None as long as there are none."""
        self.sealed_size = 0
        """Bytes in all segments except the last."""
        self.freed_size = 0
        """Bytes that trimming and compaction have taken away since the log was opened."""
        self.was_compacted = False
        """Whether the file `compacted` names it."""
        self.replacements = Replacements()
        self.cold_offset = -1
        """How far readers that catch up from the disk have got. Only the event loop uses it."""
        self.recent: RecentCommits | None = None
        """Where its newest commits are kept, once a reader has waited at its end or asked for its unsynced keys."""
        self.written_offset = 0
        """The end of its last commit since the start. Readers see that commit only once it is synced."""
        self.index_changes = 0
        """Counted up before existing entries of an index are changed, so that a backup copies them again."""

    # -- writing, by the committing thread only ------------------------------------------------------------------

    def place(self, appends: Sequence[Append], size: int, timestamp_ms: int, leader_epoch: int) -> PlacedAppends:
        """Give `size` bytes of appends the next offsets, in a new segment if this one is full. Nothing is written yet.

        Raises: OSError, after which nothing has changed.
        """
        position = self.tail.end.position
        if position and (position + size > self.spec.segment_size_max_bytes or appends[0].begins_segment):
            self.roll()
        segment = self.segments[-1]
        tail = self.tail
        file = self.dirty.get(segment) or segment.file
        before = tail.end
        before_ms = self.last_append_ms
        buffers, self.last_append_ms = self._move_tail(appends, size, timestamp_ms, leader_epoch)
        return PlacedAppends(self, segment, file, before, before_ms, tail.end, buffers, size)

    def write(self, placed: PlacedAppends) -> None:
        """Write placed appends into the page cache of their segment. Readers see them only after `publish`.

        Durability: that of the journal's record, which must be there already. Raises: OSError, after which any part of
        the bytes may have been written.
        """
        self.dirty[placed.segment] = placed.file  # first, so that a checkpoint syncs half a write and its undoing too
        placed.file.write_at(placed.before.position, placed.buffers)

    def keep_recent(self, placed: PlacedAppends) -> None:
        """Keep a small commit's bytes in memory, if readers have waited at the end of this log.

        The commit must not be undone afterwards.
        """
        if self.recent is None or placed.size > RECENT_COMMIT_SIZE_MAX or placed.after.offset == placed.before.offset:
            return
        end = placed.after
        mark = IndexEntry(end.offset, end.position, self.last_append_ms, end.crc)
        data = b"".join(placed.buffers)  # a copy of any buffer that a connection will use again
        chunk = Chunk(placed.before.offset, end.offset, data, (mark,), self.spec.format)
        self.recent.add(placed.segment, chunk, has_boundary=end.since != placed.before.since)

    def latest_ms(self, timestamp_ms: int) -> int:
        """The time under which to index records of this time. It never goes back, so that the index can be searched.

        In the format `batch`, the time starts afresh with each segment. Producers date those records, and a record that
        is dated far in the future should keep only its own segment from expiring.
        """
        if self.spec.format is _BATCH and not self.tail.end.position:
            return max(0, timestamp_ms)  # a batch may have been stored with -1 for no time
        if timestamp_ms > self.last_append_ms:
            return timestamp_ms
        return self.last_append_ms

    def _move_tail(
        self, appends: Sequence[Append], size: int, timestamp_ms: int, leader_epoch: int
    ) -> tuple[list[Octets], int]:
        """Give appends their offsets, and move the end of the log past them in memory.

        Returns their bytes as they are to be stored, and the time under which they are indexed.
        """
        tail = self.tail
        place = self.codec.place
        latest_ms = -1
        for append in appends:
            time_ms = timestamp_ms if append.timestamp_ms is None else append.timestamp_ms
            latest_ms = time_ms if time_ms > latest_ms else latest_ms
        latest_ms = self.latest_ms(timestamp_ms if latest_ms < 0 else latest_ms)
        # Many small appends cost less together: one checksum, one buffer to write.
        is_joined = len(appends) > 1 and not tail.reaches_boundary(size)
        buffers = []
        offset = tail.end.offset
        for append in appends:
            buffers.append(data := place(append.data, append.starts, offset, leader_epoch))
            offset += append.offset_count
            if not is_joined:
                tail.add(data, append.starts, append.offsets, append.offset_count, latest_ms)
        if is_joined:
            buffers = [b"".join(buffers)]
            tail.add(buffers[0], (), (), offset - tail.end.offset, latest_ms)
        return buffers, latest_ms

    def undo(self, placed: PlacedAppends) -> None:
        """Take back the appends that were placed last, and cut off whatever `write` has written. Raises: OSError."""
        self.tail.restore(placed.before)
        self.last_append_ms = placed.before_ms
        if placed.segment in self.dirty:
            placed.file.truncate(placed.before.position)

    def publish(self) -> None:
        """Let readers see everything that was written. Called when it is durable."""
        self.transactions = self.producers.transactions  # first: readers must know which records are undecided
        self.committed = self.tail.end

    def roll(self, base_offset: int | None = None) -> None:
        """Begin a new segment, at the end or at a later offset: those between are then missing.

        Durability: the names of its files are durable once this returns. Raises: OSError, as if nothing had happened.
        """
        old = self.segments[-1]
        file = self.dirty.get(old) or old.file  # may fail, so it comes before there is a new segment
        segment = create_segment(self._opened, self.spec, self.tail.offset if base_offset is None else base_offset)
        self._files.sync_names()
        self.dirty[old] = file  # its index gets a new entry, which the next checkpoint writes
        self.enter(segment, segment.origin())

    def enter(self, segment: Segment, end: IndexEntry) -> None:
        """Let the log continue after `end`, the last boundary of a later segment. The last one so far must be dirty."""
        self.tail.close(self.last_append_ms)
        self.sealed_size += self.tail.position
        self.tail = Tail(segment.index, end)
        self.segments = (*self.segments, segment)

    def skip_to(self, offset: int) -> None:
        """Continue at `offset` in a new segment, where a record's position follows from its offset again.

        One byte in the file represents the gap, so that it is not taken for a file that is missing.
        Durability: none before a checkpoint, which must follow at once, since the journal does not record this.
        Raises: OSError.
        """
        tail = self.tail
        segment = self.segments[-1]
        file = self.dirty.get(segment) or segment.file
        file.write_at(tail.position, [_NO_RECORD])
        self.dirty[segment] = file
        tail.close(self.last_append_ms)
        tail.skip(_NO_RECORD, IndexEntry(offset, tail.position + len(_NO_RECORD), self.last_append_ms, 0))
        self.roll()

    def has_segment(self, segment: Segment) -> bool:
        """Whether a segment has been neither deleted nor replaced. Safe in any thread."""
        segments = self.segments
        return segments[bisect_right(segments, segment.base_offset, key=_base_offset) - 1] is segment

    def segment_at(self, offset: int) -> Segment:
        """The segment that has an offset; the first one if it was deleted. Safe in any thread."""
        segments = self.segments
        return segments[max(0, bisect_right(segments, offset, key=_base_offset) - 1)]

    def segments_before(self, offset: int) -> tuple[Segment, ...]:
        """The segments that hold nothing from `offset` on."""
        return self.segments[: max(0, bisect_right(self.segments, offset, key=_base_offset) - 1)]

    def trim(self, log_start_offset: int) -> tuple[Segment, ...]:
        """Move the start forward; returns the segments that are now unused, for the caller to delete.

        Raises: OSError, after which these segments remain for a later trim.
        """
        self.log_start_offset = max(self.log_start_offset, log_start_offset)
        self.producers.trim(self.log_start_offset)
        self.transactions = self.producers.transactions
        gone = self.segments_before(self.log_start_offset)
        self._free(sum([segment.file.size() for segment in gone]))
        self.segments = self.segments[len(gone) :]
        for segment in gone:
            self.dirty.pop(segment, None)
        return gone

    def remove_first(self) -> Segment:
        """Remove the first segment, which has only the rest of a deleted frame; returns it for the caller to delete.

        Raises: OSError, SyncFailed.
        """
        first = self.segments[0]
        size = first.file.size()
        self.segments[1].index.write_is_first()
        self.segments = self.segments[1:]
        self._free(size)
        return first

    def replace(self, old: Sequence[Segment], new: Segment, growth: int) -> None:
        """Let one segment, which is `growth` bytes larger, take the place of some that follow each other."""
        first = self.segments.index(old[0])
        self.segments = (*self.segments[:first], new, *self.segments[first + len(old) :])
        self._free(-growth)

    def _free(self, size: int) -> None:
        self.sealed_size -= size
        self.freed_size += size

    def forget_aborted(self, before_offset: int) -> None:
        """Forget the aborted transactions that ended before an offset, as compaction has removed their records."""
        self.producers.forget_aborted(before_offset)
        self.transactions = self.producers.transactions

    # -- reading, by any thread ------------------------------------------------------------------------------------

    def bounds(self) -> Bounds:
        """The range of offsets that readers may read in this log."""
        end = self.committed.offset
        start = min(self.log_start_offset, end)
        transactions = self.transactions
        version = self.replacements.count if self.was_compacted else 0
        if transactions is None:
            return Bounds(start, end, end, 0, 0, version)
        return Bounds(start, end, max(start, transactions.stable_end(end)), 0, transactions.hidden_at_end(end), version)

    @property
    def stable_end(self) -> int:
        """Where readers must stop, as the next record is not committed or not decided."""
        end = self.committed.offset
        transactions = self.transactions
        if transactions is None:
            return end
        return max(self.log_start_offset, transactions.stable_end(end))

    def read_recent(self, offset: int, size_max: int, *, uncommitted: bool) -> Chunk | None:
        """The records from `offset` to the end, if they are in memory and the reader may see some of them."""
        if self.recent is None:
            return None
        chunk = self.recent.read(self.segments[-1], offset, self.committed.offset, size_max)
        transactions = self.transactions  # only now, so that it has every transaction in the chunk
        if chunk is None or offset < self.log_start_offset:
            return None
        if transactions is None or uncommitted:
            return chunk
        chunk = transactions.visible(chunk)
        return chunk if chunk.data else None

    def read_visible(self, offset: int, size_max: int, *, may_wait: bool) -> Chunk | None:
        """Read committed records, without markers and what belongs to undecided or aborted transactions.

        Without `may_wait`, it returns None if it would have to wait for the disk or pass many hidden chunks.
        """
        for _ in count() if may_wait else range(_HIDDEN_CHUNKS_MAX):
            if self.transactions is not None and offset >= (end := self.stable_end):
                return Chunk(end, end, b"")
            chunk = self.read(offset, size_max, may_wait=may_wait)
            transactions = self.transactions  # only now, so that it has every transaction in the chunk
            if offset < self.log_start_offset:
                continue  # trimmed in the meantime, and what was aborted there is forgotten
            if transactions is None or chunk is None or not chunk.data:
                return chunk
            chunk = transactions.visible(chunk)
            if chunk.data:
                return chunk
            offset = max(offset, chunk.next_offset)  # an undecided transaction may begin before it
        return None

    def read(self, offset: int, size_max: int, *, may_wait: bool) -> Chunk | None:
        """Read committed records from `offset` on. Returns None if it would have to wait for the disk but must not.

        Raises: OffsetOutOfRange, Damaged, IndexDamaged, WrongEntry, OSError.
        """
        committed = self.committed
        segments = self.segments
        if offset >= committed.offset:
            return Chunk(committed.offset, committed.offset, b"")
        if offset < self.log_start_offset:
            raise OffsetOutOfRange(offset, self.log_start_offset, committed.offset)
        segment = segments[max(0, bisect_right(segments, offset, key=_base_offset) - 1)]
        if offset < segment.base_offset:
            if segment.index.is_first:  # the log starts inside a frame that was erased
                return self.read(segment.base_offset, size_max, may_wait=may_wait)
            raise self._missing(offset, segment)
        boundaries = segment.boundaries(offset, size_max)
        if segment.base_offset == committed.base_offset:
            boundaries = _up_to(boundaries, committed, self.last_append_ms)
        first = boundaries[0]
        if first.offset > offset or (len(boundaries) > 1 and boundaries[1].offset <= offset):
            raise WrongEntry(offset, first.offset)
        if len(boundaries) < 2:
            raise self._unreachable(offset, first, segment)
        size = boundaries[-1].position - first.position
        file = segment.file
        data = file.read_at(first.position, size) if may_wait else file.read_cached_at(first.position, size)
        if data is None:
            return None
        last = self._check(data, boundaries)
        size = last.position - first.position
        skipped = 0
        skipped_count = 0
        if first.offset < offset:
            interval = data[: boundaries[1].position - first.position]
            skipped, skipped_count = self.codec.seek(interval, offset - first.offset)
            if skipped == size:  # `offset` is inside the last record of the only interval that was read
                return self.read(last.offset, size_max, may_wait=may_wait)
        return Chunk(first.offset + skipped_count, last.offset, data[skipped:size], boundaries, self.spec.format)

    def _unreachable(self, offset: int, last: IndexEntry, segment: Segment) -> LogMQError:
        """Why nothing follows the segment's last boundary, though `offset` is beyond it and committed."""
        following = [one for one in self.segments if one.base_offset > offset]
        if following and last.position == segment.file.size():
            return self._missing(last.offset, following[0])
        return IndexDamaged(f"{segment.index.name} does not reach to offset {offset}")

    def _missing(self, offset: int, following: Segment) -> Damaged:
        """The error for a read at `offset`, in the range of lost records before the segment `following`."""
        return Damaged(str(self.spec.partition), offset, following.base_offset)

    def _check(self, data: bytes, boundaries: list[IndexEntry]) -> IndexEntry:
        """Verify the checksum of each interval between the boundaries, and return the last boundary before any damage.

        Raises: Damaged, if the very first interval is bad.
        """
        view = memoryview(data)
        origin = boundaries[0].position
        good = boundaries[0]
        for entry in boundaries[1:]:
            interval = view[good.position - origin : entry.position - origin]
            if len(interval) != entry.position - good.position or crc32c(interval) != entry.crc:
                break
            good = entry
        if good is boundaries[0]:
            raise Damaged(str(self.spec.partition), good.offset, boundaries[1].offset)
        return good

    def find_timestamp(self, timestamp_ms: int) -> int:
        """The offset of the first record with this time or a later one, to the precision of an index entry.

        It is the end of the log if there is no such record. Raises: IndexDamaged, OSError.
        """
        committed = self.committed
        last_append_ms = self.last_append_ms  # before the segments: it starts afresh in a new one
        segments = self.segments
        found = committed.offset
        for segment in segments:
            number = segment.index.find_timestamp(timestamp_ms)
            is_after_last_boundary = segment is segments[-1] and last_append_ms >= timestamp_ms
            if number < len(segment.index) or is_after_last_boundary:
                found = segment.boundary(number).offset
                break
        return min(max(found, self.log_start_offset), committed.offset)

    @property
    def is_compacted(self) -> bool:
        """Whether it keeps only the last record of each key. Plain logs take no records then, as these have no keys."""
        return self.spec.settings.is_compacted and self.spec.format is Format.BATCH

    def size(self) -> int:
        """Bytes kept on disk."""
        return self.sealed_size + self.tail.position


def create_segment(opened: OpenFiles, spec: LogSpec, base_offset: int) -> Segment:
    """Create the two files of an empty segment. Durability: none before `Files.sync_names`."""
    segment = Segment(opened, spec.partition, base_offset, 0, spec.log_id)
    index = opened.create(segment.index.name)
    if index.size():  # of an earlier log
        index.truncate(0)
    try:
        index.write_at(0, [encode_header(base_offset, spec.log_id)])
    except OSError as error:
        if error.errno not in NO_SPACE:  # the next checkpoint writes it again
            raise
    opened.create(segment.name)
    return segment


def _base_offset(segment: Segment) -> int:
    return segment.base_offset


def _up_to(boundaries: list[IndexEntry], committed: LogEnd, timestamp_ms: int) -> list[IndexEntry]:
    """Drop boundaries that are not committed, and add the committed end after the last one that is."""
    while len(boundaries) > 1 and boundaries[-1].position > committed.position:
        boundaries.pop()
    if boundaries[-1].position == committed.since < committed.position:
        boundaries.append(IndexEntry(committed.offset, committed.position, timestamp_ms, committed.crc))
    return boundaries
