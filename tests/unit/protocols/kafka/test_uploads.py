"""A Kafka connection and the memory for its large requests, which is limited, shared, and always released."""

import asyncio

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import (
    KafkaSession,
    Stage,
    batch,
    encode_request,
    fetch_fields,
    metadata_fields,
    produce_fields,
)

from logmq.limits import KAFKA_RECEIVE_SILENCE_MAX_S, KAFKA_RECEIVE_TIME_MAX_S, KIB, MIB
from logmq.model import Format
from logmq.runtime.transit import Transit

REQUEST = encode_request("produce", 9, produce_fields("t", batch(b"x" * 256 * KIB)))
HALF = len(REQUEST) // 2


@pytest.fixture
async def narrow(staged: Stage) -> Stage:
    """A broker with memory for a single request."""
    await staged.broker.topics.create("t", format=Format.BATCH)
    staged.broker.broker.transit = Transit(8 * MIB, 200 * KIB, asyncio.get_running_loop())
    return staged


def half_sent(stage: Stage) -> KafkaSession:
    """A new client that has sent the first half of a request."""
    client = stage.session()
    client.connection.data_received(REQUEST[:HALF])
    return client


def crowded(stage: Stage) -> tuple[KafkaSession, KafkaSession, KafkaSession]:
    """Three clients: the first has its turn, the second overtakes, and the third is paused."""
    clients = half_sent(stage), half_sent(stage), half_sent(stage)
    assert [client.transport.reading for client in clients] == [True, True, False]
    return clients


def pass_time(stage: Stage, seconds: float, *clients: KafkaSession) -> None:
    stage.clock.seconds += seconds
    for client in clients:
        client.connection._check_deadlines()


async def test_a_paused_connection_is_read_once_the_broker_has_the_request_before_it(narrow: Stage) -> None:
    clients = first, *others = crowded(narrow)
    narrow.broker.held = True
    first.receive(REQUEST[HALF:])
    await eventually(lambda: others[-1].transport.reading)  # the broker's own queue has the first request now

    narrow.broker.held = False
    await narrow.broker.commit()
    for client in others:
        client.receive(REQUEST[HALF:])
    await eventually(lambda: all(client.order() for client in clients))
    assert narrow.broker.transit.size == 0


async def test_small_requests_go_on_while_large_ones_wait(narrow: Stage) -> None:
    crowded(narrow)
    client = narrow.session()
    client.transport.pause_reading = lambda: pytest.fail("a small request had to wait")
    await client.ask("metadata", 12, **metadata_fields("t"))
    await client.ask("produce", 9, **produce_fields("t", batch(b"x" * 100_000)))


async def test_a_lost_connection_gives_its_memory_back(narrow: Stage) -> None:
    """Whether it had its turn, was overtaking or was paused."""
    lost = crowded(narrow)
    last = half_sent(narrow)
    for client in reversed(lost):
        client.transport.lose()
    await eventually(lambda: last.transport.reading)
    assert (narrow.broker.transit.waiting_count, narrow.broker.transit.size) == (0, len(REQUEST))


async def test_a_request_behind_a_long_poll_takes_no_memory(narrow: Stage) -> None:
    client = narrow.session()
    client.connection.data_received(encode_request("fetch", 11, fetch_fields("t", {0: 0}, wait_ms=3_600_000)))
    await eventually(lambda: narrow.broker.waits == 1)
    client.connection.data_received(REQUEST[:HALF])
    assert not client.transport.reading and narrow.broker.transit.size == 0

    other = half_sent(narrow)
    other.receive(REQUEST[HALF:])
    await eventually(lambda: len(client.order()) == 1 and other.order())  # what the other client stored ends the poll
    await eventually(lambda: client.transport.reading)
    client.receive(REQUEST[HALF:])
    await eventually(lambda: len(client.order()) == 2)


async def test_a_stalled_upload_is_closed_while_others_are_paused(narrow: Stage) -> None:
    stalled, overtaking, paused = crowded(narrow)
    pass_time(narrow, KAFKA_RECEIVE_SILENCE_MAX_S - 1, stalled)
    assert not stalled.transport.is_closing()

    pass_time(narrow, 1, stalled, overtaking, paused)
    await eventually(lambda: stalled.lost and paused.transport.reading)
    for client in (overtaking, paused):
        client.receive(REQUEST[HALF:])
        await eventually(client.order)


async def test_a_byte_now_and_then_does_not_keep_the_memory_for_ever(narrow: Stage) -> None:
    dripping, *_ = crowded(narrow)
    for second in range(int(KAFKA_RECEIVE_TIME_MAX_S)):
        assert dripping.transport.reading and not dripping.connection._closing
        dripping.receive(REQUEST[HALF + second : HALF + second + 1])
        pass_time(narrow, 1, dripping)
    await eventually(lambda: dripping.lost)


async def test_a_slow_upload_is_left_alone_while_nobody_is_paused(narrow: Stage) -> None:
    slow, overtaking = half_sent(narrow), half_sent(narrow)
    pass_time(narrow, 2 * KAFKA_RECEIVE_TIME_MAX_S, slow, overtaking)
    slow.receive(REQUEST[HALF:])
    await eventually(slow.order)
