"""Opening a data directory: the logs themselves are the truth, everything else helps to read them.

  0. If a crash has interrupted the replacement of segments by a compacted one, finish it (compaction/replacement.py).
  1. Open each log as far as checkpoint and indexes vouch for it (opening.py).
  2. Follow the journal: inline bytes are written again, spans are checked (replay.py). If a record's bytes do not match
     their checksum and it was never acknowledged, it is undone together with all later ones. If it was acknowledged,
     the disk has lost it: its range is reported, reading it fails, and everything after it is served.
  3. Decide on what logs have beyond that: whole records are served, the rest is set aside (remainder.py).
  4. Delete the segments that the journal has trimmed, and set aside any others before a log's start (inventory.py).
  5. Sync everything, make a checkpoint.

Nothing is served or appended before all this is durable. Recovery may be interrupted at any moment and started again:
until the new checkpoint is in place, it writes only what the journal still holds. On a full disk there is no space for
the checkpoint: the logs are served, and appends are refused until there is.
"""

from collections.abc import Collection, Iterable
from concurrent.futures import Executor

from msgspec import Struct

from logmq.limits import JOURNAL_FIRST_FILE_SIZE
from logmq.model import TopicPartition
from logmq.runtime.clock import Clock
from logmq.storage.engine import LogSpec
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import Checkpoint
from logmq.storage.local.checkpointer import Checkpointer
from logmq.storage.local.compaction import replacement
from logmq.storage.local.files import Files
from logmq.storage.local.journal import Journal, JournalFile, create_journal_file
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.opened import OpenFiles
from logmq.storage.local.recovery.chain import Chain, open_journal_files, read_chain, wipe_headers
from logmq.storage.local.recovery.inventory import Inventory, RecoveryReport
from logmq.storage.local.refusal import NO_SPACE


class Recovered(Struct):
    """An opened data directory, ready for appends."""

    logs: dict[TopicPartition, PartitionLog]
    opened: OpenFiles
    journal: Journal
    checkpointer: Checkpointer
    report: RecoveryReport
    log_id_max: int
    """The largest log id in checkpoint and journal; none of them may be given out again."""
    written_ms: int = 0
    """The latest time in checkpoint and journal, by the broker's own clock; 0 if both are lost."""


def recover(
    files: Files,
    specs: Iterable[LogSpec],
    clock: Clock,
    executor: Executor | None = None,
    *,
    write_ahead: bool = True,
    is_temporary: bool = False,
    found: Collection[TopicPartition] = (),
) -> Recovered:
    """Open the directory's logs. Durability: everything in them survives a power cut once this returns.

    `write_ahead` says whether each record of the journal will be synced before its bytes enter a log. The files of a
    temporary directory are never synced. `found` are the partitions that are known by their files alone, so the journal
    says nothing of them.
    Raises: SyncFailed, OSError.
    """
    specs = list(specs)
    replacement.finish(files)
    inventory = Inventory(files, specs)
    if any("~" in name for name in inventory.report.unknown_files):  # a crash has interrupted a conversion
        from logmq.storage.local.recovery.copies import finish_switches  # noqa: PLC0415

        finish_switches(files, {spec.partition: spec.log_id for spec in specs})
        inventory = Inventory(files, specs)
    start, journal_files = checkpoint.read(files), open_journal_files(files, inventory.sizes)
    chain = read_chain(journal_files, None if start in (None, checkpoint.EMPTY) else start.commit)
    _report_what_is_there(inventory, start, journal_files, chain)
    known = start or checkpoint.EMPTY
    logs: dict[TopicPartition, PartitionLog] = {}
    last_commit = chain.after_commit
    if specs or chain.records:
        from logmq.storage.local.recovery.logs import open_logs  # noqa: PLC0415 - a new directory has none

        logs, last_commit = open_logs(inventory, specs, known, chain, clock, found)
    files.sync_names()
    journal = Journal([], last_commit, write_ahead=write_ahead)
    checkpointer = Checkpointer(files, logs, journal, clock, executor)

    def begin_journal() -> None:
        """Let go of the old files. Only after a checkpoint: an interrupted recovery has to read them again."""
        inventory.delete_unused(logs.values())
        wipe_headers(journal_files)
        journal.free += _whole(files, journal_files, is_temporary=is_temporary)
        journal.begin()

    try:
        if not inventory.report.clean or start is checkpoint.EMPTY:
            checkpointer.run()
        begin_journal()
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        journal.free.clear()
        journal.begin_later = begin_journal
    log_id_max = max([0, *known.logs, *chain.log_ids])
    written_ms = max([known.timestamp_ms, *[one.record.timestamp_ms for one in chain.records]])
    return Recovered(logs, inventory.opened, journal, checkpointer, inventory.report, log_id_max, written_ms)


def _report_what_is_there(
    inventory: Inventory, start: Checkpoint | None, journal_files: list[JournalFile], chain: Chain
) -> None:
    report = inventory.report
    report.checkpoint_damaged = start is None
    report.checkpoint_missing = start is checkpoint.EMPTY and inventory.has_records
    report.journal_missing = not journal_files and inventory.has_records
    report.new = start is checkpoint.EMPTY and not inventory.has_segments
    report.missing_commits = chain.missing
    report.repaired_journals = chain.repaired


def _whole(files: Files, journal_files: list[JournalFile], *, is_temporary: bool) -> list[JournalFile]:
    """The journal files, at least one; those whose creation was interrupted are created again."""

    def create(number: int) -> JournalFile:
        return create_journal_file(
            files, number, JOURNAL_FIRST_FILE_SIZE, beside_commits=False, is_temporary=is_temporary
        )

    return [one if one.size >= JOURNAL_FIRST_FILE_SIZE else create(one.number) for one in journal_files] or [create(1)]
