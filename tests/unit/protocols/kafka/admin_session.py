"""Admin requests as a client sends them: bytes in, bytes out, with a real broker in a directory of the test."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from kio.serial import entity_reader
from tests.support.batches import with_producer
from tests.support.brokers import core_in
from tests.support.clocks import MovedClock
from tests.support.waiting import answer_of

from logmq.broker.broker import BrokerCore
from logmq.config import Config
from logmq.model import Format, TopicPartition
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.dispatch import answer
from logmq.protocols.kafka.encoding import encode as encode_message
from logmq.protocols.kafka.framing import Frame
from logmq.protocols.kafka.schemas import request_schema, response_schema
from logmq.protocols.kafka.shared_state import SharedState
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append, ProducerBatch
from logmq.storage.local.store import LocalStore
from logmq.wire.acl import parse_rule
from logmq.wire.login_method import Method
from logmq.wire.principals import Principal

KEYS = {api.name: api.key for api in APIS.values()}


@dataclass
class AdminSession:
    """A client of a broker."""

    broker: BrokerCore
    store: LocalStore
    context: KafkaContext
    clock: MovedClock = field(default_factory=MovedClock)

    def as_user(self, name: str, address: str = "10.0.0.7") -> AdminSession:
        """The same broker, as seen by a client that has logged in as this user; requires `authentication=required`."""
        session = self.context.security.session("kafka", address)
        session.become(Principal(name), Method.PASSWORD)
        return replace(self, context=replace(self.context, session=session))

    async def allow(self, *texts: str) -> None:
        """Add access rules."""
        await self.context.security.rules.add(map(parse_rule, texts))

    async def ask(self, name: str, version: int | None = None, **fields: Any) -> Any:
        """Send a request, by default in the newest version; returns the response."""
        key = KEYS[name]
        version = APIS[key].max_version if version is None else version
        schema = request_schema(key, version)
        body = encode_message(schema, fields)
        answered = await answer_of(answer(Frame(key, version, 7, "test", body, 0), self.context))
        data = b"".join(answered) if isinstance(answered, list) else answered
        flexible = key != KEYS["api_versions"] and version >= APIS[key].flexible_since
        response, end = entity_reader(response_schema(key, version))(data, 9 if flexible else 8)
        assert end == len(data) - (9 if flexible else 8) or end == len(data)
        return response

    async def put(self, topic: str, count: int, *, producer: ProducerBatch | None = None, index: int = 0) -> None:
        """Append one batch of `count` records."""
        data = encode([BatchRecord(number, 0, b"k", b"v") for number in range(count)])
        if producer is not None:
            data = with_producer(data, producer.producer_id, producer.epoch, producer.base_sequence)
        await self.broker.records.append([Append(TopicPartition(topic, index), data, (0,), (0,), count, 0, producer)])

    async def expire(self, group: str) -> None:
        """Delete what has expired of a group, once nothing is written about it any more."""
        coordinator = self.broker.groups.of(group)
        await asyncio.sleep(0)  # writes begin as tasks
        while coordinator.offsets.is_writing(group):  # noqa: ASYNC110 - the end of a write is no event
            await asyncio.sleep(0.001)
        await coordinator.expire()

    async def make(self, name: str, partition_count: int = 1, **overrides: str) -> None:
        """Create a topic with settings, whose names have `_` instead of `.`."""
        await self.broker.topics.create(
            name,
            format=Format.BATCH,
            partition_count=partition_count,
            overrides={key.replace("_", "."): value for key, value in overrides.items()},
        )


@asynccontextmanager
async def admin_session(path: Path, config: Config | None = None) -> AsyncIterator[AdminSession]:
    """A broker in the directory, from start to stop."""
    config = config or Config(data_dir=path)
    clock = MovedClock(1_000_000_000)
    async with core_in(path, config, clock) as (broker, store, security):
        session = security.session("kafka", "127.0.0.1")
        context = KafkaContext(
            broker, config, clock, "localhost", 8080, broker.cluster_id, security, session, SharedState()
        )
        yield AdminSession(broker, store, context, clock)


ALL_VERSIONS = {
    api.name: [(api.key, version) for version in range(api.min_version, api.max_version + 1)] for api in APIS.values()
}
