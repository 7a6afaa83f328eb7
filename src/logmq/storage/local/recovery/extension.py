"""Moving the end of a log forward over what its files hold, where checkpoint, index and journal do not know it.

Whole records are served. Other bytes are moved to a file beside the log, unless records follow them in the same
file. Offsets of which nothing is left are reported, and the log continues after them in a new segment: a hole in a file
would later pass for empty messages.

Frames have no checksum of their own. If the journal once had theirs and a flipped bit has destroyed it, they are
not trusted but recorded as damaged, and stay where they are.
"""

from bisect import bisect_left

from logmq.diagnostics.log_relay import logger
from logmq.model import Format
from logmq.records import batches
from logmq.records.codec import Boundaries, Codec
from logmq.runtime.clock import Clock
from logmq.storage.local.files import File
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import unused_torn_name
from logmq.storage.local.recovery.inventory import DamagedRange, Inventory
from logmq.storage.local.recovery.producers import find_producers, remember_producer
from logmq.storage.local.recovery.repair import FoundRecords, read_records, skip_damaged
from logmq.storage.local.refusal import NO_SPACE

_log = logger(__name__)

_COPY_SIZE = 1 << 20
_PROGRESS_S = 1.0
_NO_END = 1 << 63
_EMPTY_FRAMES_MAX = 128
"""More empty messages than this at the end of a log are the zeros that file systems leave after a power cut."""


class Extension:
    """Moves the ends of logs. All its methods raise OSError."""

    def __init__(self, inventory: Inventory, clock: Clock, *, checksums_lost: bool) -> None:
        """`checksums_lost`: the journal had commits that can no longer be read."""
        self._checksums_lost = checksums_lost
        self._inventory = inventory
        self._report = inventory.report
        self._clock = clock
        self._progress_due_s = clock.monotonic() + _PROGRESS_S

    def to_segment(self, log: PartitionLog, base_offset: int) -> None:
        """Let the log continue in the segment that begins at `base_offset`, over everything before it."""
        for following in sorted({*self._inventory.bases(log.spec.partition), base_offset}):
            if log.tail.index.base_offset < following <= base_offset and log.tail.offset <= following:
                self.accept_records(log, following)
                size = self._inventory.size_of_last(log)
                if log.tail.position < size and log.tail.offset == following:
                    self.cut(log, size)  # an append that failed, or it would have the offsets of the next segment
                elif log.tail.position < size:
                    self.set_aside(log, size, following)
                self._enter(log, following)

    def to_record(self, log: PartitionLog, stop: IndexEntry) -> None:
        """Let the log continue at `stop`, a known record of its last segment, over everything before it."""
        if log.tail.offset < stop.offset:
            self.accept_records(log, stop.offset, stop.position)
        if log.tail.offset < stop.offset:
            self.skip_damage(log, stop)

    def skip_damage(self, log: PartitionLog, stop: IndexEntry) -> None:
        """Let the log continue at `stop`, though the records before it are damaged or lost."""
        if self._inventory.size_of_last(log) >= stop.position > log.tail.position:
            self._lose(log, stop)
        else:
            self.to_segment(log, stop.offset)

    def _enter(self, log: PartitionLog, base_offset: int) -> None:
        """Continue in the segment that begins at `base_offset`, at the end of its index if there is one."""
        if log.tail.offset < base_offset:
            self._report.missing.append(DamagedRange(log.spec.partition, log.tail.offset, base_offset))
        if base_offset not in self._inventory.bases(log.spec.partition):
            log.roll(base_offset)
            return
        last = log.segments[-1]
        log.dirty[last] = log.dirty.get(last) or last.file
        segment = self._inventory.segment(log.spec, base_offset)
        end = self._inventory.last_entry(segment, log.spec.log_id)
        log.enter(segment, end)
        if end.position:
            find_producers(log, base_offset, 0)
        log.last_append_ms = max(log.last_append_ms, end.timestamp_ms)

    def accept_records(self, log: PartitionLog, end_offset: int = _NO_END, end: int = _NO_END) -> None:
        """Serve the whole records that follow in the last segment, up to an offset and a position."""
        segment, position = log.segments[-1], log.tail.position
        if self._is_doubtful(log):
            return
        end = min(end, self._inventory.size_of_last(log))
        if log.spec.format is Format.PLAIN:
            end = min(end, position + end_offset - log.tail.offset)
        if end <= position:
            return
        file = log.dirty[segment] = segment.file
        zeros = _zeros_from(file, position, end)
        for found in read_records(file, log.codec, position, end):
            start = log.tail.position
            if not self._add(log, _without_zeros(found, zeros - start, end - start, log.codec), end_offset):
                break
            self._log_progress(log, end)
        if log.tail.position > position:
            self._report.found_bytes[segment.name] = log.tail.position - position

    def _is_doubtful(self, log: PartitionLog) -> bool:
        return self._checksums_lost and log.spec.format is Format.PLAIN

    def _log_progress(self, log: PartitionLog, end: int) -> None:
        if self._clock.monotonic() >= self._progress_due_s:
            self._progress_due_s = self._clock.monotonic() + _PROGRESS_S
            done = f"{log.tail.position / end:.0%}"
            _log.info("reading a log without an index", extra={"file": log.segments[-1].name, "done": done})

    def _add(self, log: PartitionLog, found: FoundRecords, end_offset: int) -> bool:
        """Add whole records to the log. Returns False if it cannot continue after them."""
        if log.spec.format is Format.PLAIN:
            now_ms = log.latest_ms(self._clock.now_ms())
            whole = found.boundaries
            log.tail.add(found.data, whole.starts, whole.offsets, whole.offset_count, now_ms)
            log.last_append_ms = now_ms
            return True
        for start, header in batches.headers(found.data):
            data = found.data[start : start + header.size]
            follows = header.base_offset == log.tail.offset and header.next_offset <= end_offset
            if not follows or not log.codec.matches(data, 0):
                return False
            latest_ms = log.latest_ms(header.max_timestamp_ms if header.max_timestamp_ms >= 0 else self._clock.now_ms())
            log.tail.add(data, (0,), (0,), header.next_offset - header.base_offset, latest_ms)
            log.last_append_ms = latest_ms
            remember_producer(log, header, data, 0, latest_ms)
        return True

    def set_aside(self, log: PartitionLog, size: int, next_offset: int | None = None, *, known: bool = False) -> None:
        """Move the bytes from the log's end up to position `size` of its last segment to a file beside it.

        Zeros are cut, as nothing was ever written there, unless the bytes are `known` to have been written.
        If they may be records after all, even empty ones, or if that file does not fit, they stay, and reading them up
        to `next_offset` fails. Durability: the file survives a power cut before the log is cut.
        """
        segment, position = log.segments[-1], log.tail.position
        file = log.dirty[segment] = segment.file
        if not known and not self._is_doubtful(log) and _zeros_from(file, position, size) == position:
            self.cut(log, size)
            return
        if next_offset is None:
            next_offset = log.tail.offset + (size - position if log.spec.format is Format.PLAIN else 1)
        stop = IndexEntry(next_offset, size, log.last_append_ms, 0)
        if self._is_doubtful(log):
            self._lose(log, stop)
            return
        try:
            self.copy(log, file, log.tail.offset, position, size)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            self._lose(log, stop)
        else:
            file.truncate(position)

    def copy(self, log: PartitionLog, file: File, offset: int, position: int, end: int) -> None:
        """Copy the range of a file that begins at `offset` to a new one with the suffix `.torn`."""
        name = unused_torn_name(log.spec.partition, offset, self._inventory.sizes)
        copy = self._inventory.files.create(name)
        copy.truncate(0)
        for start in range(position, end, _COPY_SIZE):
            copy.write_at(start - position, [file.read_at(start, min(_COPY_SIZE, end - start))])
        copy.sync()
        self._inventory.files.sync_names()
        self._report.set_aside[name] = end - position

    def cut(self, log: PartitionLog, size: int) -> None:
        """Cut the log's last segment, which has `size` bytes, at the log's end."""
        segment = log.segments[-1]
        log.dirty[segment] = segment.file
        segment.file.truncate(log.tail.position)
        self._report.cut_bytes[segment.name] = size - log.tail.position

    def _lose(self, log: PartitionLog, stop: IndexEntry) -> None:
        """Record the bytes up to `stop` as damaged. They stay where they are."""
        self._report.damaged.append(DamagedRange(log.spec.partition, log.tail.offset, stop.offset))
        segment = log.segments[-1]
        log.dirty[segment] = segment.file
        skip_damaged(segment.file, log.tail, stop)


def _zeros_from(file: File, position: int, end: int) -> int:
    """The position from which on a file has only zeros, `end` if its last byte is not zero."""
    while end > position:
        start = max(position, end - _COPY_SIZE)
        kept = file.read_at(start, end - start).rstrip(b"\0")
        if kept:
            return start + len(kept)
        end = start
    return end


def _without_zeros(found: FoundRecords, zeros: int, end: int, codec: Codec) -> FoundRecords:
    """The records before the first empty one in the zeros that reach from `zeros` to `end`, if those are too many."""
    if len(found.data) <= zeros or end - zeros <= 4 * _EMPTY_FRAMES_MAX:
        return found
    starts, offsets = (whole := codec.walk(found.data)).starts, whole.offsets
    number = bisect_left(starts, zeros)
    if number == len(starts) or end - starts[number] <= 4 * _EMPTY_FRAMES_MAX:
        return found
    stop = starts[number]
    return FoundRecords(found.data[:stop], Boundaries(starts[:number], offsets[:number], stop, offsets[number]))
