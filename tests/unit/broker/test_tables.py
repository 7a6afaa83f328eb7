"""Coordinated tables, shown with a whole feature of thirty lines: named counters on a cluster of two brokers."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Any, cast

import msgspec
import pytest
from tests.contract.stores import Bench, SimulatedBackend
from tests.unit.broker.groups.surroundings import StillMeta
from tests.unit.peers.network import Network

from logmq.broker.groups.admin import GroupAdmin
from logmq.broker.tables import table as tables
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.tables.routing import Router, routed
from logmq.broker.tables.table import NO_ROWS, Table
from logmq.broker.topics import Topics
from logmq.broker.transactions.transactions import Transactions
from logmq.errors import NotCoordinator, RequestError
from logmq.model import Format, TopicMetadata, TopicPartition
from logmq.records import frames
from logmq.storage.engine import LogStore, Meta

PARTITION = TopicPartition("counters", 0)


class Count(msgspec.Struct):
    name: str
    value: int


class BelowZero(RequestError):
    def __init__(self, value: int) -> None:
        super().__init__(f"the counter would be {value}")
        self.value = value


class CounterTable(Table[Count]):
    def __init__(self, store: LogStore, partition: TopicPartition = PARTITION) -> None:
        super().__init__(store, partition)
        self.values: dict[str, int] = {}

    def encode(self, row: Count) -> bytes:
        return msgspec.json.encode(row)

    def decode(self, data: bytes) -> Count:
        return msgspec.json.decode(data, type=Count)

    def key(self, row: Count) -> str:
        return row.name

    def apply(self, row: Count) -> None:
        self.values[row.name] = row.value

    def snapshot(self) -> Iterable[Count]:
        return [Count(name, value) for name, value in self.values.items() if value]

    def snapshot_size(self) -> int:
        return 30 * len(self.values)


class Counters:
    def __init__(self, store: LogStore, topics: Topics, router: Router) -> None:
        async def load(partition: TopicPartition) -> CounterTable:
            table = CounterTable(store, partition)
            await table.load()
            return table

        self.coordinators = Coordinators(store, topics, PARTITION.topic, load, router=router)
        router.serve(self)

    @routed("counters.add", once=True)
    async def add(self, name: str, amount: int = 1) -> int:
        table = self.coordinators.of(name)

        async def change() -> int:
            value = table.values.get(name, 0) + amount
            if value < 0:
                raise BelowZero(value)
            await table.write([Count(name, value)])
            return value

        return await table.in_order(name, change)


@pytest.fixture
def bench() -> Bench:
    bench = Bench()
    bench.spec(PARTITION.topic, retention_ms=None)
    return bench


@pytest.fixture
async def store(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[LogStore]:
    """A store with the log of a table, which gets a snapshot early."""
    monkeypatch.setattr(tables, "OFFSETS_LOG_SIZE_MIN", 100)
    async with SimulatedBackend(seed=1).open(bench) as store:
        yield store


@pytest.fixture
async def cluster(store: LogStore, bench: Bench) -> AsyncIterator[tuple[Network, list[Counters]]]:
    """Two brokers, the first of which leads the table."""
    network, features = Network(store), []
    topic = TopicMetadata(PARTITION.topic, Format.PLAIN, (1,), {}, bench.specs[0].settings, 0)
    brokers = [network.broker(number) for number in range(2)]
    network.move(PARTITION, brokers[0].node)
    for broker in brokers:
        own = cast(LogStore, broker.store)
        features.append(
            Counters(own, Topics(cast(Meta, StillMeta([topic])), own, bench.config, [topic]), broker.router)
        )
        await features[-1].coordinators.open()
    yield network, features
    await network.close()


async def stored(store: LogStore) -> list[bytes]:
    data = (await store.read(PARTITION, store.bounds(PARTITION).log_start_offset, 1 << 20)).data
    return list(frames.cut(data, *frames.walk(data)))


async def loaded(store: LogStore) -> dict[str, int]:
    table = CounterTable(store)
    await table.load()
    return table.values


# -- a table -----------------------------------------------------------------------------------------------------------


async def test_a_row_that_changes_during_a_snapshot_is_not_undone(store: LogStore) -> None:
    """What is written right after the decision to make a snapshot follows it in the log, and counts."""
    table = CounterTable(store)
    await table.write([Count("a", 1)] * 50)
    snapshotting = table._snapshotting
    await table.write([Count("a", 2)])
    await snapshotting
    assert await stored(store) == [b'{"name":"a","value":1}', b'{"name":"a","value":2}']


async def test_a_table_that_is_always_being_written_gets_its_snapshot(store: LogStore) -> None:
    """A snapshot needs a moment without rows in flight. It waits for one, and delays the rows that come meanwhile."""
    table = CounterTable(store)

    async def count(name: str) -> None:
        for value in range(1, 201):
            await table.write([Count(name, value)])

    await asyncio.gather(*map(count, "abcde"))
    assert len(await stored(store)) < 100
    assert await loaded(store) == dict.fromkeys("abcde", 200)


async def test_an_empty_table_gets_a_snapshot_too(store: LogStore) -> None:
    """It leaves one record, which says nothing."""
    table = CounterTable(store)
    await table.write([Count("a", 0)] * 50)
    await table._snapshotting
    assert (await stored(store), await loaded(store)) == ([NO_ROWS], {})


async def test_a_short_log_is_not_snapshotted(store: LogStore) -> None:
    """A log that is not several times as large as its table is left alone."""
    table = CounterTable(store)
    await table.write([Count(str(number), 1) for number in range(50)])
    assert table._snapshotting is None


async def test_memory_and_log_agree_when_a_writer_is_cancelled(store: LogStore) -> None:
    table = CounterTable(store)
    writing = asyncio.ensure_future(table.write([Count("a", 1)]))
    await asyncio.sleep(0)
    assert table.is_writing("a") and not table.is_writing("b")
    writing.cancel()
    await table.write([Count("b", 1)])
    assert table.values == await loaded(store) == {"a": 1, "b": 1}
    assert not table.is_writing("a")


# -- on several brokers ------------------------------------------------------------------------------------------------


async def test_calls_for_one_key_run_one_after_another(cluster: tuple[Network, list[Counters]]) -> None:
    """From whichever broker they come."""
    _, features = cluster
    assert sorted(await asyncio.gather(*[one.add("a") for one in features * 10])) == list(range(1, 21))


async def test_a_table_moves_with_its_partition(cluster: tuple[Network, list[Counters]]) -> None:
    """Calls wait until the new leader has loaded it, and the old table takes no more rows."""
    network, (first, _) = cluster
    await first.add("a", amount=5)
    old = first.coordinators.of("a")
    network.move(PARTITION, list(network.brokers)[1])
    assert await first.add("a") == 6
    with pytest.raises(NotCoordinator):
        await old.write([Count("a", 0)])


async def test_an_error_of_a_feature_crosses_brokers(cluster: tuple[Network, list[Counters]]) -> None:
    """With its class, message and attributes."""
    with pytest.raises(BelowZero, match="would be -3") as raised:
        await cluster[1][1].add("a", -3)
    assert raised.value.value == -3


OFFSET = {"offset": 5, "committed_ms": 1, "metadata": "", "leader_epoch": -1, "last_decision": 0}
READER = {"member_id": "m", "instance_id": None, "client_id": "c", "client_host": "h", "partitions": [["t", 0]]}
OVERVIEW = ["g", "classic", "Stable", "consumer", "range", 1, 3]
EXTENDED_RESPONSES = {
    "groups.list": [{0: [[*OVERVIEW, False]]}],
    "groups.report": [[*OVERVIEW, False], [READER], [[["t", 0], OFFSET]], [1, "h", 2], []],
}
"""These have gained fields at their ends, which the last release ignores."""


@pytest.mark.parametrize(
    ("method", "name", "request_", "response"),
    [
        (GroupAdmin._overviews_here, "groups.list", [], [{0: [OVERVIEW]}]),
        (GroupAdmin.report, "groups.report", ["g"], [OVERVIEW, [READER], [[["t", 0], OFFSET]], [1, "h", 2]]),
        (GroupAdmin._offsets_in_one_partition, "groups.offsets", [["g"]], [{"g": [[["t", 0], OFFSET]]}]),
        (GroupAdmin._commit, "groups.commit", ["g", [[["t", 0], OFFSET]], [], 7], []),
        (GroupAdmin._forget_offsets, "groups.forget_offsets", ["g", [], [["t", 0]]], []),
        (GroupAdmin.delete, "groups.delete", ["g"], []),
        (GroupAdmin._forget_topic_here, "groups.forget_topic", ["t"], []),
        (GroupAdmin.end_transaction, "groups.end_transaction", [3, 7, True, 9], []),
        (Transactions.begin, "transactions.begin", ["pay", 60_000], [[7, 0]]),
        (Transactions.take_part, "transactions.take_part", ["pay", [7, 0], [["t", 0]], "g", True], [9]),
        (Transactions.end, "transactions.end", ["pay", [7, 0], True], [[7, 1]]),
    ],
)
def test_the_wire_format_of_released_calls_is_unchanged(
    method: Any, name: str, request_: list[Any], response: Any
) -> None:
    """A signature is a wire format, which the brokers of a cluster must share during a rolling upgrade."""
    procedure = method._rpc.procedure
    assert procedure.name == name
    for kind, message in ((procedure.request, request_), (procedure.response, response)):
        decoded = msgspec.msgpack.decode(msgspec.msgpack.encode(message), type=kind)
        sent_today = EXTENDED_RESPONSES.get(name, response) if message is response else message
        assert msgspec.msgpack.encode(decoded) == msgspec.msgpack.encode(sent_today)
