"""POST /transactions over the partitions of three brokers: when many arrive at once, and when their broker dies."""

import signal
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from threading import Barrier

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.oracle.wire import Wire
from tests.support.waiting import until

PARTITIONS = range(30)
"""So many that each of the brokers leads some."""
BEFORE_THE_TIMEOUT_S = 45
"""The transaction of a request times out after 60 s. A dead broker is noticed when its lease ends, after 7 s."""


@pytest.fixture
def brokers(etcd: Etcd, tmp_path: Path) -> Iterator[Brokers]:
    """A new cluster, which has never had a transaction, with the topic `orders`."""
    with Brokers(tmp_path, etcd.address) as brokers:
        brokers.start_some(3)
        topic = {"name": "orders", "partitions": len(PARTITIONS)}
        httpx2.post(f"http://127.0.0.1:{brokers.ports[0]}/topics", json=topic, timeout=60).raise_for_status()
        brokers.leaders("orders")
        yield brokers


def client_of(port: int) -> httpx2.Client:
    return httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=90, verify=False)  # loads no certificates


def post(client: httpx2.Client, value: str) -> httpx2.Response:
    """One transaction with this value for every partition."""
    records = [{"topic": "orders", "partition": index, "value": value} for index in PARTITIONS]
    return client.post("/transactions", json={"records": records})


def readable(client: httpx2.Client) -> Counter[str]:
    """How often each value can be read, in all partitions together."""
    query = {"offset": "earliest", "count": 1000}
    answers = [client.get("/topics/orders/records", params={**query, "partition": index}) for index in PARTITIONS]
    return Counter(record["value"] for answer in answers if answer.is_success for record in answer.json()["records"])


@pytest.mark.parametrize("asked_count", [pytest.param(1, marks=pytest.mark.long), 3])
def test_the_first_transactions_of_a_cluster_may_arrive_at_once(brokers: Brokers, asked_count: int) -> None:
    """Each of twelve finds the topic of the coordinators missing. All are committed, at one broker or at all three."""
    together = Barrier(12)

    def run(number: int) -> httpx2.Response:
        with client_of(brokers.ports[number % asked_count]) as client:
            client.get("/topics")
            together.wait()
            return post(client, f"number {number}")

    with ThreadPoolExecutor(12) as pool:
        answers = list(pool.map(run, range(12)))
    assert [answer.text for answer in answers if not answer.is_success] == []
    with client_of(brokers.ports[0]) as client:
        assert readable(client) == {f"number {number}": len(PARTITIONS) for number in range(12)}


@pytest.mark.long
def test_the_transactions_of_a_dead_broker_do_not_hold_readers_until_their_timeout(brokers: Brokers) -> None:
    """Nobody can finish them, so they are aborted when the broker is declared dead. Each counts whole or not at all."""
    victim, survivor = (brokers.running[port] for port in brokers.ports[:2])
    led = [index for index, port in brokers.leaders("orders").items() if port == survivor.port]
    with client_of(victim.port) as client:
        post(client, "first").raise_for_status()
    acknowledged = {"first", "last"}

    def write(writer: int) -> None:
        with client_of(victim.port) as client, suppress(httpx2.TransportError):
            for value in (f"writer {writer} number {number}" for number in count()):
                if post(client, value).is_success:
                    acknowledged.add(value)

    with ThreadPoolExecutor(8) as pool:
        writers = pool.map(write, range(8))
        try:
            until(lambda: len(acknowledged) > 16, timeout_s=60)
            until(lambda: freezes_in_a_transaction(victim, survivor, led), timeout_s=60)
        finally:
            victim.kill()
        list(writers)
    deadline_s = time.monotonic() + BEFORE_THE_TIMEOUT_S
    brokers.await_share(*(broker for broker in brokers.running.values() if broker is not victim))
    with client_of(survivor.port) as client:
        post(client, "last").raise_for_status()
        until(lambda: readable(client)["last"] == len(PARTITIONS), timeout_s=deadline_s - time.monotonic())
        found = readable(client)
    assert set(found.values()) == {len(PARTITIONS)}
    assert acknowledged <= set(found)


def freezes_in_a_transaction(victim: BrokerProcess, other: BrokerProcess, partitions: list[int]) -> bool:
    """Freeze a broker, and leave it so if a transaction stays open in one of these partitions of another broker."""
    victim.freeze()
    time.sleep(1)  # the others end the transactions that it has told them to
    if latest_offsets(other, partitions, committed=True) != latest_offsets(other, partitions, committed=False):
        return True
    victim.signal(signal.SIGCONT)
    return False


def latest_offsets(leader: BrokerProcess, partitions: list[int], *, committed: bool) -> list[int]:
    """The last stable offsets, or the high watermarks."""
    topics = [{"name": "orders", "partitions": [{"partition_index": index, "timestamp": -1} for index in partitions]}]
    with closing(Wire(leader.port)) as wire:
        answer = wire.ask("list_offsets", 9, replica_id=-1, isolation_level=int(committed), topics=topics)
    return [one.offset for one in answer.topics[0].partitions]
