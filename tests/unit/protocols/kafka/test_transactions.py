"""Transactions as Kafka's clients run them: old ones step by step, new ones with a new epoch for each."""

import asyncio
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from tests.support.wrong_reads import misreading, skips_one
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.transaction_requests import (
    ORDERS,
    SECOND,
    add,
    begin,
    commit_offset,
    end,
    fetch_offset,
    fetched,
    produce,
)

from logmq.broker.groups.caller import Caller
from logmq.broker.groups.entries import StoredOffset
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.config import HOUR
from logmq.limits import TRANSACTION_TIMEOUT_MAX_MS, TRANSACTIONAL_ID_RETENTION_MS
from logmq.records.records import decode


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        await session.make("orders", 2)
        yield session


async def test_readers_see_a_transaction_when_it_is_committed(client: AdminSession) -> None:
    """Until then only those that read uncommitted records do."""
    producer = await begin(client)
    assert await produce(client, producer, "ab") is ErrorCode.none
    assert await fetched(client, committed=False) == ("ab", [], 0)
    assert await fetched(client, committed=True) == ("", [], 0)
    assert (await client.broker.records.read(ORDERS, 0, 1000)).data == b""
    assert (await end(client, producer)).error_code is ErrorCode.none
    assert await fetched(client, committed=True) == ("ab", [], 3)


async def test_an_aborted_transaction_is_named_to_clients_and_hidden_from_others(client: AdminSession) -> None:
    """Kafka's clients leave it out by themselves, by the list beside the records."""
    producer = await begin(client)
    await produce(client, producer, "ab")
    ended = await end(client, producer, commit=False)
    following = ProducerIdentity(ended.producer_id, ended.producer_epoch)
    await produce(client, following, "c")
    await end(client, following)
    assert await fetched(client, committed=True) == ("abc", [(producer.producer_id, 0)], 5)
    chunk = await client.broker.records.read(ORDERS, 0, 1000)
    assert [record.value for record in decode(chunk.data, 1000)] == [b"c"]


async def test_aborted_records_are_not_sent_if_they_are_deleted_during_the_read(
    client: AdminSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The list of aborted transactions would no longer have them, so the client would take them as committed."""
    producer = await begin(client)
    await produce(client, producer, "ab")
    await end(client, producer, commit=False)
    store = client.broker.led
    read = store.read

    async def read_and_trim(*arguments: Any, **options: Any) -> Any:
        chunk = await read(*arguments, **options)
        await store.trim(ORDERS, 3)
        return chunk

    monkeypatch.setattr(store, "read_nowait", lambda *_, **__: None)
    monkeypatch.setattr(store, "read", read_and_trim)
    assert await fetched(client, committed=True) == ("", [], -1)


async def test_a_fetch_fails_if_the_store_skips_a_batch(client: AdminSession) -> None:
    producer = await begin(client)
    await produce(client, producer, "a")
    await produce(client, producer, "b", sequence=1)
    with misreading(client.broker.led, "orders", skips_one):
        assert await fetched(client, committed=False) == ("", [], -1)


async def test_each_transaction_of_a_new_client_has_an_epoch(client: AdminSession) -> None:
    """So a record of the last one that arrives late is refused. A repeated request gets the same answer."""
    producer = await begin(client)
    await produce(client, producer, "a")
    for _ in range(2):
        ended = await end(client, producer)
        assert (ended.error_code, ended.producer_id, ended.producer_epoch) == (ErrorCode.none, producer.producer_id, 1)
    assert await produce(client, producer, "b", sequence=1) is ErrorCode.invalid_producer_epoch
    assert (await end(client, producer, commit=False)).error_code is ErrorCode.invalid_txn_state


@pytest.mark.parametrize("version", [0, 2, 3, 4])
async def test_an_old_client_keeps_its_epoch(client: AdminSession, version: int) -> None:
    """It adds each partition first, and its sequence goes on."""
    producer = await begin(client, version=min(version, 2))
    for number in range(2):
        assert await add(client, producer, version=min(version, 3)) is ErrorCode.none
        assert await produce(client, producer, "a", number, version=9) is ErrorCode.none
        for _ in range(2):
            assert (await end(client, producer, version=version)).error_code is ErrorCode.none
    assert (await end(client, producer, commit=False, version=version)).error_code is ErrorCode.invalid_txn_state
    assert await fetched(client, committed=True) == ("aa", [], 4)


@pytest.mark.parametrize("id", ["", "x" * 10_000])
async def test_an_id_that_is_not_allowed_is_refused(client: AdminSession, id: str) -> None:
    """The client gets an error that it does not repeat the request for."""
    asked = await client.ask("init_producer_id", 5, transactional_id=id, transaction_timeout=60 * SECOND)
    assert asked.error_code is ErrorCode.invalid_request


async def test_a_partition_that_was_never_added_is_refused(client: AdminSession) -> None:
    """It would never get a marker. So is a transactional record without a transactional id."""
    producer = await begin(client)
    assert await produce(client, producer, "a", version=10) is ErrorCode.invalid_txn_state
    assert await produce(client, producer, "a", version=11) is ErrorCode.transaction_abortable
    assert await produce(client, producer, "a", id=None) is ErrorCode.invalid_record
    assert await add(client, producer, "nothing") is ErrorCode.unknown_topic_or_partition
    assert client.broker.records.bounds(ORDERS).high_watermark == 0


async def test_a_new_producer_fences_the_old_one(client: AdminSession) -> None:
    """Its unfinished transaction is aborted."""
    old = await begin(client)
    await produce(client, old, "a")
    new = await begin(client)
    assert new.producer_id == old.producer_id and new.epoch > old.epoch
    assert await produce(client, old, "b", sequence=1) is ErrorCode.invalid_producer_epoch
    assert (await end(client, old)).error_code is ErrorCode.producer_fenced
    assert (await end(client, old, version=1)).error_code is ErrorCode.invalid_producer_epoch
    assert await fetched(client, committed=True) == ("a", [(old.producer_id, 0)], 2)


async def test_a_producer_goes_on_after_an_error(client: AdminSession) -> None:
    """It names the epoch that it had, and gets the next one; only once, however often it asks."""
    producer = await begin(client)
    had = {"producer_id": producer.producer_id, "producer_epoch": producer.epoch}
    asked = {"transactional_id": "pay", "transaction_timeout": SECOND, **had}
    for _ in range(2):
        assert (await client.ask("init_producer_id", **asked)).producer_epoch == producer.epoch + 1
    asked["producer_epoch"] = 7
    assert (await client.ask("init_producer_id", **asked)).error_code is ErrorCode.producer_fenced


async def test_an_abandoned_transaction_ends_by_its_timeout(client: AdminSession) -> None:
    """It is aborted. Its producer cannot commit it, but aborts it too and goes on with the next one."""
    producer = await begin(client, patience=5 * SECOND)
    await produce(client, producer, "a")
    coordinator = client.broker.transactions.of("pay")
    client.clock.ms += 4_999
    await coordinator.sweep()
    assert client.broker.records.bounds(ORDERS).last_stable_offset == 0
    client.clock.ms += 1
    await coordinator.sweep()
    assert client.broker.records.bounds(ORDERS).last_stable_offset == 2
    assert await produce(client, producer, "b", sequence=1) is ErrorCode.invalid_producer_epoch
    assert await commit_offset(client, producer, 5) is ErrorCode.invalid_producer_epoch
    assert (await end(client, producer, commit=False, version=4)).error_code is ErrorCode.producer_fenced
    assert (await end(client, producer)).error_code is ErrorCode.invalid_txn_state
    ended = await end(client, producer, commit=False)
    following = ProducerIdentity(ended.producer_id, ended.producer_epoch)
    assert await produce(client, following, "c") is ErrorCode.none
    assert (await end(client, following)).error_code is ErrorCode.none


async def test_a_fenced_producer_does_not_get_the_epoch_of_its_successor(client: AdminSession) -> None:
    """With one epoch for both, a partition would take the records of one for repeats of the other's (KIP-360)."""
    old = await begin(client)
    await begin(client)
    had = {"producer_id": old.producer_id, "producer_epoch": old.epoch}
    asked = await client.ask("init_producer_id", 5, transactional_id="pay", transaction_timeout=SECOND, **had)
    assert asked.error_code is ErrorCode.producer_fenced


async def test_an_id_is_forgotten_a_week_after_its_last_use(client: AdminSession) -> None:
    """All ids are looked at once an hour, but one with a transaction stays in any case."""
    await begin(client, "unused")
    producer = await begin(client)
    await produce(client, producer, "a")
    await end(client, producer)
    coordinator = client.broker.transactions.of("pay")
    await coordinator.sweep()
    client.clock.ms += TRANSACTIONAL_ID_RETENTION_MS - HOUR
    later = await begin(client)
    for _ in range(2):
        client.clock.ms += HOUR
        await coordinator.sweep()
    assert [row.id for row in client.broker.transactions.rows()] == ["pay"]
    await produce(client, later, "b")
    assert (await end(client, later)).error_code is ErrorCode.none
    client.clock.ms += TRANSACTIONAL_ID_RETENTION_MS
    await coordinator.sweep()
    assert client.broker.transactions.rows() == []


async def test_a_transaction_takes_a_quarter_of_an_hour_at_most(client: AdminSession) -> None:
    """Readers wait for it."""
    too_long = timedelta(milliseconds=TRANSACTION_TIMEOUT_MAX_MS + 1)
    asked = await client.ask("init_producer_id", transactional_id="pay", transaction_timeout=too_long)
    assert asked.error_code is ErrorCode.invalid_transaction_timeout


@pytest.mark.parametrize("commit", [True, False])
async def test_offsets_count_with_their_transaction(client: AdminSession, commit: bool) -> None:
    """Until then, who asks for a stable offset is told to wait."""
    producer = await begin(client)
    assert await commit_offset(client, producer, 5) is ErrorCode.none
    assert await fetch_offset(client, stable=True) == (ErrorCode.unstable_offset_commit, -1)
    assert await fetch_offset(client, stable=False) == (ErrorCode.none, -1)
    await end(client, producer, commit=commit)
    assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5 if commit else -1)


async def test_an_old_client_adds_its_group_first(client: AdminSession) -> None:
    """Without that, its offsets are refused."""
    producer = await begin(client)
    assert await commit_offset(client, producer, 5, version=3) is ErrorCode.invalid_txn_state
    fields = {"transactional_id": "pay", "producer_id": producer.producer_id, "producer_epoch": producer.epoch}
    assert (await client.ask("add_offsets_to_txn", **fields, group_id="g")).error_code is ErrorCode.none
    assert await commit_offset(client, producer, 5, version=3) is ErrorCode.none
    await end(client, producer, version=3)
    assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5)


async def test_an_offset_that_comes_too_late_counts_in_no_transaction(
    client: AdminSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its transaction ends while it is stored, and the next one begins with the same group and epoch."""
    producer = await begin(client)
    transactions, store = client.broker.transactions.of("pay"), client.broker.groups.of("g").commit

    async def store_late(*arguments: Any) -> Any:
        await transactions.end("pay", producer, commit=True, raises_epoch=False)
        await transactions.add("pay", producer, groups=("g",))
        return await store(*arguments)

    monkeypatch.setattr(client.broker.groups.of("g"), "commit", store_late)
    assert await commit_offset(client, producer, 5) is ErrorCode.transaction_abortable
    await transactions.end("pay", producer, commit=True, raises_epoch=False)
    assert await fetch_offset(client, stable=True) == (ErrorCode.none, -1)


async def test_an_offset_is_pending_from_the_moment_it_is_accepted(client: AdminSession) -> None:
    """Otherwise the next owner of the partition could resume from the old offset while this one is being stored."""
    offsets = {ORDERS: StoredOffset(5, 0)}
    storing = asyncio.ensure_future(client.broker.groups.of("g").commit("g", Caller(""), -1, offsets, 7))
    await asyncio.sleep(0)
    assert client.broker.groups.pending_offsets("g") == {ORDERS}
    await storing


async def test_a_transaction_ends_in_memory_too_if_its_request_is_cancelled(client: AdminSession) -> None:
    """As when the connection of another broker ends while the markers are being stored."""
    producer = await begin(client)
    await commit_offset(client, producer, 5)
    ending = asyncio.ensure_future(client.broker.transactions.end("pay", producer, commit=True))
    while not client.store.store_statistics().waiting_calls:  # noqa: ASYNC110
        await asyncio.sleep(0)
    ending.cancel()
    await begin(client)
    assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5)


async def test_everything_is_there_after_a_restart(tmp_path: Path) -> None:
    """An undecided transaction goes on, with its offsets, and committed ones stay."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        producer = await begin(client)
        await produce(client, producer, "a")
        await commit_offset(client, producer, 5)
    async with admin_session(tmp_path) as client:
        assert await fetched(client, committed=True) == ("", [], 0)
        assert await fetch_offset(client, stable=True) == (ErrorCode.unstable_offset_commit, -1)
        assert await produce(client, producer, "b", sequence=1) is ErrorCode.none
        assert (await end(client, producer)).error_code is ErrorCode.none
    async with admin_session(tmp_path) as client:
        assert await fetched(client, committed=True) == ("ab", [], 3)
        assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5)


async def test_a_commit_from_several_restarts_ago_is_fenced(tmp_path: Path) -> None:
    """Flink commits the transactions of a savepoint again. It goes on if they are fenced, but not on other errors."""
    producers = []
    for _ in range(4):
        async with admin_session(tmp_path) as client:
            if not producers:
                await client.make("orders")
            producer = await begin(client)
            await produce(client, producer, "a")
            assert (await end(client, producer)).error_code is ErrorCode.none
            for earlier in producers:
                assert (await end(client, earlier)).error_code is ErrorCode.producer_fenced
            producers.append(producer)


async def test_a_deleted_topic_holds_up_no_transaction(client: AdminSession) -> None:
    """Its marker is left out."""
    producer = await begin(client)
    await produce(client, producer, "a")
    await client.broker.drop_topic("orders")
    assert (await end(client, producer)).error_code is ErrorCode.none


async def test_administrators_find_and_end_a_hanging_transaction(client: AdminSession) -> None:
    """By its id, by its partition, and by how long it takes."""
    producer = await begin(client)
    await produce(client, producer, "a")
    client.clock.ms += 10_000
    for filters, count in [({}, 1), ({"duration_filter": 9_999}, 1), ({"duration_filter": 10_000}, 0)]:
        listed = await client.ask("list_transactions", state_filters=("Ongoing",), producer_id_filters=(), **filters)
        assert len(listed.transaction_states) == count
    unknown = await client.ask("list_transactions", state_filters=("Odd",), producer_id_filters=())
    assert (unknown.unknown_state_filters, unknown.transaction_states) == (("Odd",), ())
    described = await client.ask("describe_transactions", transactional_ids=("pay", "other"))
    mine, other = described.transaction_states
    assert (mine.transaction_state, mine.topics[0].topic, mine.topics[0].partitions) == ("Ongoing", "orders", (0,))
    assert other.error_code is ErrorCode.transactional_id_not_found
    topic = {"name": "orders", "partition_indexes": (0,)}
    seen = (await client.ask("describe_producers", topics=(topic,))).topics[0].partitions[0].active_producers[0]
    assert (seen.producer_id, seen.current_txn_start_offset) == (producer.producer_id, 0)
    marker = {
        "producer_id": producer.producer_id, "producer_epoch": producer.epoch, "transaction_result": False,
        "topics": (topic,), "coordinator_epoch": 0,
    }  # fmt: skip
    await client.ask("write_txn_markers", markers=(marker,))
    assert client.broker.records.bounds(ORDERS).last_stable_offset == 2


async def test_a_new_transactional_id_ignores_the_producer_id_of_the_request(client: AdminSession) -> None:
    """@platformatic/kafka sends 0 instead of -1. For an id that is in use, Kafka fences that, too."""
    request = {"transactional_id": "pay", "transaction_timeout": SECOND, "producer_id": 0, "producer_epoch": 0}
    first = await client.ask("init_producer_id", 5, **request)
    assert first.error_code is ErrorCode.none
    assert await produce(client, ProducerIdentity(first.producer_id, first.producer_epoch), "a") is ErrorCode.none
    assert (await client.ask("init_producer_id", 5, **request)).error_code is ErrorCode.producer_fenced
