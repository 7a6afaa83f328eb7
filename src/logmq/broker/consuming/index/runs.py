"""A run has the sorted entries for a range of a log's offsets. It is one file, which never changes.

    name     <log id>-<start>-<end>-<size of the header>-<crc32c of the header>.keys
    file     header, MessagePack | filter | entries, in blocks

The header has the first 20 bytes of each block (its fence), and the checksums of the blocks and the filter. So the
name vouches for every byte, and a lookup verifies only what it reads. The filter has the last two bytes of each entry's
digest: if those of a key are not in a block's part of it, the block need not be read.

This module does no I/O.
"""

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

import msgspec
from msgspec import Struct

from logmq.broker.consuming.index.entries import DIGEST_SIZE, ENTRY_SIZE, SORT_KEY_SIZE, offset_in
from logmq.records.checksum import crc32c
from logmq.storage.key_storage import SUFFIX, CompactionMark

FINGERPRINT_SIZE = 2

_BLOCK_COUNT = 128
"""Entries in a block."""
_STEP_COUNT = 256
"""A step of a merge takes about so many entries from each run."""
_CRC_SIZE = 4
_NAME = re.compile(r"([0-9]+)-([0-9]+)-([0-9]+)-([0-9]{1,8})-([0-9]+)" + re.escape(SUFFIX))
_ONE_ENTRY = re.compile(b".{%d}" % ENTRY_SIZE, re.DOTALL)


class RunDamaged(Exception):
    """A run's file is missing, or does not hold what was written to it."""


class RunName(NamedTuple):
    """The parts of a file's name."""

    log_id: int
    start: int
    end: int
    header_size: int
    header_crc: int

    def __str__(self) -> str:
        return "-".join(map(str, self)) + SUFFIX

    @classmethod
    def parse(cls, name: str) -> RunName | None:
        """None for any other file."""
        match = _NAME.fullmatch(name)
        return None if match is None else cls(*map(int, match.groups()))


class LastBatch(NamedTuple):
    """The last batch that a run has seen, by which it recognises its log."""

    offset: int
    position: int
    crc: int


class Coverage(Struct):
    """The part of a log from which some entries were made, and the state of the log at that time."""

    log_id: int
    epoch: int
    compaction: CompactionMark
    start: int
    end: int
    end_position: int
    positions: dict[int, int] = {}
    """The positions of batches by their first offsets. A stored run keeps only those that begin an extent."""
    last_batch: LastBatch | None = None
    unreadable: tuple[int, int] | None = None
    """From the first to the last offset that could not be read. One range, so that much damage takes no more space."""

    def add_unreadable(self, start: int, end: int) -> None:
        """Extend `unreadable` by later offsets."""
        self.unreadable = (start if self.unreadable is None else self.unreadable[0], end)


class Header(Struct, frozen=True):
    """All of a run that stays in memory."""

    version: Literal[1]
    coverage: Coverage
    count: int
    block_size: int
    fences: tuple[bytes, ...]
    block_crcs: bytes
    filter_crc: int


class Parts(NamedTuple):
    """The contents of a file."""

    header: bytes
    filter: bytes
    entries: bytes


class Run:
    """A run that is stored, or waits for that."""

    def __init__(self, name: RunName, header: Header, parts: Parts | None = None) -> None:
        self.name = name
        self.header = header
        self.coverage = header.coverage
        self.parts = parts
        """None once it is stored."""
        self.blocks = range(len(header.fences))
        self.filter_size = header.count * FINGERPRINT_SIZE
        self.wasted_size = 0
        """Bytes that were read in vain, for lack of the filter."""

    @classmethod
    def of(cls, coverage: Coverage, entries: bytes) -> Run:
        """A new run with these sorted entries."""
        block_size = _BLOCK_COUNT * ENTRY_SIZE
        starts = range(0, len(entries), block_size)
        fences = tuple([entries[start : start + SORT_KEY_SIZE] for start in starts])
        pairs = memoryview(entries).cast("H")
        fingerprints = pairs[DIGEST_SIZE // FINGERPRINT_SIZE - 1 :: ENTRY_SIZE // FINGERPRINT_SIZE].tobytes()

        count = len(entries) // ENTRY_SIZE
        header = Header(1, coverage, count, block_size, fences, _crcs(entries, block_size), crc32c(fingerprints))
        encoded = msgspec.msgpack.encode(header)
        name = RunName(coverage.log_id, coverage.start, coverage.end, len(encoded), crc32c(encoded))
        return cls(name, header, Parts(encoded, fingerprints, entries))

    @classmethod
    def decode(cls, name: RunName, encoded: bytes) -> Run:
        """The stored run that has this header. Raises: RunDamaged."""
        if crc32c(encoded) != name.header_crc:
            raise RunDamaged("its header is missing or damaged")
        try:
            header = msgspec.msgpack.decode(encoded, type=Header)
        except msgspec.DecodeError:
            raise RunDamaged("it has an unknown format") from None
        coverage = header.coverage
        if (coverage.log_id, coverage.start, coverage.end) != (name.log_id, name.start, name.end):
            raise RunDamaged("it was renamed")
        return cls(name, header)

    def blocks_between(self, low: bytes, high: bytes) -> range:
        """The blocks that may have entries with sort keys in `[low, high)`."""
        fences = self.header.fences
        return range(max(0, bisect_right(fences, low) - 1), bisect_left(fences, high))

    def check(self, blocks: range, data: bytes) -> None:
        """Verify some blocks. Raises: RunDamaged."""
        expected = self.header.block_crcs[blocks.start * _CRC_SIZE : blocks.stop * _CRC_SIZE]
        if _crcs(data, self.header.block_size) != expected:
            raise RunDamaged("its entries are missing or damaged")


def count_below(entries: bytes, key: bytes) -> int:
    """How many of these sorted entries come before a sort key."""
    return bisect_left(range(0, len(entries), ENTRY_SIZE), key, key=lambda start: entries[start : start + ENTRY_SIZE])


def merged(inputs: Sequence[bytes], start: int | None) -> Iterator[bytes]:
    """The entries of several runs in order, in short steps. Those before offset `start` are left out."""
    step_size = _STEP_COUNT * ENTRY_SIZE
    samples = sorted(data[at : at + ENTRY_SIZE] for data in inputs for at in range(step_size, len(data), step_size))
    positions = [0] * len(inputs)
    for border in [*samples[:: len(inputs)], b"\xff" * ENTRY_SIZE]:
        entries: list[bytes] = []
        for number, data in enumerate(inputs):
            end = count_below(data, border) * ENTRY_SIZE
            entries += _ONE_ENTRY.findall(data, positions[number], end)
            positions[number] = end
        if start is not None:
            entries = [entry for entry in entries if offset_in(entry) >= start]
        entries.sort()
        yield b"".join(entries)


def _crcs(data: bytes, block_size: int) -> bytes:
    starts = range(0, len(data), block_size)
    return b"".join([crc32c(data[start : start + block_size]).to_bytes(_CRC_SIZE) for start in starts])
