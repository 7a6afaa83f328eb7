"""A client whose user exceeds its quota is answered at once with the time to wait, and then has to wait."""

import struct
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from tests.support.moved_time import skip_time
from tests.support.waiting import eventually, turns
from tests.unit.protocols.kafka.kafka_session import (
    Stage,
    batch,
    decode_response,
    encode_request,
    fetch_fields,
    framed,
    metadata_fields,
    produce_fields,
    stage,
)

from logmq.api.kafka.batches import compress_batch
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, produce_request
from logmq.records.batches import Compression
from logmq.wire.principals import ANONYMOUS

VERSION = 9
PRODUCE = produce_fields("t", batch(b"x" * 500))
SIZE = len(encode_request("produce", VERSION, PRODUCE))
"""Bytes of such a request."""


@pytest.fixture
async def made(tmp_path: Path) -> AsyncIterator[Stage]:
    async with stage(tmp_path) as made:
        yield made


def pass_time(made: Stage, seconds: float) -> None:
    made.clock.seconds += seconds
    skip_time(seconds)


async def limit(made: Stage, **rates: int | None) -> None:
    await made.security.quotas.change({ANONYMOUS: rates})


@pytest.mark.parametrize("version", [3, 8, 9, 11])
async def test_an_answer_says_how_long_to_wait(made: Stage, version: int) -> None:
    """In every version. One second's worth is free, and anything beyond costs its time."""
    size = len(encode_request("produce", version, PRODUCE))
    await limit(made, produce=size)
    session = made.session()
    first = await session.ask("produce", version, **PRODUCE)
    second = await session.ask("produce", version, **PRODUCE)
    assert first.throttle_time.total_seconds() == 0
    assert second.throttle_time.total_seconds() == 1
    assert second.responses[0].partition_responses[0].base_offset == 1


async def test_what_the_python_client_compresses_counts_in_full(made: Stage) -> None:
    await limit(made, produce=10_000)
    data = batch(b"x" * 30_000)
    body = produce_request({"t": [(0, compress_batch(data, Compression.ZSTD), len(data))]}, 1)
    request = struct.pack(">hhih", PRODUCE_KEY, PRODUCE_VERSION, 1, -1) + body
    session = made.session()
    session.receive(framed(request))
    answer = decode_response("produce", PRODUCE_VERSION, await session.response())
    assert round(answer.throttle_time.total_seconds()) == 2


async def test_what_a_client_of_38c22497_compresses_counts_in_full(made: Stage) -> None:
    """It has the original size in place of the leader epoch. The size limit applies to that, too."""

    async def produce(size: int) -> Any:
        data = compress_batch(batch(b"x" * size), Compression.ZSTD)
        data = data[:12] + struct.pack(">i", -size) + data[16:]
        return await made.session().ask("produce", VERSION, **produce_fields("t", data))

    refused = await produce(2_000_000)
    assert refused.responses[0].partition_responses[0].error_code.name == "message_too_large"
    await limit(made, produce=10_000)
    assert round((await produce(30_000)).throttle_time.total_seconds()) == 2


async def test_the_next_request_waits(made: Stage) -> None:
    """Meanwhile the connection is not read; after the wait it continues."""
    await limit(made, produce=SIZE)
    session = made.session()
    for _ in range(2):
        await session.ask("produce", VERSION, **PRODUCE)
    session.send("produce", VERSION, **PRODUCE)
    await turns()
    assert session.responses() == []
    assert not session.transport.reading
    pass_time(made, 0.9)
    await turns()
    assert session.responses() == []
    pass_time(made, 0.1)
    await session.response()
    assert session.transport.reading


async def test_all_connections_of_a_user_wait(made: Stage) -> None:
    """A new connection does not avoid the wait. Requests other than Produce are still answered."""
    await limit(made, produce=SIZE)
    one, other = made.session(), made.session()
    for _ in range(2):
        await one.ask("produce", VERSION, **PRODUCE)
    await other.ask("metadata", 4, **metadata_fields("t"))
    other.send("produce", VERSION, **PRODUCE)
    await turns()
    assert other.responses() == []
    pass_time(made, 1)
    await other.response()


async def test_a_fetch_brings_a_seconds_worth_and_waits_for_what_was_more(made: Stage) -> None:
    """One batch is always sent, whatever its size, so that a consumer can continue."""
    session, large = made.session(), batch(b"x" * 40_000)
    for _ in range(6):
        await session.ask("produce", VERSION, **produce_fields("t", large))
    await limit(made, fetch=2 * len(large))
    first = await session.ask("fetch", 11, **fetch_fields("t", {0: 0}))
    assert len(first.responses[0].partitions[0].records) == 2 * len(large)
    assert first.throttle_time.total_seconds() == 0
    await limit(made, fetch=len(large) // 2)
    second = await session.ask("fetch", 11, **fetch_fields("t", {0: 2}))
    assert len(second.responses[0].partitions[0].records) == len(large)
    assert 1.9 < second.throttle_time.total_seconds() < 2.1
    session.send("fetch", 11, **fetch_fields("t", {0: 3}))
    await turns()
    assert session.responses() == []
    pass_time(made, 2.1)
    third = decode_response("fetch", 11, await session.response())
    assert len(third.responses[0].partitions[0].records) == len(large)


async def test_a_quota_that_is_removed_holds_up_nobody(made: Stage) -> None:
    """Clients that are already waiting continue, too."""
    await limit(made, produce=1)
    session = made.session()
    await session.ask("produce", VERSION, **PRODUCE)
    session.send("produce", VERSION, **PRODUCE)
    await turns()
    assert session.responses() == []
    await limit(made, produce=None)
    skip_time(30)  # the longest that a connection waits without looking
    await session.response()


async def test_who_waits_can_leave_and_the_broker_can_stop(made: Stage) -> None:
    """Requests that wait for a quota have not begun, so they are dropped."""
    await limit(made, produce=1)
    gone, drained = made.session(), made.session()
    await gone.ask("produce", VERSION, **PRODUCE)
    for session in (gone, drained):
        session.send("produce", VERSION, **PRODUCE)
    gone.transport.lose()
    assert gone.lost
    await drained.connection.drain()
    assert drained.lost


async def test_without_quotas_no_time_is_looked_at(made: Stage) -> None:
    """Responses have a throttle time of 0, and a session has no bucket."""
    session = made.session()
    assert (await session.ask("produce", VERSION, **PRODUCE)).throttle_time.total_seconds() == 0
    assert made.security.quotas.rates_of(ANONYMOUS).produce is None


async def test_held_up_time_is_counted(made: Stage) -> None:
    """By quota, for the metrics."""
    await limit(made, produce=SIZE)
    session = made.session()
    for _ in range(2):
        await session.ask("produce", VERSION, **PRODUCE)
    await eventually(lambda: made.security.quotas.metrics.produce.count == 1)
    assert made.security.quotas.metrics.produce.seconds == 1.0
    assert made.security.quotas.metrics.fetch.count == 0
