"""Uses a job, a queue's settings and a topic's description from a cache. An earlier run with `--fill` stores them."""

import dataclasses
import os
import pickle
import sys
from pathlib import Path

import logmq

CACHE = Path("cache.pickle")

mq = logmq.Client(os.environ["LOGMQ_SERVER"])


@mq.task
def double(number: int) -> int:
    return 2 * number


def fill_cache():
    job = double.enqueue(4)
    settings = mq.queue("tasks", "tasks.queue.default").settings()
    topic = mq.describe_topic("tasks.queue.default")
    CACHE.write_bytes(pickle.dumps((job, settings, topic)))


def use_cache():
    job, settings, topic = pickle.loads(CACHE.read_bytes())
    mq.work(timeout=0)
    print("job:", job.result(timeout=60), job.status().state)
    print("lock time:", dataclasses.asdict(settings)["lock_time"])
    print("topic:", dataclasses.asdict(topic)["name"])


with mq:
    if "--fill" in sys.argv:
        fill_cache()
    else:
        use_cache()
