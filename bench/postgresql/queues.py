"""The same empty coroutine as a job of each library, with 50 at a time."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from statistics import median
from typing import NamedTuple

import logmq

CONCURRENCY = 50
_BATCH = 1000
_NUMBERS = count()


class Queue(NamedTuple):
    enqueue: Callable[[], Awaitable[object]]
    enqueue_many: Callable[[int], Awaitable[object]]
    work: Callable[[], Awaitable[object]]
    """Runs jobs until the tally is complete."""


class Tally:
    """Counts jobs. The first tenth is the warm-up."""

    def __init__(self, job_count: int) -> None:
        self.job_count = job_count
        self.is_complete = asyncio.Event()
        self._times_s: list[float] = []

    def add(self) -> None:
        self._times_s.append(time.perf_counter())
        if len(self._times_s) == self.job_count:
            self.is_complete.set()

    def rate(self) -> float:
        times_s = self._times_s[self.job_count // 10 : self.job_count]
        return (len(times_s) - 1) / (times_s[-1] - times_s[0])


async def drain(queue: Queue, tally: Tally) -> None:
    """Enqueue all jobs, and then run them."""
    for start in range(0, tally.job_count, _BATCH):
        await queue.enqueue_many(min(_BATCH, tally.job_count - start))
    await queue.work()


async def median_ms(call: Callable[[], Awaitable[object]], call_count: int) -> float:
    times_s = []
    for _ in range(call_count):
        began_s = time.perf_counter()
        await call()
        times_s.append(time.perf_counter() - began_s)
    return 1000 * median(times_s)


@asynccontextmanager
async def logmq_queue(servers: str, tally: Tally, **options: int | str) -> AsyncIterator[Queue]:
    async with logmq.AsyncClient(servers) as mq:

        @mq.task(name="empty", queue=f"queue{next(_NUMBERS)}")
        async def empty() -> None:
            tally.add()

        yield Queue(
            empty.aenqueue,
            lambda count: mq.enqueue_many(empty.bind() for _ in range(count)),
            partial(mq.work, **{"concurrency": CONCURRENCY, **options}, stop=tally.is_complete),
        )


@asynccontextmanager
async def pgqueuer_queue(url: str, tally: Tally) -> AsyncIterator[Queue]:
    """With asyncpg and durable tables. It takes batches of 50, and may run several batches at a time."""
    import asyncpg  # noqa: PLC0415 - only this contender needs them
    from pgqueuer import AsyncpgDriver, Queries, QueueManager  # noqa: PLC0415

    connection = await asyncpg.connect(url)
    queries = Queries(AsyncpgDriver(connection))
    await queries.install()
    manager = QueueManager(queries)
    manager.shutdown = tally.is_complete

    @manager.entrypoint("empty")
    async def empty(_job: object) -> None:
        tally.add()

    async def work() -> None:
        await connection.execute("analyze pgqueuer")  # as autovacuum would in a longer run
        await manager.run(batch_size=CONCURRENCY)

    yield Queue(
        partial(queries.enqueue, "empty", None),
        lambda count: queries.enqueue(["empty"] * count, [None] * count, [0] * count),
        work,
    )
    await connection.close()


@asynccontextmanager
async def procrastinate_queue(url: str, tally: Tally) -> AsyncIterator[Queue]:
    """It does not listen for new jobs, which a backlog does not need."""
    import procrastinate  # noqa: PLC0415 - only this contender needs it

    app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=url))

    @app.task(name="empty")
    async def empty() -> None:
        tally.add()

    async def work() -> None:
        await app.connector.execute_query_async("analyze procrastinate_jobs")
        await app.run_worker_async(concurrency=CONCURRENCY, wait=False, listen_notify=False)

    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        yield Queue(empty.defer_async, lambda count: empty.batch_defer_async(*[{}] * count), work)
