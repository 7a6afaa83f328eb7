"""Addresses, credentials and services that do not do: the broker says in a sentence what to do, and touches nothing."""

import json
import signal
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.cluster.brokers import Brokers
from tests.integration.cluster.etcd_nodes import EtcdNodes
from tests.integration.cluster.kafka_load import KafkaLoad
from tests.integration.cluster.processes import Etcd, Seaweed
from tests.integration.cluster.s3_refusals import RefusingS3
from tests.integration.deployment.container import Network
from tests.support.faked_dates import faked_date

from logmq.errors import StartupError
from logmq.storage.objects.connecting import connect
from logmq.wire.protocol import PROTOCOL


@pytest.fixture
def brokers(etcd: Etcd, tmp_path: Path) -> Iterator[Brokers]:
    with Brokers(tmp_path, etcd.address) as brokers:
        yield brokers


def refusal(broker: BrokerProcess) -> str:
    """The one line that a broker prints before it ends."""
    assert broker.wait() not in (0, 75)
    (line,) = broker.output.text.splitlines()
    print(line)
    assert line.startswith("logmq: ")
    return line


# -- the object store ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("NoSuchBucket", "there is no such bucket: create it, or correct the address"),
        ("AccessDenied", "read, write, list and delete objects"),
        ("ExpiredToken", "the credentials have expired: restart the broker with new ones"),
        ("InvalidAccessKeyId", "check AWS_ACCESS_KEY_ID"),
        ("SignatureDoesNotMatch", "check AWS_SECRET_ACCESS_KEY"),
        ("RequestTimeTooSkewed", "this machine's clock is wrong by minutes"),
        ("PermanentRedirect", "set AWS_REGION"),
    ],
)
async def test_what_s3_refuses_is_said_in_a_sentence(code: str, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """By a server that answers as Amazon's does: see there why it is no real one."""
    with RefusingS3(code) as s3:
        for name, value in s3.variables.items():
            monkeypatch.setenv(name, value)
        with pytest.raises(StartupError, match="the object store at s3://bucket/path cannot be used: ") as refused:
            await connect("s3://bucket/path")
    said = str(refused.value)
    assert words in said
    assert "\n" not in said
    assert "Debug" not in said


def test_a_broker_with_expired_credentials_does_not_start(etcd: Etcd, tmp_path: Path) -> None:
    """It prints one line and ends."""
    with RefusingS3("ExpiredToken") as s3, Brokers(tmp_path, etcd.address, "s3://bucket/x", s3.variables) as brokers:
        assert "the credentials have expired" in refusal(brokers.start())


@pytest.mark.parametrize(
    ("variables", "words"),
    [
        ({"AWS_ACCESS_KEY_ID": "nobody"}, "check AWS_ACCESS_KEY_ID"),
        ({"AWS_SECRET_ACCESS_KEY": "wrong"}, "check AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "reader", "AWS_SECRET_ACCESS_KEY": "reader"}, "read, write, list and delete objects"),
    ],
)
async def test_credentials_that_a_real_server_does_not_take(
    seaweed: Seaweed, variables: Mapping[str, str], words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A wrong key, a wrong secret, and one that may only read."""
    for name, value in {**seaweed.variables, **variables}.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(StartupError, match=words):
        await connect("s3://test/x")


# -- etcd ------------------------------------------------------------------------------------------------------------


@pytest.mark.needs("namespaces")
def test_an_etcd_that_is_not_there(tmp_path: Path) -> None:
    """Nobody listens, or the name is not known. Both brokers wait at the same time, in a network of their own."""
    addresses = ("127.0.0.1:1,127.0.0.1:2", "nowhere.invalid")
    with Network() as network, Brokers(tmp_path, addresses[0]) as brokers:
        started = {address: brokers.start(etcd=address, under=network.under) for address in addresses}
        for address, broker in started.items():
            broker.output.wait_for("joins the cluster as soon as")
            broker.stop()
            said = broker.output.text
            assert "etcd does not answer" in said
            assert f"endpoints tried: {address.replace(',', ', ')}" in said


@pytest.mark.long
@pytest.mark.needs("etcd")
def test_less_than_half_of_etcd_is_reachable(tmp_path: Path) -> None:
    """One node of three runs: it can decide nothing, and the broker says so, and joins when it can."""
    with EtcdNodes(tmp_path / "etcd") as nodes, Brokers(tmp_path, nodes.address) as brokers:
        nodes.nodes[0].signal(signal.SIGSTOP)
        nodes.nodes[1].kill()
        began = time.monotonic()
        broker = brokers.start()
        broker.output.wait_for("etcd does not answer")
        assert time.monotonic() - began < 15
        nodes.nodes[0].signal(signal.SIGCONT)
        broker.await_ready()


# -- whose objects they are ------------------------------------------------------------------------------------------


def test_two_clusters_in_one_place(brokers: Brokers, etcd: Etcd, tmp_path: Path) -> None:
    """The second does not start, and the first has all that it had."""
    first = brokers.start()
    first.await_ready()
    assert first.ask(b"PRODUCE t hello") == [b"OK 0"]
    before = sorted(tmp_path.rglob("objects/wal/*/*"))
    with Brokers(tmp_path, etcd.address, brokers.objects) as others:
        assert "logmq cluster recover" in refusal(others.start())
        assert sorted(tmp_path.rglob("objects/wal/*/*")) == before
    assert first.ask(b"CONSUME t 0") == [b"MESSAGE 0 5 hello"]


def test_objects_of_a_newer_version(brokers: Brokers, tmp_path: Path) -> None:
    """An older broker leaves alone what it cannot read; so does any with a mark that is not LogMQ's."""
    brokers.start().await_ready()
    for broker in brokers.running.values():
        broker.stop()
    mark = tmp_path / "objects" / "cluster"
    good = mark.read_text()
    mark.write_text(json.dumps(json.loads(good) | {"format": 99}))
    assert f"has protocol 99, and this LogMQ has protocol {PROTOCOL}: run the newer LogMQ" in refusal(brokers.start())
    mark.write_text("something else")
    assert "the object 'cluster' was not written by LogMQ: choose another path" in refusal(brokers.start())
    mark.write_text(good)
    brokers.start().await_ready()


# -- clocks ----------------------------------------------------------------------------------------------------------


@pytest.mark.needs("faketime")
@pytest.mark.long
@pytest.mark.parametrize("skew", ["+400d", "-400d"])
def test_a_broker_with_a_skewed_clock_takes_over(brokers: Brokers, skew: str) -> None:
    """Idempotent producers go on, and every record is there once; its own clock is not asked for anything of that."""
    first = brokers.start()
    lenient = {"LOGMQ_MESSAGE_TIMESTAMP_AFTER_MAX_MS": "1000d"}  # or it takes the clients' clocks for wrong ones
    second = brokers.start(variables=faked_date(skew) | lenient)
    brokers.await_share(first, second)
    with KafkaLoad(brokers.servers) as load:
        load.await_more(100)
        first.stop()
        load.await_more(100)
    load.audit()
