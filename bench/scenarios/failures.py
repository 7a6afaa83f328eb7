"""Every view of tasks, and a search for a missing word, among a million records and right after a restart.

Of a hundred jobs, one has failed and one is retrying. The goals are 200 ms for a view, and 2 s for the search.
"""

import json
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from time import perf_counter, time_ns
from typing import Any

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from bench.waits.timed_broker import LongestTurn, timed_program
from logmq.broker.broker import BrokerCore
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import Ack, Outcome, Taken, TakeRequest, WorkerProfile

TOPIC = "tasks.queue.default"
BATCH_COUNT = 1000
TASK_COUNT = 7
FAILING_EVERY = 100
_FRAME = '  File "/app/shop/billing.py", line 42, in charge\n    return prices[order.currency]\n'
ERROR = f"KeyError: 'CHF'\nTraceback (most recent call last):\n{8 * _FRAME}KeyError: 'CHF'"
VIEWS = {
    "overview": "/queues",
    "tasks": "/tasks",
    "chart and releases": "/tasks/history",
    "failed attempts": "/failures?attempts=true",
    "failed jobs by cause": "/failures",
    "workers": "/workers",
    "newest jobs": "/jobs",
    "retrying jobs": "/jobs?retrying=true",
    "failed jobs": "/jobs?state=failed",
}


def fill(directory: Path, count: int) -> None:
    """Enqueue and run jobs. That is not measured, so it happens inside the broker, and without syncs."""
    with logmq.Broker(directory / "logmq", sync="never") as log:
        log.queue("tasks", TOPIC).create()
        topic = log.topic(TOPIC)
        thread = log._thread()
        for start in range(0, count, BATCH_COUNT):
            now_ms = time_ns() // 1_000_000
            calls = [(one % TASK_COUNT, one, new_uuid(now_ms).encode()) for one in range(start, start + BATCH_COUNT)]
            topic.send_many(b'{"task":"shop.task%d","args":[%d],"id":"%s"}' % call for call in calls)
            thread.call(run_batch(thread.started.broker, release=f"v{3 * start // count}"))
        while sum(task.done + task.failed + task.retried for task in log.list_tasks()) < count:
            pass


async def run_batch(broker: BrokerCore, release: str) -> None:
    workers = broker.queues.workers
    left_count = BATCH_COUNT
    while left_count:
        request = TakeRequest({TOPIC: None}, "worker", left_count, wait_ms=1000, profile=WorkerProfile(release))
        for taken in await workers.take("tasks", request):
            errors = await workers.acknowledge("tasks", "worker", outcomes_of(taken))
            assert not any(errors), errors
            left_count -= len(taken.offsets)


def outcomes_of(taken: Taken) -> list[Ack]:
    """The failures are spread evenly, which is the slowest case."""
    ack = partial(Ack, TOPIC, taken.partition, token=taken.token)
    done = [offset for offset in taken.offsets if offset % FAILING_EVERY > 1]
    failed = [offset for offset in taken.offsets if offset % FAILING_EVERY == 0]
    retried = [offset for offset in taken.offsets if offset % FAILING_EVERY == 1]
    acks = [
        ack(done, Outcome.DONE),
        ack(failed, Outcome.REJECT, reason=ERROR),
        ack(retried, Outcome.RETRY, reason=ERROR, duration_ms=3_600_000),
    ]
    return [one for one in acks if one.offsets]


def measure(directory: Path, count: int) -> Rows:
    """Start a broker on a filled directory, and ask as the console does."""
    file = directory / "turn"
    with (
        LogMQServer(directory, program=timed_program(file)) as broker,
        closing(HTTPConnection("127.0.0.1", broker.address.port)) as link,
    ):
        turn = LongestTurn(file)

        def ask(path: str, body: object = None) -> Any:
            link.request(
                "POST" if body else "GET", path, body and json.dumps(body), {"Content-Type": "application/json"}
            )
            answer = link.getresponse()
            assert answer.status == 200, answer.read()
            return json.load(answer)

        def figures(work: Callable[[], object]) -> dict[str, float]:
            turn.take_s()
            began_cpu_s = broker.cpu_s()
            began_s = perf_counter()
            work()
            return {
                "time, ms": 1000 * (perf_counter() - began_s),
                "processor time, ms": 1000 * (broker.cpu_s() - began_cpu_s),
                "longest turn, ms": 1000 * turn.take_s(),
            }

        def view(path: str) -> None:
            assert not ask(path).get("is_counting")

        def search() -> None:
            after = ""
            while after is not None:
                page = ask(f"/jobs?search=nowhere&after={after}")
                assert not page["jobs"]
                after = page["next"]

        def retry_group() -> None:
            wanted = {"failure": ask("/failures")["groups"][0]["id"]}
            seen = ask("/jobs/retry", wanted | {"dry_run": True})
            assert ask("/jobs/retry", wanted | {"preview": seen["preview"]})["count"] == seen["count"] > 0

        yield "first request, which loads the code", figures(partial(ask, "/groups"))
        for name, path in VIEWS.items():
            yield name, figures(partial(view, path))
        yield "search for a missing word", figures(search)

        groups = ask("/failures?attempts=true")
        assert groups["job_count"] == groups["retrying_count"] == count // FAILING_EVERY
        assert sum(task["done"] + task["failed"] + task["retried"] for task in ask("/tasks")["tasks"]) == count
        yield "count and retry a group", figures(retry_group)


def failures(run: Run) -> Rows:
    count = run.count(1_000_000, BATCH_COUNT) // BATCH_COUNT * BATCH_COUNT
    with run.temporary() as directory:
        fill(directory, count)
        yield from measure(directory, count)
