"""The view of failures and the list of tasks among a million records, of which one in a hundred is a failure.

The broker has just been restarted, so it has to read the records. Times are the broker's processor time.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from time import time_ns
from typing import Any

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from bench.waits.timed_broker import LongestTurn, timed_program
from logmq.wire.job_records import new_uuid

TOPIC = "tasks.queue.default"
BATCH_COUNT = 1000
TASK_COUNT = 7
FAILING_EVERY = 100
_FRAME = '  File "/app/shop/billing.py", line 42, in charge\n    return prices[order.currency]\n'
ERROR = f"KeyError: 'CHF'\nTraceback (most recent call last):\n{8 * _FRAME}KeyError: 'CHF'"


def fill(address: str, count: int) -> None:
    """Enqueue and run jobs, and wait for their records. The failures are spread evenly, which is the slowest case."""
    with logmq.Client(address) as log:
        log.queue("tasks", TOPIC).create()
        topic = log.topic(TOPIC)
        worker = log.worker("tasks", [topic])
        for start in range(0, count, BATCH_COUNT):
            numbers = range(start, start + BATCH_COUNT)
            calls = [(number % TASK_COUNT, new_uuid(time_ns() // 1_000_000).encode()) for number in numbers]
            topic.send_many(b'{"task":"shop.task%d","args":[7],"id":"%s"}' % call for call in calls)
            left_count = BATCH_COUNT
            while left_count:
                for job in worker.take(left_count):
                    if left_count % FAILING_EVERY:
                        job.set_result(1)
                        job.done(wait=left_count == 1)  # or the acknowledgements pile up
                    else:
                        job.reject(reason=ERROR, wait=False)
                    left_count -= 1
        worker.close()
        while sum(task.done + task.failed for task in log.list_tasks()) < count:
            pass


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
            began_s = broker.cpu_s()
            work()
            return {"processor time, ms": 1000 * (broker.cpu_s() - began_s), "longest turn, ms": 1000 * turn.take_s()}

        def open_failures() -> None:
            assert ask("/failures")["job_count"] == count // FAILING_EVERY

        def count_tasks() -> None:
            while (answer := ask("/tasks")).get("is_counting"):
                pass
            assert sum(task["done"] + task["failed"] for task in answer["tasks"]) == count

        def retry_group() -> None:
            wanted = {"failure": ask("/failures")["groups"][0]["id"]}
            seen = ask("/jobs/retry", wanted | {"dry_run": True})
            assert ask("/jobs/retry", wanted | {"preview": seen["preview"]})["count"] == seen["count"] > 0

        ask("/queues")  # the first request loads the code for HTTP
        yield "failures, first", figures(open_failures)
        yield "failures, again", figures(open_failures)
        yield "tasks, until all are counted", figures(count_tasks)
        yield "tasks and chart, again", figures(lambda: [count_tasks(), ask("/tasks/history")])
        yield "count and retry a group", figures(retry_group)


def failures(run: Run) -> Rows:
    count = run.count(1_000_000, BATCH_COUNT) // BATCH_COUNT * BATCH_COUNT
    with run.temporary() as directory:
        with LogMQServer(directory) as broker:
            fill(str(broker.address), count)
        yield from measure(directory, count)
