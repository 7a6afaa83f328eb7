"""The Python client leaves a frozen broker as soon as the cluster has replaced it."""

import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import pytest
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd

import logmq

pytestmark = pytest.mark.long

PARTITION_COUNT = 30
GROUP_COUNT = 8
"""Enough for the frozen broker to lead some partitions, and to coordinate some groups."""


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_clients_leave_a_frozen_broker_before_their_requests_time_out(etcd: Etcd, tmp_path: Path, host: str) -> None:
    """It is the only one whose address they were given, under the name that it advertises or under another."""
    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor(64) as pool, ExitStack() as stack:
        frozen = brokers.start_some(3)[0]

        def client() -> logmq.Client:  # each of its requests would wait for 200 seconds
            return stack.enter_context(logmq.Client(f"{host}:{frozen.port}", timeout=600))

        def send() -> None:
            for partition in range(PARTITION_COUNT):
                writer.send(b"%d" % partition, partition=partition)

        def read(messages: Iterator[logmq.Record[bytes]]) -> Callable[[], object]:
            return lambda: list(islice(messages, PARTITION_COUNT))

        def work(jobs: logmq.Jobs[bytes]) -> Callable[[], object]:
            return lambda: [job.done() for job in islice(jobs, PARTITION_COUNT)]

        admin = client()
        admin.create_topic("t", PARTITION_COUNT)
        assert frozen.port in brokers.leaders("t").values()
        writer = client().topic("t")
        calls = {"writer": send, "reader": read(client().topic("t").subscribe())}
        for number in range(GROUP_COUNT):
            calls[f"member {number}"] = read(client().topic("t").subscribe(f"readers-{number}"))
            calls[f"worker {number}"] = work(client().topic("t").jobs(f"workers-{number}"))
        for call in calls.values():
            call()

        def seconds(call: Callable[[], object]) -> float:
            call()
            return round(time.monotonic() - frozen_s, 1)

        stack.callback(frozen.kill)
        frozen.signal(signal.SIGSTOP)
        frozen_s = time.monotonic()
        waits = {name: pool.submit(seconds, call) for name, call in calls.items()}
        print({name: wait.result(45) for name, wait in waits.items()})
        assert sum(1 for _ in writer.read()) == 2 * PARTITION_COUNT
