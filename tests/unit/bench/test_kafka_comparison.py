"""The batches and the sink that the Kafka comparison uses."""

import os
import struct
from pathlib import Path

import pytest
from bench.kafka.batches import batch, varint
from bench.kafka.brokers import Sink
from bench.kafka.requests import ask, produce

from logmq.records import batches
from logmq.records.records import decode


@pytest.mark.parametrize("value", [0, -1, 1, 63, 64, -64, -65, 300, 1 << 40])
def test_varints(value: int) -> None:
    """Zigzag: the sign is the lowest bit."""
    decoded = sum((byte & 0x7F) << 7 * place for place, byte in enumerate(varint(value)))
    assert (decoded >> 1) ^ -(decoded & 1) == value


@pytest.mark.parametrize(("size", "count"), [(100, 1), (1024, 900)])
def test_batches(size: int, count: int) -> None:
    """The prebuilt batches are what the broker itself takes for true."""
    made = batch(size, count)
    ((_, header),) = batches.check(made)
    assert header.record_count == count
    assert {len(record.value or b"") for record in decode(made, 1 << 22)} == {size}


@pytest.mark.skipif(not hasattr(os, "fdatasync"), reason="the comparison runs on Linux")
def test_the_bare_loop_writes_what_it_acknowledges(tmp_path: Path) -> None:
    """Each Produce request is answered without an error, and is in the file."""
    asked = [produce("bench-100", 100), produce("bench-1024", 1024)]
    with Sink(syncing=True).start(tmp_path) as server:
        answers = [ask(server.address, each) for each in asked]
    errors = [struct.unpack_from(">h", answer, len(answer) - 4 - 8 - 8 - 8 - 2) for answer in answers]
    assert errors == [(0,), (0,)]
    assert (tmp_path / "sink.log").read_bytes() == b"".join(each[12:] for each in asked)
