"""Replaying the journal: what commits appended after the checkpoint is written to the logs again, or checked there."""

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence

from logmq.model import Format
from logmq.records import batches
from logmq.records.checksum import crc32c
from logmq.storage.local.index import IndexEntry
from logmq.storage.local.journal import WITHOUT_BYTES, JournalPart, PartKind
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.names import log_name
from logmq.storage.local.recovery.chain import Chain, void_parts
from logmq.storage.local.recovery.extension import Extension
from logmq.storage.local.recovery.inventory import Inventory
from logmq.storage.local.recovery.producers import remember_producer
from logmq.storage.local.recovery.remainder import Remainder


class Replay:
    """Carries out the commits of a chain once more."""

    def __init__(
        self,
        inventory: Inventory,
        extension: Extension,
        remainder: Remainder,
        logs: Mapping[int, PartitionLog],
        chain: Chain,
    ) -> None:
        """`logs` are by the ids under which the journal knows them."""
        self._extension = extension
        self._inventory = inventory
        self._report = inventory.report
        self._remainder = remainder
        self._logs = logs
        self._chain = chain
        self._void = void_parts(chain)

    def run(self) -> int:
        """Apply the chain's commits; returns the last one that counts. Raises: OSError, SyncFailed."""
        last_commit = self._chain.after_commit
        for number, chained in enumerate(self._chain.records):
            record = chained.record
            contents = [self._content(record.commit, part, data) for part, data in chained.parts()]
            if record.commit > self._chain.synced and any(map(self._is_torn, record.parts, contents, strict=False)):
                self._undo(number, contents)
                break
            for part, content in zip(record.parts, contents, strict=True):
                log = self._logs.get(part.log_id)
                if log is not None:  # otherwise it was dropped since
                    self._apply(log, part, content, record.commit, record.timestamp_ms)
            self._report.replayed_commits += 1
            last_commit = record.commit
        return last_commit

    def _is_torn(self, part: JournalPart, content: bytes | None) -> bool:
        """Whether a part was not finished: its log has all that came before, and the file, but not these bytes."""
        if content is not None:
            return False
        log = self._logs[part.log_id]
        partition = log.spec.partition
        is_lost = log_name(partition, part.base_offset) not in self._inventory.sizes
        is_short = any(one.partition == partition for one in (*self._report.damaged, *self._report.missing))
        return log.tail.offset >= part.first_offset and not is_lost and not is_short

    def _undo(self, number: int, contents: Sequence[bytes | None]) -> None:
        """Note which bytes the unfinished commits have left in logs.

        What is whole of the first one, with these contents, is kept unless it counts only together with the rest: so
        after a kill, which interrupts a single commit, nothing is in doubt.
        """
        self._report.undone_commits = len(self._chain.records) - number
        torn = self._chain.records[number].record
        keeps = all(part.kind is not PartKind.TOGETHER for part in torn.parts)
        for part, content in zip(torn.parts, contents, strict=True):
            log = self._logs.get(part.log_id)
            if keeps and log is not None and content is not None:
                self._apply(log, part, content, torn.commit, torn.timestamp_ms)
            else:
                self._mark_unfinished(part, whole=content is not None)
        for chained in self._chain.records[number + 1 :]:
            for part, data in chained.parts():
                self._mark_unfinished(part, whole=self._content(chained.record.commit, part, data) is not None)

    def _mark_unfinished(self, part: JournalPart, *, whole: bool) -> None:
        log = self._logs.get(part.log_id)
        if log is not None and part.size:
            end = part.position + part.size
            self._remainder.mark_unfinished(log.spec.partition, part.base_offset, part.position, end, whole=whole)

    def _content(self, commit: int, part: JournalPart, inline: bytes) -> bytes | None:
        """The bytes of a part, from the journal or the log, whichever matches the checksum; None if neither does."""
        log = self._logs.get(part.log_id)
        if log is None or part.kind in WITHOUT_BYTES or (commit, part.log_id) in self._void:
            return inline
        if part.base_offset < log.segments[0].base_offset:
            return inline
        if part.kind is PartKind.INLINE and crc32c(inline) == part.crc:
            return inline
        name = log_name(log.spec.partition, part.base_offset)
        try:
            file = self._inventory.opened.get(name)
        except FileNotFoundError:
            return None
        file.sync()
        file.forget_cached()
        data = file.read_at(part.position, part.size)
        return data if len(data) == part.size and crc32c(data) == part.crc else None

    def _apply(
        self, log: PartitionLog, part: JournalPart, content: bytes | None, commit: int, timestamp_ms: int
    ) -> None:
        if part.kind is PartKind.TRIM:
            log.log_start_offset = max(log.log_start_offset, part.first_offset)
        elif (commit, part.log_id) in self._void:
            self._mark_unfinished(part, whole=False)
        elif part.kind is PartKind.VOID:
            return
        elif part.base_offset < log.segments[0].base_offset:
            log.last_append_ms = timestamp_ms  # trimmed since
        else:
            self._reach(log, part, timestamp_ms)
            self._write(log, part, content, timestamp_ms)

    def _reach(self, log: PartitionLog, part: JournalPart, timestamp_ms: int) -> None:
        """Move the log's end to where the part begins, over what the journal does not have."""
        if log.tail.index.base_offset < part.base_offset:
            self._extension.to_segment(log, part.base_offset)
        if (successor := self._successor(log, part)) is not None:
            self._extension.to_segment(log, successor)
        if log.tail.index.base_offset == part.base_offset:
            self._extension.to_record(log, IndexEntry(part.first_offset, part.position, timestamp_ms, 0))
        elif log.tail.offset < part.first_offset:  # part of the segment was lost, and the log continued in another
            self._extension.to_segment(log, part.first_offset)

    def _successor(self, log: PartitionLog, part: JournalPart) -> int | None:
        """The base offset of a later segment that has records of this part; None if there is none.

        Erasure makes one when it cuts off the beginning of a segment. Writing the part to its old place would hide it.
        """
        partition, end_offset = log.spec.partition, part.first_offset + part.offset_count
        bases = self._inventory.bases(partition)
        later = bases[bisect_right(bases, log.tail.index.base_offset) : bisect_left(bases, end_offset)]
        return next((base for base in later if self._inventory.sizes[log_name(partition, base)]), None)

    def _write(self, log: PartitionLog, part: JournalPart, content: bytes | None, timestamp_ms: int) -> None:
        """Add a part's records to the log, as far as it does not have them yet."""
        end_offset = part.first_offset + part.offset_count
        is_known = end_offset <= log.tail.offset
        if content is None:
            if not is_known:
                self._extension.skip_damage(log, IndexEntry(end_offset, log.tail.position + part.size, timestamp_ms, 0))
            return
        latest_ms = timestamp_ms
        if log.spec.format is Format.BATCH:
            found_batches = list(batches.headers(content))
            latest_ms = max([header.max_timestamp_ms for _, header in found_batches], default=-1)
            for position, header in found_batches:
                remember_producer(log, header, content, position, timestamp_ms)
        if is_known:
            return
        if part.first_offset < log.tail.offset:
            content = content[log.codec.seek(content, log.tail.offset - part.first_offset)[0] :]
        segment = log.segments[-1]
        log.dirty[segment] = segment.file
        segment.file.write_at(log.tail.position, [content])
        found = log.codec.walk(content)
        latest_ms = log.latest_ms(timestamp_ms if latest_ms < 0 else latest_ms)
        log.tail.add(content, found.starts, found.offsets, end_offset - log.tail.offset, latest_ms)
        log.last_append_ms = latest_ms
