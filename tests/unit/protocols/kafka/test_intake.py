"""Room for requests that are being received: limited, shared, and always released."""

from __future__ import annotations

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
from tests.unit.protocols.text_session import ManualTime

from logmq.limits import KAFKA_RECEIVE_SILENCE_MAX_S, KAFKA_RECEIVE_TIME_MAX_S, KAFKA_SMALL_REQUEST_SIZE, KIB, MIB
from logmq.model import Format
from logmq.protocols.kafka.intake import Intake, Reservation
from logmq.runtime.transit import Transit

SIZE_MAX = 20 * MIB
"""Of all requests: 10 MiB of ordinary ones, 10 MiB of large ones."""


class Client:
    """A connection, as the intake sees it."""

    def __init__(self, intake: Intake, time: ManualTime) -> None:
        self.time = time
        self.goes_on = False
        self.dropped = ""
        self.place = Reservation(intake, self.go_on, self.drop)

    def go_on(self) -> None:
        self.goes_on = True

    def drop(self, reason: str) -> None:
        self.dropped = reason
        self.place.leave()

    def begin(self, size: int, received_size: int = 0) -> bool:
        """Receive the first bytes of a request of this size, or more of it."""
        return self.place.admits(size, received_size, self.time.now)


class Hall:
    """An intake with its clients."""

    def __init__(self) -> None:
        self.time = ManualTime()
        self.intake = Intake(SIZE_MAX, self.time, self.time.loop, Transit(1 << 40, self.time.loop))

    def client(self) -> Client:
        return Client(self.intake, self.time)

    def begun(self, size: int, count: int) -> list[Client]:
        """Clients that have begun a request of this size."""
        clients = [self.client() for _ in range(count)]
        for client in clients:
            client.goes_on = client.begin(size)
        return clients


@pytest.fixture
async def hall() -> Hall:
    return Hall()


async def test_what_finds_no_room_waits_its_turn(hall: Hall) -> None:
    """Room is reserved for whole requests, first come, first served, even if later ones need less."""
    first, second, third, fourth = hall.begun(5 * MIB, 4)
    assert [client.goes_on for client in (first, second, third, fourth)] == [True, True, False, False]
    assert (hall.intake.reserved_bytes, hall.intake.waiting_count) == (10 * MIB, 2)
    last = hall.client()
    assert not last.begin(4 * MIB + 1)
    first.place.leave()
    assert [client.goes_on for client in (third, fourth, last)] == [True, False, False]
    second.place.leave()
    assert [client.goes_on for client in (fourth, last)] == [True, False]


async def test_large_requests_leave_half_of_the_room_to_ordinary_ones(hall: Hall) -> None:
    """While large requests wait, an ordinary one is admitted at once, and a small one needs no room."""
    assert [client.goes_on for client in hall.begun(5 * MIB, 3)] == [True, True, False]
    assert [client.goes_on for client in hall.begun(MIB, 11)] == [True] * 10 + [False]
    assert hall.client().begin(KAFKA_SMALL_REQUEST_SIZE)
    assert hall.intake.reserved_bytes == SIZE_MAX


async def test_a_request_larger_than_the_room_gets_in_alone(hall: Hall) -> None:
    """The room may be smaller than the largest request, which then waits until it is alone."""
    (small,) = hall.begun(5 * MIB, 1)
    (giant,) = hall.begun(50 * MIB, 1)
    assert not giant.goes_on
    small.place.leave()
    assert giant.goes_on


async def test_room_is_kept_until_the_whole_request_is_handed_over(hall: Hall) -> None:
    """A complete request that waits to be processed keeps its room."""
    first, second, third = hall.begun(5 * MIB, 3)
    first.place.arrived()
    assert not third.goes_on
    assert first.begin(0)  # nothing waits for its turn any more
    assert third.goes_on
    assert second.begin(5 * MIB)


async def test_who_waits_and_leaves_lets_the_next_one_in(hall: Hall) -> None:
    """A connection that is lost while it waits does not block the others."""
    first, second, third, fourth = hall.begun(5 * MIB, 4)
    third.place.leave()
    third.place.leave()
    first.place.leave()
    assert fourth.goes_on and not third.goes_on
    for client in (second, fourth):
        client.place.leave()
    assert (hall.intake.reserved_bytes, hall.intake.waiting_count) == (0, 0)


async def test_who_keeps_room_and_sends_nothing_makes_way(hall: Hall) -> None:
    """While others wait, a connection that stalls within a request is closed; one that keeps sending stays."""
    silent, sending, waiting = hall.begun(5 * MIB, 3)
    hall.time.advance(KAFKA_RECEIVE_SILENCE_MAX_S - 1)
    assert sending.begin(5 * MIB)
    hall.time.advance(2)
    assert "kafka_receive_queue_size_bytes" in silent.dropped
    assert not waiting.place.is_waiting and waiting.goes_on and not sending.dropped


async def test_who_keeps_room_for_too_long_makes_way(hall: Hall) -> None:
    """Sending a byte now and then does not keep the room for ever."""
    *dripping, waiting = hall.begun(5 * MIB, 3)
    for _ in range(int(KAFKA_RECEIVE_TIME_MAX_S)):
        assert waiting.place.is_waiting
        for client in dripping:
            client.begin(5 * MIB)
        hall.time.advance(1)
    assert not waiting.place.is_waiting and waiting.goes_on and all(client.dropped for client in dripping)


async def test_slow_requests_leave_spare_memory_to_quick_ones(hall: Hall) -> None:
    clients = sending = hall.begun(MIB, 60)
    for second in range(50):
        hall.time.advance(1)
        sending = [client for client in sending if client.begin(MIB, second * 20 * KIB)]
    assert 14 * MIB < hall.intake.reserved_bytes <= 15 * MIB
    assert hall.client().begin(4 * MIB, 3 * MIB)
    assert not any(client.dropped for client in clients)


async def test_requests_that_overtake_together_are_bounded_and_all_finish(hall: Hall) -> None:
    hall.begun(MIB, 10)
    hall.time.advance(1)
    received = dict.fromkeys(hall.begun(MIB, 100), 0)
    while sending := [client for client in received if client.goes_on]:
        for client in sending:
            client.goes_on = client.begin(MIB, received[client])
            received[client] += 64 * KIB * client.goes_on
            assert hall.intake.reserved_bytes <= 20 * MIB
            if received[client] == MIB:
                del received[client]
                client.place.leave()
    assert not received


async def test_an_outcome_overtakes_at_once(hall: Hall) -> None:
    assert all(hall.client().place.admits(MIB, KIB, hall.time.now, is_urgent=True) for _ in range(100))


async def test_nobody_is_dropped_while_there_is_room(hall: Hall) -> None:
    """A slow client is left alone until others wait, and no client is blamed for a complete request."""
    slow, whole = hall.begun(5 * MIB, 2)
    hall.time.advance(10 * KAFKA_RECEIVE_TIME_MAX_S)
    whole.place.arrived()
    assert not slow.dropped and hall.time.timer_count == 0
    hall.begun(5 * MIB, 1)
    hall.time.advance(2)
    assert slow.dropped and not whole.dropped


# -- through a connection --------------------------------------------------------------------------------------------


@pytest.fixture
async def topic(staged: Stage) -> str:
    await staged.broker.topics.create("t", format=Format.BATCH, overrides={"max.message.bytes": str(SIZE_MAX)})
    return "t"


@pytest.fixture
def narrow(staged: Stage) -> Stage:
    """A broker with room for a single request of 256 KiB."""
    staged.intake = Intake(600 * KIB, staged.clock, ManualTime().loop, staged.broker.transit)
    return staged


def request(topic: str) -> bytes:
    """A Produce request of about 256 KiB."""
    return encode_request("produce", 9, produce_fields(topic, batch(b"x" * 256 * KIB)))


def half_sent(stage: Stage, data: bytes) -> KafkaSession:
    """A new client that has sent the first half of a request."""
    client = stage.session()
    client.connection.data_received(data[: len(data) // 2])
    return client


async def test_a_connection_without_room_is_not_read_from(narrow: Stage, topic: str) -> None:
    """It is read again as soon as the request before it has been passed to the broker, and answered as usual."""
    data = request(topic)
    first, second = half_sent(narrow, data), half_sent(narrow, data)
    assert first.transport.reading and not second.transport.reading
    narrow.broker.held = True
    first.connection.data_received(data[len(data) // 2 :])
    assert second.transport.reading  # the broker's own queue has the first one now
    narrow.broker.held = False
    await narrow.broker.commit()
    second.connection.data_received(data[len(data) // 2 :])
    await eventually(lambda: first.order() and second.order())
    assert narrow.intake.reserved_bytes == 0


async def test_small_requests_go_on_while_large_ones_wait(narrow: Stage, topic: str) -> None:
    """Metadata, or a Produce of one message, need not wait for room."""
    half_sent(narrow, request(topic))
    client = narrow.session()
    await client.ask("metadata", 12, **metadata_fields(topic))
    await client.ask("produce", 9, **produce_fields(topic, batch(b"x")))


async def test_a_lost_connection_gives_its_room_back(narrow: Stage, topic: str) -> None:
    """Whether it was receiving or waiting."""
    data = request(topic)
    first, second, third = (half_sent(narrow, data) for _ in range(3))
    second.transport.lose()
    first.transport.lose()
    assert third.transport.reading and narrow.intake.waiting_count == 0


async def test_a_request_that_waits_for_its_turn_keeps_its_room(narrow: Stage, topic: str) -> None:
    """A complete request after a long poll also takes memory, so another client's next request waits for it."""
    data = request(topic)
    client = narrow.session()
    poll = encode_request("fetch", 11, fetch_fields(topic, {0: 0}, wait_ms=3_600_000))
    client.connection.data_received(poll)
    await eventually(lambda: narrow.broker.waits == 1)
    client.connection.data_received(data[: len(data) // 2])
    assert not client.transport.reading  # it could not be taken anyway
    other = half_sent(narrow, data)
    assert other.transport.reading
    other.connection.data_received(data[len(data) // 2 :])
    await eventually(lambda: len(client.order()) == 1 and other.order())  # what the other stored ends the poll
    await eventually(lambda: client.transport.reading)
    client.connection.data_received(data[len(data) // 2 :])
    await eventually(lambda: len(client.order()) == 2)


async def test_who_does_not_finish_loses_its_connection_and_no_other(staged: Stage, topic: str) -> None:
    """The stalled client is disconnected, and the waiting one is served."""
    time = ManualTime()
    staged.intake = Intake(600 * KIB, time, time.loop, staged.broker.transit)
    data = request(topic)
    guilty, waiting = half_sent(staged, data), half_sent(staged, data)
    time.advance(KAFKA_RECEIVE_SILENCE_MAX_S)
    await eventually(lambda: guilty.lost)
    assert waiting.transport.reading
    waiting.connection.data_received(data[len(data) // 2 :])
    await eventually(waiting.order)
