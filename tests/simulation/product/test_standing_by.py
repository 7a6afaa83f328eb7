"""Brokers that cannot reach each other: only one serves, and the others stand by."""

import asyncio
from random import Random

import pytest
from tests.simulation.cluster.world import Faults, Link
from tests.simulation.parties import current_party
from tests.simulation.product.brokers import PORT, Host, cluster
from tests.simulation.product.simulation import Simulation, simulate

import logmq
from logmq.config import Config
from logmq.storage.cluster import engine
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.metadata.applicants import JOINING, TURN
from logmq.storage.cluster.metadata.doubts import DOUBTS
from logmq.storage.cluster.monitoring.overview import overview
from logmq.storage.life import Phase

DATABASE = "postgresql://database/app"
FOR_GOOD_S = 10_000


class Platform:
    """Starts containers, behind a router that sends connections to them in turn."""

    def __init__(self, simulation: Simulation, url: str | None) -> None:
        self.simulation = simulation
        self.hosts: list[Host] = []
        self.network = simulation.network
        self._url = url
        self._tasks = []
        self.mq = logmq.AsyncClient(f"router:{PORT}")
        self.network.aliases["router"] = []

    def start(self, advertise: str | None = "router") -> Host:
        config = Config(cluster=self._url, advertise=advertise and (advertise, PORT))
        host = cluster(self.network, config, self.simulation.random, 0, len(self.hosts) + 1)[-1]
        self.hosts.append(host)
        self.network.aliases["router"].append(host.name)
        self.run(host.start())
        return host

    async def started(self, phase: Phase, advertise: str | None = "router") -> Host:
        host = self.start(advertise)
        await reaches(host, phase)
        return host

    def run(self, work) -> None:
        self._tasks.append(asyncio.ensure_future(work))

    def keys(self, prefix: str) -> list[str]:
        return [key for key in self.simulation.services.world.values if key.startswith(prefix)]

    async def reasons(self) -> list[str]:
        link = Link(self.simulation.services.world, self.simulation.random, Faults())
        return [one.reason for one in (await overview(link)).standbys]


async def reaches(host: Host, phase: Phase, within_s: float = 3) -> None:
    async with asyncio.timeout(within_s):
        while host.life.phase is not phase:  # noqa: ASYNC110 - each process has another life
            await asyncio.sleep(0.02)


async def transact(mq: logmq.AsyncClient) -> None:
    async with mq.transaction() as transaction:
        transaction.send(mq.topic("ledger"), b"entry")


async def ask(host: Host, request: bytes) -> bytes:
    """All that a broker says before it closes the connection."""
    reader, writer = await asyncio.open_connection(host.name, PORT)
    writer.write(request)
    return await reader.read()


@pytest.fixture(params=[DATABASE, None], ids=["postgresql", "etcd"])
def on_platform(request, tmp_path, monkeypatch):
    """Runs a scenario. Each container has a host name and a network of its own."""
    monkeypatch.setattr(engine, "this_machine", lambda: f"boot/{current_party().name}")
    monkeypatch.setattr(engine, "this_network", lambda: current_party().name)

    def run(scenario, seed: int = 1) -> None:
        simulate(
            lambda simulation: scenario(Platform(simulation, request.param)), Random(seed), tmp_path, broker_count=0
        )

    return run


def test_no_call_raises_in_overlapping_deployments(on_platform):
    async def scenario(platform: Platform) -> None:
        old = await platform.started(Phase.SERVING)
        topic = platform.mq.topic("t")
        for number in range(3):
            new = await platform.started(Phase.STANDING_BY)
            for _ in range(4):
                async with logmq.AsyncClient(f"router:{PORT}") as fresh:
                    await fresh.topic("t").send(b"during")
                    await fresh.topics()
            assert len(platform.keys(BROKERS)) == 1

            platform.run(old.restart(FOR_GOOD_S))
            async with asyncio.timeout(2):
                await reaches(new, Phase.SERVING)
                await topic.send(b"after")
            assert len([one async for one in topic.read()]) == 5 * (number + 1)
            old = new
        await asyncio.sleep(1)
        assert platform.keys(JOINING) == [TURN]

    on_platform(scenario)


@pytest.mark.parametrize("standby_count", [1, 2, 3])
def test_a_lone_client_gets_past_standbys_in_a_round_robin(on_platform, standby_count):
    async def scenario(platform: Platform) -> None:
        await platform.started(Phase.SERVING)
        for _ in range(standby_count):
            await platform.started(Phase.STANDING_BY)
        for _ in range(4):
            async with logmq.AsyncClient(f"router:{PORT}", timeout=3) as fresh:
                await fresh.topic("t").send(b"hello")

    on_platform(scenario)


def test_clients_follow_a_successor_whose_own_address_they_cannot_reach(on_platform):
    async def scenario(platform: Platform) -> None:
        old = await platform.started(Phase.SERVING, "private")
        await platform.mq.topic("t").send(b"before")
        worker, reader, teller = (logmq.AsyncClient(f"router:{PORT}") for _ in range(3))
        await transact(teller)
        async with worker.topic("t").jobs("workers") as jobs, reader.topic("t").subscribe(group="readers") as messages:
            async with await anext(jobs) as job:
                assert job.value == (await anext(messages)).value == b"before"
            new = await platform.started(Phase.STANDING_BY, "private")
            platform.run(old.restart(FOR_GOOD_S))
            async with asyncio.timeout(10):
                await reaches(new, Phase.SERVING)
                await platform.mq.topic("t").send(b"after")
                await transact(teller)
                assert (await anext(jobs)).value == b"after"
                while (await anext(messages)).value != b"after":
                    pass

    on_platform(scenario)


def test_a_standby_is_healthy_and_says_why_it_refuses(on_platform):
    async def scenario(platform: Platform) -> None:
        await platform.started(Phase.SERVING)
        standby = await platform.started(Phase.STANDING_BY)
        await asyncio.sleep(15)

        get = b"GET /%s HTTP/1.1\r\nHost: %s\r\n\r\n"
        for path in (b"healthz", b"readyz"):
            assert b"stands by" in await ask(standby, get % (path, b"localhost"))
            assert b"stands by" not in await ask(standby, get % (path, b"mq.example.com"))
        health = await ask(standby, get % (b"healthz", b"mq.example.com"))
        assert health.startswith(b"HTTP/1.1 200") and b"standing_by" in health
        for path in (b"readyz", b"topics", b"healthzz"):
            refusal = await ask(standby, get % (path, b"localhost"))
            assert refusal.startswith(b"HTTP/1.1 503") and b"TRY_AGAIN" in refusal
        assert (await ask(standby, b"PING\n")).startswith(b"ERR TRY_AGAIN this broker stands by")
        assert await ask(standby, bytes(20)) == await ask(standby, b"") == b""
        (reason,) = await platform.reasons()
        assert reason.encode() in await ask(platform.hosts[0], b"GET /cluster HTTP/1.0\r\n\r\n")
        assert reason.endswith("cannot reach it at router:8080: both advertise that address")

    on_platform(scenario)


@pytest.mark.parametrize("target", ["nowhere", "broker-1", "broker-2"], ids=["nobody", "the member", "a standby"])
def test_a_broker_joins_once_its_address_leads_to_itself(on_platform, target):
    async def scenario(platform: Platform) -> None:
        await platform.started(Phase.SERVING)
        await platform.started(Phase.STANDING_BY)
        platform.network.aliases["name"] = [target]
        new = await platform.started(Phase.STANDING_BY, "name")
        await asyncio.sleep(8)
        assert len(platform.keys(BROKERS)) == 1

        platform.network.aliases["name"] = [new.name]
        await reaches(new, Phase.SERVING, within_s=8)

    on_platform(scenario)


@pytest.mark.parametrize("seed", range(3))
def test_brokers_that_start_together_serve_one_at_a_time_under_faults(on_platform, seed):
    async def scenario(platform: Platform) -> None:
        random = platform.simulation.random
        hosts = [platform.start() for _ in range(3)]
        topic = platform.mq.topic("t")
        for number in range(4):
            for _ in range(200):
                await asyncio.sleep(0.05)
                assert len(platform.keys(BROKERS)) <= 1
            await topic.send(b"%d" % number)
            (serving,) = [host for host in hosts if host.life.phase is Phase.SERVING]
            assert len(await platform.reasons()) == 2
            platform.run(random.choice([serving.kill, serving.restart, serving.freeze, serving.cut_power])(7))
        assert [int(one.value) async for one in topic.read()] == [0, 1, 2, 3]

    on_platform(scenario, seed)


def test_a_silent_member_keeps_its_place_until_its_lease_ends(on_platform):
    async def scenario(platform: Platform) -> None:
        old = await platform.started(Phase.SERVING)
        platform.run(old.freeze(10))
        new = await platform.started(Phase.STANDING_BY)
        await asyncio.sleep(2)
        assert new.life.phase is Phase.STANDING_BY
        await reaches(new, Phase.SERVING)
        await reaches(old, Phase.STANDING_BY, within_s=10)

    on_platform(scenario)


def test_a_crashed_member_that_refuses_connections_is_not_waited_for(on_platform):
    async def scenario(platform: Platform) -> None:
        old = await platform.started(Phase.SERVING, None)
        platform.run(old.kill(FOR_GOOD_S))
        await platform.started(Phase.SERVING, None)

    on_platform(scenario)


@pytest.mark.parametrize("is_dead", [False, True])
def test_a_container_of_the_same_host_name_is_replaced_only_if_it_is_dead(on_platform, monkeypatch, is_dead):
    async def scenario(platform: Platform) -> None:
        old = await platform.started(Phase.SERVING)
        if is_dead:
            platform.run(old.kill(FOR_GOOD_S))
        new = platform.start()
        await asyncio.sleep(2)
        assert new.life.phase is (Phase.SERVING if is_dead else Phase.STANDING_BY)

    monkeypatch.setattr(engine, "this_machine", lambda: "boot/same")
    on_platform(scenario)


@pytest.mark.parametrize("on_platform", [DATABASE], indirect=True)
def test_after_a_failover_the_member_serves_again_without_doubt(on_platform):
    async def scenario(platform: Platform) -> None:
        hosts = [await platform.started(phase) for phase in (Phase.SERVING, Phase.STANDING_BY)]
        await platform.mq.topic("t").send(b"before")
        platform.simulation.services.database.promote()
        await asyncio.sleep(10)
        await platform.mq.topic("t").send(b"after")
        assert [host.life.phase for host in hosts] == [Phase.SERVING, Phase.STANDING_BY]
        assert platform.keys(DOUBTS) == []

    on_platform(scenario)


def test_a_standby_that_is_back_first_from_an_outage_lets_the_member_return(on_platform):
    async def scenario(platform: Platform) -> None:
        member = await platform.started(Phase.SERVING, None)
        standby = await platform.started(Phase.STANDING_BY, "nowhere")
        party = standby.party
        party.freeze()
        platform.run(member.freeze(18))
        await asyncio.sleep(15)
        party.thaw()
        await asyncio.sleep(10)
        assert [member.life.phase, standby.life.phase] == [Phase.SERVING, Phase.STANDING_BY]

    on_platform(scenario)
