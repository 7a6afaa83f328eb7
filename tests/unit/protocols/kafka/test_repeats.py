"""Produce requests that repeat the last one are answered and stored as if each came from a new client."""

from pathlib import Path
from random import Random
from typing import Any

import pytest
from tests.support.batches import with_producer
from tests.support.waiting import eventually
from tests.unit.protocols.kafka.kafka_session import KafkaSession, Stage, batch, produce_fields, stage

from logmq.config import Config
from logmq.model import Bounds, Format, TopicPartition
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.topic_ids import topic_id

VERSIONS = range(APIS[0].min_version, APIS[0].max_version + 1)
USUAL = [batch(b"x" * size) for size in (0, 100, 3_000, 20_000)]
UNUSUAL = [
    batch(b"several", b"records"),
    batch(b"a key", key=b"k"),
    batch(b"two") + batch(b"batches"),
    batch(b"damaged")[:-1] + b"?",
    b"",
    None,
]


class Twins:
    """Two topics that get the same: one from a client that stays, the other from a new one each time."""

    def __init__(self, stage: Stage, version: int) -> None:
        self.stage = stage
        self.version = version
        self.client = stage.session()
        self.repeats = 0
        """How many requests could be answered without being decoded."""

    async def create(self, format: Format) -> None:
        """Begin with two empty topics, perhaps in place of others with their names."""
        for name in ("t-1", "t-2"):
            if name in {topic.name for topic in self.stage.broker.topics}:
                await self.stage.broker.drop_topic(name)
            await self.stage.broker.topics.create(name, format=format, partition_count=2)

    async def produce(self, partition: int, records: bytes | None, acks: int) -> None:
        """Send the same to both, and compare the answers and what is stored."""
        context = self.client.connection._context
        assert context is not None
        self.repeats += context.repeats.append is not None
        theirs = await self._answer(self.client, "t-1", partition, records, acks)
        assert theirs == await self._answer(self.stage.session(), "t-2", partition, records, acks)
        await eventually(lambda: self._bounds("t-1") == self._bounds("t-2"))  # with acks=0 the answer does not wait

    def _bounds(self, name: str) -> list[Bounds]:
        return [self.stage.broker.bounds(TopicPartition(name, index)) for index in range(2)]

    async def _answer(self, client: KafkaSession, name: str, partition: int, records: bytes | None, acks: int) -> str:
        topic: Any = topic_id(self.stage.broker.topics.get(name)) if self.version >= 13 else name
        fields = produce_fields(topic, records, acks=acks)
        fields["topic_data"][0]["partition_data"][0]["index"] = partition
        if acks:
            answer = await client.ask("produce", self.version, **fields)
            return repr(answer.responses[0].partition_responses).replace(name, "...")
        client.send("produce", self.version, **fields)
        return ""


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.slow
async def test_a_client_that_repeats_itself_gets_what_new_ones_get(staged: Stage, version: int) -> None:
    """Whatever changes in its requests, or in the broker between them."""
    rng, twins = Random(version), Twins(staged, version)
    await twins.create(Format.BATCH)
    partition, acks, sequence = 0, -1, 0
    for _ in range(150):
        if rng.random() < 0.1:
            partition, acks = rng.randrange(3), rng.choice((-1, 0, 1, 1, 2))
        if rng.random() < 0.03:
            await twins.create(rng.choice(list(Format)))
        records = rng.choice(USUAL if rng.random() < 0.7 or not acks else UNUSUAL)
        if acks and rng.random() < 0.2:
            records = with_producer(batch(b"idempotent"), 7, 0, sequence)
            sequence += rng.randint(0, 1)
        if acks or partition < 2:
            await twins.produce(partition, records, acks)
    assert twins.repeats > 50


async def test_the_size_limit_applies_to_a_repeated_request(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, kafka_request_size_max_bytes=1024)) as staged:
        await staged.broker.topics.create("t", format=Format.BATCH)
        client = staged.session()
        for _ in range(3):
            await client.ask("produce", 9, **produce_fields("t", batch(b"small")))
        client.send("produce", 9, **produce_fields("t", batch(bytes(2000))))
        await eventually(client.transport.is_closing)
        assert staged.broker.bounds(TopicPartition("t", 0)).high_watermark == 3
