"""The sparse index: its bytes, its look-ups, and what happens to entries until they are durable."""

from itertools import combinations, product
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.simulation.disk import SimulatedDisk

from logmq.storage.local.files import File
from logmq.storage.local.index import (
    ENTRY_SIZE,
    HEADER_SIZE,
    Index,
    IndexDamaged,
    IndexEntry,
    decode_entries,
    encode_entry,
    encode_header,
    salvage_entries,
)
from logmq.storage.local.opened import OpenFiles

U64 = st.integers(0, 2**64 - 1)
entries = st.builds(IndexEntry, U64, U64, U64, st.integers(0, 2**32 - 1))


def entry(number: int) -> IndexEntry:
    return IndexEntry(1_000 + 10 * number, 10 * number, 100 * number, number)


def make_index(disk: SimulatedDisk, count: int, stored: int = 0) -> Index:
    """An index of `count` entries, the first of which are in the file."""
    disk.create("a.index")
    index = Index(OpenFiles(disk, 10), "a.index", 1_000, 0)
    for number in range(1, count + 1):
        index.append(entry(number))
    if stored:
        index.write(stored)
        index.written(stored)
    return index


@pytest.fixture
def disk() -> SimulatedDisk:
    return SimulatedDisk(Random(1))


def test_header_and_entries_have_32_bytes() -> None:
    """The format, drawn in the module, byte by byte."""
    header = encode_header(5)
    assert len(header) == 32
    assert header[:28] == b"LMQINDEX" + b"\1\0\0\0" + bytes(4) + b"\5" + bytes(7) + bytes(4)
    encoded = encode_entry(IndexEntry(1, 2, 3, 4))
    assert len(encoded) == 32
    assert encoded[:28] == b"".join(number.to_bytes(8, "little") for number in (1, 2, 3)) + b"\4\0\0\0"


@given(st.lists(entries, max_size=20))
def test_entries_come_back(made: list[IndexEntry]) -> None:
    """Decoding is the inverse of encoding."""
    data = b"".join(map(encode_entry, made))
    assert decode_entries(data) == made
    assert salvage_entries(encode_header(0) + data) == made


@given(st.lists(entries, min_size=1, max_size=5), st.data())
def test_a_flipped_bit_is_noticed_and_costs_one_entry(made: list[IndexEntry], data: st.DataObject) -> None:
    """Each entry has its own checksum."""
    encoded = bytearray(b"".join(map(encode_entry, made)))
    bit = data.draw(st.integers(0, 8 * len(encoded) - 1))
    encoded[bit // 8] ^= 1 << bit % 8
    with pytest.raises(IndexDamaged):
        decode_entries(bytes(encoded))
    expected = [None if number == bit // 256 else one for number, one in enumerate(made)]
    assert salvage_entries(encode_header(0) + encoded) == expected


@given(st.binary(max_size=200))
def test_any_bytes_can_be_salvaged(data: bytes) -> None:
    """Whatever the file contains, each 32 bytes after the header are an entry or None."""
    assert len(salvage_entries(data)) == Index.count_in(len(data))


@pytest.mark.parametrize("stored", [0, 1, 5, 9, 10])
def test_entries_are_read_from_file_and_memory_alike(disk: SimulatedDisk, stored: int) -> None:
    """However entries are divided between the file and memory, reading them gives the same."""
    index = make_index(disk, 10, stored)
    assert len(index) == 10
    assert [index[number] for number in range(10)] == [entry(number) for number in range(1, 11)]
    for start in range(11):
        for stop in range(start, 13):
            assert index.slice(start, stop) == [entry(number) for number in range(start + 1, min(stop, 10) + 1)]
    assert index.salvage() == index.slice(0, 10)


@pytest.mark.parametrize("stored", [0, 5, 10])
def test_find_counts_entries_at_or_below_an_offset(disk: SimulatedDisk, stored: int) -> None:
    """In any order of look-ups: the hint at the last reader's position changes no result."""
    index = make_index(disk, 10, stored)
    offsets = [*range(995, 1_110)] * 2
    Random(1).shuffle(offsets)
    for offset in offsets:
        index.hint = Random(offset).randint(0, 12)
        assert index.find(offset) == sum(entry(number).offset <= offset for number in range(1, 11))


@pytest.mark.parametrize("stored", [0, 5, 10])
def test_find_timestamp_gives_the_first_entry_as_late(disk: SimulatedDisk, stored: int) -> None:
    """The number of entries that are earlier."""
    index = make_index(disk, 10, stored)
    for timestamp_ms in range(0, 1_101, 25):
        assert index.find_timestamp(timestamp_ms) == sum(100 * number < timestamp_ms for number in range(1, 11))


@pytest.mark.parametrize("stored", [0, 5, 10])
@pytest.mark.parametrize("timestamp_ms", [150, 1_000, 5_000])
def test_redate_sets_the_latest_time(disk: SimulatedDisk, stored: int, timestamp_ms: int) -> None:
    """The last entry has it, and none before it a later one; nothing else changes, also in the file."""
    index = make_index(disk, 10, stored)
    index.redate(timestamp_ms)
    expected = [entry(number)._replace(timestamp_ms=min(100 * number, timestamp_ms)) for number in range(1, 11)]
    expected[-1] = expected[-1]._replace(timestamp_ms=timestamp_ms)
    assert index.slice(0, 10) == expected
    index.write(10)
    index.written(10)
    assert index.slice(0, 10) == index.salvage() == expected


@pytest.mark.parametrize("stored", [0, 5, 10])
def test_a_slice_up_to_a_position_has_at_least_one_entry(disk: SimulatedDisk, stored: int) -> None:
    """It is the same whether the entries are in the file, in memory or in both."""
    index = make_index(disk, 10, stored)
    for (start, stop), position in product(combinations(range(12), 2), range(0, 111, 5)):
        found = index.slice(start, stop)
        expected = [one for one in found if one.position <= position] or found[:1]
        assert index.slice_up_to(start, stop, position) == expected


def test_a_slice_up_to_a_position_checks_only_its_own_entries(disk: SimulatedDisk) -> None:
    """Decoding the others would take a tenth of the time that a consumer of large batches costs."""
    index = make_index(disk, 10, 10)
    disk.open("a.index").write_at(HEADER_SIZE + 5 * ENTRY_SIZE, [b"?"])
    assert index.slice_up_to(0, 10, 50) == [entry(number) for number in range(1, 6)]
    with pytest.raises(IndexDamaged):
        index.slice_up_to(0, 10, 60)


def test_an_empty_index_finds_nothing(disk: SimulatedDisk) -> None:
    """A segment without boundaries is one interval."""
    index = make_index(disk, 0)
    assert (len(index), index.find(5), index.find_timestamp(5), index.salvage()) == (0, 0, 0, [])


def test_what_is_written_survives_a_power_cut(disk: SimulatedDisk) -> None:
    """Header and entries are durable when `write` returns, and no more of them than asked for."""
    index = make_index(disk, 10)
    disk.sync_names()
    index.write(7)
    content = disk.crash().content("a.index")
    assert content == encode_header(1_000) + b"".join(encode_entry(entry(number)) for number in range(1, 8))


def test_entries_stay_in_memory_until_they_are_known_to_be_written(disk: SimulatedDisk) -> None:
    """`write` alone changes nothing for readers, and entries may be appended during it."""
    index = make_index(disk, 3)
    index.write(2)
    index.append(entry(4))
    assert index.slice(0, 9) == [entry(number) for number in range(1, 5)]
    assert disk.calls["read"] == 0
    index.written(2)
    assert index.slice(0, 9) == [entry(number) for number in range(1, 5)]
    assert disk.calls["read"] == 1
    index.write(4)
    index.written(4)
    assert Index(OpenFiles(disk, 1), "a.index", 1_000, 4).slice(0, 4) == [entry(number) for number in range(1, 5)]


@pytest.mark.parametrize("stored", [0, 5, 8])
@pytest.mark.parametrize("count", [0, 3, 5, 8])
def test_cut_forgets_the_last_entries_and_the_next_write_their_bytes(
    disk: SimulatedDisk, stored: int, count: int
) -> None:
    """They remain in the file until then, but do not count."""
    index = make_index(disk, 8, stored)
    index.cut(count)
    assert index.slice(0, 99) == [entry(number) for number in range(1, count + 1)]
    index.append(entry(99))
    index.write(count + 1)
    assert disk.content("a.index")[32:] == b"".join(
        encode_entry(entry(number)) for number in (*range(1, count + 1), 99)
    )


def test_a_file_that_has_become_shorter_is_damaged(disk: SimulatedDisk) -> None:
    """An index file that is shorter than its entries is rebuilt, not trusted."""
    index = make_index(disk, 5, stored=5)
    disk.open("a.index").truncate(100)
    with pytest.raises(IndexDamaged, match=r"a\.index"):
        index.slice(3, 5)
    assert index.slice(0, 2) == [entry(1), entry(2)]


def test_a_search_goes_on_while_the_index_is_cut(disk: SimulatedDisk) -> None:
    """A reader searches it while the committing thread undoes an append that had entered boundaries."""

    index = make_index(disk, 10, 5)
    get = index._opened.get

    def cut_and_get(name: str) -> File:
        index.cut(5)
        return get(name)

    index.hint = 10
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(index._opened, "get", cut_and_get)
        assert index.find(entry(5).offset) == 5
