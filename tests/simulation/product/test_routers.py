"""Behind an HTTP router that cuts connections and has no broker at times, nothing is lost or repeated."""

import asyncio

import pytest
from tests.simulation.product.router import Router
from tests.simulation.product.simulation import (
    Simulation,
    on_a_cluster,
    on_both_engines,
    on_either_engine,
    on_one_broker,
)

import logmq
import logmq.client


async def start_worker(simulation: Simulation, runs: list[tuple[int, int]], name: str = "worker"):
    """Its jobs last for as many seconds as their values say, if those are positive."""

    async def handle(job: logmq.AsyncJob[int]) -> None:
        runs.append((job.value, job.attempt))
        await asyncio.sleep(job.value)

    async def work() -> None:
        await simulation.client().topic("t", int).work(handle, "g", concurrency=4)

    party = simulation.party(name)
    party.start(work())
    await asyncio.sleep(1)
    return party


@pytest.mark.parametrize("habit", [{"age_s": 0.7}, {"idle_s": 0.4}, {}], ids=["age", "idle", "reload"])
@on_either_engine(websocket_tunnel=True)
async def test_cut_connections_repeat_no_message_and_cost_no_lock(simulation: Simulation, habit: dict) -> None:
    router = Router(simulation, **habit)
    mq = simulation.client()
    await mq.create_topic("t", partitions=4)
    await mq.queue("g", "t").configure(lock_time=3, backoff=0)
    runs = []
    await start_worker(simulation, runs)
    await start_worker(simulation, runs, "rival")

    values = [10, *range(-40, 0)]
    for value in values:
        if not habit and value % 3 == 0:
            asyncio.get_running_loop().call_later(simulation.random.uniform(0, 0.02), router.reload)
        await mq.topic("t", int).send(value, partition=value % 4)
        await asyncio.sleep(0.2)
    await asyncio.sleep(6)

    assert sorted([message.value async for message in mq.topic("t", int).read()]) == sorted(values)
    assert sorted(runs) == [(value, 1) for value in sorted(values)]
    assert (await mq.queue("g", "t").info()).running == 0


@pytest.mark.parametrize("status", [404, 502, 503, 504])
@on_one_broker(websocket_tunnel=True)
async def test_calls_wait_for_a_router_without_a_broker(simulation: Simulation, status: int) -> None:
    async def ping() -> None:
        async with logmq.client.connect("ws://router") as connection:
            await connection.ping()

    router = Router(simulation)
    router.hosts = []
    router.status = status
    with pytest.raises(logmq.TimedOut, match=f"ws://router: the router answers {status} No Broker$"):
        await simulation.client(timeout=1).topic("t").send(b"never")

    mq = simulation.client()
    calls = asyncio.gather(mq.topic("t").send(b"once"), mq.create_topic("u"), ping())
    await asyncio.sleep(3)
    router.hosts = simulation.hosts
    await calls
    assert [message.value async for message in mq.topic("t").read()] == [b"once"]


@pytest.mark.parametrize("status", [200, 302, 403])
@on_either_engine(websocket_tunnel=True)
async def test_a_maintenance_page_is_an_outage_for_running_clients(simulation: Simulation, status: int) -> None:
    router = Router(simulation)
    topic = simulation.client().topic("t", int)
    await topic.send(-1)
    runs = []
    await start_worker(simulation, runs)

    router.hosts = []
    router.status = status
    router.reload()
    with pytest.raises(logmq.LogMQError, match="refuses the WebSocket"):  # a new client may have the wrong address
        await simulation.client().topic("t", int).send(-3)
    sending = asyncio.ensure_future(topic.send(-2))
    await asyncio.sleep(5)

    router.hosts = simulation.hosts
    await sending
    await asyncio.sleep(5)
    assert runs == [(-1, 1), (-2, 1)]


@pytest.mark.parametrize("status", [502, 503, 504])
@on_one_broker
async def test_administration_over_plain_http_waits_too(simulation: Simulation, status: int) -> None:
    router = Router(simulation)
    router.hosts = []
    router.status = status
    simulation.servers = ["http://router:80"]
    creating = asyncio.ensure_future(simulation.client().create_topic("t"))
    await asyncio.sleep(3)
    router.hosts = simulation.hosts
    await creating


@on_one_broker(websocket_tunnel=True, idle_timeout_ms=40_000)
async def test_heartbeats_keep_a_quiet_connection_open(simulation: Simulation) -> None:
    Router(simulation, idle_s=30)
    async with logmq.client.connect("ws://router") as connection:
        await connection.produce("t", b"first")
        messages = aiter(connection.follow("t", 0))
        await anext(messages)
        await asyncio.sleep(120)
        async with logmq.client.connect("ws://router") as other:
            await other.produce("t", b"second")
        assert (await anext(messages)).payload == b"second"


@on_one_broker(websocket_tunnel=True, idle_timeout_ms=60_000)
async def test_a_silent_worker_keeps_its_job_until_the_idle_timeout(simulation: Simulation) -> None:
    """It may hold the GIL, or its machine may be lost. This router would never close its connections."""
    Router(simulation)
    mq = simulation.client()
    await mq.topic("t", int).send(1000)
    await mq.queue("g", "t").configure(lock_time=3, backoff=0)
    runs = []
    silent = await start_worker(simulation, runs)
    silent.freeze()
    await start_worker(simulation, runs, "rival")

    await asyncio.sleep(58)
    assert runs == [(1000, 1)]
    await asyncio.sleep(20)
    assert runs == [(1000, 1), (1000, 2)]


@pytest.mark.parametrize("fault", ["restart", "kill", "cut_power"])
@on_a_cluster(websocket_tunnel=True)
async def test_sends_go_on_while_each_broker_is_replaced(simulation: Simulation, fault: str) -> None:
    async def replace_brokers() -> None:
        for host in simulation.hosts:
            await getattr(host, fault)(down_s=1)
            await asyncio.sleep(1)

    Router(simulation)
    mq = simulation.client()
    await mq.create_topic("t", partitions=6)
    replacing = asyncio.create_task(replace_brokers())
    count = 0
    while not replacing.done():
        await mq.topic("t", int).send(count, partition=count % 6)
        await asyncio.sleep(0.1)
        count += 1
    assert sorted([message.value async for message in mq.topic("t", int).read()]) == list(range(count))


@on_one_broker(websocket_tunnel=True)
async def test_connections_that_the_router_forgets_are_replaced(simulation: Simulation) -> None:
    Router(simulation)
    topic = simulation.client().topic("t")
    await topic.send(b"before")
    simulation.network.drop_connections(simulation.hosts[0].party)
    async with asyncio.timeout(5):
        assert (await topic.send(b"after")).offset == 1


@on_either_engine(websocket_tunnel=True, produce_rate_max_bytes=100_000)
async def test_a_quota_slows_a_tunnel_down(simulation: Simulation) -> None:
    Router(simulation)
    topic = simulation.client().topic("t")
    began_s = simulation.now_s
    for _ in range(8):
        await topic.send(bytes(100_000))
    assert simulation.now_s - began_s > 5


@on_both_engines(websocket_tunnel=True)
async def test_a_worker_has_the_whole_lock_time_to_reconnect(simulation: Simulation) -> None:
    """Even if it is cut off just before it would have renewed its lock. A dead worker gets no more than that."""
    router = Router(simulation)
    mq = simulation.client()
    await mq.topic("t", int).send(1000)
    await mq.queue("g", "t").configure(lock_time=12, backoff=0)
    runs = []
    worker = await start_worker(simulation, runs)
    await start_worker(simulation, runs, "rival")
    await asyncio.sleep(1.5)

    router.hosts = []
    router.reload()
    await asyncio.sleep(11)
    router.hosts = simulation.hosts
    await asyncio.sleep(3)
    assert runs == [(1000, 1)]

    simulation.network.kill(worker)
    await asyncio.sleep(11.5)
    assert runs == [(1000, 1)]
    await asyncio.sleep(1)
    assert runs == [(1000, 1), (1000, 2)]
