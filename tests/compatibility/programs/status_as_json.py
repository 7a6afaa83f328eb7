"""A web view returns the status of a job as JSON, and a page shows the fields that it knows."""

import dataclasses
import json
import os

import logmq

mq = logmq.Client(os.environ["LOGMQ_SERVER"])


@mq.task
def double(number: int) -> int:
    return 2 * number


def show(job):
    body = json.dumps(dataclasses.asdict(job.status()))
    status = json.loads(body)
    print({name: status[name] for name in ("state", "attempts", "progress", "result", "error")})
    print("names the worker:", "internal-host" in body)


with mq:
    job = double.enqueue(4)
    show(job)

    mq.work(timeout=0, name="internal-host")
    job.result(timeout=60)
    show(job)
