"""A broker with messages for `logmq consume`."""

import httpx2
import pytest

from logmq.testing import Broker


@pytest.fixture(autouse=True)
def server(logmq_broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands use the shared broker."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_broker.address)


def store(broker: Broker, topic: str, count: int, value: str = "x", partition: int = 0) -> None:
    records = [{"value": value, "partition": partition}] * count
    url = f"http://{broker.address}/topics/{topic}/records"
    httpx2.post(url, json={"records": records}, verify=False).raise_for_status()
