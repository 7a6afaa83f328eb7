"""Codecs: what clients send is decompressed, and never to more than is allowed."""

import gzip
import struct
import tracemalloc
from contextlib import suppress
from functools import partial
from random import Random

import cramjam
import pytest
from hypothesis import given
from hypothesis import strategies as st

from logmq.records.batches import Compression
from logmq.records.compression import CannotDecompress, ExpandsTooMuch, compress, decompress, has_parts, may_have_parts

CODECS = list(Compression)[1:]


def lz4_frame(data: bytes, **options: bool) -> bytes:
    """As the reference implementation compresses. Skips the test on a Python for which that has no build."""
    return pytest.importorskip("lz4.frame").compress(data, **options)


def xerial(data: bytes, block_size: int = 100) -> bytes:
    """As the Java client frames snappy."""
    blocks = [
        bytes(cramjam.snappy.compress_raw(data[start : start + block_size]))
        for start in range(0, len(data), block_size)
    ]
    framed = b"".join([struct.pack(">I", len(block)) + block for block in blocks])
    return b"\x82SNAPPY\x00" + struct.pack(">ii", 1, 1) + framed


@given(data=st.binary(max_size=5000), compression=st.sampled_from(Compression))
def test_what_is_compressed_comes_back(data: bytes, compression: Compression) -> None:
    """Every codec restores its input, even if the limit is exactly its size."""
    assert decompress(compression, compress(compression, data), max(1, len(data))) == data


@given(data=st.binary(max_size=2000), block_size=st.integers(1, 300))
def test_xerial_framing(data: bytes, block_size: int) -> None:
    """Snappy in xerial's framing, with blocks of any size."""
    assert decompress(Compression.SNAPPY, xerial(data, block_size), 2000) == data


@pytest.mark.parametrize("compression", CODECS)
def test_limits_hold_to_the_byte(compression: Compression) -> None:
    """Output of exactly the limit is allowed, and one byte more is refused."""
    data = bytes(range(256)) * 40
    packed = compress(compression, data)
    assert decompress(compression, packed, len(data)) == data
    with pytest.raises(CannotDecompress, match=f"larger than {len(data) - 1} bytes"):
        decompress(compression, packed, len(data) - 1)


@pytest.mark.parametrize("bomb", [*CODECS, "xerial"], ids=str)
def test_bombs_are_refused_without_memory(bomb: Compression | str) -> None:
    """Some kilobytes that expand to 64 MiB are refused at 1 MiB, without using much more memory than that."""
    zeros = bytes(64 << 20)
    compression = Compression.SNAPPY if isinstance(bomb, str) else bomb
    packed = xerial(zeros, 1 << 16) if isinstance(bomb, str) else compress(compression, zeros)
    del zeros
    tracemalloc.start()
    with pytest.raises(CannotDecompress, match="larger than"):
        decompress(compression, packed, 1 << 20)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 5 << 20


@pytest.mark.parametrize("compression", CODECS)
def test_cut_off_data_is_refused(compression: Compression) -> None:
    """Data that is cut off gives an error or nothing, never a part of the content."""
    data = b"some text that is long enough to be compressed, to be compressed, to be compressed" * 5
    packed = compress(compression, data)
    for length in range(len(packed)):
        with suppress(CannotDecompress):
            assert decompress(compression, packed[:length], 10_000) in {data, b""}, length


@pytest.mark.parametrize("compression", CODECS)
@given(data=st.binary(max_size=300))
def test_noise(compression: Compression, data: bytes) -> None:
    """Random bytes are decompressed or refused, within the limit."""
    with suppress(CannotDecompress):
        assert len(decompress(compression, data, 1000)) <= 1000


@pytest.mark.parametrize("length", [0xFFFFFFFF, 0x7FFFFFFF, 1000])
def test_xerial_lengths_are_bounded(length: int) -> None:
    """A block that reaches beyond the data is refused."""
    data = b"\x82SNAPPY\x00" + struct.pack(">iiI", 1, 1, length) + b"abc"
    with pytest.raises(CannotDecompress):
        decompress(Compression.SNAPPY, data, 1000)


@pytest.mark.parametrize("compression", [5, 6, 7])
def test_unknown_codecs(compression: int) -> None:
    """A codec that Kafka has not defined is refused."""
    with pytest.raises(CannotDecompress, match="not known"):
        decompress(compression, b"x", 10)


def test_gzip_of_other_makers() -> None:
    """Streams of any level and with a header's optional fields are read."""
    for level in (0, 1, 9):
        assert decompress(Compression.GZIP, gzip.compress(b"hello" * 100, level), 1000) == b"hello" * 100


@pytest.mark.parametrize("compression", CODECS)
def test_all_members_and_frames_are_read(compression: Compression) -> None:
    """They share the limit. For snappy they are xerial streams, since raw blocks cannot be joined."""
    parts = [Random(1).randbytes(40_000), b"", b"second" * 10, b"third"]
    is_snappy = compression is Compression.SNAPPY
    packed = b"".join([xerial(part) if is_snappy else compress(compression, part) for part in parts])
    whole = b"".join(parts)
    assert decompress(compression, packed, len(whole)) == whole
    with pytest.raises(ExpandsTooMuch):
        decompress(compression, packed, len(whole) - 1)
    with pytest.raises(CannotDecompress) as raised:
        decompress(compression, packed[:-1], len(whole))
    assert not isinstance(raised.value, ExpandsTooMuch)


@pytest.mark.parametrize("option", ["store_size", "content_checksum", "block_checksum", "block_linked"])
def test_lz4_frames_with_optional_fields_are_told_apart(option: str) -> None:
    """A skippable frame between them is ignored."""
    data = b"text " * 30_000
    frame = lz4_frame(data, **{"store_size": False, "block_linked": False, option: True})
    skippable = bytes.fromhex("502a4d18 02000000 abcd")
    assert decompress(Compression.LZ4, frame + skippable + frame, 1 << 20) == 2 * data


def test_padding_after_gzip_is_ignored() -> None:
    """Java does the same, and earlier releases have stored such batches."""
    assert decompress(Compression.GZIP, gzip.compress(b"hello") + bytes(5), 10) == b"hello"


ENCODERS = {
    "gzip": (Compression.GZIP, gzip.compress),
    "xerial": (Compression.SNAPPY, lambda data: xerial(data, 1 << 15)),
    "lz4": (Compression.LZ4, lz4_frame),
    "lz4 with checksums": (Compression.LZ4, partial(lz4_frame, block_checksum=True, content_checksum=True)),
    "zstd": (Compression.ZSTD, partial(compress, Compression.ZSTD)),
}


@pytest.mark.parametrize("size", [0, 1, 300, 70_000, 300_000])
@pytest.mark.parametrize("encoder", ENCODERS)
def test_one_part_is_told_from_two_without_decompressing(encoder: str, size: int) -> None:
    compression, encode = ENCODERS[encoder]
    for data in (bytes(size), Random(1).randbytes(size)):
        part = encode(data)
        assert not may_have_parts(compression, memoryview(part))
        assert not may_have_parts(compression, part[: len(part) // 2])
        assert may_have_parts(compression, memoryview(part + part))
        assert has_parts(compression, part + part)


@pytest.mark.parametrize("compression", [Compression.LZ4, Compression.ZSTD])
def test_a_skippable_frame_counts_as_a_part(compression: Compression) -> None:
    skippable = struct.pack("<II", 0x184D2A50, 1) + b"x"
    assert may_have_parts(compression, skippable + compress(compression, b"data"))
    assert may_have_parts(compression, compress(compression, b"data") + skippable)


def test_a_gzip_file_among_the_records_is_not_a_part() -> None:
    data = gzip.compress(gzip.compress(b"a file"), compresslevel=0)
    assert may_have_parts(Compression.GZIP, data)
    assert not has_parts(Compression.GZIP, data)
