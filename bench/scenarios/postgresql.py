"""Two brokers on PostgreSQL alone: beside PgQueuer and Procrastinate, and as a guest in the database."""

import os
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from importlib.metadata import version

import psycopg
import uvloop

import logmq
from bench.peers.logmq import LogMQServer
from bench.postgresql import queues
from bench.postgresql.servers import Database, addresses, new_database, two_brokers
from bench.rounds import Rows, Run

type OpenQueue = Callable[[queues.Tally], AbstractAsyncContextManager[queues.Queue]]

_PARTITIONS = 16
"""So many that both brokers lead some."""
_MEGABYTE = [os.urandom(10_000)] * 100


def postgresql(run: Run) -> Rows:
    """Each row has a new database. Otherwise its WAL would include the housekeeping for the jobs of earlier rows."""
    for contender in run.in_turns([_logmq, _libraries]):
        yield from contender(run)


def _libraries(run: Run) -> Rows:
    for name, open_queue, job_count in [
        ("PgQueuer", queues.pgqueuer_queue, 20_000),
        ("Procrastinate", queues.procrastinate_queue, 1_500),
    ]:
        run.versions[name] = version(name)
        with new_database(run) as database:
            yield name, _jobs(run, database, partial(open_queue, database.url), job_count)


def _logmq(run: Run) -> Rows:
    for name, options, job_count in [
        ("LogMQ", {}, 30_000),
        ('LogMQ, `prefetch="auto"`', {"prefetch": "auto"}, 30_000),
        ("LogMQ, one slot", {"concurrency": 1}, 1_200),
    ]:
        with new_database(run) as database, two_brokers(run, database) as brokers:
            yield name, _jobs(run, database, partial(queues.logmq_queue, addresses(brokers), **options), job_count)
            if not options:
                yield name, {"pause after kill -9, s": _pause_s(run, brokers)}


def _jobs(run: Run, database: Database, open_queue: OpenQueue, job_count: int) -> dict[str, float]:
    async def measure() -> dict[str, float]:
        tally = queues.Tally(run.count(job_count, 100))
        async with open_queue(tally) as queue:
            wal_bytes = database.wal_bytes()
            await queues.drain(queue, tally)
            return {
                "jobs a second": tally.rate(),
                "WAL for a job, kB": (database.wal_bytes() - wal_bytes) / tally.job_count / 1000,
                "one enqueue, ms": await queues.median_ms(queue.enqueue, run.count(300, 20)),
            }

    return uvloop.run(measure())


def _pause_s(run: Run, brokers: list[LogMQServer]) -> float:
    """From the kill until every partition has acknowledged another message."""
    with logmq.Client(addresses(brokers)) as mq:
        mq.create_topic("pause", partitions=_PARTITIONS)
        topic = mq.topic("pause")
        for number in range(run.count(1000, _PARTITIONS)):
            topic.send(b"before", partition=number % _PARTITIONS)

        began_s = time.monotonic()
        brokers[run.round % 2].kill()
        for partition in range(_PARTITIONS):
            topic.send(b"after", partition=partition)
        return time.monotonic() - began_s


def postgresql_growth(run: Run) -> Rows:
    """New brokers measure each size, so that their caches are equally full."""
    with new_database(run) as database:
        for title, added_mb in [("100 MB stored", 100), ("1 GB stored", 900)]:
            with two_brokers(run, database) as brokers, logmq.Client(addresses(brokers)) as mq:
                for _ in range(run.count(added_mb)):
                    mq.topic("stored").send_many(_MEGABYTE)
            database.rows("checkpoint")

            with two_brokers(run, database) as brokers:
                yield title, _jobs(run, database, partial(queues.logmq_queue, addresses(brokers)), 30_000)
                yield title, {"memory of both brokers, MB": sum(broker.memory_bytes() for broker in brokers) / 1e6}


def postgresql_guest(run: Run) -> Rows:
    with new_database(run) as database, two_brokers(run, database) as brokers, logmq.Client(addresses(brokers)) as mq:
        yield "idle", _idle(run, database)
        yield from _retention(run, database, mq)
        yield from _long_transaction(run, database, mq)


def _cpu_s_since(database: Database, before: dict[int, float]) -> float:
    return sum(cpu_s - before.get(pid, 0) for pid, cpu_s in database.cpu_s().items())


def _idle(run: Run, database: Database) -> dict[str, float]:
    time.sleep(run.seconds(15))
    duration_s = run.seconds(15)
    cpu_s, wal_bytes = database.cpu_s(), database.wal_bytes()
    time.sleep(duration_s)
    return {
        "PostgreSQL, % of a core": 100 * _cpu_s_since(database, cpu_s) / duration_s,
        "WAL, bytes a second": (database.wal_bytes() - wal_bytes) / duration_s,
        "connections": len(database.cpu_s()),
    }


def _retention(run: Run, database: Database, mq: logmq.Client) -> Rows:
    """12 MB a minute, of which 10 MB are kept."""
    mq.create_topic("kept", settings={"retention.bytes": 10_000_000})
    for minute in range(2, 14, 2):
        began_s = time.monotonic()
        for number in range(run.count(1200)):
            time.sleep(max(0, began_s + number / 10 - time.monotonic()))
            mq.topic("kept").send_many(_MEGABYTE[:2])
        yield f"with retention, minute {minute}", {"size, MB": database.size_bytes() / 1e6}


def _long_transaction(run: Run, database: Database, mq: logmq.Client) -> Rows:
    def send(count: int) -> dict[str, float]:
        cpu_s = database.cpu_s()
        for _ in range(count):
            mq.topic("small").send(b"x")
        return {"PostgreSQL, ms for a send": 1000 * _cpu_s_since(database, cpu_s) / count}

    yield "no long transaction", send(run.count(2000))
    with psycopg.connect(database.url) as application:
        application.execute("select pg_current_xact_id()")
        send(run.count(30_000))
        yield "a transaction open for 30,000 sends", send(run.count(2000)) | _idle(run, database)
