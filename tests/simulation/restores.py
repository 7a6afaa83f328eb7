"""A broker whose files are replaced by older ones between its runs."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from kio.schema.errors import ErrorCode
from tests.support.brokers import core_on
from tests.support.clocks import MovedClock
from tests.unit.protocols.kafka.admin_session import AdminSession
from tests.unit.protocols.kafka.transaction_requests import (
    ORDERS,
    add,
    produce,
)

from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.config import Config
from logmq.errors import Damaged
from logmq.model import Format
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.shared_state import SharedState
from logmq.records import batches
from logmq.records.records import decode
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory

Files = dict[str, bytes]


@asynccontextmanager
async def started(path: Path, clock: MovedClock | None = None, **settings: object) -> AsyncIterator[AdminSession]:
    """A broker with the topic `orders`, started as `logmq serve` starts it. G8 needs the default, `sync=always`."""
    config, clock = Config(data_dir=path, **settings), clock or MovedClock(1_000_000_000)
    async with AsyncExitStack() as stack:
        directory = Directory(path)
        stack.callback(directory.close)
        engine = await LocalEngine.open(directory, config, ("localhost", 1), stack, lambda error: None, clock)
        broker, _, security = await stack.enter_async_context(core_on(engine.meta, engine.store, config, clock))
        session = security.session("kafka", "127.0.0.1")
        if all(topic.name != "orders" for topic in broker.topics):
            await broker.topics.create("orders", format=Format.BATCH)
        context = KafkaContext(
            broker, config, clock, "localhost", 1, broker.cluster_id, security, session, SharedState()
        )
        yield AdminSession(broker, engine.store, context, clock)


def files_of(path: Path) -> Files:
    return {file.name: file.read_bytes() for file in path.iterdir()}


def put_back(path: Path, copy: Files, *prefixes: str) -> None:
    """Replace the files whose names begin with one of these by those in `copy`, if it has any."""
    for file in path.iterdir():
        if file.name.startswith(prefixes):
            file.unlink()
    for name, content in copy.items():
        if name.startswith(prefixes):
            (path / name).write_bytes(content)


def keep_only(path: Path, prefix: str) -> None:
    for file in path.iterdir():
        if not file.name.startswith(prefix):
            file.unlink()


async def visible(client: AdminSession) -> list[str]:
    """The values that readers see, around whatever is reported as lost."""
    values, offset = [], client.store.bounds(ORDERS).log_start_offset
    while True:
        try:
            chunk = await client.store.read(ORDERS, offset, 1 << 20)
        except Damaged as damage:
            offset = damage.next_offset
            continue
        if not chunk.data:
            return values
        for position, header in batches.headers(chunk.data):
            values += [one.value.decode() for one in decode(chunk.data[position : position + header.size], 1000)]
        offset = chunk.next_offset


async def old_transaction(client: AdminSession, producer: ProducerIdentity, value: str, sequence: int) -> ErrorCode:
    """Begin a transaction with one record, as a client does that keeps its epoch."""
    return await add(client, producer) or await produce(client, producer, value, sequence, version=9)
