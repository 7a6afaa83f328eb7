"""Requests for several partitions, of which the file system lets only some grow."""

import resource
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import MIB, BrokerProcess

LARGE = "x" * (MIB // 2)
"""So large that the journal gets no copy of it, and stays below the limit on the size of files."""


@pytest.fixture
def client(tmp_path: Path) -> Iterator[httpx2.Client]:
    """A client of a broker that can no longer write to partition 1 of the topic `orders`."""
    with BrokerProcess(tmp_path) as broker, httpx2.Client(base_url=f"http://127.0.0.1:{broker.port}") as client:
        client.timeout = 60
        client.post("/topics", json={"name": "orders", "partitions": 2}).raise_for_status()
        client.put("/groups/billing/offsets", json={"offsets": [offset(0)]}).raise_for_status()
        for _ in range(4):
            client.post("/topics/orders/records", json={"partition": 1, "value": LARGE}).raise_for_status()
        broker.limit(resource.RLIMIT_FSIZE, 2 * MIB)
        yield client
        broker.limit(resource.RLIMIT_FSIZE, resource.RLIM_INFINITY)


def offset(value: int) -> dict[str, object]:
    return {"topic": "orders", "partition": 0, "offset": value}


def first_partition(client: httpx2.Client) -> list[str]:
    answer = client.get("/topics/orders/records", params={"partition": 0, "offset": "earliest"})
    return [record["value"] for record in answer.json()["records"]]


def test_a_transaction_stores_nothing_if_one_partition_is_refused(client: httpx2.Client) -> None:
    """Neither the record of the other partition nor the group's offset, although there is room for both."""
    records = [{"topic": "orders", "partition": index, "value": "both"} for index in (0, 1)]
    offsets = [{"group": "billing", **offset(1)}]
    assert client.post("/transactions", json={"records": records, "offsets": offsets}).status_code == 507
    assert first_partition(client) == []
    assert [one["offset"] for one in client.get("/groups/billing/offsets").json()["offsets"]] == [0]
    client.post("/transactions", json={"records": records[:1], "offsets": offsets}).raise_for_status()
    assert first_partition(client) == ["both"]
