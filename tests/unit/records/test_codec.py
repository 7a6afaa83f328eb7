"""The codec of the plain format: offsets are positions."""

from logmq.model import Format
from logmq.records import frames
from logmq.records.codec import CODECS, Boundaries
from logmq.records.records import BatchRecord, encode

PLAIN, BATCH = CODECS[Format.PLAIN], CODECS[Format.BATCH]


def test_plain_frames_are_stored_as_they_come() -> None:
    """A frame does not contain its offset, so nothing is changed."""
    data, starts = frames.encode([b"a", b"bc"])
    assert PLAIN.place(data, starts, 1_000) is data


def test_boundaries_are_the_same_in_bytes_and_in_offsets() -> None:
    """Each frame's offset is its position, and a cut frame counts for neither."""
    data, _ = frames.encode([b"a", b"bc"])
    assert PLAIN.walk(data + b"\0\0") == Boundaries([0, 5], [0, 5], 11, 11)


def test_seek_moves_by_whole_frames() -> None:
    """An offset inside a frame leads to the next one, in bytes and in offsets."""
    data, _ = frames.encode([b"a", b"bc"])
    assert [PLAIN.seek(data, count) for count in (0, 1, 5, 6, 11, 99)] == [(0, 0), (5, 5), (5, 5), (11, 11)] + [
        (11, 11)
    ] * 2


def test_the_size_of_a_record_is_known_from_its_header() -> None:
    """So a reader sees that it is cut off, or no record at all, without reading more."""
    data, _ = frames.encode([b"abc"])
    assert [PLAIN.size(data[:3]), PLAIN.size(data[:4]), PLAIN.size(data)] == [None, 7, 7]
    batch = encode([BatchRecord(0, 1, None, b"x")])
    assert [BATCH.size(batch[:60]), BATCH.size(batch)] == [None, len(batch)]
    assert (BATCH.size(bytes(100)) or 0) > 1 << 60


def test_a_batch_has_a_checksum_and_a_frame_has_none() -> None:
    """A flipped bit in a batch is noticed, wherever its offset is."""
    batch = bytearray(encode([BatchRecord(0, 1, None, b"x")]))
    batch[0] ^= 1
    assert BATCH.matches(bytes(batch), 0)
    batch[-1] ^= 1
    assert not BATCH.matches(bytes(batch), 0)
    assert PLAIN.matches(b"\0\0\0\1x", 0)
