"""The timers of a worker: heartbeats, locks, time limits, and how long a job that has lost its worker runs alone."""

import asyncio

import pytest
from tests.simulation.product import brokers
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_one_broker

import logmq
from logmq.api.kafka.cluster import ClusterClient
from logmq.api.kafka.job_links import JobLinks
from logmq.api.worker.sources.stream import JobStream
from logmq.client.address import Address
from logmq.wire.job_messages import JobsRequest
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest

ANSWER_S = 0.1
"""Enough for the simulated latencies of a few requests."""


class Endless:
    """Its handler notes when each job starts, and never returns."""

    def __init__(self, simulation: Simulation) -> None:
        self.starts_s: list[float] = []
        self._simulation = simulation

    async def handle(self, job: logmq.AsyncJob[bytes]) -> None:
        self.starts_s.append(self._simulation.now_s)
        await asyncio.Event().wait()


@on_one_broker
async def test_heartbeats_keep_an_idle_stream_open(simulation: Simulation, monkeypatch) -> None:
    def noting(stream: JobStream, stop):
        streams.append(stream)
        return run(stream, stop)

    streams, run = [], JobStream.run
    monkeypatch.setattr(JobStream, "run", noting)
    mq, jobs = simulation.client(), Endless(simulation)
    await mq.create_topic("t")
    worker = asyncio.create_task(mq.topic("t").work(jobs.handle, "g"))
    await asyncio.sleep(120)
    assert not jobs.starts_s

    await mq.topic("t").send(b"job")
    await asyncio.sleep(ANSWER_S)
    assert (len(jobs.starts_s), len(streams)) == (1, 1)
    worker.cancel()


@on_one_broker
async def test_a_worker_with_a_long_job_gets_the_next_one_without_a_heartbeat(simulation: Simulation) -> None:
    """It confirms the delivery by itself, as no outcome follows it in time."""
    mq, jobs = simulation.client(), Endless(simulation)
    await mq.create_topic("t")
    worker = asyncio.create_task(mq.topic("t").work(jobs.handle, "g", concurrency=3))
    for count in (1, 2):
        await asyncio.sleep(1)
        await mq.topic("t").send(b"long")
        await asyncio.sleep(ANSWER_S)
        assert len(jobs.starts_s) == count
    worker.cancel()


@on_one_broker
async def test_a_task_past_its_time_limit_is_cancelled(simulation: Simulation) -> None:
    async def hang(job: logmq.AsyncJob[bytes]) -> None:
        began_s = simulation.now_s
        try:
            await asyncio.Event().wait()
        finally:
            durations_s[job.attempt] = simulation.now_s - began_s

    durations_s: dict[int, float] = {}
    mq = simulation.client()
    queue = mq.queue("g", "t")
    await queue.configure(max_attempts=3, backoff=0)
    await mq.topic("t").send(b"job")

    await mq.topic("t").work(hang, "g", time_limit=60, timeout=0)
    assert durations_s == pytest.approx({1: 60, 2: 60, 3: 60}, abs=0.01)
    assert "in hang\n    await asyncio.Event().wait()" in (await queue.list_jobs("failed"))[0].error


@on_one_broker
async def test_a_long_suspect_holds_up_others_for_thirty_seconds(simulation: Simulation) -> None:
    """The next suspects and other jobs then start beside it."""

    async def take_all() -> None:
        async with simulation.client().worker("g", ["t"], lock_time=5) as worker:
            assert len(await worker.take(3)) == 3
            await asyncio.Event().wait()

    mq, jobs = simulation.client(), Endless(simulation)
    await mq.queue("g", "t").configure(backoff=0)
    await mq.topic("t").send_many([b"a", b"b", b"c"])
    for name in ("first", "second"):
        lost = simulation.party(name)
        lost.start(take_all())
        await asyncio.sleep(1)
        simulation.network.kill(lost)
        await asyncio.sleep(6)

    began_s = simulation.now_s
    worker = asyncio.create_task(mq.topic("t").work(jobs.handle, "g", concurrency=50))
    await mq.topic("t").send(b"innocent")
    await asyncio.sleep(120)
    assert [start_s - began_s for start_s in jobs.starts_s] == pytest.approx([0, 30, 30, 30], abs=3 * ANSWER_S)
    worker.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("place", [0, 1, 3])
@on_one_broker
async def test_only_the_job_that_kills_its_workers_fails_among_long_suspects(simulation: Simulation, place) -> None:
    mq, crashes = simulation.client(), asyncio.Queue()
    await mq.queue("g", "t").configure(backoff=0, max_attempts=5, lock_time=5)
    await mq.topic("t").send_many([b"long"] * place + [b"killer"] + [b"long"] * (3 - place))

    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        await asyncio.sleep(2)
        if job.value == b"killer":
            crashes.put_nowait(None)
        await asyncio.sleep(10 if job.value == b"short" else 60)

    for number in range(5):
        party = simulation.party(f"worker-{number}")
        party.start(simulation.client().topic("t").work(handle, "g", concurrency=50))
        await mq.topic("t").send(b"short")
        await asyncio.wait_for(crashes.get(), 600)
        simulation.network.kill(party, 0)
        await asyncio.sleep(6)

    await mq.topic("t").work(handle, "g", concurrency=50, timeout=1)
    assert [job.id for job in await mq.queue("g", "t").list_jobs("failed")] == [f"0-{place}"]


@on_one_broker
async def test_which_connection_keeps_a_lock(simulation: Simulation) -> None:
    """The one that last renewed it, also if another job of the lock is finished elsewhere; not an earlier client's."""

    async def take(links: JobLinks, *, keeps_locks: bool) -> Taken:
        request = JobsRequest("g", [], TakeRequest({"t": None}, "worker", 2, 0, lock_ms), keeps_locks)
        (taken,) = (await links.ask(request, 60)).taken
        return taken

    async def delayed_and_running() -> tuple[int, int]:
        info = await queue.info()
        assert (info.ready, info.failed) == (0, 0)
        return info.delayed, info.running

    lock_ms = 30_000
    mq = simulation.client()
    queue = mq.queue("g", "t")
    await queue.configure(backoff=3600)
    await mq.topic("t").send_many([b"job"] * 4)
    first, second = [JobLinks(ClusterClient([Address(simulation.hosts[0].name, PORT)], 60)) for _ in range(2)]

    await take(second, keeps_locks=False)
    kept = await take(first, keeps_locks=True)
    await second.ask(JobsRequest("g", [Ack("t", 0, [2, 3], Outcome.EXTEND, kept.token, lock_ms)], None, True), 60)
    await first.ask(JobsRequest("g", [Ack("t", 0, [2], Outcome.DONE, kept.token)], None), 60)
    first.close()
    await asyncio.sleep(1.5 * lock_ms / 1000)
    assert await delayed_and_running() == (2, 1)

    second.close()
    await asyncio.sleep(lock_ms / 1000)
    assert await delayed_and_running() == (3, 0)


@pytest.fixture
def long_linger(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(brokers, "LINGER_MS", 250)


@pytest.mark.usefixtures("long_linger")
@pytest.mark.parametrize("idle_s", [None, 0, 0.1])
@on_a_cluster
async def test_a_timeout_does_not_cost_each_job_a_second_commit(simulation: Simulation, idle_s: float | None) -> None:
    """One commit stores a job's outcome and locks the next job, so one slot runs four jobs in four lingers."""
    starts_s = []
    stop = asyncio.Event()

    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        starts_s.append(simulation.now_s)
        if len(starts_s) == 25 and idle_s is None:
            stop.set()

    mq = simulation.client()
    await mq.create_topic("t")
    await mq.topic("t").send_many([b"job"] * 25)
    await mq.topic("t").work(handle, "g", timeout=idle_s, stop=stop)

    assert len(starts_s) == 25
    assert 20 / (starts_s[-1] - starts_s[-21]) == pytest.approx(4, rel=0.15)
    assert simulation.now_s - starts_s[-1] < 1


@on_one_broker
async def test_a_worker_with_a_timeout_ends_soon_after_its_last_job(simulation: Simulation) -> None:
    mq, ends_s = simulation.client(), []

    async def handle(job: logmq.AsyncJob[bytes]) -> None:
        ends_s.append(simulation.now_s)

    await mq.topic("t").send_many([b"job"] * 5)
    await mq.topic("t").work(handle, "g", timeout=0)
    assert len(ends_s) == 5
    assert simulation.now_s - ends_s[-1] < ANSWER_S
