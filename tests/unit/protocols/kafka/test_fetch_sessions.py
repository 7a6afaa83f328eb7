"""Fetch sessions (KIP-227), as a client sees them. `test_growth.py` counts their costs."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage, batch, fetch_fields, produce_fields, stage
from tests.unit.protocols.kafka.stream_worker import sessions_of_alice

from logmq.config import Config
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka import fetch_sessions
from logmq.protocols.kafka.topic_ids import topic_id
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.acl import parse_rule

COUNT = 20
ALL = dict.fromkeys(range(COUNT), 0)
HOUR_MS = 3_600_000


class Consumer:
    def __init__(self, connection: KafkaSession, topic: Any = "wide", version: int = 12) -> None:
        self.connection = connection
        self.topic = topic
        self.version = version
        self.id = self.epoch = 0
        self.error = "none"

    async def fetch(self, offsets: dict[int, int], forgotten: tuple[int, ...] = (), **more: Any) -> dict[int, Any]:
        fields = fetch_fields(self.topic, offsets, session_id=self.id, session_epoch=self.epoch, **more)
        fields["forgotten_topics_data"] = [{"topic": self.topic, "topic_id": self.topic, "partitions": forgotten}]
        response = await self.connection.ask("fetch", self.version, **fields)
        self.error = response.error_code.name
        self.id = response.session_id
        self.epoch = self.epoch + 1 if self.id else 0
        return {one.partition_index: one for topic in response.responses for one in topic.partitions}


@pytest.fixture
async def consumer(staged: Stage) -> Consumer:
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=COUNT)
    made = Consumer(staged.session())
    assert list(await made.fetch(ALL)) == list(ALL)
    assert made.id
    return made


async def put(staged: Stage, index: int, value: bytes = b"a") -> None:
    fields = produce_fields("wide", batch(value))
    fields["topic_data"][0]["partition_data"][0]["index"] = index
    await staged.session().ask("produce", 9, **fields)


async def waiting(staged: Stage, fetch: Any) -> asyncio.Task[Any]:
    task = asyncio.create_task(fetch)
    await eventually(lambda: any(one.on_change for one in staged.broker.shared.fetch_sessions._sessions.values()))
    return task


@pytest.mark.parametrize("version", [7, 11, 12, 13, 18])
@pytest.mark.usefixtures("consumer")
async def test_a_response_has_only_the_partitions_with_news(staged: Stage, version: int) -> None:
    topic = topic_id(staged.broker.topics.get("wide")) if version >= 13 else "wide"
    consumer = Consumer(staged.session(), topic, version)
    await consumer.fetch(ALL)
    assert await consumer.fetch({}) == {}

    await put(staged, 7)
    for _ in range(2):  # the records come until the client moves on
        assert {index: one.records for index, one in (await consumer.fetch({})).items()} == {7: batch(b"a")}
    assert await consumer.fetch({7: 1}) == {}
    assert list(await consumer.fetch({7: 0})) == [7]


async def test_a_commit_ends_the_wait(staged: Stage, consumer: Consumer) -> None:
    fetch = await waiting(staged, consumer.fetch({}, wait_ms=HOUR_MS))
    await put(staged, 3)
    assert list(await fetch) == [3]


async def test_a_wait_for_many_bytes_reads_each_partition_once(staged: Stage, consumer: Consumer) -> None:
    await consumer.fetch(ALL, min_bytes=5000)
    metrics = staged.broker.broker.led.metrics
    before = metrics.reads
    fetch = await waiting(staged, consumer.fetch({}, wait_ms=HOUR_MS, min_bytes=5000))
    for index in range(5):
        await put(staged, index, b"x" * 1000)
    assert list(await fetch) == [0, 1, 2, 3, 4]
    assert metrics.reads - before == 5


async def test_a_forgotten_partition_is_left_out_until_it_is_added(staged: Stage, consumer: Consumer) -> None:
    await put(staged, 3)
    assert await consumer.fetch({}, forgotten=(3, 99)) == {}
    await put(staged, 3)
    assert await consumer.fetch({}) == {}
    assert (await consumer.fetch({3: 2}))[3].high_watermark == 2


async def test_partitions_take_turns_in_small_responses(staged: Stage, consumer: Consumer) -> None:
    for index in (1, 2, 3):
        await put(staged, index)
    served = []
    for _ in range(6):
        served += [index for index, one in (await consumer.fetch({}, max_bytes=1)).items() if one.records]
    assert served == [1, 2, 3, 1, 2, 3]


async def test_a_new_log_start_is_news(staged: Stage, consumer: Consumer) -> None:
    await put(staged, 3)
    await consumer.fetch({3: 1})
    await staged.broker.records.trim(TopicPartition("wide", 3), 1)
    assert (await consumer.fetch({}))[3].log_start_offset == 1


async def test_an_error_is_repeated_and_its_end_is_reported(staged: Stage, consumer: Consumer) -> None:
    await staged.broker.drop_topic("wide")
    for _ in range(2):
        found = await consumer.fetch({}, wait_ms=HOUR_MS)
        assert [one.error_code.name for one in found.values()] == ["unknown_topic_or_partition"] * COUNT

    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=COUNT)
    assert [one.error_code.name for one in (await consumer.fetch({})).values()] == ["none"] * COUNT
    await put(staged, 3)
    assert list(await consumer.fetch({})) == [3]


@pytest.mark.parametrize(
    ("field", "error"),
    [
        ("id", "fetch_session_id_not_found"),
        ("connection", "fetch_session_id_not_found"),
        ("epoch", "invalid_fetch_session_epoch"),
        ("version", "fetch_session_topic_id_error"),
    ],
)
async def test_a_request_must_fit_its_session(staged: Stage, consumer: Consumer, field: str, error: str) -> None:
    setattr(consumer, field, staged.session() if field == "connection" else getattr(consumer, field) + 1)
    if field == "version":
        consumer.topic = topic_id(staged.broker.topics.get("wide"))
    assert (await consumer.fetch({}), consumer.error) == ({}, error)
    assert len(await consumer.fetch(ALL)) == COUNT


@pytest.mark.parametrize("by_request", [True, False])
async def test_a_closed_session_leaves_nothing_behind(staged: Stage, consumer: Consumer, by_request: bool) -> None:
    if by_request:
        consumer.epoch = -1
        await consumer.fetch({})
    else:
        consumer.connection.transport.abort()
    await eventually(lambda: (staged.broker.shared.fetch_sessions.size, staged.broker.waits) == (0, 0))


async def test_without_memory_a_consumer_gets_full_responses(
    staged: Stage, consumer: Consumer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetch_sessions, "FETCH_SESSIONS_SIZE_MAX", staged.broker.shared.fetch_sessions.size)
    other = Consumer(staged.session())
    assert (len(await other.fetch(ALL)), other.id) == (COUNT, 0)

    await consumer.fetch({COUNT: 0})  # it outgrows the limit
    assert consumer.error == "fetch_session_id_not_found"
    await other.fetch(ALL)
    assert other.id


async def test_a_revoked_right_is_reported_for_quiet_partitions(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, authentication="required")) as staged:
        _, connection = await sessions_of_alice(staged)
        await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=COUNT)
        await staged.security.rules.add([parse_rule("allow alice read topic:wide")])
        consumer = Consumer(connection)
        await consumer.fetch(ALL)
        assert await consumer.fetch({}) == {}

        await staged.security.rules.remove([EVERY_RULE])
        assert {one.error_code.name for one in (await consumer.fetch({})).values()} == {"topic_authorization_failed"}
        await staged.broker.stop()


@pytest.mark.parametrize("version", [11, 12])
async def test_a_client_of_few_partitions_gets_a_session_that_can_grow(staged: Stage, version: int) -> None:
    """franz-go never asks for a session again once it has been declined."""
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=COUNT)
    consumer = Consumer(staged.session(), version=version)
    await consumer.fetch({0: 0, 1: 0})
    first_id = consumer.id
    await put(staged, 1)
    assert (await consumer.fetch({}))[1].records == batch(b"a")
    assert not (await consumer.fetch({1: 1}, forgotten=(0,)))[1].records

    await put(staged, 1, b"b")
    await put(staged, 7)
    grown = await consumer.fetch(dict.fromkeys(range(2, COUNT), 0))
    assert [index for index, one in grown.items() if one.records] == [1, 7]
    assert await consumer.fetch({1: 2, 7: 1}) == {}
    assert (consumer.error, consumer.id) == ("none", first_id) != ("none", 0)


@pytest.mark.parametrize("version", [11, 12])
async def test_small_sessions_share_their_responses(staged: Stage, version: int) -> None:
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=2)
    consumers = [Consumer(staged.session(), version=version) for _ in range(5)]
    for consumer in consumers:
        await consumer.fetch({0: 0, 1: 0})
    ids = [consumer.id for consumer in consumers]

    fetches = [asyncio.create_task(consumer.fetch({}, wait_ms=HOUR_MS)) for consumer in consumers]
    await eventually(lambda: staged.broker.waits == len(consumers))
    metrics = staged.broker.broker.led.metrics
    before = metrics.reads
    await put(staged, 1)
    assert [response[1].records for response in await asyncio.gather(*fetches)] == [batch(b"a")] * len(consumers)
    assert metrics.reads - before == 1
    assert [consumer.id for consumer in consumers] == ids == sorted(set(ids))


@pytest.mark.parametrize("count", [3, COUNT])
async def test_a_partition_that_always_has_news_lets_no_other_starve(staged: Stage, count: int) -> None:
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=count)
    for index in range(1, count):
        await put(staged, index, b"x" * 1000)
    consumer = Consumer(staged.session())
    named = dict.fromkeys(range(count), 0)
    served = set()
    for _ in range(2 * count + 1):
        await put(staged, 0)
        response = await consumer.fetch(named, max_bytes=1)
        named = {index: one.high_watermark for index, one in response.items() if one.records}
        served |= named.keys()
    assert served == set(range(count))


@pytest.mark.parametrize("forgets", [False, True], ids=["as Java's client", "as kafka-python"])
async def test_a_new_message_overtakes_the_backlog_of_other_partitions(staged: Stage, forgets: bool) -> None:
    """kafka-python forgets a partition while it has records of it, and then adds the partition again."""
    quiet = 4 * COUNT
    await staged.broker.topics.create("wide", format=Format.BATCH, partition_count=quiet + 1)
    for index in range(quiet):
        await put(staged, index, b"x" * 10_000)
    consumer = Consumer(staged.session())
    named = dict.fromkeys(range(quiet + 1), 0)
    for offset in range(5):
        await put(staged, quiet)
        if forgets and offset:
            await consumer.fetch(named, forgotten=(quiet,), max_bytes=1)
            named = {quiet: offset}
        served = set()
        for _ in range(2):
            response = await consumer.fetch(named, max_bytes=25_000)
            named = {index: one.high_watermark for index, one in response.items() if one.records}
            served |= named.keys()
        assert quiet in served
