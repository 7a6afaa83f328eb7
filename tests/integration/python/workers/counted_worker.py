"""`counted_worker.py ADDRESS KIND` drains a backlog with one slot, and prints the steps of a job as JSON.

They are those of the median job, since some also include whatever else has happened meanwhile. A worker has several
periodic checks, which on a busy machine would fall into most jobs. So they are put off while the jobs are counted.
Setting a timer for a job still counts.
"""

import asyncio
import json
import multiprocessing
import sys
import threading
from collections import Counter
from itertools import pairwise

from tests.support.steps import Steps

import logmq
from logmq.api.kafka.link import KafkaLink
from logmq.api.session import runner
from logmq.api.session.runner import SessionThread, _ThreadSignal
from logmq.api.worker import entry
from logmq.api.worker.machine import Machine
from logmq.api.worker.slots.process.child import Child
from logmq.api.worker.slots.process.orphans import Guard
from logmq.api.worker.slots.process.parent import _Child

ADDRESS, KIND = sys.argv[1:3]
JOB_COUNT = 40
PERIOD_MIN_S = 0.1
"""The shorter timers belong to jobs."""
NEVER_S = 3600
STEPS = {
    KafkaLink.post: "requests",
    _ThreadSignal.wait: "thread hops",
    SessionThread.call_soon: "thread hops",
    asyncio.BaseEventLoop.call_soon_threadsafe: "thread hops",
    asyncio.create_task: "tasks",
    _Child.send: "pipe writes",
    Child._send: "pipe writes",
    Guard._tell: "pipe writes",
}

steps = Steps(STEPS, lambda: "child" if multiprocessing.parent_process() else "worker")
stop = threading.Event()
at_starts: list[Counter[str]] = []
mq = logmq.Client(ADDRESS, application=KIND)


def put_off_periodic_checks(loop: asyncio.AbstractEventLoop) -> None:
    def call_later(delay_s, *arguments, **options):
        is_put_off = delay_s >= PERIOD_MIN_S and not stop.is_set()
        return type(loop).call_later(loop, NEVER_S if is_put_off else delay_s, *arguments, **options)

    loop.call_later = call_later
    runner._POLL_S = entry._OPEN_CHECK_S = NEVER_S  # those of the other threads


def profile(frame, event, called) -> None:
    if event == "call" and frame.f_code is Machine._start.__code__:
        if not at_starts:
            put_off_periodic_checks(asyncio.get_running_loop())
        at_starts.append(steps.counts.copy())
        if len(at_starts) == JOB_COUNT:
            stop.set()
    steps(frame, event, called)


def counts_so_far(number: int) -> str:
    return json.dumps(steps.counts)


async def counts_so_far_async(number: int) -> str:
    return counts_so_far(number)


def median_job(snapshots: list[Counter[str]], party: str) -> dict[str, int]:
    jobs = sorted([later - earlier for earlier, later in pairwise(snapshots)], key=Counter.total)
    return {step: count for step, count in jobs[len(jobs) // 2].items() if step.startswith(party)}


task = mq.task(name="count")(counts_so_far_async if KIND == "async" else counts_so_far)
sys.setprofile(profile)
threading.setprofile(profile)

if __name__ == "__main__":
    jobs = mq.enqueue_many([task.bind(number) for number in range(JOB_COUNT)])
    mq.work(stop=stop, **{"processes" if KIND == "processes" else "concurrency": 1})
    found = median_job(at_starts, "worker")
    if KIND == "processes":
        found |= median_job([Counter(json.loads(job.result(30))) for job in jobs], "child")
    print(json.dumps(found))
