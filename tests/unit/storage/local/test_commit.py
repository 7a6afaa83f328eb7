"""Group commit: the results of calls, and when their records can be read."""

import errno
from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from tests.simulation.machine import LIMITS, Machine
from tests.simulation.workload import make_append

from logmq.errors import DiskFull, UnknownPartition
from logmq.model import TopicPartition
from logmq.storage.calls import AppendCall
from logmq.storage.engine import Appended
from logmq.storage.local.commit import _publish
from logmq.storage.local.journal import HEADER_SIZE, PartKind, decode_header, decode_record
from logmq.storage.local.log import PartitionLog
from logmq.storage.local.tail import LogEnd
from logmq.storage.producers import Producers
from logmq.storage.transactions import LogTransactions

A, B = TopicPartition("a", 0), TopicPartition("b", 0)


@pytest.fixture(autouse=True)
def small_limits() -> Iterator[None]:
    with LIMITS.in_force():
        yield


@pytest.fixture
def machine() -> Machine:
    return Machine(A, B)


def last_kinds(machine: Machine) -> list[PartKind]:
    """The kinds of the parts of the journal's last record."""
    content = machine.disk.content("journal.1")
    header = decode_header(content)
    assert header is not None
    position, kinds = HEADER_SIZE, []
    while (record := decode_record(content, position, header.salt)) is not None:
        kinds = [part.kind for part in record.parts]
        position = record.end
    return kinds


def test_each_append_gets_its_own_offsets(machine: Machine) -> None:
    """Offsets follow call order in each partition, however calls are grouped into commits."""
    calls = [
        AppendCall([make_append(A, [b"one"]), make_append(B, [b"x", b"y"])]),
        AppendCall([make_append(A, [b"two"]), make_append(A, [b"three"])]),
    ]
    machine.session.commit(calls)
    offsets = [[(result.first_offset, result.next_offset) for result in call.results] for call in calls]  # type: ignore[union-attr]
    assert offsets == [[(0, 7), (0, 10)], [(7, 14), (14, 23)]]


def test_one_commit_is_one_sync(machine: Machine) -> None:
    """However many partitions and calls a commit has, it needs one sync."""
    before = machine.disk.calls["sync"]
    machine.session.commit([AppendCall([make_append(A, [b"x"]), make_append(B, [b"y"])]) for _ in range(5)])
    assert machine.disk.calls["sync"] - before == 1


def test_nothing_can_be_read_before_the_sync(machine: Machine) -> None:
    """Records that could still be lost are not served; after the sync all are."""
    log = machine.session.logs[A]
    machine.session.commits.write([AppendCall([make_append(A, [b"one"])])])
    chunk = log.read(0, 100, may_wait=True)
    assert chunk is not None
    assert (chunk.data, log.bounds().high_watermark) == (b"", 0)
    machine.session.commits.sync()
    chunk = log.read(0, 100, may_wait=True)
    assert chunk is not None
    assert (chunk.data, log.bounds().high_watermark) == (b"\0\0\0\3one", 7)


def test_an_unknown_partition_fails_alone(machine: Machine) -> None:
    """If a partition was dropped, the other appends of the commit are still stored."""
    call = AppendCall([make_append(TopicPartition("gone", 0), [b"x"]), make_append(A, [b"y"])])
    machine.session.commits.write([call])
    assert isinstance(call.results[0], UnknownPartition)
    assert call.results[1] == Appended(0, 5, call.results[1].timestamp_ms)  # type: ignore[union-attr]


def test_with_atomic_an_unknown_partition_fails_all(machine: Machine) -> None:
    """An atomic call is stored completely or not at all."""
    call = AppendCall([make_append(A, [b"y"]), make_append(TopicPartition("gone", 0), [b"x"])], atomic=True)
    machine.session.commits.write([call])
    assert [type(result) for result in call.results] == [UnknownPartition] * 2
    assert machine.disk.sizes()["a.log"] == 0
    machine.put(A, b"next")
    machine.restart()


def test_large_parts_are_synced_in_their_own_file(machine: Machine) -> None:
    """Small parts go into the journal, unless they would make its record too large."""
    machine.put(A, bytes(3_000))
    assert last_kinds(machine) == [PartKind.INLINE]
    before = machine.disk.syncs["a.log"]
    machine.put(A, bytes(5_000))
    assert last_kinds(machine) == [PartKind.SPAN]
    assert machine.disk.syncs["a.log"] == before + 1


def test_a_record_is_never_larger_than_the_journal_takes() -> None:
    """Parts beyond INLINE_SIZE_MAX become spans."""
    partitions = [TopicPartition("t", index) for index in range(8)]
    machine = Machine(*partitions)
    machine.session.commit([AppendCall([make_append(partition, [bytes(3_500)]) for partition in partitions])])
    assert last_kinds(machine) == [PartKind.INLINE] * 5 + [PartKind.SPAN] * 3
    machine.start(machine.disk.crash())


def test_timestamps_never_go_back(machine: Machine) -> None:
    """The test's clock steps back one time in twenty."""
    stamps = []
    for _ in range(200):
        (result,) = machine.put(A, b"x").results
        assert isinstance(result, Appended)
        stamps.append(result.timestamp_ms)
    assert stamps == sorted(stamps)
    machine.restart()
    (result,) = machine.put(A, b"x").results
    assert isinstance(result, Appended)
    assert result.timestamp_ms >= stamps[-1]


@pytest.mark.parametrize("error", [errno.ENOSPC, errno.EDQUOT, errno.EFBIG])
def test_without_room_one_log_fails_and_the_others_do_not(machine: Machine, error: int) -> None:
    """The failed append's bytes are cut off, and the next append takes their place."""
    machine.put(A, b"before")
    machine.disk.fail("write", 1, error, only="a.log", partial=True)
    call = AppendCall([make_append(A, [b"fails"]), make_append(B, [b"works"])])
    machine.session.commit([call])
    assert [type(result) for result in call.results] == [DiskFull, Appended]
    assert machine.disk.sizes()["a.log"] == 10
    (result,) = machine.put(A, b"after").results
    assert isinstance(result, Appended)
    assert result.first_offset == 10
    machine.start(machine.disk.crash())


def test_without_room_in_the_journal_all_fail(machine: Machine) -> None:
    """No log keeps bytes that are not in the journal."""
    machine.disk.fail("write", 1, errno.ENOSPC, only="journal.*")
    call = AppendCall([make_append(A, [b"x"]), make_append(B, [b"y"])])
    machine.session.commit([call])
    assert [type(result) for result in call.results] == [DiskFull] * 2
    assert {machine.disk.sizes()[name] for name in ("a.log", "b.log")} == {0}
    machine.put(B, b"z")
    machine.restart()


def test_other_errors_are_not_understood(machine: Machine) -> None:
    """An I/O error is raised and stops the store, and no call gets a result."""
    machine.disk.fail("write", 1, errno.EIO, only="a.log")
    call = AppendCall([make_append(A, [b"x"])])
    with pytest.raises(OSError):
        machine.session.commits.write([call])
    assert not any(isinstance(result, Appended) for result in call.results)


def test_a_full_journal_goes_on_in_a_free_file(machine: Machine) -> None:
    """Without a free file, a checkpoint is made at once and the same file is reused."""
    for expected in ("journal.1", "journal.1", "journal.2"):
        if expected == "journal.2":
            machine.session.add_journal_file(30_000)
        commits = machine.session.checkpointer.last_commit
        while machine.session.journal.has_space(1, 3_900):
            machine.put(A, bytes(3_900))
        machine.put(A, bytes(3_900))
        assert machine.session.journal._active.file.name == expected
        assert (machine.session.checkpointer.last_commit > commits) == (expected == "journal.1")
    machine.restart()


def test_statistics_count_what_was_done(machine: Machine) -> None:
    """The counters have commits, syncs, and inline and span bytes."""
    machine.put(A, bytes(96))
    machine.put(A, bytes(4_996))
    metrics = machine.session.commits.metrics
    assert (metrics.commits, metrics.appends, metrics.records) == (2, 2, 2)
    assert metrics.sync_seconds.count == 2
    assert (metrics.inline_bytes, metrics.span_bytes) == (100, 5_000)


def test_readers_learn_of_a_transaction_before_its_records() -> None:
    """Another thread may read between the two steps, and must not take them for decided."""

    class Watched(PartitionLog):
        __slots__ = ("steps",)

        def __setattr__(self, name: str, value: object) -> None:
            super().__setattr__(name, value)
            if name in {"transactions", "committed"}:
                self.steps.append(name)

    log = Watched.__new__(Watched)
    object.__setattr__(log, "steps", [])
    _publish({log: LogEnd(0, 1, 10, 0, 0)}, {log: LogTransactions()})
    log.producers, log.tail = Producers(), SimpleNamespace(end=LogEnd(0, 2, 20, 0, 0))  # type: ignore[assignment]
    log.publish()
    assert log.steps == ["transactions", "committed"] * 2
