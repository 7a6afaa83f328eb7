"""A job that saves its bookmark in a loop: against one that sends, and against the steps of a DBOS workflow."""

import statistics
import time
from collections.abc import Callable
from contextlib import suppress
from importlib.metadata import version

import logmq
from bench.peers.logmq import LogMQServer
from bench.peers.process import process_cpu_s
from bench.postgresql.servers import Database, addresses, new_database, two_brokers
from bench.rounds import Rows, Run

_CALL_COUNT = 1000
_WARM_UP_COUNT = 50


def bookmarks(run: Run) -> Rows:
    with run.temporary() as directory, LogMQServer(directory, []) as broker:
        yield from _logmq(run, "one broker", [broker], None)
    with new_database(run) as database:
        with two_brokers(run, database) as brokers:
            yield from _logmq(run, "PostgreSQL", brokers, database)
        yield "PostgreSQL, step of DBOS", _dbos(run, database)


def _logmq(run: Run, title: str, brokers: list[LogMQServer], database: Database | None) -> Rows:
    rows = {}
    with logmq.Client(addresses(brokers)) as mq:

        @mq.task(name="read")
        def read() -> None:
            calls = {"save": logmq.current_job().save_bookmark, "send": mq.topic("pages", dict).send}
            for name in run.in_turns(list(calls)):
                rows[f"{title}, {name}"] = _measure(run, calls[name], brokers, database)

        read.enqueue()
        mq.work(timeout=0, raise_errors=True)
    yield from rows.items()


def _dbos(run: Run, database: Database) -> dict[str, float]:
    from dbos import DBOS  # noqa: PLC0415 - it is only in the extra `bench`

    run.versions["DBOS"] = version("dbos")
    DBOS(config={"name": "bench", "system_database_url": database.url, "log_level": "ERROR"})

    @DBOS.step()
    def step(value: object) -> object:
        return value

    @DBOS.workflow()
    def read() -> dict[str, float]:
        return _measure(run, step, [], database)

    DBOS.launch()
    try:
        return read()
    finally:
        DBOS.destroy(destroy_registry=True)


def _measure(
    run: Run, call: Callable[[dict], object], brokers: list[LogMQServer], database: Database | None
) -> dict[str, float]:
    for page in range(_WARM_UP_COUNT):
        call({"page": page})

    times_s = []
    before = _totals(brokers, database)
    for page in range(run.count(_CALL_COUNT, 20)):
        began_s = time.perf_counter()
        call({"page": page})
        times_s.append(time.perf_counter() - began_s)
    costs = {name: (total - before[name]) / len(times_s) for name, total in _totals(brokers, database).items()}
    return {"median, ms": 1000 * statistics.median(times_s), **costs}


def _totals(brokers: list[LogMQServer], database: Database | None) -> dict[str, float]:
    totals = {
        "worker's CPU, ms": 1000 * time.process_time(),
        "brokers' CPU, ms": 1000 * sum(broker.cpu_s() for broker in brokers),
    }
    if database is None:
        return totals

    cpu_s = 0.0
    for (pid,) in database.rows("select pid from pg_stat_activity where datname = 'app' and pid <> pg_backend_pid()"):
        with suppress(OSError):
            cpu_s += process_cpu_s(pid)
    commit_count = int(database.value("pg_snapshot_xmax(pg_current_snapshot())::text"))
    return totals | {"PostgreSQL's CPU, ms": 1000 * cpu_s, "commits": commit_count}
