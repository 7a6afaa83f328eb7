"""Jobs with conditions on a cluster."""

from pathlib import Path

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.waiting import until

import logmq
import logmq.testing

pytestmark = pytest.mark.slow

TOPIC = "tasks.queue.default"


def queues_on_every_broker(log: logmq.Client, brokers: Brokers) -> list[str]:
    """Create queues until each broker leads one. Where a topic is placed differs from run to run."""
    by_port: dict[int, str] = {}
    for number in range(100):
        topic = f"tasks.queue.q{number}"
        log.create_topic(topic)
        by_port.setdefault(brokers.leader(topic).port, f"q{number}")
        if by_port.keys() == set(brokers.ports):
            return list(by_port.values())
    pytest.fail("one broker leads all topics")


def test_a_job_gets_the_results_of_parents_on_every_broker_after_one_has_left(etcd: Etcd, tmp_path: Path) -> None:
    with Brokers(tmp_path, etcd.address) as brokers:
        leaving, _ = brokers.start_some(2)
        with logmq.Client(brokers.servers, timeout=120) as log:
            queues = queues_on_every_broker(log, brokers)
            square = log.task(name="square", other_queues=queues)(lambda number: number**2)
            collect = log.task(name="collect")(lambda: [job.result() for job in square.parents()])
            parents = [square.using(queue=queue).enqueue(number) for number, queue in enumerate(queues, 2)]
            child = collect.using(after=parents).enqueue()

            log.work(queues=["default", *queues[1:]], timeout=0)
            assert child.status().state == "waiting"
            leaving.stop()
            until(lambda: log.work(timeout=0) or child.status().state == "done", 120)
            assert child.result(60) == [4, 9]
