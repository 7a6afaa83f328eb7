"""Fetch sessions (KIP-227), as a client sees them. `test_growth.py` counts their costs."""

from __future__ import annotations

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
