"""A transaction that no coordinator will end gets its own outcome or is aborted, and all others are left alone."""

import asyncio
from pathlib import Path

import pytest
from kio.schema.errors import ErrorCode
from tests.simulation.interleaving.brokers import Cluster
from tests.simulation.interleaving.scenarios import ORDERS, in_cluster, undecided_count
from tests.simulation.restores import files_of, old_transaction, put_back, started, visible
from tests.support.moved_time import skip_time, skip_until
from tests.unit.broker.queues.rig import Rig, on_both_engines
from tests.unit.broker.transactions.several_leaders import records
from tests.unit.protocols.kafka.admin_session import admin_session
from tests.unit.protocols.kafka.lost_markers import lose_marker
from tests.unit.protocols.kafka.transaction_requests import ORDERS as FIRST_PARTITION
from tests.unit.protocols.kafka.transaction_requests import begin, commit_offset, end, fetch_offset, fetched

from logmq.broker.groups.entries import StoredOffset, undecided
from logmq.broker.transactions import ending, hanging, transaction
from logmq.broker.transactions.atomic_writes import parts_of
from logmq.broker.transactions.coordinator import TransactionCoordinator
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.limits import HANGING_CHECK_INTERVAL_S
from logmq.model import OFFSETS_TOPIC, TRANSACTIONS_TOPIC


@pytest.mark.parametrize("commit", [True, False])
async def test_an_older_log_of_offsets_gets_the_outcome_of_its_own_transaction(tmp_path: Path, commit: bool) -> None:
    """Not that of a later transaction of the same producer and group."""
    async with admin_session(tmp_path) as client:
        await client.make("orders")
        producer = await begin(client)
        await commit_offset(client, producer, 5)
    copy = files_of(tmp_path)
    async with admin_session(tmp_path) as client:
        await end(client, producer, commit=commit, version=3)
        assert await commit_offset(client, producer, 9) is ErrorCode.none
        await end(client, producer, commit=not commit, version=3)
    put_back(tmp_path, copy, OFFSETS_TOPIC, "checkpoint", "journal")
    async with admin_session(tmp_path) as client:
        assert await fetch_offset(client, stable=True) == (ErrorCode.none, 5 if commit else -1)


@pytest.fixture
def earlier_version(monkeypatch: pytest.MonkeyPatch) -> None:
    """Store states as earlier versions did, without the offsets at which a transaction began."""
    monkeypatch.setattr(ending, "completed", lambda row, now_ms, _=None: transaction.completed(row, now_ms))


@pytest.mark.usefixtures("earlier_version")
async def test_a_commit_of_an_earlier_version_does_not_count_for_a_later_transaction(tmp_path: Path) -> None:
    """The log of transactional ids is an older copy. No record is damaged, so no marker can have been lost."""
    async with started(tmp_path) as client:
        producer = await begin(client)
        await old_transaction(client, producer, "a", 0)
        await end(client, producer, version=3)
    copy = files_of(tmp_path)
    async with started(tmp_path) as client:
        assert await old_transaction(client, producer, "b", 1) is ErrorCode.none
    put_back(tmp_path, copy, TRANSACTIONS_TOPIC, "checkpoint", "journal")
    async with started(tmp_path) as client:
        assert await visible(client) == ["a"]
        assert not client.store.undecided(FIRST_PARTITION)


@pytest.mark.usefixtures("earlier_version")
@pytest.mark.parametrize("commit", [True, False])
async def test_a_damaged_marker_of_an_earlier_version_is_written_again(tmp_path: Path, commit: bool) -> None:
    """The outcome is that of the producer's last transaction in the partition."""
    await lose_marker(tmp_path, commit=commit)
    async with admin_session(tmp_path) as client:
        seen, aborted, stable_offset = await fetched(client, committed=True)
        assert (seen, len(aborted), stable_offset) == ("ab", 0 if commit else 1, 5)


async def test_a_transaction_with_an_unknown_outcome_is_aborted_after_a_grace_period(tmp_path: Path) -> None:
    """Both its marker and the log of transactional ids are lost."""
    await lose_marker(tmp_path, commit=True)
    (tmp_path / f"{TRANSACTIONS_TOPIC}.log").unlink()
    async with admin_session(tmp_path) as client:
        await skip_until(lambda: not client.store.undecided(FIRST_PARTITION), 60)
        assert len((await fetched(client, committed=True))[1]) == 1


async def test_a_restart_does_not_begin_the_grace_period_again(tmp_path: Path) -> None:
    await lose_marker(tmp_path, commit=True)
    (tmp_path / f"{TRANSACTIONS_TOPIC}.log").unlink()
    for _ in range(10):
        async with admin_session(tmp_path) as client:
            for _ in range(5):
                await client.broker._meta.change_entries("test", {"any": None})  # waits for the broker's own writes
                skip_time(60)
            if not client.store.undecided(FIRST_PARTITION):
                return
    pytest.fail("the transaction is still open after ten runs of five minutes")


def test_a_cluster_aborts_only_what_the_producer_has_left_behind() -> None:
    """Records of an earlier epoch and offsets from before its last decision go; its open transaction stays."""

    async def test(cluster: Cluster) -> None:
        broker = cluster.servers[0].broker

        async def write(producer: ProducerIdentity, last_decision: int, index: int) -> None:
            await broker.records.append(parts_of(records(ORDERS[index], b"a"), producer, last_decision))
            offsets = undecided({ORDERS[index]: StoredOffset(5, 0)}, last_decision)
            await broker.group_admin.commit(f"group-{index}", offsets, producer.producer_id)

        await broker.transactions.coordinators.open()
        before = await broker.transactions.begin("pay", 900_000)
        producer = await broker.transactions.end("pay", before, commit=False)
        await write(before, 0, 0)
        await asyncio.sleep(5 * HANGING_CHECK_INTERVAL_S)
        assert undecided_count(cluster) == 0
        await write(
            producer, await broker.transactions.take_part("pay", producer, ORDERS[1:2], "group-1", adds=True), 1
        )
        await asyncio.sleep(5 * HANGING_CHECK_INTERVAL_S)
        assert undecided_count(cluster) == 2
        await broker.transactions.end("pay", producer, commit=True)
        assert [bool((await broker.records.read(one, 0, 1000)).data) for one in ORDERS[:2]] == [False, True]
        assert [await broker.committed_offset(f"group-{index}", ORDERS[index]) for index in (0, 1)] == [None, 5]

    in_cluster(test)


@on_both_engines
async def test_a_broker_that_has_stopped_looks_after_no_transactions(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its store is closed next, so the periodic checks could only fail."""

    async def note(self: object) -> None:
        if asyncio.get_running_loop() is loop:  # other tests share brokers that run on threads
            checks.append(self)

    loop = asyncio.get_running_loop()
    checks: list[object] = []
    await rig.broker.transactions.coordinators.open()
    await rig.broker.transactions.begin("id", 1_000)
    leader = rig.broker.cluster.membership.leader(rig.broker.transactions.coordinators.partition_of("id"))
    for broker in [server.broker for server in rig.cluster.servers] if hasattr(rig, "cluster") else [rig.broker]:
        await broker.stop()
    monkeypatch.setattr(TransactionCoordinator, "sweep", note)
    monkeypatch.setattr(hanging.HangingTransactions, "_check", note)
    if hasattr(rig, "cluster"):  # its partitions go to the other brokers, which have stopped too
        (server,) = [one for one in rig.cluster.servers if one.broker.cluster.node == leader]
        await rig.cluster.remove(server)
    await asyncio.sleep(HANGING_CHECK_INTERVAL_S)
    assert checks == []
