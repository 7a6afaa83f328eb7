"""Lookups and searches among the records of half a million tasks, and of ten times as many, just after a restart.

Each job has a small result. Memory is compared with that of the broker before the first job.
"""

from contextlib import closing
from http.client import HTTPConnection
from random import Random
from statistics import median
from time import perf_counter, sleep, time_ns

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from logmq.limits import MIB
from logmq.wire.job_records import new_uuid

TOPIC = "tasks.queue.default"
BATCH_COUNT = 1000
LOOKUP_COUNT = 100


def fill(address: str, count: int) -> list[str]:
    """Enqueue and finish jobs, and wait for their records. Returns a sample of their uuids, the oldest first."""
    sample = []
    with logmq.Client(address) as log:
        log.queue("tasks", TOPIC).create()
        topic = log.topic(TOPIC)
        worker = log.worker("tasks", [topic])
        for _ in range(count // BATCH_COUNT):
            uuids = [new_uuid(time_ns() // 1_000_000) for _ in range(BATCH_COUNT)]
            topic.send_many(b'{"task":"shop.mail","args":[7],"id":"%s"}' % one.encode() for one in uuids)
            sample.append(uuids[0])
            left_count = BATCH_COUNT
            while left_count:
                for job in worker.take(left_count):
                    job.set_result(1)
                    job.done(wait=False)
                    left_count -= 1
        worker.close()
        while sum(task.done for task in log.list_tasks()) < len(sample) * BATCH_COUNT:
            sleep(0.1)
    return sample


def time_ms(link: HTTPConnection, path: str) -> float:
    began_s = perf_counter()
    link.request("GET", path)
    answer = link.getresponse()
    body = answer.read()
    assert answer.status == 200, body
    return 1000 * (perf_counter() - began_s)


def measure(run: Run, count: int) -> dict[str, float]:
    with run.temporary() as directory:
        with LogMQServer(directory) as broker:
            fill(str(broker.address), 0)
            empty_size = broker.memory_bytes()
            uuids = fill(str(broker.address), count)
        with LogMQServer(directory) as broker, closing(HTTPConnection("127.0.0.1", broker.address.port)) as link:
            time_ms(link, "/readyz")  # the first request loads the code for HTTP
            first_ms = time_ms(link, f"/groups/tasks/jobs/{uuids[0]}")
            Random(1).shuffle(uuids)
            lookups_ms = [time_ms(link, f"/groups/tasks/jobs/{uuid}") for uuid in uuids[:LOOKUP_COUNT]]
            search_ms = time_ms(link, "/jobs?task=shop.mail")
            grown = broker.memory_bytes() - empty_size
    return {
        "the first lookup, ms": first_ms,
        "a later one, ms": median(lookups_ms),
        "a search's first page, ms": search_ms,
        "memory, MiB": grown / MIB,
    }


def job_records(run: Run) -> Rows:
    for count in (500_000, 5_000_000):
        yield f"{count:,} records", measure(run, run.count(count, BATCH_COUNT))
