"""Jobs through the Python API on a cluster, also while its brokers stop and die."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.integration.cluster import test_python_api
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.python.conftest import name  # noqa: F401
from tests.integration.python.queues import counts
from tests.integration.python.taking_jobs.test_jobs import *  # noqa: F403
from tests.support.waiting import until

import logmq

pytestmark = pytest.mark.long

del test_with_prefetch_each_job_costs_one_request  # noqa: F821 - it counts the requests of one broker

broker = test_python_api.broker


def test_workers_carry_on_while_brokers_stop_and_die(etcd: Etcd, tmp_path: Path) -> None:
    """Each broker goes away once. A job that is held throughout is never handed out again."""
    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor(3) as pool:
        brokers.start_some(3)
        with logmq.Client(brokers.servers, timeout=120) as log:
            log.create_topic("jobs", 3)
            topic, queue, seen = log.topic("jobs", int), log.queue("workers", "jobs"), Counter()
            topic.send(-1)
            held = next(topic.jobs("workers", lock_time=3600))
            loops = [topic.jobs("workers", prefetch=prefetch, lock_time=5) for prefetch in (0, 1, 10)]

            def work(jobs: logmq.Jobs[int]) -> None:
                for job in jobs:
                    with job:
                        seen[job.value] = job.attempt

            working = [pool.submit(work, jobs) for jobs in loops]
            for number, process in enumerate(list(brokers.running.values())):
                topic.send_many(range(100 * number, 100 * number + 100))
                process.kill() if number % 2 else process.stop()
                brokers.revive()
            until(lambda: len(seen) == 300 and counts(queue) == (0, 0, 1, 0))
            held.done()
            for jobs, future in zip(loops, working, strict=True):
                jobs.close()
                future.result()
            assert sorted(seen) == list(range(300))
