"""Reading the journal back, and which commits are valid."""

import errno
from contextlib import suppress
from random import Random

import pytest
from tests.simulation.disk import PowerCut, SimulatedDisk

from logmq.storage.local.files import SyncFailed
from logmq.storage.local.journal import (
    FileHeader,
    Journal,
    create_journal_file,
    encode_header,
    encode_record,
)
from logmq.storage.local.recovery.chain import Chain, open_journal_files, read_chain, wipe_headers

SIZE = 8_192


class Writer:
    """Journal files on a simulated disk, written record by record."""

    def __init__(self, count: int = 1, *, write_ahead: bool = True) -> None:
        self.disk = SimulatedDisk(Random(1))
        files = [create_journal_file(self.disk, number, SIZE) for number in range(1, count + 1)]
        self.journal = Journal(files, 0, write_ahead=write_ahead)
        self.journal.begin()
        self.places: dict[int, tuple[str, int]] = {}

    def commit(self, count: int = 1, *, sync: bool = True) -> None:
        """Append `count` records of equal size."""
        for _ in range(count):
            self.places[self.journal.commit + 1] = (self.journal._active.file.name, self.journal.used_size)
            self.journal.append(1, [], [b"x" * 50])
            if sync:
                self.journal.sync()

    def spoil(self, *commits: int) -> None:
        """Flip a bit in the heads of these commits' records."""
        for commit in commits:
            name, position = self.places[commit]
            self.disk.flip(name, position + 20, 0)

    def read(self, after_commit: int | None = 0) -> Chain:
        return read_chain(open_journal_files(self.disk), after_commit)


def numbers(chain: Chain) -> list[int]:
    return [one.record.commit for one in chain.records]


def test_an_empty_journal_has_no_chain() -> None:
    """No files, files of zeros, and a header alone, which says whether logs may be ahead of the journal."""
    disk = SimulatedDisk(Random(1))
    assert read_chain([], 5) == Chain(5, synced=5)
    create_journal_file(disk, 1, SIZE)
    assert read_chain(open_journal_files(disk), 5) == Chain(5, synced=5)
    for write_ahead in (False, True):
        assert Writer(write_ahead=write_ahead).read() == Chain(0, write_ahead=write_ahead)


def test_all_commits_behind_the_checkpoint_in_order() -> None:
    """The commits after the checkpoint are found in order, and no earlier ones."""
    writer = Writer()
    writer.commit(5)
    assert numbers(writer.read(0)) == [1, 2, 3, 4, 5]
    assert numbers(writer.read(3)) == [4, 5]
    assert numbers(writer.read(5)) == []
    assert writer.read(3).synced == 4


def test_the_bytes_of_a_record_can_be_found() -> None:
    """Each record comes with the bytes of its file."""
    writer = Writer()
    writer.commit(2)
    for one in writer.read().records:
        assert one.data[one.record.data_position :][:50] == b"x" * 50


def test_the_chain_runs_through_several_files() -> None:
    """Files are read in the order in which they were begun, whatever their numbers."""
    writer = Writer(count=3)
    for _ in range(3):
        writer.commit(2)
        writer.journal.release(writer.journal.commit - 3)
        writer.journal.roll()
    writer.journal.release(2)
    writer.commit(2)
    assert writer.places[7][0] == "journal.1"
    assert numbers(writer.read(2)) == [3, 4, 5, 6, 7, 8]


def test_without_a_checkpoint_it_begins_with_the_oldest_commit() -> None:
    """If the checkpoint is damaged, its commit is unknown."""
    writer = Writer(count=2)
    writer.commit(2)
    writer.journal.roll()
    writer.commit(2)
    writer.journal.release(2)
    writer.journal.roll()
    writer.commit(1)
    chain = writer.read(None)
    assert (chain.after_commit, numbers(chain), chain.missing) == (2, [3, 4, 5], [])


def test_a_torn_record_ends_the_chain() -> None:
    """Nothing after it was synced, so nothing was acknowledged."""
    writer = Writer()
    writer.commit(2)
    writer.commit(2, sync=False)
    writer.spoil(4)
    chain = writer.read()
    assert (numbers(chain), chain.missing) == ([1, 2, 3], [])


def test_whole_records_behind_a_torn_one_do_not_count() -> None:
    """With a sync interval several commits share one sync, and their pages may survive in any order."""
    writer = Writer(write_ahead=False)
    writer.commit(2)
    writer.commit(3, sync=False)
    writer.spoil(3)
    chain = writer.read()
    assert (numbers(chain), chain.missing, chain.synced) == ([1, 2], [], 2)


def test_a_record_that_was_synced_is_missing_if_it_cannot_be_read() -> None:
    """It was lost by the disk, not by a power cut: the chain continues after it, and lists the missing commits."""
    writer = Writer()
    writer.commit(6)
    writer.spoil(2, 3, 5)
    chain = writer.read()
    assert (numbers(chain), chain.missing) == ([1, 4, 6], [2, 3, 5])


def test_missing_right_behind_the_checkpoint() -> None:
    """The first commits after the checkpoint may be the missing ones."""
    writer = Writer()
    writer.commit(4)
    writer.spoil(3)
    chain = writer.read(2)
    assert (numbers(chain), chain.missing) == ([4], [3])


def test_a_flipped_bit_in_a_header_is_mended_and_told() -> None:
    """The records of the file count as before."""
    writer = Writer(count=2)
    writer.commit(2)
    writer.journal.roll()
    writer.commit(2)
    writer.disk.flip("journal.1", 10, 3)
    chain = writer.read()
    assert (numbers(chain), chain.repaired) == ([1, 2, 3, 4], ["journal.1"])


def test_records_of_an_earlier_use_do_not_count() -> None:
    """When a file is reused, older records after its last new one have another salt."""
    writer = Writer()
    writer.commit(5)
    writer.journal.restart()
    writer.commit(1)
    assert numbers(writer.read(5)) == [6]
    assert writer.read(5).missing == []


def with_undone_commits() -> Writer:
    """Commits 4 and 5 were undone by an earlier recovery, which continued with a new commit 4 in the next file."""
    writer = Writer(count=2)
    writer.commit(5)
    second = writer.disk.open("journal.2")
    header = FileHeader(77, 4)
    second.write_at(0, [encode_header(header), encode_record(77, 4, 3, 9, [], 0)])
    second.sync()
    return writer


def test_undone_commits_do_not_come_back() -> None:
    """The commits that an earlier recovery undid end where its next file begins."""
    chain = with_undone_commits().read()
    assert numbers(chain) == [1, 2, 3, 4]
    assert chain.records[-1].record.timestamp_ms == 9


def test_disowned_files_have_no_commits() -> None:
    """Their headers are wiped for good."""
    writer = with_undone_commits()
    wipe_headers(open_journal_files(writer.disk))
    writer.disk = writer.disk.crash()
    assert numbers(writer.read()) == []


@pytest.mark.parametrize("change", range(1, 5))
def test_the_power_may_go_while_files_are_disowned(change: int) -> None:
    """At any change: the file that contains undone commits is wiped before the one that keeps them out."""
    for _ in range(10):  # each loses something else
        writer = with_undone_commits()
        writer.disk.cut_after(change)
        with suppress(PowerCut):
            wipe_headers(open_journal_files(writer.disk))
        writer.disk = writer.disk.crash()
        assert all(one.record.timestamp_ms == 9 for one in writer.read(3).records)


def test_what_is_read_is_durable_and_comes_from_the_disk() -> None:
    """After a failed sync the cache shows records that the disk does not have; they do not count."""
    writer = Writer()
    writer.commit(1)
    writer.journal.append(1, [], [b"y"])
    writer.disk.fail("sync", 1, errno.EIO)
    with pytest.raises(SyncFailed):
        writer.journal.sync()
    writer.disk = writer.disk.kill()
    assert numbers(writer.read()) == [1]


def test_reading_makes_unsynced_records_durable() -> None:
    """After a kill they are only in the cache, but recovery builds on them, so they must not be lost again."""
    writer = Writer()
    writer.commit(3, sync=False)
    writer.disk = writer.disk.kill()
    assert numbers(writer.read()) == [1, 2, 3]
    writer.disk = writer.disk.crash()
    assert numbers(writer.read()) == [1, 2, 3]
