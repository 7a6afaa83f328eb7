"""What is written after a restore: producers go on with a directory whose files are missing or of different ages."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path
from random import Random

import pytest
from kio.schema.errors import ErrorCode
from tests.batches import with_producer
from tests.simulation.seeds import more_at_length
from tests.unit.protocols.kafka.admin_session import AdminSession, StillClock
from tests.unit.protocols.kafka.kafka_session import until
from tests.unit.protocols.kafka.test_transactions import (
    ORDERS,
    add,
    begin,
    commit_offset,
    end,
    fetch_offset,
    produce,
)

from logmq.broker.broker import BrokerCore
from logmq.broker.transactions import hanging
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.clock import SYSTEM_CLOCK
from logmq.config import Config
from logmq.errors import Damaged
from logmq.model import TRANSACTIONS_TOPIC, Format
from logmq.protocols.kafka.context import KafkaContext
from logmq.protocols.kafka.shared_state import SharedState
from logmq.records import batches
from logmq.records.records import BatchRecord, decode, encode
from logmq.security.security import Security
from logmq.storage.engine import specs_of
from logmq.storage.local.engine import LocalEngine
from logmq.storage.local.files import Directory
from logmq.storage.local.verify import Finding, VerifyProgress, verify

Files = dict[str, bytes]


@asynccontextmanager
async def started(path: Path, clock: StillClock | None = None, **settings: object) -> AsyncIterator[AdminSession]:
    """A broker with the topic `orders`, started as `logmq serve` starts it. G8 needs the default, `sync=always`."""
    config, clock = Config(data_dir=path, **settings), clock or StillClock()
    async with AsyncExitStack() as stack:
        directory = Directory(path)
        stack.callback(directory.close)
        engine = await LocalEngine.open(directory, config, ("localhost", 1), stack, lambda error: None, clock)
        broker = await BrokerCore.start(engine.meta, engine.store, config, clock)
        stack.push_async_callback(broker.transactions.coordinators.close)
        security = await Security.open(engine.meta, config, clock)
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


async def send_idempotently(client: AdminSession, value: str) -> int:
    """Send a record as a new idempotent producer; returns its id."""
    given = await client.ask("init_producer_id", 4, transactional_id=None, transaction_timeout=timedelta(0))
    data = with_producer(encode([BatchRecord(0, 0, None, value.encode())]), given.producer_id, 0, 0)
    topic = {"name": "orders", "partition_data": ({"index": 0, "records": data},)}
    asked = await client.ask("produce", 9, transactional_id=None, acks=-1, timeout=timedelta(0), topic_data=(topic,))
    assert asked.responses[0].partition_responses[0].error_code is ErrorCode.none
    return given.producer_id


async def old_transaction(client: AdminSession, producer: ProducerIdentity, value: str, sequence: int) -> ErrorCode:
    """Begin a transaction with one record, as a client does that keeps its epoch."""
    return await add(client, producer) or await produce(client, producer, value, sequence, version=9)


# -- single cases ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kept", ["everything else", "orders.", "orders.log"])
async def test_a_new_producer_is_not_mistaken_for_an_old_one(tmp_path: Path, kept: str) -> None:
    """The counter of producer ids is lost, and the clock shows the same time as before."""
    async with started(tmp_path) as client:
        first = await send_idempotently(client, "a")
    put_back(tmp_path, {}, "meta.sqlite")
    if kept != "everything else":
        keep_only(tmp_path, kept)
    async with started(tmp_path) as client:
        assert await send_idempotently(client, "b") != first
        assert await visible(client) == ["a", "b"]


async def test_restoring_an_old_directory_reuses_no_producer_id_and_epoch(tmp_path: Path) -> None:
    """No file records those that were given out since the copy, and their producers may still be running."""
    async with started(tmp_path) as client:
        await begin(client)
    copy, given = files_of(tmp_path), []
    for number in range(1, 3):
        put_back(tmp_path, copy, "")
        async with started(tmp_path, StillClock(StillClock().ms + number)) as client:
            given += [
                await begin(client),
                await begin(client),
                ProducerIdentity(await send_idempotently(client, "a"), 0),
            ]
    assert len(set(given)) == 6
    assert given[0].epoch > 0, "Flink would take the transactional id for an unused one"


@pytest.mark.parametrize("kept", ["orders.", "orders.log"])
async def test_aborted_and_open_transactions_stay_hidden_with_only_the_topics_files(
    tmp_path: Path, kept: str, caplog: pytest.LogCaptureFixture
) -> None:
    """`verify` reports the open transaction, and the next start aborts and logs it."""
    async with started(tmp_path) as client:
        producer = await begin(client)
        for sequence, (value, commit) in enumerate([("a", False), ("b", True)]):
            await old_transaction(client, producer, value, sequence)
            await end(client, producer, commit=commit, version=3)
        await old_transaction(client, producer, "c", 2)
        await send_idempotently(client, "d")
        specs = specs_of(client.broker.topics.get("orders"))
    keep_only(tmp_path, kept)
    steps = list(verify(directory := Directory(tmp_path), specs, SYSTEM_CLOCK))
    directory.close()
    assert [(one.file, one.first_offset) for one in steps if isinstance(one, Finding)] == [("orders.log", 4)]
    assert [one.checked_bytes for one in steps if isinstance(one, VerifyProgress)][-1] == (
        tmp_path / "orders.log"
    ).stat().st_size
    async with started(tmp_path) as client:
        assert await visible(client) == ["b", "d"]
    assert "aborted a transaction that no coordinator knows" in caplog.text


async def test_an_older_transaction_log_does_not_commit_a_newer_transaction(tmp_path: Path) -> None:
    """It has only an earlier commit of the same producer and epoch. The producer is fenced."""
    async with started(tmp_path) as client:
        producer = await begin(client)
        await old_transaction(client, producer, "a", 0)
        await end(client, producer, version=3)
    copy = files_of(tmp_path)
    async with started(tmp_path) as client:
        await old_transaction(client, producer, "b", 1)
        await commit_offset(client, producer, 5)
    put_back(tmp_path, copy, TRANSACTIONS_TOPIC, "checkpoint", "journal")
    async with started(tmp_path) as client:
        assert await visible(client) == ["a"]
        assert await fetch_offset(client, stable=True) == (ErrorCode.none, -1)
        assert await add(client, producer) is ErrorCode.producer_fenced


@pytest.mark.parametrize("commit", [True, False])
async def test_an_older_topic_log_gets_the_outcome_of_its_own_transaction(tmp_path: Path, commit: bool) -> None:
    """The outcome of a later transaction of the same producer is not applied to it."""
    async with started(tmp_path) as client:
        producer = await begin(client)
        await old_transaction(client, producer, "a", 0)
    copy = files_of(tmp_path)
    async with started(tmp_path) as client:
        await end(client, producer, commit=commit, version=3)
        await old_transaction(client, producer, "b", 1)
        await end(client, producer, commit=not commit, version=3)
        await old_transaction(client, producer, "c", 2)
    put_back(tmp_path, copy, "orders", "checkpoint", "journal")
    async with started(tmp_path) as client:
        assert await visible(client) == (["a"] if commit else [])
        assert (await end(client, producer, version=3)).error_code is ErrorCode.producer_fenced


# -- a campaign --------------------------------------------------------------------------------------------------------

KINDS = ("meta.sqlite", "checkpoint", "journal", "orders.index", "orders", TRANSACTIONS_TOPIC, "__consumer_offsets")


@dataclass
class Lives:
    """Producers in one directory, through several starts."""

    random: Random
    given: list[ProducerIdentity] = field(default_factory=list)
    hidden: set[str] = field(default_factory=set)
    """The values of transactions that nobody has committed."""
    count: int = 0

    def new_value(self) -> str:
        self.count += 1
        return chr(0x100 + self.count)

    async def live(self, client: AdminSession) -> None:
        """Write with new producers, and check their records. The last transaction may be left open."""
        before, written = await visible(client), []
        for _ in range(self.random.randint(1, 4)):
            written.append(self.new_value())
            self.given.append(ProducerIdentity(await send_idempotently(client, written[-1]), 0))
            written += await self._transact(client, ends_all=True)
        seen = await visible(client)
        assert seen[len(seen) - len(written) :] == written and seen[: len(before)] == before
        assert not self.hidden.intersection(seen)
        assert max(Counter(seen).values()) == 1
        assert len(set(self.given)) == len(self.given)
        assert not client.broker.transactions.undecided()
        await self._transact(client, ends_all=False)

    async def _transact(self, client: AdminSession, *, ends_all: bool) -> list[str]:
        """Some transactions of a new producer; returns the committed values."""
        producer, is_new, committed = await begin(client), self.random.random() < 0.5, []
        self.given.append(producer)
        for sequence in range(self.random.randint(1, 3)):
            self.hidden.add(value := self.new_value())
            sent = produce(client, producer, value) if is_new else old_transaction(client, producer, value, sequence)
            assert await sent is ErrorCode.none
            assert await commit_offset(client, producer, self.count) is ErrorCode.none
            if not ends_all and self.random.random() < 0.5:
                break
            commit = self.random.random() < 0.6
            ended = await end(client, producer, commit=commit, version=5 if is_new else 3)
            assert ended.error_code is ErrorCode.none
            if commit:
                self.hidden.remove(value)
                committed.append(value)
                assert await fetch_offset(client, stable=True) == (ErrorCode.none, self.count)
            if is_new:
                self.given.append(producer := ProducerIdentity(ended.producer_id, ended.producer_epoch))
        return committed


def has_no_orphans(client: AdminSession) -> bool:
    transactions = client.broker.transactions
    return {part.producer_id for part in transactions.undecided()} <= {
        row.producer_id for row in transactions.rows() if row.is_open
    }


@pytest.mark.parametrize("seed", more_at_length(8, 400))
@pytest.mark.slow
async def test_new_producers_lose_nothing_whatever_was_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """G8: files of any kind vanish or are older. No id or epoch is given out twice, every new record is stored and
    visible once, nothing uncommitted ever becomes visible, and no reader waits."""
    monkeypatch.setattr(hanging, "DOUBTFUL_TRANSACTION_WAIT_S", 0)
    random, clock = Random(seed), StillClock()
    lives, copies = Lives(random), [{}]
    for _ in range(5):
        clock.ms += 1
        async with started(tmp_path, clock) as client:
            await until(partial(has_no_orphans, client))
            await lives.live(client)
        copies.append(files_of(tmp_path))
        kinds = random.sample(KINDS, random.choice([1, 2, 3, len(KINDS)]))
        for kind in kinds:
            put_back(tmp_path, random.choice(copies), kind)
        if {"orders", TRANSACTIONS_TOPIC, "__consumer_offsets"}.intersection(kinds):
            copies = [{}]  # their offsets may be given out again, so older files are of another history
