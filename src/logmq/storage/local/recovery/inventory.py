"""What a data directory holds at a start, and the report of what the start finds and does."""

from collections.abc import Collection, Iterable
from itertools import pairwise

from msgspec import Struct, field

from logmq.limits import OPEN_FILES_MAX
from logmq.model import TopicPartition
from logmq.records.checksum import crc32c
from logmq.storage.engine import LogSpec
from logmq.storage.local.files import Files
from logmq.storage.local.index import HEADER_SIZE, Index, IndexEntry, log_id_of
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import index_name, log_name, parse_segment, stored_partition, unused_torn_name
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.refusal import NO_SPACE
from logmq.storage.local.segment import Segment


class DamagedRange(Struct):
    """Offsets of a partition that can no longer be served."""

    partition: TopicPartition
    first_offset: int
    next_offset: int


class RecoveryReport(Struct):
    """What recovery found and did, for the log and for the banner."""

    new: bool = False
    """Whether the directory was empty."""
    checkpoint_damaged: bool = False
    checkpoint_missing: bool = False
    """Whether there are logs, but no checkpoint."""
    journal_missing: bool = False
    replayed_commits: int = 0
    undone_commits: int = 0
    missing_commits: list[int] = field(default_factory=list)
    cut_bytes: dict[str, int] = field(default_factory=dict)
    """Bytes of unfinished commits, by file."""
    found_bytes: dict[str, int] = field(default_factory=dict)
    """Bytes of whole records that neither journal nor checkpoint knew, by file. They are served."""
    set_aside: dict[str, int] = field(default_factory=dict)
    """Bytes that may be records or not, by the file to which they were moved."""
    damaged: list[DamagedRange] = field(default_factory=list)
    missing: list[DamagedRange] = field(default_factory=list)
    """Ranges whose file is gone, or shorter than it was."""
    repaired_indexes: list[str] = field(default_factory=list)
    repaired_journals: list[str] = field(default_factory=list)
    restored_segments: list[str] = field(default_factory=list)
    """The files of internal tables that were missing, and were written again from their mirrors."""
    unknown_files: list[str] = field(default_factory=list)
    torn_files: dict[str, int] = field(default_factory=dict)
    """The sizes of files in which earlier starts have set bytes aside."""

    @property
    def clean(self) -> bool:
        """Whether the directory was left by a clean stop."""
        return self == RecoveryReport(new=self.new, unknown_files=self.unknown_files, torn_files=self.torn_files)


def _matches(segment: Segment) -> bool:
    """Whether the last interval of an index has the checksum of the segment's bytes."""
    entries = [entry for entry in (segment.origin(), *segment.index.salvage()) if entry is not None]
    before, last = entries[-2:] if len(entries) > 1 else (entries[0], entries[0])
    data = segment.file.read_at(before.position, last.position - before.position)
    return crc32c(data) == last.crc


class Inventory:
    """The files of a directory at its start."""

    def __init__(self, files: Files, specs: Collection[LogSpec]) -> None:
        self.files = files
        self.opened = OpenFiles(files, OPEN_FILES_MAX)
        self.report = RecoveryReport()
        self.sizes = files.sizes()
        self._bases: dict[TopicPartition, list[int]] = {}
        self._indexed: dict[TopicPartition, list[int]] = {}
        self._foreign: set[str] = set()
        """The indexes that are to be ignored."""
        known = {stored_partition(spec.partition): spec.partition for spec in specs}
        for name in sorted(self.sizes):
            parsed = parse_segment(name)
            if parsed is None:
                continue
            partition = known.get(parsed.stored)
            if partition is None:
                self.report.unknown_files.append(name)
            elif parsed.kind == "log":
                self._bases.setdefault(partition, []).append(parsed.base_offset)
            elif parsed.kind == "torn":
                self.report.torn_files[name] = self.sizes[name]
            elif Index.count_in(self.sizes[name]):
                self._indexed.setdefault(partition, []).append(parsed.base_offset)

    @property
    def has_segments(self) -> bool:
        """Whether any log has a file."""
        return bool(self._bases)

    @property
    def has_records(self) -> bool:
        """Whether any log has a file that is not empty."""
        return any(self.sizes[log_name(one, base)] for one, bases in self._bases.items() for base in bases)

    def known_id(self, spec: LogSpec, known: Collection[int]) -> int:
        """The id under which checkpoint and journal know a log.

        Another one than the topic has, if `meta.sqlite` was lost or restored from an older copy: the index says it.
        """
        bases = self.bases(spec.partition)
        if spec.log_id in known or not bases or index_name(spec.partition, bases[-1]) not in self.sizes:
            return spec.log_id
        segment = self.segment(spec, bases[-1])
        log_id = log_id_of(self.opened.get(segment.index.name).read_at(0, HEADER_SIZE))
        if log_id not in known:
            return spec.log_id
        if not _matches(segment):  # both are of an earlier topic of this name
            self._foreign.add(segment.index.name)
            return spec.log_id
        return log_id

    def bases(self, partition: TopicPartition) -> list[int]:
        """The base offsets of the partition's segments, in order."""
        return sorted(self._bases.get(partition, ()))

    def add_restored(self, partition: TopicPartition, base_offset: int, size: int) -> None:
        """Take in a segment that has been written from a mirror."""
        name = log_name(partition, base_offset)
        self.sizes[name] = size
        self._bases.setdefault(partition, []).append(base_offset)
        self.report.restored_segments.append(name)

    def bases_without_log(self, partition: TopicPartition) -> list[int]:
        """The base offsets of segments of which only an index with entries is left, in order."""
        kept = set(self._bases.get(partition, ()))
        return sorted(base for base in self._indexed.get(partition, ()) if base not in kept)

    def segment(self, spec: LogSpec, base_offset: int) -> Segment:
        """A segment with the entries that its index has; the index is created if it is missing."""
        name = index_name(spec.partition, base_offset)
        if name not in self.sizes:
            self.opened.create(name)
        entry_count = 0 if name in self._foreign else Index.count_in(self.sizes.get(name, 0))
        return Segment(self.opened, spec.partition, base_offset, entry_count, spec.log_id)

    def last_entry(self, segment: Segment, log_id: int) -> IndexEntry:
        """The last boundary of a segment whose index is whole; its start, with an index without entries, otherwise."""
        entries = [] if not len(segment.index) or self.is_foreign(segment, log_id) else segment.index.salvage()
        last = entries[-1] if entries and None not in entries else None
        if last is None or last.position > self.sizes[segment.name]:
            segment.index.cut(0)
            return segment.origin()
        return last

    def is_foreign(self, segment: Segment, log_id: int) -> bool:
        """Whether the segment's index belongs to another log, which had the same name. It is ignored from now on."""
        found = log_id_of(self.opened.get(segment.index.name).read_at(0, HEADER_SIZE))
        if found in (0, log_id, segment.index.log_id):
            return False
        self._foreign.add(segment.index.name)
        segment.index.cut(0)
        return True

    def remove_before_start(self, log: PartitionLog, trimmed: int) -> None:
        """Delete the segments before the log's first if the journal's trim to `trimmed` covers them, or set them aside.

        A start offset in the checkpoint proves no deletion: an earlier recovery may have guessed it from the files that
        were there. Call this before the next checkpoint, after which the journal's trims are no longer read.
        Durability: none before the names are synced. Raises: OSError, SyncFailed.
        """
        partition = log.spec.partition
        first = log.segments[0].base_offset
        earlier = [base for base in self.bases(partition) if base < first]
        if not earlier:
            return

        self.files.sync_names()  # this recovery may have created the only segment that stays
        for base, end in pairwise([*earlier, first]):
            self._bases[partition].remove(base)
            if end <= trimmed or not self.sizes[log_name(partition, base)]:
                self._delete(partition, base)
            else:
                self._set_aside(partition, base)

    def _set_aside(self, partition: TopicPartition, base_offset: int) -> None:
        """Rename a segment to a `.torn` file. Its index stays, as nothing else has the times of plain messages."""
        name = log_name(partition, base_offset)
        torn = unused_torn_name(partition, base_offset, self.files.names())
        try:
            self.files.rename(name, torn)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            self.report.unknown_files.append(name)  # the next start tries again
        else:
            self.opened.forget(name)
            self.report.set_aside[torn] = self.sizes[name]

    def _delete(self, partition: TopicPartition, base_offset: int) -> None:
        self.opened.delete(log_name(partition, base_offset))
        self.opened.delete(index_name(partition, base_offset))

    def delete_unused(self, logs: Iterable[PartitionLog]) -> None:
        """Delete the segments that no log has any more, as they have no finished commit.

        Only after a checkpoint: if recovery is interrupted, the next one would take them for lost ones.
        Durability: they are gone for good once this returns. Raises: OSError, SyncFailed.
        """
        unused = []
        for log in logs:
            kept = {segment.base_offset for segment in log.segments}
            unused += [(log.spec.partition, base) for base in self.bases(log.spec.partition) if base not in kept]
        for partition, base_offset in unused:
            self._delete(partition, base_offset)
        if unused:
            self.files.sync_names()

    def size_of_last(self, log: PartitionLog) -> int:
        """The size of the log's last segment, which recovery may have changed."""
        segment = log.segments[-1]
        return segment.file.size() if segment in log.dirty else self.sizes.get(segment.name, 0)
