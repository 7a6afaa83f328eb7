"""The checkpoint file: its bytes, and its replacement as a whole."""

import errno
import struct
from random import Random

import pytest
from crc32c import crc32c
from hypothesis import given
from hypothesis import strategies as st
from tests.simulation.disk import PowerCut, SimulatedDisk

from logmq.storage.engine import Appended
from logmq.storage.local import checkpoint
from logmq.storage.local.checkpoint import EMPTY, Checkpoint, LogCheckpoint
from logmq.storage.local.names import CHECKPOINT, CHECKPOINT_NEW
from logmq.storage.producers import Remembered
from logmq.storage.transactions import AbortEntry, LogTransactions, Undecided

U64 = st.integers(0, 2**64 - 1)
I32 = st.integers(0, 2**31 - 1)
BATCHES = st.builds(Remembered, I32, I32, st.builds(Appended, U64, U64, U64))
PRODUCERS = st.tuples(st.integers(0, 2**63 - 1), st.integers(0, 2**15 - 1), st.lists(BATCHES, max_size=5).map(tuple))
ABORTED = st.lists(st.builds(AbortEntry, U64, U64, U64, U64), max_size=3)
TRANSACTIONS = st.builds(
    lambda undecided, aborted, *ends: LogTransactions(undecided, aborted, len(aborted), *ends),
    *(st.dictionaries(U64, st.builds(Undecided, U64, U64), max_size=3), ABORTED, U64, U64),
)
LOGS = st.builds(
    LogCheckpoint,
    *(U64, U64, U64, U64, U64),
    st.lists(PRODUCERS, max_size=3).map(tuple),
    st.none() | TRANSACTIONS,
)
checkpoints = st.builds(Checkpoint, U64, U64, st.dictionaries(U64, LOGS, max_size=5))
OLD = Checkpoint(1, 2, {3: LogCheckpoint(4, 5, 6, 7, 8)})
NEW = Checkpoint(10, 20, {3: LogCheckpoint(40, 50, 60, 70, 80), 4: LogCheckpoint(0, 0, 0, 0, 0)})


@given(checkpoints)
def test_a_checkpoint_comes_back(made: Checkpoint) -> None:
    """Decoding is the inverse of encoding."""
    assert checkpoint.decode(checkpoint.encode(made)) == made


@given(checkpoints, st.data())
def test_a_flipped_bit_is_noticed(made: Checkpoint, data: st.DataObject) -> None:
    """Wherever the flipped bit is, the file is damaged."""
    encoded = bytearray(checkpoint.encode(made))
    bit = data.draw(st.integers(0, 8 * len(encoded) - 1))
    encoded[bit // 8] ^= 1 << bit % 8
    assert checkpoint.decode(bytes(encoded)) is None


@given(st.binary(max_size=200))
def test_decoding_takes_any_bytes(data: bytes) -> None:
    """Any bytes that are not a checkpoint are refused."""
    assert checkpoint.decode(data) is None


@pytest.mark.parametrize("cut", [1, 4, 48, 90])
def test_a_shortened_file_is_damaged(cut: int) -> None:
    """A checkpoint that is cut off anywhere is damaged."""
    assert checkpoint.decode(checkpoint.encode(NEW)[:-cut]) is None
    assert checkpoint.decode(checkpoint.encode(NEW) + bytes(cut)) is None


def test_fewer_producers_than_the_logs_say_is_damaged() -> None:
    """Even with a valid checksum the file is refused, and nothing is raised."""
    body = bytearray(checkpoint.encode(Checkpoint(1, 1, {1: LogCheckpoint(0, 0, 0, 0, 0)}))[:-4])
    struct.pack_into("<Q", body, len(body) - 8, 3)
    assert checkpoint.decode(bytes(body) + struct.pack("<I", crc32c(body))) is None


def test_less_transactions_than_the_logs_say_are_damage() -> None:
    """With a valid checksum, too, and whether their log is missing or a part of them."""
    known = LogTransactions({7: Undecided(1, 2)}, [], 0, 2, 0)
    body = bytearray(checkpoint.encode(Checkpoint(1, 1, {1: LogCheckpoint(0, 0, 0, 0, 0, (), known)}))[:-4])
    for wrong in (body[:-1], body[:-24], body.replace(b"\1" + bytes(7), b"\2" + bytes(7), 3)):
        assert checkpoint.decode(bytes(wrong) + struct.pack("<I", crc32c(wrong))) is None


def test_version_3_is_written_and_version_2_is_read() -> None:
    body = bytearray(checkpoint.encode(NEW)[:-4])
    assert body[8:12] == struct.pack("<I", 3)
    body[8:12] = struct.pack("<I", 2)
    assert checkpoint.decode(bytes(body) + struct.pack("<I", crc32c(body))) == NEW


def test_there_was_never_one() -> None:
    """A missing checkpoint differs from a damaged one."""
    disk = SimulatedDisk(Random(1))
    assert checkpoint.read(disk) is EMPTY
    disk.create(CHECKPOINT)
    assert checkpoint.read(disk) is None


def test_a_power_cut_leaves_the_old_or_the_new_one() -> None:
    """A cut at any change during `write` leaves one of them; once `write` has returned, the new one."""
    for change in range(1, 8):
        for seed in range(30):
            disk = SimulatedDisk(Random(seed))
            checkpoint.write(disk, OLD)
            disk.create(CHECKPOINT_NEW).write_at(0, [bytes(1_000)])
            disk.cut_after(change)
            try:
                checkpoint.write(disk, NEW)
            except PowerCut:
                assert checkpoint.read(disk.crash()) in (OLD, NEW)
            else:
                assert checkpoint.read(disk.crash()) == NEW


@pytest.mark.parametrize("operation", ["create", "truncate", "write", "rename"])
def test_an_error_leaves_the_old_one(operation: str) -> None:
    """A checkpoint that fails for lack of room can be repeated later."""
    disk = SimulatedDisk(Random(1))
    checkpoint.write(disk, OLD)
    disk.fail(operation, 1, errno.ENOSPC)  # type: ignore[arg-type]
    with pytest.raises(OSError):
        checkpoint.write(disk, NEW)
    assert checkpoint.read(disk.kill()) == OLD
