"""A client's connection: order, flow control, and the treatment of misbehaving clients."""

import asyncio
import struct
from datetime import timedelta

import pytest
from kio.schema.index import api_key_map, schema_name_map
from kio.serial import entity_reader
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
)

from logmq.errors import DiskFull
from logmq.model import Format
from logmq.protocols.kafka.connection import TURN_REQUEST_COUNT
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.schemas import response_schema
from logmq.protocols.kafka.unsupported import refusal_of_unsupported

VERSIONS = {"client_software_name": "test", "client_software_version": "1"}


@pytest.fixture
async def topic(staged: Stage) -> str:
    await staged.broker.topics.create("t", format=Format.BATCH, partition_count=2)
    return "t"


async def test_pipelined_produces_are_one_after_the_other_at_the_broker(staged: Stage, topic: str) -> None:
    """Produce requests do not wait for each other's commits, and their responses are sent in order."""
    client = staged.session()
    staged.broker.held = True
    ids = [client.send("produce", 9, **produce_fields(topic, batch(b"x"))) for _ in range(5)]
    assert len(staged.broker.appends) == 5
    assert client.order() == []
    await staged.broker.commit()
    await eventually(lambda: client.order() == ids)


async def test_a_refused_produce_does_not_overtake(staged: Stage, topic: str) -> None:
    """A request that is refused at once is answered after those before it."""
    client = staged.session()
    staged.broker.held = True
    first = client.send("produce", 9, **produce_fields(topic, batch(b"x")))
    second = client.send("produce", 9, **produce_fields(topic, b"no batch"))
    assert client.order() == []
    await staged.broker.commit()
    await turns()
    assert client.order() == [first, second]


async def test_other_requests_wait_for_what_was_appended(staged: Stage, topic: str) -> None:
    """A request after a Produce on the same connection sees its records."""
    client = staged.session()
    staged.broker.held = True
    first = client.send("produce", 9, **produce_fields(topic, batch(b"x")))
    second = client.send("fetch", 4, **fetch_fields(topic, {0: 0}))
    await turns()
    assert client.order() == []
    await staged.broker.commit()
    await eventually(lambda: len(client.order()) == 2)
    responses = client.responses()
    assert [struct.unpack_from(">i", each, 4)[0] for each in responses] == [first, second]
    fetched = decode_response("fetch", 4, responses[1])
    assert fetched.responses[0].partitions[0].high_watermark == 1


async def test_a_long_poll_holds_up_nobody_else(staged: Stage, topic: str) -> None:
    """While one client's Fetch waits, another client can produce, which answers the Fetch."""
    reader, writer = staged.session(), staged.session()
    waiting = reader.send("fetch", 11, **fetch_fields(topic, {0: 0, 1: 0}, wait_ms=60_000))
    await eventually(lambda: staged.broker.waits == 1)
    await writer.ask("produce", 9, **produce_fields(topic, batch(b"x")))
    await eventually(lambda: reader.order() == [waiting])
    assert staged.broker.waits == 0


async def test_a_client_that_leaves_ends_its_wait(staged: Stage, topic: str) -> None:
    """Neither a lost nor a half-closed connection leaves a wait behind."""
    lost, closed = staged.session(), staged.session()
    for client in (lost, closed):
        client.send("fetch", 11, **fetch_fields(topic, {0: 0, 1: 0}, wait_ms=3_600_000))
    await eventually(lambda: staged.broker.waits == 2)
    lost.transport.lose()
    await eventually(lambda: staged.broker.waits == 1)
    closed.connection.eof_received()
    await eventually(lambda: staged.broker.waits == 0 and closed.lost)


async def test_draining_ends_a_wait_at_once(staged: Stage, topic: str) -> None:
    """A broker that stops waits for commits in progress, but not for long polls."""
    reader, writer = staged.session(), staged.session()
    reader.send("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=3_600_000))
    staged.broker.held = True
    written = writer.send("produce", 9, **produce_fields(topic, batch(b"x")))
    await eventually(lambda: staged.broker.waits == 1)
    draining = asyncio.gather(reader.connection.drain(), writer.connection.drain())
    await eventually(lambda: reader.lost)
    assert not writer.lost
    await staged.broker.commit()
    await draining
    assert writer.order() == [written]


async def test_reading_pauses_while_requests_wait(staged: Stage, topic: str) -> None:
    """While a request waits, the transport is not read; at most one chunk is read ahead."""
    client = staged.session()
    client.send("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=3_600_000))
    assert client.transport.reading
    client.send("api_versions", 3, **VERSIONS)
    assert not client.transport.reading
    writer = staged.session()
    await writer.ask("produce", 9, **produce_fields(topic, batch(b"x")))
    await eventually(lambda: client.transport.reading)
    assert client.order() == [1, 2]


async def test_a_client_that_does_not_read_is_not_served(staged: Stage, topic: str) -> None:
    """When the transport's buffer is full, no further requests are processed until the client reads."""
    client, writer = staged.session(), staged.session()
    await writer.ask("produce", 9, **produce_fields(topic, batch(b"x" * 100_000)))
    client.transport.room = 50_000
    for _ in range(10):
        client.send("fetch", 11, **fetch_fields(topic, {0: 0}))
    await eventually(lambda: client.transport.paused_writing)
    await turns(100)
    assert len(client.transport.written) < 110_000
    assert not client.transport.reading
    for number in range(2, 11):
        client.transport.read()
        await eventually(lambda last=number: client.order() == list(range(1, last + 1)))


async def test_a_client_that_never_reads_is_dropped(staged: Stage, topic: str) -> None:
    """A client that has not read for slow_reader_timeout_ms is disconnected; one that reads is not."""
    client, writer = staged.session(), staged.session()
    await writer.ask("produce", 9, **produce_fields(topic, batch(b"x" * 100_000)))
    client.transport.room = 50_000
    client.send("fetch", 11, **fetch_fields(topic, {0: 0}))
    await eventually(lambda: client.transport.paused_writing)
    staged.clock.seconds = staged.config.slow_reader_timeout_ms / 1000 + 1
    client.connection._check_deadlines()
    writer.connection._check_deadlines()
    await turns()
    assert client.transport.aborted
    assert not writer.lost


async def test_a_silent_client_is_closed(staged: Stage, topic: str) -> None:
    """A connection without a request for idle_timeout_ms is closed, unless a request is still being answered."""
    silent, waiting = staged.session(), staged.session()
    waiting.send("fetch", 11, **fetch_fields(topic, {0: 0}, wait_ms=3_600_000))
    await eventually(lambda: staged.broker.waits == 1)
    staged.clock.seconds = staged.config.idle_timeout_ms / 1000 + 1
    silent.connection._check_deadlines()
    waiting.connection._check_deadlines()
    await turns()
    assert silent.lost
    assert not waiting.lost
    waiting.transport.lose()
    await turns()


async def test_produces_wait_for_room(staged: Stage, topic: str) -> None:
    """While too many appends wait for the disk, no Produce is accepted and its connection is not read."""
    client = staged.session()
    staged.broker.full = asyncio.get_running_loop().create_future()
    sent = client.send("produce", 9, **produce_fields(topic, batch(b"x")))
    await turns()
    assert not staged.broker.appends
    assert not client.transport.reading
    staged.broker.full.set_result(None)
    await eventually(lambda: client.order() == [sent])
    assert client.transport.reading


async def test_a_chunk_of_many_requests_lets_others_have_their_turn(staged: Stage) -> None:
    """At most TURN_REQUEST_COUNT requests are answered without a pause."""
    client = staged.session()
    one = encode_request("api_versions", 3, VERSIONS)
    client.connection.data_received(one * (3 * TURN_REQUEST_COUNT))
    assert len(client.responses()) == TURN_REQUEST_COUNT
    await turns()
    assert len(client.responses()) == 2 * TURN_REQUEST_COUNT


@pytest.mark.parametrize(
    "garbage",
    [
        struct.pack(">i", (1 << 31) - 1),
        struct.pack(">i", -1),
        struct.pack(">i", 9) + b"123456789",
        framed(struct.pack(">hhih", 3, 12, 1, 30_000)),
        framed(struct.pack(">hhih", 3, 12, 1, -1) + b"\xff" * 12),
        framed(struct.pack(">hhih", 3, 4, 1, -1) + b"\x7f\xff\xff\xff"),
        framed(struct.pack(">hhih", 0, 9, 1, -1) + b"\x00\x00\xff\xff"),
        framed(struct.pack(">hhih", -5, 0, 1, -1)),
        struct.pack(">ih", 5 << 20, 3),
    ],
    ids=["2 GiB", "negative", "too small", "client id", "tags", "array", "string", "negative key", "large metadata"],
)
async def test_garbage_ends_its_connection_only(staged: Stage, topic: str, garbage: bytes) -> None:
    """An invalid request closes its own connection, after earlier requests are answered."""
    guilty, other = staged.session(), staged.session()
    staged.broker.held = True
    before = guilty.send("produce", 9, **produce_fields(topic, batch(b"x")))
    guilty.connection.data_received(garbage)
    await turns()
    assert not guilty.lost
    await staged.broker.commit()
    await eventually(lambda: guilty.lost)
    assert guilty.order() == [before]
    staged.broker.held = False
    assert (await other.ask("metadata", 12, **metadata_fields(everything=True))).topics


async def test_requests_before_garbage_are_answered(staged: Stage, topic: str) -> None:
    """Those that came with it, and those that were still waiting."""
    client = staged.session()
    staged.broker.full = asyncio.get_running_loop().create_future()
    first = client.send("produce", 9, **produce_fields(topic, batch(b"x")))
    second = encode_request("produce", 9, produce_fields(topic, batch(b"y")), first + 1)
    client.receive(second + b"\xff" * 8)
    await turns()
    assert client.order() == [] and not client.lost
    staged.broker.full.set_result(None)
    await eventually(lambda: client.lost)
    assert client.order() == [first, first + 1]


async def test_unknown_apis_and_versions_are_answered(staged: Stage) -> None:
    """An unknown API or version gets error 35, and the connection stays open."""
    client = staged.session()
    for key, version in ((99, 0), (3, 99), (0, 2), (1, 3)):
        client.connection.data_received(framed(struct.pack(">hhih", key, version, 7, -1)))
        data = await client.response()
        assert data[4:8] == struct.pack(">i", 7)
        assert data[-2:] == struct.pack(">h", 35)
    client.connection.data_received(framed(struct.pack(">hhih", 18, 99, 8, -1)))
    response = decode_response("api_versions", 0, await client.response())
    assert response.error_code.value == 35
    assert {each.api_key for each in response.api_keys} >= {0, 1, 3, 18}
    assert not client.lost


async def test_a_client_can_decode_the_refusal_of_update_features(staged: Stage) -> None:
    """sarama can send it without asking for ApiVersions. The other two have an old header and an old version."""
    client = staged.session()
    for key, version in ((57, 0), (57, 2), (38, 1), (17, 0)):
        client.connection.data_received(framed(struct.pack(">hhih", key, version, 7, -1)))
        data = await client.response()
        schema = response_schema(key, version)
        _, header_size = entity_reader(schema.__header_schema__)(data, 4)
        response, size = entity_reader(schema)(data, 4 + header_size)
        assert (response.error_code.value, 4 + header_size + size) == (35, len(data))


@pytest.mark.slow
def test_every_response_with_an_error_code_can_be_a_refusal() -> None:
    for key, name in api_key_map.items():
        for version in schema_name_map[name]:
            frame = Frame(key, version, 7, "", b"", 0)
            if not frame.supported:
                assert refusal_of_unsupported(frame)[4:8] == struct.pack(">i", 7)


async def test_acks_0_has_no_answer_and_a_failure_ends_the_connection(staged: Stage, topic: str) -> None:
    """A stored batch gets no answer; a failure closes the connection, as in Kafka."""
    client = staged.session()
    client.send("produce", 9, **produce_fields(topic, batch(b"x"), acks=0))
    later = client.send("api_versions", 3, **VERSIONS)
    await eventually(lambda: client.order() == [later])
    client.send("produce", 9, **produce_fields(topic, b"no batch", acks=0))
    await eventually(lambda: client.lost)
    assert client.order() == [later]


async def test_a_failing_append_fails_its_request_only(
    staged: Stage, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the broker refuses an append as a whole, the response has the error."""
    client = staged.session()

    def refuse(appends: object) -> None:
        raise DiskFull("no room")

    monkeypatch.setattr(staged.broker, "append", refuse)
    answer = await client.ask("produce", 9, **produce_fields(topic, batch(b"x")))
    assert answer.responses[0].partition_responses[0].error_code.name == "kafka_storage_error"
    assert not client.lost


async def test_a_topic_is_made_once_however_early_its_client_leaves(staged: Stage) -> None:
    """If a client disconnects while its topic is being created, the topic is complete."""
    client = staged.session()
    client.send("metadata", 12, **metadata_fields("new"))
    await turns(1)
    client.transport.lose()
    other = staged.session()
    answer = await other.ask("metadata", 12, **metadata_fields("new"))
    assert answer.topics[0].error_code.value == 0
    assert (await other.ask("produce", 9, **produce_fields("new", batch(b"x")))).throttle_time == timedelta(0)
