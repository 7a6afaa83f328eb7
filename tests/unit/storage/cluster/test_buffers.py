"""The buffers of an extent: kept as they came if they are large, and one piece for whoever reads them."""

from crc32c import crc32c

from logmq.storage.cluster.log.buffers import Buffers

LARGE = 100_000


def test_large_ones_are_not_copied_until_they_are_read() -> None:
    """What is written is the memory that the request came in."""
    parts = [memoryview(bytearray(b"a" * LARGE)), memoryview(bytearray(b"b" * LARGE))]
    buffers = Buffers(parts)
    assert [id(part) for part in buffers] == [id(part) for part in parts]
    assert buffers.joined() == b"a" * LARGE + b"b" * LARGE
    assert buffers.joined() is buffers.joined()
    assert list(buffers) == [buffers.joined()], "the request is not kept beside the copy"


def test_a_small_one_does_not_keep_the_request_that_it_came_in() -> None:
    """Its neighbours may be a thousand times as large."""
    (part,) = Buffers([memoryview(bytearray(LARGE))[:10]])
    assert type(part) is bytes


def test_size_and_checksum_are_those_of_all_bytes() -> None:
    """However many buffers there are."""
    for parts in ([b"a" * LARGE, b"b" * LARGE], [b"a", b"bc"], [b""]):
        buffers = Buffers(parts)
        assert (buffers.size, buffers.checksum()) == (len(b"".join(parts)), crc32c(b"".join(parts)))
