"""A producer that takes a new transactional id for each checkpoint, as Flink's exactly-once sink does."""

import asyncio
from datetime import timedelta

import pytest
from kio.schema.errors import ErrorCode
from msgspec.structs import replace
from tests.unit.protocols.kafka.admin_session import admin_session
from tests.unit.protocols.kafka.transaction_requests import ORDERS, add, begin, end, fetched, produce

from logmq.broker.transactions import coordinator
from logmq.config import DAY, HOUR, Config
from logmq.errors import Throttled, TransactionFenced
from logmq.storage import producers


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(coordinator, "TRANSACTIONAL_ID_COUNT_MAX", 6)
    monkeypatch.setattr(coordinator, "TRANSACTIONAL_IDS_IDLE_MAX", 1)
    monkeypatch.setattr(coordinator, "TRANSACTION_ARCHIVE_BLOCK_COUNT", 2)
    monkeypatch.setattr(producers, "ENDED_PRODUCERS_MAX", 2)


def table_of(client):
    return client.broker.transactions.of("any").table


async def prepare(client, id, value):
    producer = await begin(client, id)
    assert await add(client, producer, id=id) is ErrorCode.none
    assert await produce(client, producer, value, version=9, id=id) is ErrorCode.none
    return producer


async def checkpoints(client, numbers, version=3, interval_ms=0):
    given = []
    for number in numbers:
        client.clock.ms += interval_ms
        id = f"sink-0-{number}"
        given.append(await prepare(client, id, "."))
        assert (await end(client, given[-1], version=version, id=id)).error_code is ErrorCode.none
        await client.broker.transactions.of(id).sweep()
    return given


async def test_a_year_of_checkpoints_keeps_a_week_of_ids(tmp_path):
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        await checkpoints(client, range(365), interval_ms=DAY)
    async with admin_session(tmp_path) as client:
        table = table_of(client)
        assert 7 <= len(table) + table.archive.count <= 8
        assert all(table.get(f"sink-0-{number}") for number in range(358, 365))


@pytest.mark.parametrize("version", [3, 5])
@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_a_job_recovers_from_an_old_checkpoint(tmp_path, version, has_snapshot):
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        prepared = await prepare(client, "other-job", "p")
        saved, *later = await checkpoints(client, range(20), version)
        await prepare(client, "sink-0-20", "x")
        if has_snapshot:
            await table_of(client).accept_loss()

    async with admin_session(tmp_path) as client:
        for id, producer in [("other-job", prepared), ("sink-0-0", saved)]:
            assert (await end(client, producer, version=version, id=id)).error_code is ErrorCode.none

        number = 1
        while (probe := await begin(client, f"sink-0-{number}")).epoch > 0:
            assert probe.producer_id > later[-1].producer_id, "the directory may be an old copy"
            await client.broker.transactions.of("any").sweep()
            number += 1
        assert number == 21

        _, aborted, stable_offset = await fetched(client, committed=True)
        assert (len(aborted), stable_offset) == (1, client.broker.records.bounds(ORDERS).high_watermark)


async def test_an_idle_producer_goes_on_and_its_predecessor_stays_fenced(tmp_path):
    """Although both are in the archive, and their partition has forgotten them."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        zombie = await begin(client)
        await checkpoints(client, range(4))
        idle = await prepare(client, "pay", "a")
        await end(client, idle, version=3)
        await checkpoints(client, range(4, 9), interval_ms=2 * HOUR)
        await client.store.maintain()
        assert len(await client.store.producers(ORDERS)) <= 2

        assert await produce(client, zombie, "z", version=9) is ErrorCode.invalid_producer_epoch
        assert (await end(client, zombie, version=3)).error_code is ErrorCode.producer_fenced
        with pytest.raises(TransactionFenced):
            await client.broker.transactions.of("pay").begin("pay", 60_000, zombie)

        await add(client, idle)
        await produce(client, idle, "b", 1, version=9)  # the partition asks for a retry
        assert await produce(client, idle, "b", 1, version=9) is ErrorCode.none
        assert (await end(client, idle, version=3)).error_code is ErrorCode.none
        assert (await fetched(client, committed=True))[0].replace(".", "") == "ab"


async def test_an_id_that_is_used_while_it_is_archived_keeps_its_new_state(tmp_path):
    async with admin_session(tmp_path) as client:
        first = await begin(client)
        table = table_of(client)
        renewed = replace(table.get("pay"), epoch=first.epoch + 1)
        await asyncio.gather(table.write([renewed]), table.archive_oldest(1))
        assert (table.archive.get("pay").identity, table.get("pay")) == (first, renewed)


async def test_archived_ids_are_listed(tmp_path):
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        first, *_ = await checkpoints(client, range(5))
        for wanted, count in [((), 5), ((first.producer_id,), 1)]:
            answer = await client.ask("list_transactions", 0, state_filters=(), producer_id_filters=wanted)
            assert len(answer.transaction_states) == count


async def test_a_shorter_expiration_makes_room_in_a_full_archive(tmp_path, monkeypatch):
    monkeypatch.setattr(coordinator, "TRANSACTION_ARCHIVE_SIZE_MAX", 1)
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        await checkpoints(client, range(8))
        with pytest.raises(Throttled, match="transactional_id_expiration_ms"):
            await client.broker.transactions.begin("new", 60_000)

    async with admin_session(tmp_path, Config(data_dir=tmp_path, transactional_id_expiration_ms=HOUR)) as client:
        client.clock.ms += 2 * HOUR
        await client.broker.transactions.of("any").sweep()
        await checkpoints(client, range(8, 16))


async def test_the_longest_timeout_is_a_setting(tmp_path):
    async with admin_session(tmp_path, Config(data_dir=tmp_path, transaction_max_timeout_ms=HOUR)) as client:
        await client.make("orders")
        producer = await begin(client, patience=timedelta(hours=1))
        await produce(client, producer, "a")
        client.clock.ms += HOUR - 1
        await client.broker.transactions.of("pay").sweep()
        assert (await end(client, producer)).error_code is ErrorCode.none

        refused = await client.ask("init_producer_id", 5, transactional_id="x", transaction_timeout=timedelta(hours=2))
        assert refused.error_code is ErrorCode.invalid_transaction_timeout
