"""The peak memory of one broker on PostgreSQL, with a small memory budget and with an ample one."""

import os
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from itertools import islice, repeat

import logmq
from bench.peers.logmq import LogMQServer
from bench.postgresql.servers import addresses, new_database
from bench.rounds import Rows, Run

_MESSAGE = os.urandom(10_000)
_LOADS = {"500 MB to a live consumer, MB": (1, True), "500 MB from four producers, read later, MB": (4, False)}


def small_container(run: Run) -> Rows:
    for budget in ("256MB", "2GiB"):
        for title, (producer_count, is_live) in _LOADS.items():
            with new_database(run) as database, run.temporary() as directory:
                flags = ["--cluster", database.url, "--memory-bytes", budget]
                with LogMQServer(directory, flags) as broker:
                    _pass(addresses([broker]), run.count(50_000 // producer_count), producer_count, is_live=is_live)
                    yield f"`memory_bytes={budget}`", {title: broker.memory_peak_bytes() / 1e6}


def _pass(address: str, count: int, producer_count: int, *, is_live: bool) -> None:
    def produce(partition: int) -> None:
        with logmq.Client(address) as producer, producer.topic("t").buffered() as buffer:
            for message in repeat(_MESSAGE, count):
                buffer.send(message, partition=partition)

    with logmq.Client(address) as mq, ThreadPoolExecutor(producer_count) as pool:
        mq.create_topic("t", partitions=producer_count)
        producing = pool.map(produce, range(producer_count))
        if not is_live:
            list(producing)
        with mq.topic("t").subscribe("readers") as messages:
            deque(islice(messages, count * producer_count), maxlen=0)
