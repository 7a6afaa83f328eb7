"""Every broker of a cluster reports the same counts, offsets and open transactions, also while brokers restart."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import httpx2
import pytest
from confluent_kafka import Producer
from tests.integration.cluster.asking import PARTITIONS, http
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.support.exposition import Exposition
from tests.support.waiting import until


def fill(port: int) -> None:
    """A topic with two records in each partition, of which a group has read one."""
    http(port, "POST", "/topics", {"name": "t", "partitions": PARTITIONS})
    records = [{"value": "v", "partition": index} for index in range(PARTITIONS)]
    http(port, "POST", "/topics/t/records", {"records": records * 2})
    offsets = [{"topic": "t", "partition": index, "offset": 1} for index in range(PARTITIONS)]
    http(port, "PUT", "/groups/g/offsets", {"offsets": offsets})


def test_every_broker_names_an_open_transaction(etcd: Etcd, tmp_path: Path) -> None:
    """Whichever leads the partition or coordinates the id. In the metrics, each leader reports its partitions."""
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(2)
        fill(brokers.ports[0])
        settings = {"transactional.id": "billing-1", "transaction.timeout.ms": 600_000}
        producer = Producer({"bootstrap.servers": brokers.servers, **settings})
        producer.init_transactions(60)
        producer.begin_transaction()
        for index in range(PARTITIONS):
            producer.produce("t", b"open", partition=index)
        assert producer.flush(60) == 0
        found = [http(port, "GET", "/topics/t")["open_transactions"] for port in brokers.ports]
        for transactions in found:
            assert [(one["partition"], one["first_offset"], one["transactional_id"]) for one in transactions] == [
                (index, 2, "billing-1") for index in range(PARTITIONS)
            ]
        assert len({(one["began_ms"], one["timeout_ms"]) for transactions in found for one in transactions}) == 1
        metrics = [
            Exposition(httpx2.get(f"http://127.0.0.1:{port}/metrics", timeout=40).text) for port in brokers.ports
        ]
        name = "logmq_open_transaction_start_time_seconds"
        assert sum(len(one.series(name, transactional_id="billing-1")) for one in metrics) == PARTITIONS
        producer.commit_transaction(60)
        del producer
        for port in brokers.ports:
            until(lambda port=port: http(port, "GET", "/topics/t")["record_count"] == 3 * PARTITIONS)
            until(lambda port=port: http(port, "GET", "/groups/g")["lag_records"] == 2 * PARTITIONS)
            assert http(port, "GET", "/topics/t")["open_transactions"] == []


@pytest.mark.long
@pytest.mark.timeout(600)
def test_offsets_are_complete_during_a_rolling_restart(etcd: Etcd, tmp_path: Path) -> None:
    """A request may fail, but an answer has all of them, and the whole lag."""
    done = threading.Event()

    def watch(port: int) -> set[tuple[int, int]]:
        seen = set()
        with httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=40) as client:
            while not done.wait(0.005):
                with suppress(httpx2.HTTPError):
                    offsets = client.get("/groups/g/offsets").raise_for_status().json()["offsets"]
                    (line,) = client.get("/groups").raise_for_status().json()["groups"]
                    seen.add((len(offsets), line["lag_records"]))
        return seen

    with Brokers(tmp_path, etcd.address) as brokers, ThreadPoolExecutor() as threads:
        brokers.start_some(3)
        fill(brokers.ports[0])
        watchers = [threads.submit(watch, port) for port in brokers.ports]
        try:
            for port in brokers.ports:
                brokers.upgrade(port)
                brokers.await_share(*brokers.running.values())
        finally:
            done.set()
        assert [watcher.result() for watcher in watchers] == [{(PARTITIONS, PARTITIONS)}] * 3
