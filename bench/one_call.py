"""Programs that wait for each call, on LogMQ and on Redis Streams: `python -m bench.one_call`, in under three minutes.

    send       `topic.send(value)`, against redis-py's XADD
    jobs       `for job in topic.jobs(...)` with `with job:`, against XREADGROUP and XACK; also with `prefetch=1`
    celery     Celery's `delay()`
    text       a text PRODUCE against XADD, from a load generator with one connection and with 64
    workers    64 text workers that each acknowledge a job and take the next

Both servers sync before each answer, redis-py parses with hiredis, and messages have 100 bytes. `AsyncClient` is
compared with `redis.asyncio`. `Broker` runs inside the measuring process, so its processor time counts as the client's.
In every round LogMQ and Redis take turns, and a speed is the median of the rounds' ratios. Exits with 1 if a goal was
missed or the machine was busy.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple
from uuid import uuid4

import redis
import redis.asyncio
from celery import Celery

import logmq
from bench import machine
from bench.peers.logmq import LogMQServer
from bench.peers.process import ServerProcess
from bench.peers.redis import Redis, RedisServer
from bench.queues.workers import LogMQJobs, RedisJobs, jobs_per_second
from bench.report import write_results
from bench.rounds import spread, temporary
from logmq.load.plan import Load, LoadPlan
from logmq.load.run import run

ROOT = Path(__file__).resolve().parents[1]
VALUE = b"x" * 100
WARM_UP_COUNT = 100
CLIENT_COUNT = 64

Figures = dict[str, float]


class Bench(NamedTuple):
    """The servers, a directory for further ones, and the number of calls in a measurement."""

    logmq: LogMQServer
    redis: RedisServer
    directory: Path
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
        with temporary(bench.directory) as directory, logmq.Broker(directory) as log:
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
    (result,) = run(LoadPlan(server.address, (load,), duration_s=bench.count / 2000, warmup_s=0))
    assert not result.error_count, result.errors
    return {"per_s": result.rate, "server_cpu_us": (server.cpu_s() - began_s) / result.message_count * 1e6}


def workers(bench: Bench, kind: type[LogMQJobs | RedisJobs]) -> Figures:
    contender = kind()
    contender.job_count = 1000 * max(2, bench.count // 50)
    with temporary(bench.directory) as directory, contender.start(directory) as server:
        contender.fill(server)
        return {"per_s": jobs_per_second(contender, server, CLIENT_COUNT)}


# -- the comparison ----------------------------------------------------------------------------------------------------


class Row(NamedTuple):
    """A line of the table: LogMQ's measurement, that of Redis, and the goal for the ratio of their speeds."""

    title: str
    ours: Callable[[Bench], Any]
    theirs: Callable[[Bench], Any]
    goal: float = 1.0


def job_rows(title: str, prefetch: int, goal: float) -> list[Row]:
    return [
        Row(f"{title}, Client", partial(jobs, kind="Client", prefetch=prefetch), xreadgroup, goal),
        Row(f"{title}, Broker", partial(jobs, kind="Broker", prefetch=prefetch), xreadgroup, goal),
        Row(f"{title}, AsyncClient", partial(jobs_async, prefetch=prefetch), xreadgroup_async, goal),
    ]


def text_row(title: str, count: int, goal: float) -> Row:
    return Row(title, *[partial(text, scheme=one, client_count=count) for one in ("logmq", "redis")], goal)


ROWS = {
    "send": [
        Row("send, Client", partial(send, kind="Client"), xadd),
        Row("send, Broker", partial(send, kind="Broker"), xadd),
        Row("send, AsyncClient", send_async, xadd_async),
    ],
    "jobs": [*job_rows("jobs", 0, 1.0), *job_rows("jobs with prefetch=1", 1, 1.3)],
    "celery": [Row("Celery's delay()", partial(delay, scheme="logmq"), partial(delay, scheme="redis"))],
    "text": [text_row("text PRODUCE", 1, 1.0), text_row("64 text clients", CLIENT_COUNT, 1.1)],
    "workers": [Row("64 text workers", partial(workers, kind=LogMQJobs), partial(workers, kind=RedisJobs), 1.1)],
}


def measure_round(bench: Bench, rows: list[Row]) -> dict[str, dict[str, Figures]]:
    """The figures of both sides for each row. Rows with the same measurement of Redis share it."""
    found: dict[object, Figures] = {}
    for row in rows:
        for measure in (row.theirs, row.ours):
            if measure not in found:
                figures = measure(bench)
                found[measure] = asyncio.run(figures) if asyncio.iscoroutine(figures) else figures
    return {row.title: {"logmq": found[row.ours], "redis": found[row.theirs]} for row in rows}


def summary(row: Row, rounds: list[dict[str, Figures]]) -> dict[str, Any]:
    speed = spread([one["logmq"]["per_s"] / one["redis"]["per_s"] for one in rounds])
    sides = {
        side: {name: spread([one[side][name] for one in rounds]) for name in figures}
        for side, figures in rounds[0].items()
    }
    return {"speed": speed, "goal": row.goal, "goal_met": speed["median"] >= row.goal, **sides}


def print_table(summaries: dict[str, dict[str, Any]]) -> None:
    print(f"{'':<57}{'per second':>18}{'client CPU µs':>18}{'server CPU µs':>18}")
    print(f"{'':<34}{'speed (range)':>17}{'goal':>6}" + f"{'LogMQ':>10}{'Redis':>8}" * 3)
    for title, one in summaries.items():
        line = f"{title:<34}" + "{median:.2f}x ({min:.2f}-{max:.2f})".format(**one["speed"]) + f"{one['goal']:5.1f}x"
        for name in ("per_s", "client_cpu_us", "server_cpu_us"):
            for side, width in (("logmq", 10), ("redis", 8)):
                line += f"{one[side][name]['median']:{width},.0f}" if name in one[side] else " " * width
        print(line + ("" if one["goal_met"] else "  missed"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=ROWS, default=list(ROWS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--count", type=int, default=1000, help="calls in each measurement")
    parser.add_argument("--directory", type=Path, default=ROOT / "data", help="where the servers keep their data")
    parser.add_argument("--results", type=Path, default=ROOT / "bench" / "results")
    machine.add_options(parser)
    options = parser.parse_args()
    versions = {"redis-server": Redis().version(), **{name: version(name) for name in ("redis", "hiredis", "celery")}}
    rows, rounds = [row for name in options.only for row in ROWS[name]], []
    options.directory.mkdir(parents=True, exist_ok=True)
    machine.check_real_disk(options.directory)
    with machine.observed(options.directory, allow_busy=options.allow_busy) as facts, ExitStack() as stack:
        directory = stack.enter_context(temporary(options.directory))
        servers = stack.enter_context(LogMQServer(directory)), stack.enter_context(RedisServer(directory))
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr, flush=True)
            rounds.append(measure_round(Bench(*servers, directory, options.count), rows))
    summaries = {row.title: summary(row, [one[row.title] for one in rounds]) for row in rows}
    print_table(summaries)
    results = {"versions": versions, "rounds": options.rounds, "calls": options.count, "rows": summaries}
    write_results(options.results, "one-call", facts, results)
    return int(machine.was_busy(facts) or not all(one["goal_met"] for one in summaries.values()))


if __name__ == "__main__":
    sys.exit(main())
