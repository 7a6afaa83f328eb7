"""A blocking `get` makes its first attempt on the caller's thread, with the same result as over HTTP."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.python import direct_calls
from tests.support.ports import free_ports

import logmq
from logmq.testing import Broker

handovers = direct_calls.handovers
lasting_links = direct_calls.lasting_links

COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


@pytest.fixture
def prices(broker: Broker, name: str) -> Iterator[logmq.Topic[bytes]]:
    with logmq.Client(broker.address) as log:
        log.create_topic(name, 3, settings=COMPACTED)
        topic = log.topic(name)
        topic.send(b"old", key="tea")
        topic.send(b"\xff new", key="tea", headers={"currency": "EUR", "note": None})
        topic.send(b"", key=b"")
        topic.send(None, key="deleted")
        yield topic


@pytest.mark.usefixtures("lasting_links")
def test_the_result_is_the_same_as_over_http(
    broker: Broker, prices: logmq.Topic[bytes], handovers: list[object]
) -> None:
    keys = ["tea", b"", "deleted", "missing"]
    with logmq.Client(broker.address) as only_http:
        expected = [only_http.topic(prices.name).get(key) for key in keys]

    handovers.clear()
    assert [prices.get(key) for key in keys] == expected
    assert handovers == []
    assert [record and record.value for record in expected] == [b"\xff new", b"", None, None]


def test_errors_are_raised(broker: Broker, prices: logmq.Topic[bytes]) -> None:
    broker.delete_topic(prices.name)
    with pytest.raises(logmq.UnknownTopic):
        prices.get("tea")


def test_a_lost_connection_is_hidden(broker: Broker, prices: logmq.Topic[bytes]) -> None:
    broker.cut_connections()
    assert prices.get("tea").value == b"\xff new"


@pytest.mark.usefixtures("lasting_links")
def test_a_client_that_only_looks_up_keys_connects_after_a_few(
    broker: Broker, prices: logmq.Topic[bytes], handovers: list[object]
) -> None:
    with logmq.Client(broker.address) as log:
        for _ in range(30):
            handovers.clear()
            assert log.topic(prices.name).get("tea") is not None
        assert handovers == []


def test_on_a_port_for_http_only_lookups_work_and_other_calls_explain_why_not(tmp_path: Path) -> None:
    with logmq.Broker(tmp_path) as log:
        log.create_topic("prices", settings=COMPACTED)
        log.topic("prices").send(b"3", key="tea")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with BrokerProcess(tmp_path, f"--listen=http://{address}"), logmq.Client(address) as log:
        assert {log.topic("prices").get("tea").value for _ in range(20)} == {b"3"}
        runner = log.topic("prices")._runner()
        with pytest.raises(logmq.LogMQError, match="answers HTTP"):  # one attempt, since a public call would retry
            runner.call(runner.session._cluster.layout("prices", 30))
