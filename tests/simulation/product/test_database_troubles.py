"""Whole brokers, while their database is slow, at its connection limit, away for a minute, or at a new address."""

import asyncio
import json
from itertools import permutations
from unittest.mock import patch

import pytest
from tests.simulation.cluster.world import Link
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_a_cluster
from tests.simulation.product.supervisor import Supervisor, passes
from tests.simulation.product.test_database_failovers import (
    DATABASE,
    on_a_database,
    recovery_count,
    rejoined,
    stored,
    values,
)

import logmq
from logmq.limits import SECURITY_AGE_MAX_S
from logmq.storage.cluster.formats import BROKERS, COUNTERS, LANES, SECRET
from logmq.storage.cluster.metadata.doubts import RECOVERY_HOLD, doubts_in
from logmq.storage.cluster.metadata.epochs import epochs_in

resuming_retention = on_a_cluster(cluster=DATABASE, cluster_resume_retention_ms=15_000)


def members(simulation: Simulation) -> set[str]:
    return {key for key in simulation.services.world.values if key.startswith(BROKERS)}


async def used_topic(simulation: Simulation):
    """A topic with one message, once each broker has its lanes."""
    topic = simulation.client().topic("t")
    await topic.send(b"before")
    await asyncio.sleep(5)
    return topic


async def redeploy(simulation: Simulation, **settings) -> None:
    for host in simulation.hosts:
        host.replace_process(**settings)
    async with asyncio.timeout(30):
        await rejoined(simulation.hosts)


# -- waiting -----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("wait_s", [(1, 2), (0, 2), (2.8, 2.8)])
@on_a_database
async def test_a_slow_database_evicts_nobody(simulation: Simulation, wait_s) -> None:
    topic = await used_topic(simulation)
    before = members(simulation)
    simulation.services.database.wait_s = wait_s
    for _ in range(10):
        await topic.send(b"slow")
        assert all([await passes(host, "/readyz") for host in simulation.hosts])
    assert members(simulation) == before


@on_a_database
async def test_users_are_served_and_revoked_through_a_slow_database(simulation: Simulation) -> None:
    """Each confirmation of the rules is outdated when it arrives, so it counts only for requests that have waited."""
    await used_topic(simulation)
    login = {"user": "ann", "password": "correct-horse"}
    await simulation.http("POST", "/users", {**login, "superuser": True})
    await redeploy(simulation, authentication="required")
    await asyncio.sleep(5)
    topic = simulation.client(**login).topic("t")
    await topic.send(b"quick")

    reader, writer = await asyncio.open_connection(simulation.hosts[0].name, PORT)

    async def ask(line: str) -> bytes:
        writer.write(f"{line}\n".encode())
        return await reader.readline()

    assert await ask(f"AUTH ann {login['password']}") == b"OK\n"
    simulation.services.database.wait_s = (1, 2)
    for _ in range(4):
        await topic.send(b"slow")
    simulation.services.database.wait_s = (2.2, 2.2)
    for _ in range(3):
        assert (await ask("PRODUCE t slower")).startswith(b"OK")

    world = simulation.services.world
    counters = json.loads(world.values[COUNTERS].value)
    counters["version"] += 1
    world.commit({}, {COUNTERS: json.dumps(counters).encode()}, ["entries/user/ann"])
    await asyncio.sleep(SECURITY_AGE_MAX_S)
    writer.write(b"PRODUCE t revoked\n")
    with pytest.raises(logmq.LogMQError):
        await topic.send(b"revoked")
    assert not any(b"revoked" in data for data in world.objects.values())


@on_a_database
async def test_a_slow_broker_has_time_to_answer_an_accusation(simulation: Simulation) -> None:
    await used_topic(simulation)
    before = members(simulation)
    simulation.services.database.wait_s = (1, 2)
    memberships = [host.broker.cluster.membership for host in simulation.hosts]
    for _ in range(2):
        for accuser, suspect in permutations(memberships, 2):
            accuser.suspect(suspect.node)
        await asyncio.sleep(40)
    assert members(simulation) == before


@pytest.mark.parametrize(("stall_s", "stay"), [(5, True), (7, False)])
@on_a_database
async def test_brokers_outlast_stalls_at_the_connection_limit(simulation: Simulation, stall_s: int, stay: bool) -> None:
    database = simulation.services.database
    topic = await used_topic(simulation)
    before = members(simulation)
    database.connections_max = 0
    for _ in range(3):
        database.stall(stall_s)
        await topic.send(b"stalled")
        await rejoined(simulation.hosts)
    assert (members(simulation) == before) == stay
    assert await values(topic) == [b"before"] + [b"stalled"] * 3
    assert recovery_count(simulation) == 0


@on_a_database
async def test_a_broker_joins_through_a_slow_database(simulation: Simulation) -> None:
    await used_topic(simulation)
    simulation.services.database.wait_s = (1, 2)
    async with asyncio.timeout(900):
        await simulation.hosts[0].kill()


@pytest.mark.parametrize(("path", "is_loss"), [("/healthz", False), ("/readyz", True)])
@on_a_database
async def test_a_supervisor_spares_the_survivors(simulation: Simulation, path: str, is_loss: bool) -> None:
    """Unless it takes readiness for health."""
    database = simulation.services.database
    topic = await used_topic(simulation)
    supervisor = Supervisor(simulation.hosts, path)
    database.is_down = True
    await asyncio.sleep(65)
    database.is_down = False
    database.promote()
    await rejoined(simulation.hosts)

    assert await values(topic) == [b"before"]
    assert bool(supervisor.replaced_count) == epochs_in(stored(simulation)).follows_loss == is_loss


@pytest.mark.parametrize("down_s", [0.6, 4, 20])
@on_a_database
async def test_sends_continue_within_two_seconds_of_a_promotion(simulation: Simulation, down_s: float) -> None:
    database = simulation.services.database
    topic = await used_topic(simulation)
    database.is_down = True
    sending = asyncio.create_task(topic.send(b"after"))
    await asyncio.sleep(down_s)
    database.is_down = False
    database.promote()
    promoted_s = simulation.now_s
    await sending
    assert simulation.now_s - promoted_s < 2


@on_a_database
async def test_a_waiting_worker_does_not_prolong_a_failover(simulation: Simulation) -> None:
    """An evicted broker cannot return the jobs of an interrupted take, since it learns of no new coordinator."""

    async def work() -> None:
        await simulation.client().topic("t").work(lambda _: asyncio.sleep(0), "g")

    topic = await used_topic(simulation)
    simulation.party("worker").start(work())
    await asyncio.sleep(3)
    simulation.services.database.promote()
    promoted_s = simulation.now_s
    await topic.send(b"after")
    assert simulation.now_s - promoted_s < 2


@on_a_cluster
async def test_lanes_are_not_listed_while_they_stay(simulation: Simulation) -> None:
    topic = await used_topic(simulation)
    await asyncio.sleep(2)
    with patch.object(Link, "under", autospec=True, side_effect=Link.under) as listings:
        for _ in range(5):
            await topic.send(b"x")
            await asyncio.sleep(1)
    assert LANES not in [call.args[1] for call in listings.call_args_list]


# -- a new address -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("event", "is_loss"), [("restart", False), ("promote", True), ("restore", True)])
@on_a_database
async def test_a_named_cluster_accepts_a_new_address(simulation: Simulation, event: str, is_loss: bool) -> None:
    """The verdict is that at the old address. It may be a copy, so the former brokers are no longer its peers."""
    world = simulation.services.world
    topic = await used_topic(simulation)
    secret = world.values[SECRET].value
    getattr(simulation.services.database, event)()
    await redeploy(simulation, cluster="postgresql://new/app", cluster_id=simulation.hosts[0].broker.cluster_id)

    assert await values(topic) == [b"before"]
    assert epochs_in(stored(simulation)).follows_loss == is_loss
    assert world.values[SECRET].value != secret


@pytest.mark.parametrize("cluster_id", [None, "the-id-of-another-one-"])
@on_a_database
async def test_other_clusters_wait_at_a_new_address(simulation: Simulation, cluster_id: str | None) -> None:
    simulation.services.database.restart()
    with pytest.raises(TimeoutError):
        await redeploy(simulation, cluster="postgresql://new/app", cluster_id=cluster_id)


@pytest.mark.parametrize(
    ("address", "is_named"), [("app.live@new", True), ("staging@pooler", True), ("app.staging@pooler", False)]
)
@on_a_cluster(cluster="postgresql://app.live@pooler", objects="s3://objects")
async def test_a_copy_never_writes_to_the_bucket(simulation: Simulation, address: str, is_named: bool) -> None:
    await used_topic(simulation)
    objects = dict(simulation.services.world.objects)
    cluster_id = simulation.hosts[0].broker.cluster_id if is_named else None
    simulation.services.database.restart()
    with pytest.raises(TimeoutError):
        await redeploy(simulation, cluster=f"postgresql://{address}", cluster_id=cluster_id)
    assert simulation.services.world.objects == objects


@pytest.mark.parametrize("user", ["rotated", "rotated.live"])
@on_a_cluster(cluster="postgresql://app.live@pooler")
async def test_a_rotated_login_is_no_new_address(simulation: Simulation, user: str) -> None:
    simulation.services.database.restart()
    await redeploy(simulation, cluster=f"postgresql://{user}@pooler")


@on_a_cluster(cluster="postgresql://app.live@pooler")
async def test_a_cluster_that_has_recorded_no_user_starts(simulation: Simulation) -> None:
    world = simulation.services.world
    record = json.loads(world.values["continuity"].value)
    del record["users"], record["is_mere_doubt"]
    world.commit({}, {"continuity": json.dumps(record).encode()}, [])
    simulation.services.database.restart()
    await redeploy(simulation)


# -- doubt -------------------------------------------------------------------------------------------------------------


async def does_retention_resume(simulation: Simulation) -> bool:
    """Either way, it waits at first, and the recovery stays reported."""
    mq = simulation.client()
    await mq.create_topic("brief", settings={"retention.ms": 1000})
    await mq.topic("brief").send(b"old")
    await asyncio.sleep(4)
    assert await values(mq.topic("brief"))

    await asyncio.sleep(16)
    has_resumed = not await values(mq.topic("brief"))
    assert (RECOVERY_HOLD not in simulation.services.world.values) == has_resumed
    assert epochs_in(stored(simulation)).follows_loss
    (problem,) = simulation.hosts[0].broker._own_store.metrics.problems.messages()
    assert "logmq cluster confirm" in problem
    assert ("has resumed" in problem) == has_resumed
    return has_resumed


@on_a_database
async def test_doubt_suspends_retention_by_default(simulation: Simulation) -> None:
    simulation.services.database.promote()
    await redeploy(simulation)
    assert not await does_retention_resume(simulation)


@pytest.mark.parametrize("events", ["promote", "promote promote", "restore", "restore promote", "promote restore"])
@resuming_retention
async def test_retention_resumes_unless_there_was_a_restore(simulation: Simulation, events: str) -> None:
    for event in events.split():
        getattr(simulation.services.database, event)()
        await redeploy(simulation)
    assert await does_retention_resume(simulation) == ("restore" not in events)


@pytest.mark.parametrize("frozen_s", [1, 25, 45])
@resuming_retention
async def test_a_proven_loss_waits_for_the_operator(simulation: Simulation, frozen_s: int) -> None:
    """Also if the proof comes after the verdict, or after retention has resumed."""
    database = simulation.services.database
    survivor, *others = simulation.hosts
    snapshot = database.snapshot()
    await survivor.broker._meta.take_producer_ids(1)
    survivor.party.freeze()
    database.go_back(snapshot)
    database.promote()
    for host in others:
        host.replace_process()
    await asyncio.sleep(frozen_s)
    survivor.party.thaw()
    await rejoined(simulation.hosts)

    assert "gone back in time" in doubts_in(stored(simulation))[-1]
    assert not await does_retention_resume(simulation)
