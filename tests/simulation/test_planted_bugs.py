"""Bugs planted on purpose, each of which the campaigns must find: a test that never fails proves nothing."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest
from tests.simulation import campaign, test_failing_calls, test_full_disk, test_transactions
from tests.simulation import storage_scenarios as stored
from tests.simulation.disk import SimulatedFile
from tests.simulation.ledger import Violation
from tests.simulation.machine import LIMITS
from tests.simulation.stored_scenarios import check_exposed

from logmq.storage.calls import AppendCall
from logmq.storage.local import checkpoint, checkpointer
from logmq.storage.local.checkpoint import Checkpoint
from logmq.storage.local.checkpointer import DirtySegment
from logmq.storage.local.commit import Commits
from logmq.storage.local.files import Files, SyncFailed
from logmq.storage.local.journal import FileHeader, Journal, JournalFile, encode_header
from logmq.storage.local.log import PartitionLog, PlacedAppends
from logmq.storage.local.names import CHECKPOINT, CHECKPOINT_NEW
from logmq.storage.local.recovery import opening, recovery
from logmq.storage.local.recovery.remainder import Remainder

Patch = pytest.MonkeyPatch


@dataclass(frozen=True, slots=True)
class Bug:
    """A bug, and the stored scenario and the campaign that must find it."""

    plant: Callable[[Patch], None]
    scenario: Callable[[], None]
    run: Callable[[int], Any] = campaign.run

    def __str__(self) -> str:
        return self.plant.__name__


class NamesUnsynced:
    """A file layer that does not sync names."""

    def __init__(self, files: Files) -> None:
        self._files = files

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)

    def sync_names(self) -> None:
        """Do nothing."""


def acknowledge_before_sync(patch: Patch) -> None:
    sync, write = Commits.sync, Commits.write

    def late_write(commits: Commits, calls: list[AppendCall]) -> None:
        sync(commits)
        write(commits, calls)

    patch.setattr(Commits, "sync", Commits.publish)
    patch.setattr(Commits, "write", late_write)


def do_not_sync_names_after_a_roll(patch: Patch) -> None:
    roll = PartitionLog.roll

    def careless(log: PartitionLog, base_offset: int | None = None) -> None:
        files, log._files = log._files, NamesUnsynced(log._files)
        roll(log, base_offset)
        log._files = files

    patch.setattr(PartitionLog, "roll", careless)


def do_not_sync_names_after_the_rename_of_a_checkpoint(patch: Patch) -> None:
    write = checkpoint.write
    patch.setattr(checkpoint, "write", lambda files, made: write(NamesUnsynced(files), made))


def publish_before_sync(patch: Patch) -> None:
    write = Commits.write

    def hasty(commits: Commits, calls: list[AppendCall]) -> None:
        write(commits, calls)
        commits.publish()

    patch.setattr(Commits, "write", hasty)


def keep_torn_tails(patch: Patch) -> None:
    patch.setattr(Remainder, "settle", lambda self, log: None)


def ignore_a_failed_sync_of_the_journal(patch: Patch) -> None:
    def sync(journal: Journal) -> None:
        with suppress(SyncFailed):
            journal._active.file.sync()
        journal.synced = journal.commit

    patch.setattr(Journal, "sync", sync)


def ignore_a_failed_sync_of_a_log(patch: Patch) -> None:
    sync = SimulatedFile.sync

    def careless(file: SimulatedFile) -> None:
        try:
            sync(file)
        except SyncFailed:
            if not file.name.endswith(".log"):
                raise

    patch.setattr(SimulatedFile, "sync", careless)


def leave_the_bytes_of_a_failed_append(patch: Patch) -> None:
    def undo(log: PartitionLog, placed: PlacedAppends) -> None:
        log.tail.restore(placed.before)

    patch.setattr(PartitionLog, "undo", undo)


def go_on_behind_a_failed_append(patch: Patch) -> None:
    patch.setattr(PartitionLog, "undo", lambda log, placed: None)


def salt_the_journal_always_alike(patch: Patch) -> None:
    def write_header(journal: Journal, file: JournalFile) -> int:
        file.file.write_at(0, [encode_header(FileHeader(0, journal.commit + 1, journal.write_ahead))])
        return 0

    patch.setattr(Journal, "_write_header", write_header)


def rename_the_checkpoint_before_it_is_synced(patch: Patch) -> None:
    def write(files: Files, made: Checkpoint) -> None:
        file = files.create(CHECKPOINT_NEW)
        file.truncate(0)
        file.write_at(0, [checkpoint.encode(made)])
        files.rename(CHECKPOINT_NEW, CHECKPOINT)
        files.sync_names()
        file.sync()

    patch.setattr(checkpoint, "write", write)


def do_not_sync_spans(patch: Patch) -> None:
    sync = Commits._sync_spans
    patch.setattr(Commits, "_sync_spans", lambda commits, spans, journal_s: sync(commits, {}, journal_s))


def do_not_sync_logs_at_a_checkpoint(patch: Patch) -> None:
    def write(one: DirtySegment) -> None:
        one.segment.index.write(one.entry_count)

    patch.setattr(checkpointer, "_write_segment", write)


def let_two_journal_files_begin_at_one_commit(patch: Patch) -> None:
    patch.setattr(recovery, "wipe_headers", lambda journal_files: None)


def let_each_part_of_an_atomic_commit_count(patch: Patch) -> None:
    enter = Commits._enter_into_journal

    def enter_apart(commits: Commits, placed: Any, timestamp_ms: int, *, atomic: bool) -> bool:
        return enter(commits, placed, timestamp_ms, atomic=False)

    patch.setattr(Commits, "_enter_into_journal", enter_apart)


def believe_in_no_transaction_before_the_journal(patch: Patch) -> None:
    patch.setattr(opening, "find_producers", lambda log, base_offset, position: None)


def hostile(seed: int) -> None:
    campaign.run(seed, hostile=True)


def fail_syncs(seed: int) -> None:
    test_failing_calls.fail_each("sync", 5, seed)


BUGS = [
    Bug(acknowledge_before_sync, stored.cut_after_spans_in_a_new_segment),
    Bug(do_not_sync_names_after_a_roll, stored.cut_after_spans_in_a_new_segment),
    Bug(do_not_sync_names_after_the_rename_of_a_checkpoint, stored.cut_after_the_journal_is_reused),
    Bug(publish_before_sync, stored.read_before_the_sync),
    Bug(keep_torn_tails, stored.half_a_frame_at_the_end),
    Bug(ignore_a_failed_sync_of_the_journal, stored.failing_syncs, fail_syncs),
    Bug(ignore_a_failed_sync_of_a_log, stored.failing_syncs, fail_syncs),
    Bug(leave_the_bytes_of_a_failed_append, stored.append_after_one_that_did_not_fit, test_full_disk.run),
    Bug(go_on_behind_a_failed_append, stored.append_after_one_that_did_not_fit, test_full_disk.run),
    Bug(salt_the_journal_always_alike, stored.payload_that_looks_like_a_later_commit, hostile),
    Bug(rename_the_checkpoint_before_it_is_synced, stored.cuts_in_a_checkpoint, campaign.sweep),
    Bug(do_not_sync_spans, stored.cut_after_spans_in_a_new_segment),
    Bug(do_not_sync_logs_at_a_checkpoint, stored.cut_after_the_journal_is_reused),
    Bug(let_two_journal_files_begin_at_one_commit, stored.restart_just_after_a_new_journal_file),
    Bug(let_each_part_of_an_atomic_commit_count, stored.cuts_in_an_atomic_commit, test_transactions.run),
    Bug(
        believe_in_no_transaction_before_the_journal, stored.lost_checkpoint_after_a_transaction, test_transactions.run
    ),
]


@pytest.mark.parametrize("bug", BUGS, ids=str)
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(bug: Bug) -> None:
    with LIMITS.in_force():
        check_exposed(bug.plant, bug.scenario)


@pytest.mark.parametrize("bug", BUGS, ids=str)
@pytest.mark.long
def test_a_planted_bug_is_found(bug: Bug) -> None:
    """With each bug, the engine breaks a guarantee in some run."""
    with pytest.MonkeyPatch.context() as patch:
        bug.plant(patch)
        for count, seed in enumerate(range(200), 1):
            try:
                bug.run(seed)
            except Violation as found:
                print(f"{bug}: found after {count} seeds: {str(found).splitlines()[0]}")
                return
    pytest.fail(f"nothing noticed: {bug}")
