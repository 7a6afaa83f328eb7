"""After silent drops, all that a client does continues within five seconds. Slow links and brokers are no drops."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq
from logmq.broker.producer_ids import ProducerIds
from logmq.broker.queues.operations.reports import QueueReports
from logmq.client import connect
from logmq.client.address import Address
from logmq.client.errors import ConnectionLost
from logmq.client.records import record_batches
from logmq.client.streams import MessageStream

GOAL_S = 5
CALM_S = 15
"""After this time, a client has forgotten its guesses."""
COMPACTED = {"cleanup.policy": "compact"}

with_each_drop = pytest.mark.parametrize("by_proxy", [False, True], ids=["packets", "proxy"])


@asynccontextmanager
async def after_a_drop(simulation: Simulation, by_proxy: bool) -> AsyncIterator[None]:
    """Drop the test's connections. The block has to end within the goal."""
    simulation.network.drop_connections(current_party(), by_proxy=by_proxy)
    async with asyncio.timeout(GOAL_S):
        yield


def address_of(simulation: Simulation) -> Address:
    return Address(simulation.hosts[0].name, PORT)


def echo_of(mq: logmq.AsyncClient):
    @mq.task(name="echo", max_attempts=1)
    async def echo(number: int) -> int:
        return number

    return echo


@pytest.mark.slow
@with_each_drop
@on_both_engines
async def test_each_call_continues_and_acts_once(simulation: Simulation, by_proxy: bool) -> None:
    async def transact() -> None:
        async with mq.transaction() as transaction:
            transaction.send(topic, b"")

    async def read() -> list:
        return [message async for message in topic.read()]

    mq = simulation.client(timeout=5)
    topic, echo, keys = mq.topic("t"), echo_of(mq), iter("ab")
    await topic.send(b"")
    await mq.queue("g", "t").create()
    calls = [
        lambda: echo.enqueue(1),
        lambda: topic.send(b""),
        lambda: topic.send(b"", key=next(keys), if_last=None),
        transact,
        read,
        lambda: topic.get("a"),
        mq.queue("g", "t").info,
        mq.queue("g", "t").pause,
    ]
    for call in calls:
        await call()
        async with after_a_drop(simulation, by_proxy):
            await call()
        await asyncio.sleep(CALM_S)
    assert len(await read()) == 7


@with_each_drop
@on_one_broker
async def test_one_dead_connection_condemns_its_siblings(simulation: Simulation, by_proxy: bool) -> None:
    mq = simulation.client()
    await mq.topic("t").send(b"")
    await asyncio.gather(mq.topics(), mq.topics())
    async with after_a_drop(simulation, by_proxy):
        await mq.topics()
    async with asyncio.timeout(0.5):
        await asyncio.gather(mq.topics(), mq.topics(), mq.topic("t").send(b""))


@pytest.mark.slow
@with_each_drop
@on_either_engine(consumer_session_timeout_ms=6000, consumer_heartbeat_interval_ms=2000)
async def test_all_readers_continue(simulation: Simulation, by_proxy: bool, caplog) -> None:
    mq = simulation.client(timeout=300)
    await mq.create_topic("t", 1, COMPACTED)
    topic = mq.topic("t")
    over_http = record_batches(MessageStream(address_of(simulation), "t", 0, "latest", None, True, 10), decodes=False)
    async with topic.subscribe() as alone, topic.subscribe("g") as in_group, topic.table() as table:
        readers = [anext(alone), anext(in_group), topic.get("k", timeout=60), anext(over_http)]
        waits = asyncio.gather(*readers, anext(topic.jobs("workers")))
        await asyncio.sleep(4.3)

        async with after_a_drop(simulation, by_proxy):
            await simulation.client().topic("t").send(b"new", key="k")
            assert all(await waits)
            while not len(table):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        await asyncio.sleep(10)
    await over_http.aclose()
    assert "expelled" not in caplog.text


@with_each_drop
@pytest.mark.parametrize("pause_s", [0, 4.5])
@on_either_engine
async def test_jobs_continue_and_lose_no_attempt(simulation: Simulation, by_proxy: bool, pause_s: float) -> None:
    """After the pause, the worker has a new stream, while the old one still looks alive to the broker."""
    echo_of(mq := simulation.client())
    worker = simulation.party("worker")
    working = worker.start(simulation.work(mq, concurrency=4))
    echo = echo_of(simulation.client())
    await asyncio.sleep(10)  # a new cluster still moves its partitions
    await (await echo.enqueue(0)).result()
    await asyncio.sleep(1)

    simulation.network.drop_connections(worker, by_proxy=by_proxy)
    await asyncio.sleep(pause_s)
    async with after_a_drop(simulation, by_proxy):
        jobs = [await echo.enqueue(number) for number in range(2)]
        assert [await job.result() for job in jobs] == [0, 1]
    assert not working.done()


@on_one_broker
async def test_the_low_level_client_outlasts_an_outage_and_reports_a_drop(simulation: Simulation) -> None:
    async with connect(address_of(simulation)) as connection:
        simulation.network.cut_off(current_party(), 20)
        await connection.produce("t", b"")
        await asyncio.gather(simulation.stall_storage(20), connection.produce("t", b""))
        following = asyncio.ensure_future(anext(aiter(connection.follow("t"))))
        await asyncio.sleep(60)

        async with after_a_drop(simulation, by_proxy=False):
            errors = await asyncio.gather(following, connection.ping(), return_exceptions=True)
        assert [type(error) for error in errors] == [ConnectionLost, ConnectionLost]
        with pytest.raises(ConnectionLost):
            await connection.ping()


# -- what is not a drop ------------------------------------------------------------------------------------------------


def count_connections(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    def counted(*arguments, **options):
        opened.append(arguments)
        return create(*arguments, **options)

    loop = asyncio.get_running_loop()
    opened, create = [], loop.create_connection
    monkeypatch.setattr(loop, "create_connection", counted)
    return opened


@pytest.mark.parametrize(("bytes_per_s", "partition_count"), [(64_000, 1), (250_000, 8)])
@on_one_broker
async def test_a_slow_upload_outlasts_the_timeout(simulation: Simulation, bytes_per_s, partition_count) -> None:
    """Nothing is sent twice, and a send that has to wait behind the upload succeeds too."""
    mq = simulation.client(timeout=3)
    await mq.create_topic("t", partition_count)
    simulation.network.limit_rate(current_party(), bytes_per_s)
    began_s = simulation.now_s

    values = [Random(number).randbytes(10_000) for number in range(150)]
    sends = [mq.topic("t").send(value, partition=number % partition_count) for number, value in enumerate(values)]
    uploading = asyncio.gather(*sends)
    await asyncio.sleep(1)
    await asyncio.gather(uploading, mq.topic("other").send(b""))
    assert simulation.now_s - began_s < 1.2 * 1_500_000 / bytes_per_s


@on_one_broker
async def test_a_drop_late_in_an_upload_leaves_time_for_another_attempt(simulation: Simulation) -> None:
    simulation.network.limit_rate(current_party(), 64_000)
    sending = asyncio.ensure_future(simulation.client(timeout=5).topic("t").send(Random(1).randbytes(700_000)))
    await asyncio.sleep(8)
    simulation.network.drop_connections(current_party())
    assert (await sending).offset == 0


@on_one_broker
async def test_a_stalled_disk_causes_no_storm(simulation: Simulation, monkeypatch) -> None:
    topic = simulation.client(timeout=300).topic("t")
    await topic.send(b"")
    opened = count_connections(monkeypatch)
    await asyncio.gather(simulation.stall_storage(60), *[topic.send(b"") for _ in range(20)])
    assert len(opened) == 4, "two probes and two replacements"
    assert (await topic.send(b"")).offset == 21


@on_one_broker
async def test_long_polls_are_not_probed(simulation: Simulation, monkeypatch) -> None:
    echo_of(mq := simulation.client())
    await mq.create_topic("t", 1, COMPACTED)
    topic = mq.topic("t")
    waits = [simulation.work(mq), topic.get("k", timeout=None), anext(topic.jobs("j")), anext(topic.subscribe("g"))]
    waiting = [asyncio.ensure_future(wait) for wait in waits]
    await asyncio.sleep(10)
    opened = count_connections(monkeypatch)
    await asyncio.sleep(60)
    assert opened == []
    assert not any(wait.done() for wait in waiting)


@on_one_broker
async def test_a_frozen_broker_does_not_hold_up_a_wait_with_a_timeout(simulation: Simulation) -> None:
    echo = echo_of(simulation.client())
    job = await echo.enqueue(1)
    simulation.hosts[0].party.freeze()
    for wait in [job.result(1), echo.job(job.uuid).result(1)]:
        began_s = simulation.now_s
        with pytest.raises(logmq.TimedOut):
            await wait
        assert simulation.now_s - began_s < 3.1


@on_one_broker
async def test_the_first_enqueue_takes_five_round_trips(simulation: Simulation) -> None:
    """One to connect, three for the set-up, and one to send."""
    await echo_of(simulation.client()).enqueue(0)
    simulation.network.latency_s = 0.25
    began_s = simulation.now_s
    await echo_of(simulation.client()).enqueue(1)
    assert round((simulation.now_s - began_s) / 0.5) == 5


@on_one_broker
async def test_a_wrong_guess_does_not_cost_a_frozen_worker_its_lock(simulation: Simulation) -> None:
    """One job's outcome waits for the disk, so the stream is replaced. The other job then holds the GIL."""

    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        await asyncio.sleep(int(job.value))

    mq, worker = simulation.client(), simulation.party("worker")
    await mq.topic("t").send_many([b"1", b"1000"])
    working = worker.start(simulation.client().topic("t").work(handle, "g", concurrency=2))
    await asyncio.sleep(0.5)
    await simulation.stall_storage(4)
    worker.freeze()
    await asyncio.sleep(100)
    assert (await mq.queue("g", "t").info()).running == 1
    assert not working.done()


@on_one_broker
async def test_a_wrong_guess_does_not_delay_a_slow_read(simulation: Simulation, monkeypatch) -> None:
    async def report_slowly(*arguments, **options):
        await asyncio.sleep(4)
        return await report(*arguments, **options)

    mq = simulation.client(timeout=5)
    await mq.queue("g", "t").create()
    report = QueueReports._reports
    monkeypatch.setattr(QueueReports, "_reports", report_slowly)

    began_s = simulation.now_s
    await mq.queue("g", "t").info()
    assert round(simulation.now_s - began_s) == 4


@pytest.mark.parametrize("condition", [{}, {"if_last": None}], ids=["send", "conditional"])
@on_one_broker
async def test_a_wrong_guess_costs_no_timeout(simulation: Simulation, condition, monkeypatch, caplog) -> None:
    """The repeated request takes as long as the first one would have."""

    async def issue_slowly(ids):
        await asyncio.sleep(4.5)
        return await issue(ids)

    issue = ProducerIds.next
    monkeypatch.setattr(ProducerIds, "next", issue_slowly)
    assert (await simulation.client(timeout=5).topic("t").send(b"", key="k", **condition)).offset == 0
    assert "retrying" not in caplog.text


@pytest.mark.parametrize("condition", [{}, {"if_end": 1}], ids=["send", "conditional"])
@on_one_broker
async def test_a_send_to_a_stalled_disk_still_times_out(simulation: Simulation, condition) -> None:
    topic = simulation.client(timeout=5).topic("t")
    await topic.send(b"", key="k", if_last=None)
    stall = asyncio.ensure_future(simulation.stall_storage(20))
    with pytest.raises(logmq.TimedOut):
        await asyncio.wait_for(topic.send(b"", key="k", **condition), 8)
    await stall
