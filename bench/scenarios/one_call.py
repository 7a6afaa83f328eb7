"""Programs that wait for each call, on LogMQ and on Redis Streams.

    send       `topic.send(value)`, against redis-py's XADD
    queues     the same to a topic with queues, whose workers have just taken a job and are busy with it
    handler    a send, and the wait until a handler of `work(concurrency=4)` starts; on Redis, four threads wait
    jobs       `for job in topic.jobs(...)` with `with job:`, against XREADGROUP and XACK; also with `prefetch=1`
    celery     Celery's `delay()`
    text       a text PRODUCE against XADD, from a load generator with one connection and with 64
    workers    64 text workers that each acknowledge a job and take the next

Both servers sync before each answer, redis-py parses with hiredis, and messages have 100 bytes. `AsyncClient` is
compared with `redis.asyncio`. `Broker` runs inside the measuring process, so its processor time counts as the client's.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from importlib.metadata import version
from queue import SimpleQueue
from typing import Any, NamedTuple
from uuid import uuid4

import redis
import redis.asyncio
from celery import Celery

import logmq
from bench.peers.logmq import LogMQServer
from bench.peers.process import ServerProcess
from bench.peers.redis import Redis, RedisServer
from bench.queues.workers import LogMQJobs, RedisJobs, jobs_per_second
from bench.rounds import Rows, Run
from logmq.load.plan import Load

VALUE = b"x" * 100
WARM_UP_COUNT = 100
CLIENT_COUNT = 64

type Figures = dict[str, float]


class Bench(NamedTuple):
    """The servers, the run, and the number of calls in a measurement."""

    logmq: LogMQServer
    redis: RedisServer
    run: Run
    count: int

    @contextmanager
    def timed(self, server: ServerProcess | None) -> Iterator[Figures]:
        """Measure a block of `count` calls. The figures are filled in when it ends."""
        clocks = {"client_cpu_us": time.process_time, **({"server_cpu_us": server.cpu_s} if server else {})}
        figures: Figures = {}
        began, began_s = {name: clock() for name, clock in clocks.items()}, time.perf_counter()
        yield figures
        figures["per_s"] = self.count / (time.perf_counter() - began_s)
        figures.update({name: (clock() - began[name]) / self.count * 1e6 for name, clock in clocks.items()})

    def repeat(self, call: Callable[[], object], server: ServerProcess | None) -> Figures:
        for _ in range(WARM_UP_COUNT):
            call()
        with self.timed(server) as figures:
            for _ in range(self.count):
                call()
        return figures

    async def repeat_async(self, call: Callable[[], Awaitable[object]], server: ServerProcess) -> Figures:
        for _ in range(WARM_UP_COUNT):
            await call()
        with self.timed(server) as figures:
            for _ in range(self.count):
                await call()
        return figures

    @property
    def backlog(self) -> list[bytes]:
        return [VALUE] * (WARM_UP_COUNT + self.count)


@contextmanager
def blocking_topic(bench: Bench, kind: str) -> Iterator[tuple[logmq.Topic[bytes], ServerProcess | None]]:
    """A new topic of a `Client` or a `Broker`, and the server's process if that is another one."""
    if kind == "Client":
        with logmq.Client(bench.logmq.address) as log:
            yield log.topic(uuid4().hex), bench.logmq
    else:
        with bench.run.temporary() as directory, logmq.Broker(directory) as log:
            yield log.topic(uuid4().hex), None


# -- send --------------------------------------------------------------------------------------------------------------


def send(bench: Bench, kind: str) -> Figures:
    with blocking_topic(bench, kind) as (topic, server):
        return bench.repeat(partial(topic.send, VALUE), server)


async def send_async(bench: Bench) -> Figures:
    async with logmq.AsyncClient(bench.logmq.address) as log:
        return await bench.repeat_async(partial(log.topic(uuid4().hex).send, VALUE), bench.logmq)


def xadd(bench: Bench) -> Figures:
    with redis.Redis.from_url(f"redis://{bench.redis.address}") as client:
        return bench.repeat(partial(client.xadd, uuid4().hex, {b"v": VALUE}), bench.redis)


async def xadd_async(bench: Bench) -> Figures:
    async with redis.asyncio.Redis.from_url(f"redis://{bench.redis.address}") as client:
        return await bench.repeat_async(partial(client.xadd, uuid4().hex, {b"v": VALUE}), bench.redis)


# -- with workers ------------------------------------------------------------------------------------------------------


def send_to_queues(bench: Bench, queue_count: int) -> Figures:
    with blocking_topic(bench, "Client") as (topic, server), ExitStack() as workers:
        topic.send(VALUE)
        for _ in range(queue_count):
            loop = workers.enter_context(topic.jobs(uuid4().hex))
            workers.enter_context(next(loop))
        return bench.repeat(partial(topic.send, VALUE), server)


def xadd_to_groups(bench: Bench, group_count: int) -> Figures:
    stream = uuid4().hex
    with redis.Redis.from_url(f"redis://{bench.redis.address}") as client:
        client.xadd(stream, {b"v": VALUE})
        for group in map(str, range(group_count)):
            client.xgroup_create(stream, group, "0")
            client.xreadgroup(group, "one", {stream: ">"}, count=1)
        return bench.repeat(partial(client.xadd, stream, {b"v": VALUE}), bench.redis)


def until_handled(
    bench: Bench, server: ServerProcess, send: Callable[[], object], workers: list[Callable[..., object]]
) -> Figures:
    """Each worker runs on a thread, and is given its handler and an event to stop."""
    started: SimpleQueue[object] = SimpleQueue()
    stop = threading.Event()

    def send_and_wait() -> None:
        send()
        started.get(timeout=10)

    with ThreadPoolExecutor(len(workers)) as pool:
        for work in workers:
            pool.submit(work, started.put, stop=stop)
        try:
            return bench.repeat(send_and_wait, server)
        finally:
            stop.set()


def send_to_handler(bench: Bench) -> Figures:
    with blocking_topic(bench, "Client") as (topic, _), logmq.Client(bench.logmq.address) as other:
        work = partial(other.topic(topic.name).work, group=uuid4().hex, concurrency=4)
        return until_handled(bench, bench.logmq, partial(topic.send, VALUE), [work])


def xadd_to_handler(bench: Bench) -> Figures:
    def work(handler: Callable[[object], None], stop: threading.Event) -> None:
        name = uuid4().hex
        while not stop.is_set():
            for _, ((id, fields),) in client.xreadgroup("workers", name, {stream: ">"}, count=1, block=100):
                handler(fields)
                client.xack(stream, "workers", id)

    stream = uuid4().hex
    with redis.Redis.from_url(f"redis://{bench.redis.address}") as client:
        client.xgroup_create(stream, "workers", "0", mkstream=True)
        return until_handled(bench, bench.redis, partial(client.xadd, stream, {b"v": VALUE}), [work] * 4)


# -- jobs --------------------------------------------------------------------------------------------------------------


def jobs(bench: Bench, kind: str, prefetch: int) -> Figures:
    def work() -> None:
        with next(loop) as job:
            values.append(job.value)

    values: list[bytes] = []
    with blocking_topic(bench, kind) as (topic, server):
        topic.send_many(bench.backlog)
        with topic.jobs(uuid4().hex, prefetch=prefetch) as loop:
            figures = bench.repeat(work, server)
    assert values == bench.backlog
    return figures


async def jobs_async(bench: Bench, prefetch: int) -> Figures:
    async def work() -> None:
        async with await anext(loop) as job:
            values.append(job.value)

    values: list[bytes] = []
    async with logmq.AsyncClient(bench.logmq.address) as log:
        topic = log.topic(uuid4().hex)
        await topic.send_many(bench.backlog)
        async with topic.jobs(uuid4().hex, prefetch=prefetch) as loop:
            figures = await bench.repeat_async(work, bench.logmq)
    assert values == bench.backlog
    return figures


def filled_stream(bench: Bench) -> str:
    stream = uuid4().hex
    with redis.Redis.from_url(f"redis://{bench.redis.address}") as client, client.pipeline(False) as pipeline:
        pipeline.xgroup_create(stream, "workers", "0", mkstream=True)
        for value in bench.backlog:
            pipeline.xadd(stream, {b"v": value})
        pipeline.execute()
    return stream


def xreadgroup(bench: Bench) -> Figures:
    def work() -> None:
        ((_, ((id, fields),)),) = client.xreadgroup("workers", "one", {stream: ">"}, count=1, block=5000)
        assert fields[b"v"] == VALUE
        client.xack(stream, "workers", id)

    stream = filled_stream(bench)
    with redis.Redis.from_url(f"redis://{bench.redis.address}") as client:
        return bench.repeat(work, bench.redis)


async def xreadgroup_async(bench: Bench) -> Figures:
    async def work() -> None:
        ((_, ((id, fields),)),) = await client.xreadgroup("workers", "one", {stream: ">"}, count=1, block=5000)
        assert fields[b"v"] == VALUE
        await client.xack(stream, "workers", id)

    stream = filled_stream(bench)
    async with redis.asyncio.Redis.from_url(f"redis://{bench.redis.address}") as client:
        return await bench.repeat_async(work, bench.redis)


# -- Celery and the text protocol --------------------------------------------------------------------------------------


def quiet(number: int) -> None:
    pass


def delay(bench: Bench, scheme: str) -> Figures:
    server = getattr(bench, scheme)
    with Celery("bench", broker=f"{scheme}://{server.address}") as app:
        return bench.repeat(partial(app.task(name="quiet", shared=False)(quiet).delay, 7), server)


def text(bench: Bench, scheme: str, client_count: int) -> Figures:
    server = getattr(bench, scheme)
    load, began_s = Load(scheme, server.produce(len(VALUE)), client_count, 1), server.cpu_s()
    result = server.drive(load, bench.run.seconds(0.5))
    return {"per_s": result.rate, "server_cpu_us": (server.cpu_s() - began_s) / result.message_count * 1e6}


def workers(bench: Bench, kind: type[LogMQJobs | RedisJobs]) -> Figures:
    contender = kind()
    contender.job_count = 1000 * max(2, bench.count // 12)
    with bench.run.temporary() as directory, contender.start(directory) as server:
        contender.fill(server)
        return {"per_s": jobs_per_second(contender, server, CLIENT_COUNT)}


# -- the comparison ----------------------------------------------------------------------------------------------------


ROWS = {
    "`send`, `Client`": (partial(send, kind="Client"), xadd),
    "`send`, `Broker`": (partial(send, kind="Broker"), xadd),
    "`send`, `AsyncClient`": (send_async, xadd_async),
    "`send` to a topic with a queue": (partial(send_to_queues, queue_count=1), partial(xadd_to_groups, group_count=1)),
    "the same with ten queues": (partial(send_to_queues, queue_count=10), partial(xadd_to_groups, group_count=10)),
    "from `send` to the handler of `work`": (send_to_handler, xadd_to_handler),
    "`jobs`, `Client`": (partial(jobs, kind="Client", prefetch=0), xreadgroup),
    "`jobs`, `Broker`": (partial(jobs, kind="Broker", prefetch=0), xreadgroup),
    "`jobs`, `AsyncClient`": (partial(jobs_async, prefetch=0), xreadgroup_async),
    "`jobs` with `prefetch=1`, `Client`": (partial(jobs, kind="Client", prefetch=1), xreadgroup),
    "`jobs` with `prefetch=1`, `Broker`": (partial(jobs, kind="Broker", prefetch=1), xreadgroup),
    "`jobs` with `prefetch=1`, `AsyncClient`": (partial(jobs_async, prefetch=1), xreadgroup_async),
    "Celery's `delay()`": (partial(delay, scheme="logmq"), partial(delay, scheme="redis")),
    "text `PRODUCE`": (partial(text, scheme="logmq", client_count=1), partial(text, scheme="redis", client_count=1)),
    "64 text clients": (
        partial(text, scheme="logmq", client_count=CLIENT_COUNT),
        partial(text, scheme="redis", client_count=CLIENT_COUNT),
    ),
    "64 text workers": (partial(workers, kind=LogMQJobs), partial(workers, kind=RedisJobs)),
}
"""The measurement of LogMQ, and that of Redis."""


def one_call(run: Run) -> Rows:
    run.versions["redis-server"] = Redis().version()
    run.versions.update({name: version(name) for name in ("redis", "hiredis", "celery")})
    with run.temporary() as directory, LogMQServer(directory) as broker, RedisServer(directory) as peer:
        bench = Bench(broker, peer, run, run.count(1000, 10))

        @cache  # several rows share a measurement of Redis
        def measure(load: Callable[[Bench], Any]) -> Figures:
            figures = load(bench)
            if asyncio.iscoroutine(figures):
                return asyncio.run(figures)
            return figures

        for title, loads in ROWS.items():
            ours, theirs = map(measure, loads)
            yield title, {"LogMQ": ours["per_s"], "Redis": theirs["per_s"], "ratio": ours["per_s"] / theirs["per_s"]}
            for side in ("client", "server"):
                if (name := f"{side}_cpu_us") in ours:
                    yield f"{title}: {side}'s CPU, µs", {"LogMQ": ours[name], "Redis": theirs[name]}
