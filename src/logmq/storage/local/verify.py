"""Checking a data directory against its checksums, without changing anything.

The bytes of a log are covered by its index up to the checkpoint, and later ones by the journal.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise

from logmq.limits import OPEN_FILES_MAX
from logmq.model import TRANSACTIONS_TOPIC, TopicPartition
from logmq.records.checksum import crc32c
from logmq.records.codec import CODECS
from logmq.runtime.clock import Clock
from logmq.storage.conversion import original_of
from logmq.storage.engine import LogSpec
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import LogCheckpoint
from logmq.storage.local.compaction import replacement
from logmq.storage.local.files import Files
from logmq.storage.local.index import Index, IndexEntry, is_header
from logmq.storage.local.journal import WITHOUT_BYTES, JournalPart, PartKind
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import is_torn, log_name, parse_segment, stored_partition
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.overlay import Overlay
from logmq.storage.local.recovery.chain import open_journal_files, read_chain, void_parts
from logmq.storage.local.recovery.copies import finish_switches
from logmq.storage.local.recovery.recovery import recover
from logmq.storage.local.segment import Segment
from logmq.storage.transactions import LogTransactions

_SET_ASIDE = "they are not whole records, or belong to an unfinished commit or conversion"


@dataclass(frozen=True, slots=True)
class VerifyProgress:
    """How many bytes of logs have been checked."""

    checked_bytes: int
    total_bytes: int


@dataclass(frozen=True, slots=True)
class Finding:
    """Something that is not as it was written; with offsets if it concerns records."""

    file: str
    problem: str
    first_offset: int | None = None
    next_offset: int | None = None

    def __str__(self) -> str:
        where = "" if self.first_offset is None else f" offsets {self.first_offset} to {self.next_offset}:"
        return f"{self.file}:{where} {self.problem}"


def verify(files: Files, specs: Iterable[LogSpec], clock: Clock) -> Iterator[VerifyProgress | Finding]:
    """Check checkpoint, journal, indexes and logs, and what the next start would miss. Raises: OSError."""
    specs = list(specs)
    if replacement.is_announced(files) or any("~" in name for name in files.sizes()):
        files = Overlay(files)  # the next start also finishes these first
        replacement.finish(files)
        finish_switches(files, {spec.partition: spec.log_id for spec in specs})
    start = checkpoint.read(files)
    if start is None:
        yield Finding("checkpoint", "has a wrong checksum; the next start rebuilds it from indexes and journal")
    chain = read_chain(open_journal_files(files), None if start is None else start.commit)
    for name in chain.repaired:
        yield Finding(name, "has a flipped bit in its header; the next start repairs it")
    for commit in chain.missing:
        yield Finding("journal", f"commit {commit} was acknowledged and cannot be read any more")
    run = _Verification(files)
    states = {} if start is None else start.logs
    by_id = {spec.log_id: spec for spec in specs}
    for spec in by_id.values():
        yield from run.check_log(spec, states.get(spec.log_id))
    void = void_parts(chain)
    for chained in chain.records:
        commit = chained.record.commit
        for part, inline in chained.parts():
            if part.log_id in by_id and commit <= chain.synced and (commit, part.log_id) not in void:
                yield from run.check_part(by_id[part.log_id], part, inline, commit)
    yield from _simulate_recovery(files, specs, clock, run)


def _simulate_recovery(
    files: Files, specs: list[LogSpec], clock: Clock, run: _Verification
) -> Iterator[VerifyProgress | Finding]:
    """What a start would report, and what earlier ones have set aside."""
    partitions = {spec.partition for spec in specs}
    for name, size in files.sizes().items():
        if is_torn(name):
            yield Finding(name, f"holds {size} bytes that a start has set aside: {_SET_ASIDE}")
        elif name.endswith(".log") and (parsed := parse_segment(name)):
            original = original_of(parsed.stored)
            if original is not None and original[0] not in partitions:
                yield Finding(name, "is from an interrupted conversion and was not checked; the next start resolves it")
    recovered = recover(Overlay(files), specs, clock)
    report = recovered.report
    yield run.count(sum(report.found_bytes.values()))  # records that no index covers: the recovery has read them
    if all(spec.partition.topic != TRANSACTIONS_TOPIC for spec in specs):
        for log in recovered.logs.values():
            yield from _orphans(log)
    for name, size in report.set_aside.items():
        yield Finding(name, f"the next start moves {size} bytes there: {_SET_ASIDE}")
    for one in report.missing:
        name = log_name(one.partition, one.first_offset)
        yield Finding(
            name, "records are missing, with this file or the end of another", one.first_offset, one.next_offset
        )


def _orphans(log: PartitionLog) -> Iterator[Finding]:
    """The open transactions of a log in a directory that has no transactional ids."""
    for producer_id, undecided in (log.transactions or LogTransactions()).undecided.items():
        segment = log.segments[len(log.segments_before(undecided.first_offset))]
        problem = (
            f"producer {producer_id} has an open transaction here, but {TRANSACTIONS_TOPIC}.log is missing: put that"
            " file back, or the next start aborts the transaction"
        )
        yield Finding(segment.name, problem, *undecided)


class _Verification:
    def __init__(self, files: Files) -> None:
        self._sizes = sizes = files.sizes()
        self._opened = OpenFiles(files, OPEN_FILES_MAX)
        self._checked = 0
        self._total = sum(size for name, size in sizes.items() if name.endswith(".log"))
        self._bases = defaultdict[TopicPartition, list[int]](list)
        """The base offsets of the segments of each partition, as that appears in file names."""
        for name in filter(None, map(parse_segment, sizes)):
            if name.kind == "log":
                self._bases[name.stored].append(name.base_offset)

    def count(self, size: int) -> VerifyProgress:
        """Add bytes that were checked."""
        self._checked += size
        return VerifyProgress(self._checked, self._total)

    def check_log(self, spec: LogSpec, state: LogCheckpoint | None) -> Iterator[VerifyProgress | Finding]:
        """All segments of one partition up to its checkpoint."""
        for base_offset in sorted(self._bases[stored_partition(spec.partition)]):
            last = state is not None and base_offset == state.base_offset
            yield from self._check_segment(spec, base_offset, state if last else None)

    def _check_segment(
        self, spec: LogSpec, base_offset: int, state: LogCheckpoint | None
    ) -> Iterator[VerifyProgress | Finding]:
        segment = Segment(self._opened, spec.partition, base_offset, 0)
        index_size = self._sizes.get(segment.index.name, 0)
        if index_size:
            header = self._opened.get(segment.index.name).read_at(0, 32)
            if not is_header(header, base_offset):
                yield Finding(segment.index.name, "has a wrong header; the index can be rebuilt")
        entries = _salvage(self._opened, segment, index_size)
        if state is not None:
            entries = [entry for entry in entries if entry is None or entry.position <= state.end_position]
        for number, entry in enumerate(entries):
            if entry is None:
                yield Finding(segment.index.name, f"entry {number} has a wrong checksum; it can be rebuilt")
        for before, entry in pairwise([segment.origin(), *entries]):
            if before is None or entry is None:
                continue
            yield from self._check_interval(spec, segment, before, entry)

    def _check_interval(
        self, spec: LogSpec, segment: Segment, before: IndexEntry, entry: IndexEntry
    ) -> Iterator[VerifyProgress | Finding]:
        data = segment.file.read_at(before.position, entry.position - before.position)
        if len(data) != entry.position - before.position or crc32c(data) != entry.crc:
            yield Finding(segment.name, "the bytes do not match their checksum", before.offset, entry.offset)
        elif CODECS[spec.format].walk(data).end != len(data):
            yield Finding(segment.name, "the bytes are not whole records", before.offset, entry.offset)
        yield self.count(len(data))

    def check_part(
        self, spec: LogSpec, part: JournalPart, inline: bytes, commit: int
    ) -> Iterator[VerifyProgress | Finding]:
        """One log's part of a commit that only the journal covers."""
        yield self.count(part.size)
        if part.kind in WITHOUT_BYTES or (part.kind is PartKind.INLINE and crc32c(inline) == part.crc):
            return
        name = log_name(spec.partition, part.base_offset)
        try:
            data = self._opened.get(name).read_at(part.position, part.size)
        except FileNotFoundError:
            data = b""
        if len(data) != part.size or crc32c(data) != part.crc:
            end = part.first_offset + part.offset_count
            yield Finding(name, f"the bytes of commit {commit} do not match the journal", part.first_offset, end)


def _salvage(opened: OpenFiles, segment: Segment, index_size: int) -> list[IndexEntry | None]:
    if not index_size:
        return []
    index = Index(opened, segment.index.name, segment.base_offset, Index.count_in(index_size))
    return index.salvage()
