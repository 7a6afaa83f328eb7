"""The programs that are compared: `python contenders.py NAME fill ADDRESS QUEUE COUNT`, or `work ... CONCURRENCY`.

Each job writes one byte to standard output, and most do nothing else. The peers have an environment of their own, so
each program imports its library itself.
"""

# ruff: noqa: PLC0415

import asyncio
import os
import sys

VALUE = "x" * 100


def tick(_: object) -> None:
    os.write(1, b".")


def compute(job: object) -> None:
    """About 50 ms of pure Python."""
    sum(number * number for number in range(1_000_000))
    tick(job)


async def tick_async(*_: object) -> None:
    os.write(1, b".")


class Threads:
    """`Client` and `work`."""

    def __init__(self, address: str, queue: str) -> None:
        self.address, self.queue = address, queue

    def fill(self, count: int) -> None:
        import logmq

        logmq.Client(self.address).topic(self.queue, type=str).send_many([VALUE] * count)

    def work(self, concurrency: int) -> None:
        import logmq

        logmq.Client(self.address).topic(self.queue, type=str).work(tick, self.queue, concurrency=concurrency)


class Tasks(Threads):
    """`AsyncClient` and `work`, on asyncio's own event loop as arq is."""

    def work(self, concurrency: int) -> None:
        import logmq

        topic = logmq.AsyncClient(self.address).topic(self.queue, type=str)
        asyncio.run(topic.work(tick_async, self.queue, concurrency=concurrency))


class Processes(Threads):
    """`Client` and `work`, with a process for each concurrent job."""

    handler = staticmethod(tick)

    def work(self, concurrency: int) -> None:
        import multiprocessing

        import logmq

        multiprocessing.set_start_method("fork")  # as the peers do
        logmq.Client(self.address).topic(self.queue, type=str).work(self.handler, self.queue, processes=concurrency)


class ComputingProcesses(Processes):
    """The same, with jobs that compute."""

    handler = staticmethod(compute)


class Celery:
    """The prefork pool, without results. By default it prefetches four jobs for each process."""

    def __init__(self, address: str, queue: str) -> None:
        import celery

        self.app = celery.Celery(broker=f"redis://{address}", task_default_queue=queue)
        self.task = self.app.task(tick, name="tick", ignore_result=True)

    def fill(self, count: int) -> None:
        for _ in range(count):
            self.task.delay(VALUE)

    def work(self, concurrency: int) -> None:
        self.app.worker_main(["-q", "worker", "-c", str(concurrency), "--without-mingle", "-l", "error"])


class Arq:
    """Without results, and without its pause of half a second between polls."""

    def __init__(self, address: str, queue: str) -> None:
        from arq.connections import RedisSettings

        self.settings, self.queue = RedisSettings.from_dsn(f"redis://{address}"), queue

    def fill(self, count: int) -> None:
        from arq import create_pool

        async def send_all() -> None:
            pool = await create_pool(self.settings, default_queue_name=self.queue)
            for _ in range(count // 50):
                await asyncio.gather(*[pool.enqueue_job("tick_async", VALUE) for _ in range(50)])

        asyncio.run(send_all())

    def work(self, concurrency: int) -> None:
        from arq import Worker

        asyncio.set_event_loop(asyncio.new_event_loop())
        options = {"max_jobs": concurrency, "poll_delay": 0, "keep_result": 0, "log_results": False}
        Worker([tick_async], queue_name=self.queue, redis_settings=self.settings, **options).run()


class Dramatiq:
    """Threads of one process, which by default prefetches twice as many jobs as it can run."""

    def __init__(self, address: str, queue: str) -> None:
        import dramatiq
        from dramatiq.brokers.redis import RedisBroker

        self.broker = RedisBroker(url=f"redis://{address}")
        self.actor = dramatiq.actor(tick, broker=self.broker, queue_name=queue)

    def fill(self, count: int) -> None:
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.actor.send, [VALUE] * count))

    def work(self, concurrency: int) -> None:
        import signal

        from dramatiq import Worker

        self.broker.emit_after("process_boot")
        Worker(self.broker, worker_threads=concurrency).start()
        signal.pause()


class PrefetchingDramatiq(Dramatiq):
    """By default Dramatiq sleeps whenever it holds all the jobs that it may. This one may hold a thousand."""

    def __init__(self, address: str, queue: str) -> None:
        os.environ["dramatiq_queue_prefetch"] = "1000"  # noqa: SIM112
        super().__init__(address, queue)


class DramatiqProcesses(Dramatiq):
    """Independent processes with one thread each, as with `dramatiq --processes N --threads 1`."""

    def work(self, concurrency: int) -> None:
        for _ in range(concurrency - 1):
            if not os.fork():
                self.broker.broker_id += str(os.getpid())
                break
        super().work(1)


class PrefetchingDramatiqProcesses(DramatiqProcesses, PrefetchingDramatiq):
    """The same, each with up to a thousand jobs."""


class RQ:
    """A process for each concurrent job, as it has no threads. `SimpleWorker` saves the fork for each job."""

    def __init__(self, address: str, queue: str) -> None:
        from redis import Redis
        from rq import Queue

        self.queue = Queue(queue, connection=Redis.from_url(f"redis://{address}"))

    def fill(self, count: int) -> None:
        self.queue.enqueue_many([self.queue.prepare_data("contenders.tick", [VALUE], result_ttl=0)] * count)

    def work(self, concurrency: int) -> None:
        from rq import SimpleWorker

        for _ in range(concurrency - 1):
            if not os.fork():
                break
        SimpleWorker([self.queue], connection=self.queue.connection).work(logging_level="WARNING")


if __name__ == "__main__":
    name, action, address, queue, number = sys.argv[1:]
    getattr(globals()[name](address, queue), action)(int(number))
