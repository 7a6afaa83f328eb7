"""The client side of a Kafka connection: a transport in memory, messages by kio's schemas, and the real broker on real
files, whose appends can be held back."""

import asyncio
import struct
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cached_property
from pathlib import Path
from typing import Any, cast

from kio.serial import entity_reader
from tests.support.brokers import core_in
from tests.support.clocks import SplitClock
from tests.support.waiting import eventually
from tests.unit.protocols.text_session import FakeTransport

from logmq.broker.broker import BrokerCore
from logmq.broker.streams.streams import Streams
from logmq.config import Config, SyncMode
from logmq.model import TopicPartition
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.connection import KafkaConnection
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.encoding import encode as encode_message
from logmq.protocols.kafka.framing import BufferPool
from logmq.protocols.kafka.schemas import request_schema, response_schema
from logmq.protocols.kafka.shared_state import SharedState
from logmq.records.records import BatchRecord, encode
from logmq.security.security import Security
from logmq.storage.engine import Append, Appending, AppendResult

KEYS = {api.name: api.key for api in APIS.values()}
NOW_MS = 1_700_000_000_000


@dataclass
class HeldBroker:
    """The broker and its records. While `held` is set, appends wait for `commit`; `full` makes them wait for room."""

    broker: BrokerCore
    held: bool = False
    full: asyncio.Future[None] | None = None
    appends: list[int] = field(default_factory=list)
    """The number of partitions in each call."""
    _wait_count: int = 0
    _watched: set[tuple[TopicPartition, Any]] = field(default_factory=set)
    shared: SharedState = field(default_factory=SharedState)
    _waiting: list[tuple[Sequence[Append], asyncio.Future[list[AppendResult]]]] = field(default_factory=list)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.broker if hasattr(self.broker, name) else self.broker.records, name)

    @property
    def records(self) -> _HeldRecords:
        """Also the records that this broker leads: it leads all."""
        return _HeldRecords(self)

    led = records

    async def start_schedules(self, security: Security) -> None:
        """Start them with the users of the test's choice."""
        self.broker._users = lambda: security
        await self.broker.start_schedules()

    @cached_property
    def streams(self) -> Streams:
        """Durable streams whose appends, also those to their table, can be held."""
        return Streams(cast(BrokerCore, self), cast(Any, _HeldStore(self)), self.broker.drop_topic, self.broker._clock)

    def append(self, appends: Sequence[Append], *, atomic: bool = False) -> Appending:
        self.appends.append(len(appends))
        if not self.held:
            return self.broker.records.append(appends, atomic=atomic)
        future: asyncio.Future[list[AppendResult]] = asyncio.get_running_loop().create_future()
        self._waiting.append((appends, future))
        return future

    async def commit(self, count: int | None = None) -> None:
        """Let the held appends continue."""
        going, self._waiting = self._waiting[:count], self._waiting[len(self._waiting[:count]) :]
        for appends, future in going:
            future.set_result(await self.broker.records.append(appends))

    async def wait_any(
        self, offsets: Mapping[TopicPartition, int], timeout_s: float | None, *, uncommitted: bool = False
    ) -> bool:
        self._wait_count += 1
        try:
            return await self.broker.records.wait_any(offsets, timeout_s, uncommitted=uncommitted)
        finally:
            self._wait_count -= 1

    @property
    def waits(self) -> int:
        """Waits under way, each for any number of partitions."""
        return self._wait_count + len({watcher for _, watcher in self._watched})

    def watch(self, partition: TopicPartition, watcher: Any) -> None:
        self._watched.add((partition, watcher))
        self.broker.led.watch(partition, watcher)

    def unwatch(self, partition: TopicPartition, watcher: Any) -> None:
        self._watched.discard((partition, watcher))
        self.broker.led.unwatch(partition, watcher)

    def backpressure(self) -> asyncio.Future[None] | None:
        return self.full if self.full is not None and not self.full.done() else None


@dataclass
class _HeldRecords:
    """The held broker as `Records`, whose `find_timestamp` differs from the broker's."""

    held: HeldBroker

    def __getattr__(self, name: str) -> Any:
        return getattr(self.held.broker.records if name == "find_timestamp" else self.held, name)


@dataclass
class _HeldStore:
    """The broker's own store, with the appends of a `HeldBroker`."""

    held: HeldBroker

    def __getattr__(self, name: str) -> Any:
        return getattr(self.held if name == "append" else self.held.broker.led, name)


def encode_request(api: str, version: int, fields: Mapping[str, Any], correlation_id: int = 1) -> bytes:
    """A complete request as a client sends it."""
    key = KEYS[api]
    schema = request_schema(key, version)
    header = struct.pack(">hhih", key, version, correlation_id, 4) + b"test"
    if version >= APIS[key].flexible_since:
        header += b"\x00"
    return framed(header + encode_message(schema, fields))


def framed(request: bytes) -> bytes:
    """Put the size in front."""
    return struct.pack(">i", len(request)) + request


def decode_response(api: str, version: int, data: bytes) -> Any:
    """Decode the body of a response, which must have no bytes left over."""
    key = KEYS[api]
    position = 8
    if version >= APIS[key].flexible_since and api != "api_versions":
        assert data[position] == 0
        position += 1
    response, size = entity_reader(response_schema(key, version))(data, position)
    assert position + size == len(data)
    return response


class KafkaSession:
    """One client."""

    def __init__(
        self, broker: HeldBroker, security: Security, config: Config, clock: SplitClock, buffers: BufferPool
    ) -> None:
        self.clock = clock
        self.lost = False
        session = security.session("kafka", "127.0.0.1")
        self.connection = KafkaConnection(
            lambda _: KafkaContext(
                cast(BrokerCore, broker), config, clock, "127.0.0.1", 8080, "c" * 22, security, session, broker.shared
            ),
            config,
            loop=asyncio.get_running_loop(),
            clock=clock,
            transit=broker.transit,
            buffers=buffers,
            on_lost=self._on_lost,
        )
        self.transport = FakeTransport(cast(asyncio.Protocol, self.connection))
        self.connection.connection_made(self.transport)
        self._correlation_id = 0
        self._taken = 0

    def _on_lost(self, _: object) -> None:
        self.lost = True

    def send(self, api: str, version: int, **fields: Any) -> int:
        """Send a request without waiting; returns its correlation id."""
        self._correlation_id += 1
        self.receive(encode_request(api, version, fields, self._correlation_id))
        return self._correlation_id

    def receive(self, data: bytes) -> None:
        """Pass bytes to the connection as a transport does, as many at a time as it accepts."""
        while data:
            buffer = self.connection.get_buffer(-1)[: len(data)]
            buffer[:] = data[: len(buffer)]
            self.connection.buffer_updated(len(buffer))
            data = data[len(buffer) :]

    async def ask(self, api: str, version: int, **fields: Any) -> Any:
        """Send a request and wait for its response."""
        correlation_id = self.send(api, version, **fields)
        data = await self.response()
        assert struct.unpack_from(">i", data, 4)[0] == correlation_id
        return decode_response(api, version, data)

    def responses(self) -> list[bytes]:
        """The complete responses since the last call, with their sizes."""
        found = self._responses_from(self._taken)
        self._taken += sum(map(len, found))
        return found

    def _responses_from(self, position: int) -> list[bytes]:
        found, written = [], self.transport.written
        while position + 4 <= len(written):
            end = position + 4 + struct.unpack_from(">i", written, position)[0]
            assert end <= len(written)
            found.append(bytes(written[position:end]))
            position = end
        return found

    def order(self) -> list[int]:
        """The correlation ids of all responses so far."""
        return [struct.unpack_from(">i", data, 4)[0] for data in self._responses_from(0)]

    async def response(self) -> bytes:
        """The next response."""
        await eventually(lambda: self._taken < len(self.transport.written) or self.lost)
        (data,) = self.responses()
        return data


@dataclass
class Stage:
    """A broker with its surroundings."""

    broker: HeldBroker
    security: Security
    config: Config
    clock: SplitClock
    buffers: BufferPool = field(default_factory=BufferPool)

    def session(self, security: Security | None = None) -> KafkaSession:
        """A new client, which may do everything unless `security` is given."""
        return KafkaSession(self.broker, security or self.security, self.config, self.clock, self.buffers)


@asynccontextmanager
async def stage(directory: Path, config: Config | None = None) -> AsyncIterator[Stage]:
    """A broker in an empty directory."""
    config = config or Config(data_dir=directory, sync=SyncMode("never"))
    clock = SplitClock()
    async with core_in(directory, config, clock) as core:
        yield Stage(HeldBroker(core.broker), core.security, config, clock)


def batch(*values: bytes | None, key: bytes | None = None, timestamp_ms: int = NOW_MS) -> bytes:
    """A batch of records."""
    return encode([BatchRecord(number, timestamp_ms, key, value) for number, value in enumerate(values)])


def produce_fields(topic: Any, *records: bytes | None, acks: int = -1) -> dict[str, Any]:
    """The fields of a Produce request with one batch for each partition, from 0 on.

    `topic` is a name, or an id from version 13 on.
    """
    data = [{"index": index, "records": each} for index, each in enumerate(records)]
    return {
        "transactional_id": None,
        "acks": acks,
        "timeout": timedelta(seconds=1),
        "topic_data": [{"name": topic, "topic_id": topic, "partition_data": data}],
    }


def fetch_fields(
    topic: Any, offsets: Mapping[int, int], *, wait_ms: int = 0, min_bytes: int = 1, **more: Any
) -> dict[str, Any]:
    """The fields of a Fetch request; `topic` is a name, or an id from version 13 on."""
    partitions = [
        {
            "partition": index,
            "current_leader_epoch": more.get("epoch", -1),
            "fetch_offset": offset,
            "last_fetched_epoch": -1,
            "log_start_offset": -1,
            "partition_max_bytes": more.get("partition_max_bytes", 1 << 20),
        }
        for index, offset in offsets.items()
    ]
    return {
        "replica_id": -1,
        "max_wait": timedelta(milliseconds=wait_ms),
        "min_bytes": min_bytes,
        "max_bytes": more.get("max_bytes", 50 << 20),
        "isolation_level": more.get("isolation_level", 0),
        "session_id": more.get("session_id", 0),
        "session_epoch": more.get("session_epoch", -1),
        "topics": [{"topic": topic, "topic_id": topic, "partitions": partitions}],
        "forgotten_topics_data": (),
        "rack_id": "",
    }


def metadata_fields(*names: Any, create: bool = True, everything: bool = False) -> dict[str, Any]:
    """The fields of a Metadata request for topics by name or id, or for all topics."""
    topics = [
        {"name": each if isinstance(each, str) else None, "topic_id": None if isinstance(each, str) else each}
        for each in names
    ]
    return {
        "topics": None if everything else topics,
        "allow_auto_topic_creation": create,
        "include_cluster_authorized_operations": False,
        "include_topic_authorized_operations": False,
    }
