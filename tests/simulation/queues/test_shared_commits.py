"""How many commits and deliveries jobs need, in virtual time; and that sharing them loses nothing."""

import asyncio
from collections import Counter
from itertools import count, pairwise
from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace
from tests.simulation.cluster import machine
from tests.simulation.queues.connections import Network, connected
from tests.simulation.queues.workers import Worker
from tests.unit.broker.queues.rig import (
    GROUP,
    TOPIC,
    ClusterRig,
    Rig,
    SingleRig,
    on_a_cluster,
    on_both_engines,
    on_one_broker,
)

from logmq.broker.broker import BrokerCore
from logmq.broker.producing.contents import Content, append_of
from logmq.broker.queues.messages.reading import JobReader
from logmq.model import TopicPartition
from logmq.wire.jobs import Ack, JobId, Outcome

LINGER_S = 0.25


@pytest.fixture(autouse=True)
def lingering(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "CONFIG", replace(machine.CONFIG, cluster_linger_ms=round(LINGER_S * 1000)))


class AtCoordinator:
    """A cluster as a worker sees it once it has found the group's coordinator."""

    def __init__(self, rig: ClusterRig) -> None:
        self._rig = rig
        self.clock = rig.clock
        self.config = machine.CONFIG

    @property
    def broker(self) -> BrokerCore:
        return max([server.broker for server in self._rig.cluster.servers], key=self._rig._coordinates)


# -- a cluster ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("concurrency", "prefetch"), [(1, 0), (20, 0), (5, 45)])
@on_a_cluster
async def test_each_commit_brings_a_worker_all_the_jobs_that_it_may_hold(
    rig: ClusterRig, concurrency: int, prefetch: int
) -> None:
    """The jobs end at different times within the linger."""
    random = Random(1)
    longest_s = 0.01 if prefetch else 0.15
    await rig.create(partitions=2)
    for partition in (0, 1):
        await rig.send(*[b"%f" % random.uniform(0, longest_s) for _ in range(600)], partition=partition)
    async with connected(AtCoordinator(rig)) as network:
        worker = Worker(network, concurrency=concurrency, prefetch=prefetch)
        while not worker.started:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        await asyncio.sleep(1)
        before = len(worker.started)
        await asyncio.sleep(12 * LINGER_S)
        assert len(worker.started) - before >= 11 * (concurrency + prefetch)
        await worker.stop()


@pytest.mark.parametrize("prefetch", [0, 4])
@pytest.mark.parametrize("crash_s", [0.02, 0.12, 0.22])
@on_a_cluster
async def test_no_job_starts_before_the_outcome_that_made_room_for_it_is_durable(
    rig: ClusterRig, prefetch: int, crash_s: float
) -> None:
    """The worker dies with the coordinator. So no more jobs run again than it may hold, and none is lost."""
    await rig.create()
    await rig.configure(queue_backoff_ms=0)
    await rig.send(*[b"0.01"] * 100)
    async with connected(AtCoordinator(rig)) as network:
        worker = Worker(network, concurrency=3, prefetch=prefetch, lock_time=3)
        while len(worker.started) < 20:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        await asyncio.sleep(crash_s)
        network.on_request = network.on_response = lambda _: False
        network.cut()
        await rig.restart(crash=True)
        await asyncio.sleep(10)
        left = await rig.take(100)

    runs = Counter(worker.offsets + [job.id.offset for job in left])
    assert sorted(runs) == [*range(100)]
    assert runs.total() <= 100 + 3 + prefetch


@on_a_cluster
async def test_a_take_does_not_wait_for_an_outcome_that_arrives_while_it_reads(rig: ClusterRig) -> None:
    await rig.create()
    await rig.send(b"first", b"second")
    (first,) = await rig.take(1)
    broker = AtCoordinator(rig).broker
    stored = []

    async def select(*arguments, original=JobReader.select, **options):
        await asyncio.sleep(1.5 * LINGER_S)
        ack = Ack(TOPIC, 0, [first.id.offset], Outcome.DONE, first.token)
        broker.queues.workers.acknowledge_here(GROUP, [ack], [TOPIC], stored.append, is_urgent=False)
        return await original(*arguments, **options)

    with patch.object(JobReader, "select", select):
        assert len(await rig.take(1)) == 1
    assert not stored


@on_a_cluster
async def test_an_old_result_does_not_wait_for_the_commit_of_a_new_one(rig: ClusterRig) -> None:
    await rig.create()
    await rig.send(b"old", b"new")
    old, new = await rig.take(2)
    await rig.ack(old, json=b"1")
    acknowledging = asyncio.ensure_future(rig.ack(new, json=b"2"))
    await asyncio.sleep(0.02)

    assert (await rig.broker.queues.job(GROUP, TOPIC, old.id)).result == b"1"
    assert not acknowledging.done()
    await acknowledging


@pytest.mark.parametrize("end", ["done", "rejected", "duplicate"])
@pytest.mark.parametrize("lookup_s", [0, 0.003])
@on_both_engines
async def test_a_job_is_reported_as_ended_only_when_that_is_stored(rig: Rig, end: str, lookup_s: float) -> None:
    """Nobody else waits for the end to be stored. The lookup comes before its commit, or during it."""
    await rig.create()
    await rig.send(b"job", dedup_id="a")
    (job,) = await rig.take()
    broker = rig.broker if isinstance(rig, SingleRig) else AtCoordinator(rig).broker
    coordinator = broker.queues.coordinators.of(GROUP)
    id = job.id
    if end == "duplicate":
        id = JobId(0, await rig.send(b"job", dedup_id="a"))
        await rig.report()
    else:
        await asyncio.sleep(1)
        outcome = Outcome.DONE if end == "done" else Outcome.REJECT
        coordinator.acks.apply(GROUP, "w", [Ack(TOPIC, 0, [id.offset], outcome, job.token)], [])

    if lookup_s:
        coordinator.log.when_stored(lambda _: None)
        await asyncio.sleep(lookup_s)
    assert (await broker.queues.job(GROUP, TOPIC, id)).state in {None, "dead"}

    loaded = type(coordinator.log)(broker.led, coordinator.log._partition, coordinator.log._write_size_max)
    await loaded.load()
    (state,) = loaded.queues.values()
    assert state.partitions[0].has_read(id.offset)
    assert state.partitions[0].state_of(id.offset) in {None, "dead"}


# -- many groups -------------------------------------------------------------------------------------------------------


def send(rig: SingleRig) -> None:
    """Without a task, which the scheduler might hold back."""
    topic = rig.broker.topics.get(TOPIC)
    rig.broker.records.append([append_of(topic, TopicPartition(TOPIC, 0), [Content(b"0")], rig.clock.now_ms())])


async def ten_groups(rig: SingleRig, network: Network) -> list[Worker]:
    """Commits take no time from now on."""
    await rig.create()
    workers = [Worker(network, f"g{number}", concurrency=50) for number in range(10)]
    await asyncio.sleep(1)
    rig.store._committer._may_commit_here = lambda _: True
    return workers


@on_one_broker
async def test_a_steady_trickle_reaches_many_groups_in_batches(rig: SingleRig) -> None:
    """Each message has its own commit, since the disk is fast."""
    async with connected(rig) as network:
        workers = await ten_groups(rig, network)
        metrics = rig.store.metrics
        commit_count = metrics.commits
        for number in range(200):
            asyncio.get_running_loop().call_later(0.001 * number, send, rig)
        await asyncio.sleep(0.25)
        assert metrics.commits - commit_count >= 150
        for worker in workers:
            assert worker.offsets == [*range(200)]
            assert len({hold.token for hold in worker.started}) <= 70


@on_one_broker
async def test_a_producer_that_waits_for_each_job_is_hardly_ever_delayed(rig: SingleRig) -> None:
    """Its jobs follow each other more quickly than the hand-overs under load do."""

    def on_start(_: object) -> None:
        if len(workers[0].started) < 200 and not next(start_counts) % 10:
            times_s.append(loop.time())
            send(rig)

    loop = asyncio.get_running_loop()
    times_s: list[float] = []
    start_counts = count(1)
    async with connected(rig) as network:
        workers = await ten_groups(rig, network)
        for worker in workers:
            worker.on_start = on_start
        send(rig)
        await asyncio.sleep(2)
    delays_s = [later - earlier for earlier, later in pairwise(times_s)]
    assert len(delays_s) == 198
    assert sum(delay_s > 0.002 for delay_s in delays_s) <= 5
