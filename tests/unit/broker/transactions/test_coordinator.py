"""The coordinator of a single broker, in situations that take clients a long time or bad luck to reach."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session
from tests.unit.protocols.kafka.transaction_requests import ORDERS, SECOND, add, begin, end, fetched, produce

from logmq.broker.transactions import coordinator, transaction
from logmq.broker.transactions.transaction import Phase, ProducerIdentity
from logmq.config import HOUR
from logmq.errors import PartitionUnreadable, RetriableError, Throttled, TransactionFenced
from logmq.limits import TRANSACTIONAL_ID_RETENTION_MS
from logmq.protocols.kafka.errors import group_code


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[AdminSession]:
    async with admin_session(tmp_path) as session:
        await session.make("orders")
        yield session


async def commit(client: AdminSession, producer: ProducerIdentity, value: str) -> ProducerIdentity:
    """Run a transaction whose commit is sent twice, and return the producer's next identity."""
    assert await produce(client, producer, value) is ErrorCode.none
    ended = await end(client, producer)
    assert ended.error_code is ErrorCode.none
    assert await end(client, producer) == ended
    return ProducerIdentity(ended.producer_id, ended.producer_epoch)


async def test_a_producer_whose_epochs_run_out_continues_with_a_new_id(
    client: AdminSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whether transactions or restarts of the producer use them up."""
    monkeypatch.setattr(transaction, "EPOCH_MAX", 3)
    given = [await begin(client)]
    for value in "abcd":
        given.append(await commit(client, given[-1], value))
    given += [await begin(client) for _ in range(3)]
    assert len(set(given)) == len(given)
    assert len({one.producer_id for one in given}) == 3
    assert max(one.epoch for one in given) == 2
    assert (await fetched(client, committed=True))[0] == "abcd"


async def test_after_a_restart_the_next_epoch_comes_with_a_new_id(tmp_path: Path) -> None:
    """The directory may be an old copy, whose next epoch was given out already.

    The epoch of a known transactional id is never 0, which Flink takes to mean that it was never used.
    """
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        idle, busy = await begin(client, "idle"), await begin(client)
    async with admin_session(tmp_path) as client:
        restarted = await begin(client, "idle")
        assert restarted.producer_id != idle.producer_id
        assert restarted.epoch > 0
        assert await begin(client, "idle") == (restarted.producer_id, restarted.epoch + 1)
        assert (await commit(client, busy, "a")).producer_id != busy.producer_id


async def test_after_a_restart_an_old_client_keeps_its_id(tmp_path: Path) -> None:
    """The answer to its EndTxn has no room for a new one."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        producer = await begin(client)
    async with admin_session(tmp_path) as client:
        for sequence, value in enumerate("ab"):
            assert await add(client, producer) is ErrorCode.none
            assert await produce(client, producer, value, sequence, version=9) is ErrorCode.none
            assert (await end(client, producer, version=3)).error_code is ErrorCode.none
        assert (await fetched(client, committed=True))[0] == "ab"


async def test_the_previous_epoch_is_fenced_once_the_next_transaction_has_begun(client: AdminSession) -> None:
    """A late copy of a request from the last transaction neither ends this one nor is told that it has."""
    before = await begin(client)
    producer = await commit(client, before, "a")
    await produce(client, producer, "b")
    assert (await end(client, before)).error_code is ErrorCode.producer_fenced
    with pytest.raises(TransactionFenced):
        await client.broker.transactions.of("pay").begin("pay", 60_000, before)
    assert client.broker.transactions.of("pay").describe("pay").phase is Phase.ONGOING


async def test_a_producer_that_continues_after_a_timeout_gets_the_timeout_it_asks_for(client: AdminSession) -> None:
    """It has a new epoch already, so nothing else changes."""
    producer, pay = await begin(client, patience=SECOND), client.broker.transactions.of("pay")
    await produce(client, producer, "a")
    client.clock.ms += 1_000
    await pay.sweep()
    await pay.begin("pay", 30_000, producer)
    assert pay.describe("pay").timeout_ms == 30_000


@pytest.mark.parametrize("begins_the_next", [False, True])
async def test_a_transaction_that_ends_while_it_is_checked_is_not_aborted(
    tmp_path: Path, begins_the_next: bool
) -> None:
    """Nor is the next one. Asking whether a producer is gone takes time, during which it may commit."""
    async with admin_session(tmp_path) as client:

        async def commits_meanwhile(_id: str) -> bool:
            following = await commit(client, producer, "a")
            if begins_the_next:
                await produce(client, following, "b")
            return True

        client.broker.transactions._is_abandoned = commits_meanwhile
        await client.make("orders")
        producer, pay = await begin(client), client.broker.transactions.of("pay")
        await add(client, producer)
        for _ in range(2):  # only a transaction that was open at the last look is asked about
            if pay.describe("pay").epoch == producer.epoch:
                await pay.sweep()
        assert client.broker.records.bounds(ORDERS).last_stable_offset == 2
        assert pay.describe("pay").phase is (Phase.ONGOING if begins_the_next else Phase.COMPLETE_COMMIT)


async def test_the_number_of_transactional_ids_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Known ids go on working. Unused ones make room after a week, and do not come back with a restart."""
    monkeypatch.setattr(coordinator, "TRANSACTIONAL_ID_COUNT_MAX", 2)
    async with admin_session(tmp_path) as client:
        await begin(client, "unused")
        client.clock.ms += TRANSACTIONAL_ID_RETENTION_MS - HOUR
        await begin(client)
        with pytest.raises(Throttled, match=r"transactional id limit reached \(2\)"):
            await client.broker.transactions.begin("third", 60_000)
        await begin(client)
        client.clock.ms += 2 * HOUR
        await client.broker.transactions.of("pay").sweep()
        await begin(client, "third")
    async with admin_session(tmp_path) as client:
        assert sorted(row.id for row in client.broker.transactions.rows()) == ["pay", "third"]


@pytest.mark.parametrize(
    ("name", "version", "code"),
    [
        ("librdkafka", "2.3.0", ErrorCode.none),
        ("confluent-kafka-python", "1.9.2-rdkafka-1.9.2", ErrorCode.invalid_txn_state),
        ("kgo", "2.0.0", ErrorCode.invalid_txn_state),
    ],
)
async def test_an_abort_after_a_commit_is_confirmed_only_if_it_cannot_mean_that_commit(
    client: AdminSession, name: str, version: str, code: ErrorCode
) -> None:
    await client.ask("api_versions", 3, client_software_name=name, client_software_version=version)
    producer = await begin(client)
    await add(client, producer)
    await end(client, producer, version=3)
    assert (await end(client, producer, commit=False, version=3)).error_code is code


def test_every_retriable_error_makes_a_client_repeat_its_commit() -> None:
    """After any other code, librdkafka aborts a transaction that may have been committed."""
    retried = {ErrorCode.not_coordinator, ErrorCode.coordinator_not_available, ErrorCode.coordinator_load_in_progress}
    for kind in (RetriableError, PartitionUnreadable, *RetriableError.__subclasses__()):
        assert group_code(kind.__new__(kind)) in retried
