"""Buffers of answered requests serve later ones, and never while somebody looks at them."""

import pytest

from logmq.limits import KIB, MIB
from logmq.protocols.kafka.framing import BufferPool


@pytest.mark.parametrize("size", [200 * KIB - 1, 200 * KIB, 200 * KIB + 1, MIB])
def test_a_buffer_serves_again_in_any_size(size: int) -> None:
    """It is the same object, with as many bytes as were asked for."""
    buffers = BufferPool()
    first = buffers.take(200 * KIB)
    buffers.give(first)
    again = buffers.take(size)
    assert again is first
    assert len(again) == size
    assert buffers.take(size) is not first


@pytest.mark.parametrize("size", [200 * KIB - 1, 200 * KIB, 200 * KIB + 1])
def test_a_buffer_that_is_looked_at_stays_as_it_is(size: int) -> None:
    """Its views keep their bytes; the next request gets another buffer."""
    buffers = BufferPool()
    first = buffers.take(200 * KIB)
    first[:] = b"x" * len(first)
    view = memoryview(first)[10:]
    buffers.give(first)
    assert buffers.take(size) is not first
    assert view == b"x" * (200 * KIB - 10)


def test_only_some_buffers_are_kept() -> None:
    """Neither small nor very large ones, nor more than a few."""
    buffers = BufferPool()
    for data in (bytearray(KIB), bytearray(3 * MIB), bytes(200 * KIB)):
        buffers.give(data)
        assert buffers.take(len(data)) is not data
    given = [bytearray(200 * KIB) for _ in range(20)]
    for each in given:
        buffers.give(each)
    taken = [buffers.take(200 * KIB) for _ in given]
    assert sum(any(one is each for each in given) for one in taken) == 8
