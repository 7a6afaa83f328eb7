"""Exactly-once processing under race conditions: the real coordinators and engines with a seeded scheduler."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from tests.simulation.interleaving.brokers import Cluster
from tests.simulation.interleaving.campaign import run_campaign
from tests.simulation.interleaving.scenarios import ORDERS, in_cluster, undecided_count
from tests.simulation.seeds import SEED_VARIABLE, seeds
from tests.simulation.stored_scenarios import check_exposed
from tests.unit.broker.transactions.several_leaders import records

from logmq.broker.groups.entries import StoredOffset
from logmq.broker.groups.pending import PendingOffsets
from logmq.broker.tables.coordinators import Coordinators
from logmq.broker.transactions import coordinator, transaction
from logmq.broker.transactions.atomic_writes import parts_of
from logmq.broker.transactions.transaction import ProducerIdentity
from logmq.errors import InvalidTransactionState, TransactionFenced, Unavailable
from logmq.limits import HANGING_CHECK_INTERVAL_S
from logmq.storage.producers import Producers

Patch = pytest.MonkeyPatch


def check(engine: str, seed: int, directory: Path) -> None:
    anomalies, history = run_campaign(engine, seed, directory)
    assert not anomalies, f"to run it again: {SEED_VARIABLE}={seed}"
    assert history.committed_count > 30


@pytest.mark.parametrize(("engine", "seed"), [("local", n) for n in seeds(2)] + [("cluster", n) for n in seeds(1)])
@pytest.mark.slow
def test_every_input_is_processed_exactly_once(tmp_path: Path, engine: str, seed: int) -> None:
    """No committed record is lost, no aborted one is visible, no input is skipped or repeated, and nothing hangs."""
    check(engine, seed, tmp_path)


@pytest.mark.long
@pytest.mark.parametrize(("engine", "seed"), [(engine, n) for engine in ("local", "cluster") for n in range(100, 250)])
def test_every_input_is_processed_exactly_once_with_many_seeds(tmp_path: Path, engine: str, seed: int) -> None:
    check(engine, seed, tmp_path)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_history(tmp_path: Path) -> None:
    """This makes a failure reproducible."""
    (tmp_path / "a").mkdir(), (tmp_path / "b").mkdir()
    assert run_campaign("local", 0, tmp_path / "a") == run_campaign("local", 0, tmp_path / "b")


# -- planted bugs ------------------------------------------------------------------------------------------------------


def offsets_after_the_end(patch: Patch) -> None:
    patch.setattr(PendingOffsets, "check_undecided", lambda *_: None)


def records_after_the_marker(patch: Patch) -> None:
    patch.setattr(Producers, "_check_transaction", lambda *_: None)


def a_zombie_learns_the_next_epoch(patch: Patch) -> None:
    def renewed(one: transaction.TransactionState, *arguments: Any) -> transaction.TransactionState:
        return transaction.renewed(one, *arguments[:-1], one.identity)

    patch.setattr(coordinator, "renewed", renewed)


def a_table_is_loaded_twice(patch: Patch) -> None:
    async def open(self: Coordinators[Any]) -> None:
        was_open = self.is_open
        await original(self)
        for index in [] if was_open else list(self._loaded):
            loaded = await self._load(self.partition_of(index))
            self._loaded[index].close()
            self._loaded[index] = loaded

    original = Coordinators.open
    patch.setattr(Coordinators, "open", open)


def coordinator_of(cluster: Cluster, id: str) -> coordinator.TransactionCoordinator:
    brokers = [server.broker for server in cluster.servers]
    return next(one.transactions.of(id) for one in brokers if one.led.leads(one.transactions.partition_of(id)))


async def requests_after_an_abort(cluster: Cluster) -> None:
    broker = cluster.servers[0].broker
    await broker.transactions.coordinators.open()
    producer = await broker.transactions.begin("pay", 60_000)
    last = await broker.transactions.take_part("pay", producer, [ORDERS[0]], "billing", adds=True)
    await coordinator_of(cluster, "pay").end("pay", producer, commit=False, raises_epoch=False)
    await asyncio.sleep(1)

    await broker.records.append(parts_of(records(ORDERS[0], b"late"), producer, last))
    with suppress(InvalidTransactionState):
        offsets = {ORDERS[0]: StoredOffset(5, 0, last_decision=last)}
        await broker.group_admin.commit("billing", offsets, producer.producer_id)
    assert undecided_count(cluster) == 0


async def a_fenced_producer_asks_for_an_epoch(cluster: Cluster) -> None:
    transactions = cluster.servers[0].broker.transactions
    await transactions.coordinators.open()
    zombie = await transactions.begin("pay", 60_000)
    successor = await transactions.begin("pay", 60_000)
    with suppress(TransactionFenced):
        assert await coordinator_of(cluster, "pay").begin("pay", 60_000, zombie) != successor


async def a_broker_opens_tables_that_it_serves(cluster: Cluster) -> None:
    first, second = [server.broker.transactions.coordinators for server in cluster.servers[:2]]
    await first.open()
    await asyncio.sleep(2)
    in_use = second.all()
    await second.open()
    assert in_use and second.all() == in_use


@pytest.mark.release
@pytest.mark.parametrize(
    ("plant", "scenario"),
    [
        (offsets_after_the_end, requests_after_an_abort),
        (records_after_the_marker, requests_after_an_abort),
        (a_zombie_learns_the_next_epoch, a_fenced_producer_asks_for_an_epoch),
        (a_table_is_loaded_twice, a_broker_opens_tables_that_it_serves),
    ],
)
def test_a_stored_scenario_exposes_a_planted_bug(plant: Callable[[Patch], None], scenario: Any) -> None:
    check_exposed(plant, lambda: in_cluster(scenario))


@pytest.mark.parametrize(
    ("plant", "engine", "anomaly"),
    [
        (offsets_after_the_end, "local", ("hanging offsets", "input skipped")),
        (records_after_the_marker, "local", ("aborted read", "hanging transaction")),
        (a_zombie_learns_the_next_epoch, "local", "shared epoch"),
        (a_table_is_loaded_twice, "cluster", "refused without a fault"),
    ],
)
@pytest.mark.long
def test_the_campaign_finds_a_planted_bug(
    tmp_path: Path, monkeypatch: Patch, plant: Callable[[Patch], None], engine: str, anomaly: str | tuple[str, ...]
) -> None:
    plant(monkeypatch)
    for seed in range(30):
        (directory := tmp_path / str(seed)).mkdir()
        if any(one.startswith(anomaly) for one in run_campaign(engine, seed, directory)[0]):
            return
    pytest.fail("no seed has shown it")


# -- transactions without an owner, in a cluster -----------------------------------------------------------------------


@pytest.mark.parametrize("is_killed", [True, False])
def test_an_abandoned_atomic_write_is_aborted_within_seconds(is_killed: bool) -> None:
    """Its broker has died or cancelled it. The coordinator does not wait for the timeout of a minute."""

    async def test(cluster: Cluster) -> None:
        victim = cluster.servers[0]
        victim.broker.atomic_writer._commit = lambda *_: asyncio.Future()
        storing = asyncio.ensure_future(victim.broker.atomic_writer.store([records(one, b"a") for one in ORDERS], {}))
        await asyncio.sleep(5)
        assert undecided_count(cluster) == len(ORDERS), "a slow one goes on"
        if is_killed:
            await cluster.replace(victim, is_killed=True)
        else:
            storing.cancel()
        await asyncio.sleep(10 if is_killed else 2)
        assert undecided_count(cluster) == 0
        assert [(await cluster.servers[0].broker.records.read(one, 0, 1000)).data for one in ORDERS] == [b""] * 8

    in_cluster(test)


def test_an_atomic_write_whose_repeated_commit_is_fenced_is_not_reported_as_aborted() -> None:
    """The answer to the commit is lost, and a late copy of the first request arrives before the repetition."""

    async def test(cluster: Cluster) -> None:
        async def end_twice(id: str, producer: ProducerIdentity, *, commit: bool) -> ProducerIdentity:
            await end(id, producer, commit=commit)
            await broker.transactions.begin(id, 60_000)
            return await end(id, producer, commit=commit)

        broker = cluster.servers[0].broker
        end, broker.transactions.end = broker.transactions.end, end_twice
        with pytest.raises(Unavailable, match="whether the transaction was committed is unknown"):
            await broker.atomic_writer.store([records(one, b"a") for one in ORDERS], {})
        assert all([(await broker.records.read(one, 0, 1000)).data for one in ORDERS])

    in_cluster(test)


def test_a_transaction_that_no_coordinator_knows_is_aborted(caplog: pytest.LogCaptureFixture) -> None:
    """This happens if etcd is restored to an earlier time. A transaction that has a coordinator is left alone."""

    async def test(cluster: Cluster) -> None:
        broker = cluster.servers[0].broker
        await broker.records.append(parts_of(records(ORDERS[0], b"a"), ProducerIdentity(7, 3), 0))
        await broker.group_admin.commit("billing", {ORDERS[0]: StoredOffset(5, 0)}, 7)
        await asyncio.sleep(2.5 * HANGING_CHECK_INTERVAL_S)
        producer = await broker.transactions.begin("pay", 600_000)
        last = await broker.transactions.take_part("pay", producer, [ORDERS[1]], adds=True)
        await broker.records.append(parts_of(records(ORDERS[1], b"b"), producer, last))
        await asyncio.sleep(5 * HANGING_CHECK_INTERVAL_S)
        assert undecided_count(cluster) == 1
        await broker.transactions.end("pay", producer, commit=True)
        assert [bool((await broker.records.read(one, 0, 1000)).data) for one in ORDERS[:2]] == [False, True]
        assert await broker.committed_offset("billing", ORDERS[0]) is None

    in_cluster(test)
    assert caplog.text.count("aborted a transaction that no coordinator knows") == 2
