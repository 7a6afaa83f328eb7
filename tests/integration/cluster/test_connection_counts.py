"""How many connections the brokers of a cluster keep to etcd and to each other. None of the counts may grow."""

from operator import le
from pathlib import Path

import httpx2
from tests.integration.cluster.brokers import LONG_LEASE, Brokers
from tests.support.waiting import until

_ESTABLISHED = "01"


def count_to(port: int) -> int:
    """The open connections to a port of this machine."""
    rows = [line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines()]
    return sum(row[2].endswith(f":{port:04X}") and row[3] == _ESTABLISHED for row in rows)


def test_two_brokers(etcd, tmp_path):
    def counts() -> list[int]:
        return [count_to(port) for port in (int(etcd.address.rpartition(":")[2]), *brokers.ports)]

    with Brokers(tmp_path, etcd.address, flags=[LONG_LEASE]) as brokers:
        for broker in brokers.start_some(2):
            broker.ask(b"CREATE t 8")
            records = [{"value": "", "partition": index} for index in range(8)]
            url = f"http://127.0.0.1:{broker.port}/topics/t/records"
            httpx2.post(url, json={"records": records}, timeout=60).raise_for_status()
        counts_max = [3, 1, 1]  # the test may have one to etcd too
        until(lambda: all(map(le, counts(), counts_max, strict=False)), 10, failure=counts)
