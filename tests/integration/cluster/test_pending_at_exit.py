"""What clients that still wait are told when a broker stops without its services."""

import signal
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.processes import Etcd
from tests.integration.http.raw_client import HOST, RawClient


@pytest.fixture
def broker(etcd: Etcd, tmp_path: Path) -> Iterator[BrokerProcess]:
    """It has a topic, and gives requests a second when it stops."""
    with Brokers(tmp_path, etcd.address, flags=["--drain-timeout-ms=1s"]) as brokers:
        broker = brokers.start()
        broker.await_ready()
        assert broker.ask(b"PRODUCE t one") == [b"OK 0"]
        yield broker


def posted(broker: BrokerProcess, topic: str) -> RawClient:
    """A client that has sent a record over HTTP and waits for its answer."""
    client = RawClient(broker.port, timeout_s=60)
    client.send(f"POST /topics/{topic}/records HTTP/1.1\r\n".encode() + HOST + b"Content-Length: 3\r\n\r\ntwo")
    for _ in range(3):  # whoever comes later is answered, so that the record has been read by now
        assert httpx2.get(f"http://127.0.0.1:{broker.port}/healthz", timeout=60).status_code == 200
    return client


def test_without_the_object_store(broker: BrokerProcess, tmp_path: Path) -> None:
    """The records may be stored later or never, in every protocol."""
    (tmp_path / "objects").rename(tmp_path / "away")
    (tmp_path / "objects").write_text("not a directory")
    with broker.client() as text:
        text.send(b"PRODUCE t two\n")
        with posted(broker, "t") as http:
            broker.signal(signal.SIGTERM)
            assert text.line().startswith(b"ERR UNAVAILABLE the broker has stopped; whether this was stored is unknown")
            answer = http.answer()
    assert (answer.status, answer.problem["code"]) == (503, "UNAVAILABLE")
    assert broker.wait() == 0
    assert "Traceback" not in broker.output.text


def test_without_etcd(broker: BrokerProcess, etcd: Etcd) -> None:
    """A request for a topic that is not known yet waits for etcd, and ends with the broker."""
    etcd.freeze()
    try:
        with posted(broker, "new") as http:
            broker.signal(signal.SIGTERM)
            answer = http.answer()
        assert (answer.status, answer.problem["code"]) == (503, "UNAVAILABLE")
        broker.wait()
        assert "Traceback" not in broker.output.text
    finally:
        etcd.signal(signal.SIGCONT)
