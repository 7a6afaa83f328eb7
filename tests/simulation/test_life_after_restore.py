"""What is written after a restore: producers go on with a directory whose files are missing or of different ages."""

from collections import Counter
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path
from random import Random

import pytest
from kio.schema.errors import ErrorCode
from tests.simulation.restores import files_of, keep_only, old_transaction, put_back, started, visible
from tests.simulation.seeds import more_at_length
from tests.support.batches import with_producer
from tests.support.clocks import MovedClock
from tests.support.moved_time import skip_until
from tests.unit.protocols.kafka.admin_session import AdminSession
from tests.unit.protocols.kafka.transaction_requests import (
    add,
    begin,
    commit_offset,
    end,
    fetch_offset,
    produce,
)

from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.model import TRANSACTIONS_TOPIC
from logmq.records.records import BatchRecord, encode
from logmq.runtime.clock import SYSTEM_CLOCK
from logmq.storage.engine import specs_of
from logmq.storage.local.files import Directory
from logmq.storage.local.verify import Finding, VerifyProgress, verify


async def send_idempotently(client: AdminSession, value: str) -> int:
    """Send a record as a new idempotent producer; returns its id."""
    given = await client.ask("init_producer_id", 4, transactional_id=None, transaction_timeout=timedelta(0))
    data = with_producer(encode([BatchRecord(0, 0, None, value.encode())]), given.producer_id, 0, 0)
    topic = {"name": "orders", "partition_data": ({"index": 0, "records": data},)}
    asked = await client.ask("produce", 9, transactional_id=None, acks=-1, timeout=timedelta(0), topic_data=(topic,))
    assert asked.responses[0].partition_responses[0].error_code is ErrorCode.none
    return given.producer_id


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
        async with started(tmp_path, MovedClock(MovedClock(1_000_000_000).ms + number)) as client:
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
async def test_new_producers_lose_nothing_whatever_was_restored(tmp_path: Path, seed: int) -> None:
    """G8: files of any kind vanish or are older. No id or epoch is given out twice, every new record is stored and
    visible once, nothing uncommitted ever becomes visible, and no reader waits."""
    random, clock = Random(seed), MovedClock(1_000_000_000)
    lives, copies = Lives(random), [{}]
    for _ in range(5):
        clock.ms += 1
        async with started(tmp_path, clock) as client:
            await skip_until(partial(has_no_orphans, client), 60)
            await lives.live(client)
        copies.append(files_of(tmp_path))
        kinds = random.sample(KINDS, random.choice([1, 2, 3, len(KINDS)]))
        for kind in kinds:
            put_back(tmp_path, random.choice(copies), kind)
        if {"orders", TRANSACTIONS_TOPIC, "__consumer_offsets"}.intersection(kinds):
            copies = [{}]  # their offsets may be given out again, so older files are of another history
