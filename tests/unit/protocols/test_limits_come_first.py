"""A request over a size limit is refused before the work that grows with that size."""

import json
import sys
from contextlib import contextmanager

import pytest
from tests.support.steps import Steps
from tests.unit.protocols.http.http_session import http_stage

from logmq.broker.consuming.newest import find_newest
from logmq.broker.producing import batches, contents
from logmq.broker.producing.values import encode_batch
from logmq.broker.queues.operations import ack_checks
from logmq.broker.streams.content import messages_of, payloads_of
from logmq.broker.tables.coordinators import _java_hash, index_of
from logmq.errors import InvalidJobRequest, MessageTooLarge
from logmq.limits import HTTP_OBJECTS_MAX, HTTP_RECORDS_MAX, JOBS_ACKNOWLEDGED_MAX
from logmq.model import Format, TopicPartition
from logmq.protocols.http.live.socket_producer import SocketProducer
from logmq.protocols.http.records.new_records import contents_of
from logmq.protocols.http.requests.bodies import decoded
from logmq.protocols.http.rest_proxy import v2
from logmq.protocols.ingest import ClientOrigin, append_if
from logmq.wire.conditions import ConditionalAppend, HasValue
from logmq.wire.http.records import PLACE_KEYS, KeysToPlace
from logmq.wire.jobs import Ack, Outcome
from logmq.wire.partitioner import murmur2

LONG = "k" * 30_000
SETTINGS = {"max.message.bytes": "20000"}


@pytest.fixture
async def http(tmp_path):
    async with http_stage(tmp_path / "data") as stage:
        await stage.broker.topics.create("t", format=Format.BATCH, partition_count=3, overrides=SETTINGS)
        yield stage


@contextmanager
def never_calling(function):
    steps = Steps({function: "work"}, lambda: "broker")
    sys.setprofile(steps)
    try:
        yield
    finally:
        sys.setprofile(None)
    assert not steps.counts["broker: work"], f"{function.__name__} has run"


@pytest.mark.parametrize(
    ("target", "more"),
    [("/topics/t/records", {}), ("/topics/t/records?if_last=none", {}), ("/transactions", {"topic": "t"})],
)
async def test_the_key_of_a_record_that_is_too_large_is_not_hashed(http, target, more):
    with never_calling(murmur2):
        response = await http.client.post(target, json={"records": [{"key": LONG, "value": "v", **more}]})
    assert response.json()["code"] == "MESSAGE_TOO_LARGE"


async def test_nor_is_the_key_of_a_condition(http):
    origin = ClientOrigin(http.context.broker, http.clock, http.session, http.context.security)
    for key, value in [(LONG, "v"), ("k", LONG)]:
        request = ConditionalAppend(
            "t", None, HasValue(key.encode(), expected=False), encode_batch([value.encode()], 1)
        )
        with never_calling(murmur2), pytest.raises(MessageTooLarge):
            await append_if(origin, request)


async def test_nor_is_one_that_a_client_wants_to_place(http):
    request = PLACE_KEYS(KeysToPlace([LONG.encode()]), topic="t")
    with never_calling(murmur2):
        response = await http.client.post(request.target, json=json.loads(request.body))
    assert response.json()["partitions"] == [0]


async def test_a_key_from_before_a_lower_limit_is_found_without_its_hash(http):
    broker = http.context.broker
    await http.post("t", {"key": LONG[:10_000], "value": "v"})
    topic = await broker.topics.alter("t", overrides={"max.message.bytes": "5000"})
    with never_calling(murmur2):
        _, record = await find_newest(broker, broker.key_indexes, topic, LONG[:10_000].encode())
    assert record.value == b"v"


async def test_a_conditional_append_that_is_too_large_is_not_encoded(http):
    with never_calling(contents._encode):
        response = await http.post(
            "t", {"records": [{"key": "k", "value": "v" * 15_000}] * 2}, params={"if_last": "none"}
        )
    assert response.json()["code"] == "MESSAGE_TOO_LARGE"


async def test_the_size_of_a_batch_is_checked_before_its_checksum(http):
    corrupt = encode_batch([LONG.encode()], 1).replace(b"kkkk", b"xxxx")
    with pytest.raises(MessageTooLarge):
        batches.append_of(http.broker.topics.get("t"), TopicPartition("t", 0), corrupt, 1)


@pytest.mark.parametrize(("count", "work"), [(HTTP_RECORDS_MAX, contents_of), (HTTP_OBJECTS_MAX, decoded)])
async def test_a_websocket_counts_records_first(http, count, work):
    producer = SocketProducer(None, http.context, http.session, "t", None)
    with never_calling(work):
        answer = await producer._store('{"type": "produce", "records": [' + "{}," * count + "{}]}")
    assert b"send less at a time" in answer


async def test_the_rest_proxy_counts_records_first(http):
    body = '{"records": [' + "{}," * HTTP_RECORDS_MAX + "{}]}"
    with never_calling(v2.content_of):
        response = await http.client.post(
            "/topics/t", content=body, headers={"Content-Type": next(iter(v2.EMBEDDINGS))}
        )
    assert "send less at a time" in response.text


async def test_a_stream_does_not_parse_a_message_that_is_too_large(http):
    with never_calling(messages_of), pytest.raises(MessageTooLarge):
        payloads_of(True, json.dumps(LONG).encode(), http.broker.topics.get("t"))


def test_acknowledgements_are_counted_before_their_results_are_parsed():
    acks = [Ack("t", 0, [0], Outcome.DONE, json=b"1"), Ack("t", 0, [0] * JOBS_ACKNOWLEDGED_MAX, Outcome.DONE)]
    with never_calling(ack_checks._check_json), pytest.raises(InvalidJobRequest):
        ack_checks.check_acks(acks)


def test_a_cluster_does_not_hash_the_whole_of_a_name_that_is_too_long():
    _java_hash.cache_clear()
    assert index_of(LONG + "a", 16) == index_of(LONG + "b", 16)
    assert _java_hash.cache_info().currsize == 1
