"""What two threads share: the other thread acts before each instruction of a function in turn."""

from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from random import Random

import pytest
from tests.simulation.disk import SimulatedDisk
from tests.simulation.machine import LIMITS, Machine
from tests.support.brokers import core_in
from tests.support.clocks import MovedClock
from tests.support.interruptions import interrupted

from logmq.config import Config
from logmq.errors import UnknownTopic
from logmq.model import Format, TopicPartition
from logmq.storage.local.files import Directory
from logmq.storage.local.index import Index
from logmq.storage.local.journal import Journal, create_journal_file
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.recovery.repair import repair_index
from logmq.storage.transactions import AbortEntry, LogTransactions

A = TopicPartition("a", 0)


@pytest.fixture(autouse=True)
def small_limits() -> Iterator[None]:
    with LIMITS.in_force():
        yield


def each_moment(function: Callable[..., object], action: Callable[[], object]) -> Iterator[None]:
    """Repeat the body of a loop, with `action` before a later instruction of `function` each time."""
    for moment in count():
        with interrupted(function, lambda number, moment=moment: number == moment and action()) as numbers:
            yield
        assert numbers
        if moment >= len(numbers):
            return


def filled_log() -> PartitionLog:
    """Each frame has 1,100 bytes, and an entry in the index."""
    machine = Machine(A)
    for number in range(8):
        machine.put(A, bytes([number]) * 1_096)
    return machine.session.logs[A]


def test_another_reader_does_not_move_a_read() -> None:
    log = filled_log()
    for _ in each_moment(Index.find, partial(log.read, 6_600, 1, may_wait=True)):
        log.segments[0].index.hint = 0
        assert log.read(1_100, 1, may_wait=True).first_offset == 1_100


async def test_a_topic_that_is_being_created_is_found_or_unknown(tmp_path: Path) -> None:
    """It is never said to lack the partition that it has."""
    async with core_in(tmp_path, Config(), MovedClock(1_800_000_000_000)) as core:
        await core.broker.topics.create(A.topic, format=Format.PLAIN)
        logs = core.store._logs
        log = logs[A]
        for _ in each_moment(core.store._find, partial(logs.update, {A: log})):
            del logs[A]
            with suppress(UnknownTopic):
                assert core.store._find(A) is log
            logs[A] = log


def test_a_new_boundary_does_not_make_a_search_by_time_skip_records() -> None:
    def add_boundary() -> None:
        log.tail.close(log.last_append_ms)

    for _ in each_moment(PartitionLog.find_timestamp, add_boundary):
        machine = Machine(A)
        machine.put(A, b"only")
        log = machine.session.logs[A]
        assert log.find_timestamp(log.last_append_ms) == 0


def test_an_index_is_whole_throughout_its_repair() -> None:
    log = filled_log()
    index = log.segments[0].index
    lengths = set()
    with interrupted(repair_index, lambda _: lengths.add(len(index))):
        repair_index(log.segments[0], log.codec, index[7])
    assert lengths == {8}


def test_a_journal_file_keeps_its_number_while_it_is_released() -> None:
    """A new file with that number would overwrite it."""
    disk = SimulatedDisk(Random(1))
    journal = Journal([create_journal_file(disk, number, 100_000) for number in (2, 1)], 0)
    journal.begin()
    journal.roll()
    numbers = set()
    with interrupted(Journal.release, lambda _: numbers.add(journal.next_number)):
        journal.release(0)
    assert journal.free and numbers == {3}


def test_a_file_may_be_removed_while_the_directory_is_listed(tmp_path: Path) -> None:
    (tmp_path / "kept").write_bytes(b"abc")
    with closing(Directory(tmp_path)) as directory:
        for _ in each_moment(Directory.sizes, partial(directory.unlink, "work")):
            (tmp_path / "work").touch()
            assert directory.sizes()["kept"] == 3


def test_an_abort_may_be_undone_during_a_search_for_others() -> None:
    entries = [AbortEntry(10 + 2 * number, 9 + 2 * number, 7, 0) for number in range(33)]
    transactions = LogTransactions(aborted=entries, aborted_count=32)
    aborts = transactions.aborted
    for _ in each_moment(aborts.count_begun_later, partial(aborts.truncate, 32)):
        aborts.append(entries[-1])
        assert transactions.aborted_in(0, 5) == []
