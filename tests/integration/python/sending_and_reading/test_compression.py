"""Compression by the client, and by the broker for every way in which messages arrive."""

import socket
import struct
import time
import tracemalloc
from contextlib import closing
from itertools import islice
from random import Random

import confluent_kafka
import httpx2
import pytest
from tests.integration.python.logs import opened
from tests.support.waiting import until

import logmq
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, produce_request, produce_results
from logmq.django.options import Options
from logmq.limits import MIB
from logmq.records.batches import HEADER_SIZE, Compression, header_at, with_body
from logmq.records.compression import CODECS, compress, with_codec
from logmq.records.records import BatchRecord, encode
from logmq.results.namespace import Namespace, Url

TEXT = "word-" * 8_000
VALUE = TEXT.encode()
ZSTD = {"compression.type": "zstd"}


def check_compressed(log, name, count):
    """The topic has `count` times `VALUE`, in less space than one of them takes."""
    assert [one.value for one in log.topic(name).read()] == [VALUE] * count
    assert sum(one.size_bytes for one in log.describe_topic(name).partitions) < len(VALUE)


def send_from_python(log, name):
    """Send six messages. The second `send` of a blocking client is a direct one."""
    topic = log.topic(name)
    topic.send(VALUE)
    topic.send(VALUE)
    topic.send_many([VALUE, VALUE])
    with topic.buffered() as buffer:
        buffer.send(VALUE)
    with log.transaction() as transaction:
        transaction.send(topic, VALUE)


def send_by_every_protocol(address, name):
    """Send nine messages."""
    with logmq.Client(address) as log:
        send_from_python(log, name)
    with socket.create_connection(tuple(address.split(":"))) as link:
        link.sendall(f"PRODUCE {name} {TEXT}\n".encode())
        assert link.recv(100).startswith(b"OK")
    with httpx2.Client(base_url=f"http://{address}", verify=False, timeout=60) as http:
        http.post(f"/topics/{name}/records", json={"value": TEXT}).raise_for_status()
        http.post("/transactions", json={"records": [{"topic": name, "value": TEXT}]}).raise_for_status()


@pytest.mark.parametrize(("kind", "codec"), [("AsyncClient", "zstd"), *(("Client", codec) for codec in CODECS)])
def test_the_client_compresses_every_kind_of_send(broker, name, kind, codec):
    with opened(kind, broker, broker.address, compression=codec) as log:
        send_from_python(log, name)
    check_compressed(broker, name, 6)


def offsets_from_python(broker, name):
    return [one.offset for one in broker.topic(name).read()]


def offsets_from_text(broker, requests):
    with socket.create_connection(tuple(broker.address.split(":"))) as link, link.makefile("rb") as lines:
        link.sendall(requests.encode())
        link.shutdown(socket.SHUT_WR)
        return [int(line[:20].split()[1]) for line in lines if line.startswith(b"MESSAGE")]


def offsets_from_follow(broker, name):
    return offsets_from_text(broker, f"FOLLOW {name} 0\n")


def offsets_from_consume(broker, name):
    return offsets_from_text(broker, "".join(f"CONSUME {name} {offset}\n" for offset in range(50)))


def offsets_from_embedded(broker, name):
    return [one.offset for one in broker.read(name)]


@pytest.mark.parametrize(
    "read", [offsets_from_python, offsets_from_embedded, offsets_from_follow, offsets_from_consume]
)
def test_readers_do_not_decompress_all_that_they_have_read_at_once(broker, name, read):
    broker.create_topic(name, settings=ZSTD)
    broker.topic(name).send_many([bytes(1_000_000)] * 50)
    tracemalloc.start()
    try:
        assert read(broker, name) == list(range(50))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 40 * MIB


def produce(broker, name, data):
    """The error code for a batch that is sent as a Kafka producer would."""
    body = produce_request({name: [(0, data, 0)]}, 60)
    request = struct.pack(">hhih", PRODUCE_KEY, PRODUCE_VERSION, 1, -1) + body
    with socket.create_connection(tuple(broker.address.split(":"))) as link, link.makefile("rb") as answers:
        link.sendall(struct.pack(">i", len(request)) + request)
        (result,) = produce_results(answers.read(int.from_bytes(answers.read(4)))[4:])
    return result.code


INVALID_RECORD = 87


def xerial(data):
    block = compress(Compression.SNAPPY, data)
    return b"\x82SNAPPY\0" + struct.pack(">iii", 1, 1, len(block)) + block


@pytest.mark.parametrize("codec", CODECS.values())
def test_librdkafka_reads_a_batch_that_was_compressed_in_two_parts(broker, name, codec):
    """The batch is large, so that nothing else makes the broker decompress it."""
    broker.create_topic(name)
    rng, now_ms = Random(1), time.time_ns() // 1_000_000
    values = [rng.randbytes(50) for _ in range(200)]
    whole = encode([BatchRecord(number, now_ms, None, value) for number, value in enumerate(values)])
    halves = whole[HEADER_SIZE:3001], whole[3001:]
    parts = [xerial(half) if codec is Compression.SNAPPY else compress(codec, half) for half in halves]
    assert produce(broker, name, with_codec(header_at(whole, 0), codec, b"".join(parts))) == 0
    assert produce(broker, name, with_codec(header_at(whole, 0), codec, parts[0] * 2)) == INVALID_RECORD

    with closing(confluent_kafka.Consumer({"bootstrap.servers": broker.address, "group.id": name})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(name, 0, 0)])
        assert [one.value() for one in consumer.consume(len(values), 20)] == values


@pytest.mark.parametrize("has_group", [True, False])
def test_a_subscription_skips_a_batch_that_is_cut_off(broker, name, caplog, has_group):
    topic = broker.topic(name)
    topic.send(b"before", key="k")
    whole = encode([BatchRecord(number, time.time_ns() // 1_000_000, None, b"value") for number in range(2)])
    assert produce(broker, name, with_body(header_at(whole, 0), whole[HEADER_SIZE:-3])) == 0
    topic.send(b"after")

    with topic.subscribe(name if has_group else None) as subscription:
        assert [one.value for one in islice(subscription, 2)] == [b"before", b"after"]
    until(lambda: "from offset 1 to 3 cannot be decoded" in caplog.text)
    with pytest.raises(logmq.UnreadableBatch):
        list(topic.read())


@pytest.mark.slow
def test_every_reader_gets_a_batch_that_expands_to_20_mb(broker, name):
    broker.create_topic(name)
    now_ms = time.time_ns() // 1_000_000
    records = [BatchRecord(number, now_ms, None, b"x" * 400_000) for number in range(50)]
    assert produce(broker, name, encode(records, Compression.ZSTD)) == 0
    for read in (offsets_from_python, offsets_from_embedded, offsets_from_follow, offsets_from_consume):
        assert read(broker, name) == list(range(50))
    with httpx2.Client(base_url=f"http://{broker.address}", verify=False, timeout=60) as http:
        page = http.get(f"/topics/{name}/records", params={"offset": 48}).raise_for_status().json()
    assert [one["offset"] for one in page["records"]] == [48, 49]


@pytest.mark.parametrize("kind", [logmq.Client, logmq.AsyncClient])
def test_an_unknown_codec_raises_at_once(broker, kind):
    with pytest.raises(ValueError, match="unknown compression 'zip'; use one of gzip"):
        kind(broker.address, compression="zip")


def test_celery_and_django_pass_the_codec_on(broker):
    with pytest.raises(ValueError, match="unknown compression"):
        Options.parse({"COMPRESSION": "zip"})
    namespace = Namespace.of(Url.parse(f"logmq://{broker.address}/app"), {"compression": "zstd"})
    with namespace.log:
        namespace.topic("queue", "q").send(VALUE)
    check_compressed(broker, "app.queue.q", 1)


def test_the_topic_compresses_whatever_the_protocol(broker, name):
    broker.create_topic(name, settings=ZSTD)
    send_by_every_protocol(broker.address, name)
    broker.append(name, VALUE)
    check_compressed(broker, name, 10)


def test_pipelined_commands_are_answered_in_order_although_other_topics_pass(broker, name):
    broker.create_topic(name, settings={"compression.type": "gzip"})
    broker.create_topic(f"{name}-other")
    lines = [f"PRODUCE {name} {number}{TEXT * 5}\nPRODUCE {name}-other {TEXT * 10}\n" for number in range(10)]
    with socket.create_connection(tuple(broker.address.split(":"))) as link, link.makefile() as answers:
        link.sendall("".join(lines).encode())
        assert [int(answers.readline().split()[1]) for _ in range(20)] == sorted([*range(10)] * 2)
    assert [int(one.value[:1]) for one in broker.topic(name).read()] == list(range(10))


def test_dead_letters_are_compressed_and_deleted_with_their_topic():
    with logmq.Broker(compression_type="zstd") as broker:
        broker.topic("t").send(VALUE)
        for job in broker.topic("t").jobs("g"):
            job.reject("no")
            break
        until(lambda: "dlq.t.g" in broker.topics() and list(broker.topic("dlq.t.g").read()))
        check_compressed(broker, "dlq.t.g", 1)
        broker.delete_topic("t")
        assert broker.topics() == []


def test_ticks_of_schedules_are_compressed(logmq_own_broker, name):
    logmq_own_broker.create_topic(name, settings=ZSTD)
    logmq_own_broker.topic(name).schedule("s", VALUE, every=86_400)
    logmq_own_broker.move_time(86_400)
    until(lambda: list(logmq_own_broker.topic(name).read()))
    check_compressed(logmq_own_broker, name, 1)


@pytest.mark.parametrize("codec", [None, "zstd"])
def test_the_size_limit_applies_before_compression(broker, name, codec):
    broker.create_topic(name, settings={**ZSTD, "max.message.bytes": 50_000})
    with logmq.Client(broker.address, compression=codec) as log:
        log.topic(name).send_many([VALUE] * 3)
        with pytest.raises(logmq.MessageTooLarge):
            log.topic(name).send(2 * VALUE)
    check_compressed(broker, name, 3)


@pytest.mark.parametrize("value", [b"x" * 300, VALUE, Random(1).randbytes(9000).hex().encode()], ids=len)
def test_delays_become_due_times(broker, name, value):
    with logmq.Client(broker.address, compression="zstd") as log:
        log.topic(name).send(value, delay=60)
        assert [list(one.headers) for one in log.topic(name).read()] == [["logmq-job-due"]]


def test_a_compacted_topic_checks_and_finds_keys(broker, name):
    broker.create_topic(name, settings={**ZSTD, "cleanup.policy": "compact"})
    with logmq.Client(broker.address, compression="lz4") as log:
        log.topic(name).send_many([b"old" * 100, b"new" * 100], key="k")
        assert log.topic(name).get("k").value == b"new" * 100
        with pytest.raises(logmq.RequestError, match="key"):
            log.topic(name).send(VALUE)


def test_a_plain_topic_accepts_the_setting_with_a_warning(broker, name, caplog):
    with httpx2.Client(base_url=f"http://{broker.address}", verify=False) as http:
        http.post("/topics", json={"name": name, "format": "plain"}).raise_for_status()
        with logmq.Client(broker.address, compression="zstd") as log:
            log.alter_topic(name, settings=ZSTD)
            log.topic(name).send(VALUE)
            assert [one.value for one in log.topic(name).read()] == [VALUE]
        warning = f"compression.type has no effect, because topic {name} is plain"
        assert warning in http.get(f"/topics/{name}").text
    until(lambda: any(warning in one.getMessage() for one in caplog.records if one.name.startswith("logmq.api")))
