"""The text protocol on topics with record batches: nc shows the records of Kafka clients, and vice versa."""

import pytest
from tests.unit.protocols.kafka.kafka_session import NOW_MS, Stage, batch, produce_fields
from tests.unit.protocols.kafka.text_client import Nc

from logmq.broker.consuming.values import BATCH_COUNT_MAX
from logmq.limits import DECOMPRESSED_SIZE_MAX
from logmq.model import TopicPartition
from logmq.records import batches
from logmq.records.batches import Compression
from logmq.records.records import BatchRecord, batch_of, decode, encode, encode_values, varint
from logmq.storage.engine import Append

T0 = TopicPartition("t", 0)


async def put(staged: Stage, data: bytes, count: int) -> None:
    await staged.broker.append([Append(T0, data, (0,), (0,), count, NOW_MS)])


@pytest.fixture
async def nc(staged: Stage) -> Nc:
    made = Nc(staged)
    assert await made.say("CREATE t format=batch\n") == ["OK"]
    return made


async def test_create_chooses_the_format(staged: Stage, nc: Nc) -> None:
    """`format=batch` creates a topic like a Kafka client's; plain is the default; anything else is refused."""
    assert await nc.say("CREATE p 2 format=plain\nCREATE q 3 format=BATCH retention.ms=1d\nCREATE r\n", 3) == ["OK"] * 3
    assert [line.split()[2:] for line in await nc.say("TOPICS\n", 6) if line.split()[1] in "pqr"] == [
        ["2", "plain"],
        ["3", "batch"],
        ["1", "plain"],
    ]
    assert (await nc.say("CREATE s format=csv\n"))[0].startswith("ERR BAD_SETTING setting format: 'csv'")


async def test_a_compacted_topic_takes_no_messages(nc: Nc) -> None:
    """They have no keys. This holds for runs of lines and for single ones."""
    assert await nc.say("CREATE c cleanup.policy=compact\n") == ["OK"]
    for count in (1, 3):
        answers = await nc.say("PRODUCE c x\n" * count, count)
        assert all("ERR BAD_REQUEST" in line and "needs a key" in line for line in answers)


async def test_messages_are_numbered(nc: Nc) -> None:
    """Offsets count messages, in a run of PRODUCE, in WRITE, and when reading single messages, runs or a count."""
    lines = "".join(f"PRODUCE t m{number}\n" for number in range(5))
    assert await nc.say(lines, 5) == [f"OK {number}" for number in range(5)]
    assert await nc.say("WRITE t 2\nm5\n") == ["OK 5"]
    messages = [f"MESSAGE {number} 2 m{number}" for number in range(6)]
    assert await nc.say("".join(f"CONSUME t {number}\n" for number in range(7)), 7) == [*messages, "EOF"]
    assert await nc.say("CONSUME t 1 3\n", 4) == [*messages[1:4], "END 4"]
    assert await nc.say("CONSUME t earliest\nCONSUME t latest\n", 2) == [messages[0], "EOF"]


async def test_messages_are_dated(staged: Stage, nc: Nc) -> None:
    """Messages get the broker's time, and Kafka clients can read them."""
    assert await nc.say("PRODUCE t hello\nPRODUCE t \n", 2) == ["OK 0", "OK 1"]
    data = (await staged.broker.read(T0, 0, 1000)).data
    batches.check(data)
    assert list(decode(data, 100)) == [BatchRecord(0, NOW_MS, None, b"hello"), BatchRecord(1, NOW_MS, None, b"")]


async def test_a_message_is_found_in_any_order(staged: Stage, nc: Nc) -> None:
    """Single reads in any order return the right message, whatever was read before."""
    for first in range(0, 40, 4):
        await put(staged, batch(*[b"m%d" % (first + number) for number in range(4)]), 4)
    for offset in (38, 3, 17, 0, 39, 16, 20, 2):
        assert await nc.say(f"CONSUME t {offset}\n") == [f"MESSAGE {offset} {len(str(offset)) + 1} m{offset}"]


@pytest.mark.parametrize("compression", list(Compression))
async def test_what_kafka_clients_stored_is_shown(staged: Stage, nc: Nc, compression: Compression) -> None:
    """Values in any compression are shown, without keys and headers; a null value is an empty message."""
    records = [
        BatchRecord(0, NOW_MS, b"key", b"one", (("h", b"v"),)),
        BatchRecord(1, NOW_MS + 5, None, None),
        BatchRecord(2, NOW_MS - 5_000_000, b"", b"x" * 300),
    ]
    await staged.session().ask("produce", 9, **produce_fields("t", encode(records, compression)))
    shown = ["MESSAGE 0 3 one", "MESSAGE 1 0 ", f"MESSAGE 2 300 {'x' * 300}"]
    assert await nc.say("CONSUME t 0 10\n", 4) == [*shown, "END 3"]
    assert await nc.say("CONSUME t 2\nCONSUME t 1\n", 2) == [shown[2], shown[1]]


async def test_follow(staged: Stage, nc: Nc) -> None:
    """FOLLOW shows the records of Kafka clients as they are stored."""
    client = staged.session()
    await client.ask("produce", 9, **produce_fields("t", batch(b"a", b"b")))
    assert await nc.say("FOLLOW t 1\n") == ["MESSAGE 1 1 b"]
    await client.ask("produce", 9, **produce_fields("t", batch(b"c")))
    assert await nc.say("") == ["MESSAGE 2 1 c"]
    assert await nc.say("\n") == ["END 3"]


UNREADABLE = {
    "a bomb": encode([BatchRecord(0, 0, None, b"\0" * (DECOMPRESSED_SIZE_MAX + 1))], Compression.ZSTD),
    "a lie about sizes": batch_of(
        body=varint(9) + b"\x00\x00\x00\x01" + varint(1 << 20) + b"xxxx",
        base_offset=0,
        last_offset_delta=0,
        record_count=1,
        base_timestamp_ms=0,
        max_timestamp_ms=0,
    ),
    "not what its codec makes": batch_of(
        body=b"\x0e\x00\x00\x00\x01\x02a\x00",
        base_offset=0,
        last_offset_delta=0,
        record_count=1,
        base_timestamp_ms=0,
        max_timestamp_ms=0,
        attributes=Compression.GZIP,
    ),
}


@pytest.mark.parametrize("name", UNREADABLE)
async def test_an_unreadable_batch_says_where_to_go_on(staged: Stage, nc: Nc, name: str) -> None:
    """Messages before and after an unreadable batch are shown; the batch is an error with its range of offsets."""
    await put(staged, batch(b"a"), 1)
    await put(staged, UNREADABLE[name], 1)
    await put(staged, batch(b"b"), 1)
    answers = await nc.say("CONSUME t 0\nCONSUME t 1\nCONSUME t 2\n", 3)
    assert (answers[0], answers[2]) == ("MESSAGE 0 1 a", "MESSAGE 2 1 b")
    assert answers[1].startswith("ERR UNREADABLE the messages from offset 1 to 2 ")
    assert answers[1].endswith("the next readable offset is 2")
    answers = await nc.say("CONSUME t 0 5\n", 2)
    assert answers[0] == "MESSAGE 0 1 a"
    assert answers[1].startswith("ERR UNREADABLE ")


async def test_a_large_batch_is_decoded_in_a_thread(staged: Stage, nc: Nc) -> None:
    """Other clients do not wait for it; it is read as any other, whole, from its middle, or one message at a time."""
    await put(staged, encode([BatchRecord(number, NOW_MS, None, b"x") for number in range(20_000)]), 20_000)
    await put(staged, batch(b"last"), 1)
    nc.connection.data_received(b"CONSUME t 0 20001\n")
    assert not nc.transport.written
    lines = await nc.say("", 20_002)
    assert [lines[0], *lines[-3:]] == ["MESSAGE 0 1 x", "MESSAGE 19999 1 x", "MESSAGE 20000 4 last", "END 20001"]
    assert await nc.say("CONSUME t 19999 9\n", 3) == ["MESSAGE 19999 1 x", "MESSAGE 20000 4 last", "END 20001"]
    assert await nc.say("CONSUME t 7\nCONSUME t 8\n", 2) == ["MESSAGE 7 1 x", "MESSAGE 8 1 x"]


async def test_a_read_passes_the_removed_end_of_a_large_batch(staged: Stage, nc: Nc) -> None:
    """Compaction has removed its last record. It is decoded on a thread, which must not be repeated for ever."""
    count = BATCH_COUNT_MAX + 1
    body = encode_values([b"v"] * count, range(count))
    times = {"base_timestamp_ms": NOW_MS, "max_timestamp_ms": NOW_MS}
    await put(
        staged, batch_of(body=body, base_offset=0, last_offset_delta=count, record_count=count, **times), count + 1
    )
    assert await nc.say(f"CONSUME t {count}\n") == ["EOF"]
