"""`compression.type`: which batches change, and what happens while large ones are on a thread."""

import asyncio
import gzip
import threading
from random import Random

import cramjam
import pytest
from tests.support.batches import with_producer
from tests.support.brokers import core_in

from logmq.broker import compressor
from logmq.broker.producing.batches import append_of
from logmq.broker.producing.values import encode_batch
from logmq.config import Config
from logmq.config.topics import topic_settings
from logmq.errors import LogMQError, UnknownPartition
from logmq.limits import MIB
from logmq.model import Format, TopicPartition
from logmq.records import batches
from logmq.records.batches import HEADER_SIZE, Compression
from logmq.records.compression import CODECS, CannotDecompress, compress, decompress, is_small, shrink, with_codec
from logmq.records.records import MalformedRecord, encode_values, values
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.engine import Append

SMALL = b"small " * 100
LARGE = b"large " * 100_000


@pytest.fixture
async def broker(tmp_path):
    async with core_in(tmp_path, Config(append_queue_size_bytes=MIB), SYSTEM_CLOCK) as core:
        await core.broker.topics.create("t", format=None, partition_count=2, overrides={"compression.type": "zstd"})
        yield core.broker


def batch(value, codec=Compression.NONE):
    data = encode_batch([value], SYSTEM_CLOCK.now_ms())
    return with_codec(batches.header_at(data, 0), codec, compress(codec, data[HEADER_SIZE:]))


def encoded(broker, data, index=0, topic="t"):
    return append_of(broker.topics.get(topic), TopicPartition(topic, index), data, SYSTEM_CLOCK.now_ms()).append


def send(broker, data, index=0, topic="t"):
    return broker.records.append([encoded(broker, data, index, topic)])


async def stored(broker):
    data = (await broker.records.read(TopicPartition("t", 0), 0, 8 * MIB)).data
    return [(one.compression, *values(data[at : at + one.size], 8 * MIB)) for at, one in batches.check(data)]


@pytest.mark.parametrize("setting", [*CODECS, "uncompressed", "producer"])
async def test_batches_of_any_codec_get_that_of_the_topic(broker, setting):
    await broker.topics.alter("t", overrides={"compression.type": setting})
    await send(broker, b"".join([batch(SMALL, codec) for codec in Compression]))
    codecs = list(Compression) if setting == "producer" else [CODECS.get(setting, 0)] * 5
    assert await stored(broker) == [(codec, SMALL) for codec in codecs]


async def test_a_batch_that_would_not_shrink_or_not_fit_stays_as_it_came(broker):
    noise = Random(1).randbytes(1000)
    await send(broker, batch(noise))
    await broker.topics.alter("t", overrides={"compression.type": "uncompressed"})
    await send(broker, batch(2 * LARGE, Compression.LZ4))
    assert await stored(broker) == [(Compression.NONE, noise), (Compression.LZ4, 2 * LARGE)]


async def test_pipelined_batches_keep_their_order_and_are_stored_once(broker):
    sent = [LARGE, SMALL, LARGE + b"!", SMALL + b"!"]
    data = [with_producer(batch(value), 7, 0, sequence) for sequence, value in enumerate(sent)]
    calls = [send(broker, one) for one in [*data, data[0]]]
    assert [(await call)[0].first_offset for call in calls] == [0, 1, 2, 3, 0]
    assert await stored(broker) == [(Compression.ZSTD, value) for value in sent]


async def test_waiting_batches_cause_backpressure_and_let_other_partitions_pass(broker):
    async with broker.compressor._threads, broker.compressor._threads:
        calls = [send(broker, batch(LARGE)) for _ in range(2)]
        await send(broker, batch(SMALL), index=1)
        drained = broker.records.backpressure()
        assert not drained.done()
        assert not calls[0].done()
    await drained
    await calls[1]
    assert broker.records.backpressure() is None


async def test_a_waiting_batch_does_not_reach_a_new_topic_of_the_same_name(broker):
    async with broker.compressor._threads, broker.compressor._threads:
        call = send(broker, batch(LARGE))
        await broker.drop_topic("t")
        await broker.topics.create("t", format=Format.PLAIN)
    assert isinstance((await call)[0], UnknownPartition)


def gzip_batch(body, count):
    """As a producer might send it, without the checks of `append_of`."""
    header = batches.header_at(batch(b""), 0)._replace(record_count=count, last_offset_delta=count - 1)
    data = with_codec(header, Compression.GZIP, body)
    return Append(TopicPartition("t", 0), data, [0], [0], count, SYSTEM_CLOCK.now_ms())


@pytest.mark.parametrize("setting", ["uncompressed", "snappy"])
async def test_a_batch_of_several_gzip_members_keeps_all_its_records(broker, setting):
    await broker.topics.alter("t", overrides={"compression.type": setting})
    members = [gzip.compress(encode_values([SMALL] * 100, range(first, first + 100))) for first in (0, 100)]
    await broker.records.append([gzip_batch(b"".join(members), 200)])
    assert await stored(broker) == [(CODECS.get(setting, 0), *[SMALL] * 200)]


@pytest.mark.parametrize("value", [SMALL, LARGE], ids=len)
@pytest.mark.parametrize("fault", ["too few", "too many", "cut off", "not gzip"])
async def test_a_batch_that_disagrees_with_its_header_is_refused_alone(broker, value, fault):
    body = encode_values([value] * 2, range(2))
    faulty = {
        "too few": gzip_batch(gzip.compress(body), 3),
        "too many": gzip_batch(gzip.compress(body), 1),
        "cut off": gzip_batch(gzip.compress(body[:-5]), 2),
        "not gzip": gzip_batch(b"not gzip", 2),
    }
    refused, accepted = await broker.records.append([faulty[fault], gzip_batch(gzip.compress(body), 2)])
    assert isinstance(refused, MalformedRecord | CannotDecompress)
    assert accepted.first_offset == 0
    assert await stored(broker) == [(Compression.ZSTD, value, value)]


@pytest.mark.parametrize("value", [SMALL, LARGE], ids=len)
async def test_an_atomic_call_stays_atomic(broker, value):
    await send(broker, with_producer(batch(SMALL), 7, 0, 0), index=1)
    out_of_order = encoded(broker, with_producer(batch(value), 7, 0, 5), index=1)
    results = await broker.records.append([encoded(broker, batch(value)), out_of_order], atomic=True)
    assert all(isinstance(result, LogMQError) for result in results)
    assert broker.records.bounds(TopicPartition("t", 0)).high_watermark == 0


async def test_a_small_batch_waits_for_the_last_large_one_after_the_first_has_been_stored(broker, slow_codec):
    may_finish, _ = slow_codec
    await broker.topics.alter("t", overrides={"compression.zstd.level": "3"})
    async with broker.compressor._threads, broker.compressor._threads:
        first = send(broker, batch(LARGE))
        await broker.topics.alter("t", overrides={"compression.zstd.level": "19"})
        second = send(broker, batch(SMALL))
    await first
    await broker.topics.alter("t", overrides={"compression.zstd.level": "3"})
    third = send(broker, batch(SMALL + b"!"))
    may_finish.set()
    assert [(await call)[0].first_offset for call in (first, second, third)] == [0, 1, 2]


@pytest.mark.parametrize(("codec", "low", "high"), [("zstd", "-100", "10"), ("gzip", "1", "9"), ("lz4", "9", "12")])
async def test_levels_take_effect(broker, codec, low, high):
    text = b" ".join(Random(1).choices([b"one", b"two", b"three"], k=2000))
    thorough = cramjam.lz4.compress_block(text, mode="high_compression")
    if codec == "lz4" and len(thorough) == len(cramjam.lz4.compress_block(text)):
        pytest.skip("old versions of cramjam ignore the level of lz4 blocks")
    for index, level in enumerate([low, high]):
        await broker.topics.alter("t", overrides={"compression.type": codec, f"compression.{codec}.level": level})
        await send(broker, batch(text), index)
    sizes = [broker.records.statistics(one).size_bytes for one in broker.topics.get("t").partitions()]
    assert sizes[0] > sizes[1]


@pytest.fixture
async def slow_codec(broker, monkeypatch):
    """Gives the topic a high level, which takes until the event is set. Yields that and the levels that were used."""
    may_finish = threading.Event()
    levels = []

    def slow_shrink(codec, body, level):
        levels.append(level)
        if level == 19:
            may_finish.wait()
        return shrink(codec, body, level)

    monkeypatch.setattr(compressor, "shrink", slow_shrink)
    await broker.topics.alter("t", overrides={"compression.zstd.level": "19"})
    yield may_finish, levels
    may_finish.set()


@pytest.mark.usefixtures("slow_codec")
async def test_a_high_level_does_not_hold_up_other_topics(broker):
    await broker.topics.create("u", format=None, overrides={"compression.type": "zstd"})
    calls = [send(broker, batch(SMALL), index) for index in range(2)]
    async with asyncio.timeout(10):
        await send(broker, batch(LARGE), topic="u")
    assert not any(call.done() for call in calls)


async def test_a_backlog_that_pauses_all_producers_is_compressed_at_a_fast_level(broker, slow_codec):
    may_finish, levels = slow_codec
    may_finish.set()
    send(broker, batch(LARGE))
    await send(broker, batch(LARGE))
    await send(broker, batch(SMALL))
    assert levels == [1, 1, 19]


async def test_a_shutdown_does_not_wait_for_a_high_level(broker, slow_codec):
    may_finish, levels = slow_codec
    may_finish.set()
    call = send(broker, batch(SMALL))
    await broker.compressor.flush()
    await call
    assert levels == [1]
    assert await stored(broker) == [(Compression.ZSTD, SMALL)]


@pytest.mark.parametrize(("chosen", "expected"), [(None, Format.BATCH), (Format.PLAIN, Format.PLAIN)])
async def test_a_codec_decides_only_a_format_that_is_open(broker, chosen, expected):
    await broker.topics.create("u", format=chosen)
    assert (await broker.topics.alter("u", overrides={"compression.type": "lz4"})).format is expected


def test_levels_that_earlier_releases_stored_as_text_are_read():
    assert (
        topic_settings(Config(), {"compression.type": "zstd", "compression.zstd.level": "-5"}).compression_level == -5
    )


@pytest.mark.parametrize("size", [0, 100, MIB + 1])
def test_lz4_blocks_are_independent_as_the_java_client_requires(size):
    data = Random(1).randbytes(size) + bytes(size)
    frame = compress(Compression.LZ4, data)
    assert frame[4] & 0x20
    assert decompress(Compression.LZ4, frame, 4 * MIB) == data


def test_batches_are_small_by_their_uncompressed_size():
    assert is_small(batch(SMALL, Compression.ZSTD), 1000)
    assert not is_small(2 * batch(SMALL, Compression.ZSTD), 1000)


def test_what_readers_would_not_decompress_is_not_compressed():
    assert shrink(Compression.ZSTD, bytes(17 * MIB)) is None
