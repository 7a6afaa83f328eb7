"""Today's defaults for events apply to what release 0.14.1 has stored, and its exports can be imported."""

import sys

import pytest
from tests.compatibility.releases import release
from tests.integration.broker import BrokerProcess, run
from tests.integration.kafka import share_worker
from tests.oracle.sharing import play_sharing
from tests.support.waiting import until

import logmq.testing

pytestmark = [pytest.mark.slow, pytest.mark.needs("git-history")]


@pytest.fixture
def old(tmp_path_factory):
    return release("0.14.1", tmp_path_factory)


def python(variables, broker, *arguments: str) -> str:
    code, printed = run(
        [sys.executable, *arguments], variables=variables | {"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"}
    )
    assert code == 0, printed
    return printed


def test_a_stored_group_keeps_its_offsets(old, tmp_path):
    with BrokerProcess(tmp_path / "data", variables=old) as broker:
        broker.ask(b"PRODUCE orders first")
        python(old, broker, "-m", "logmq", "consume", "orders", "--group", "billing")
        broker.ask(b"PRODUCE orders second")

    with logmq.testing.Broker(tmp_path / "data") as broker:
        for _ in range(3):
            assert broker.groups() == ["billing"]
            broker.move_time(8 * 86_400)
        assert [message.value for message in broker.topic("orders").subscribe("billing", timeout=0)] == [b"second"]


def test_a_stored_group_of_kafka_clients_drops_aborted_records_and_keeps_dead_letters(old, tmp_path):
    """Its queue already has the aborted record, which its consumer has released."""
    script = "set share.auto.offset.reset earliest, transaction abort, produce 1, m join, m fetch, m ack 0r 2r, m leave"
    with BrokerProcess(tmp_path / "data", variables=old) as broker:
        assert "m fetch: ok 0-0#1 2-2#1" in play_sharing(script, broker.port)

    with logmq.testing.Broker(tmp_path / "data") as broker:
        (name,) = broker.groups()
        broker.topic(name).send_many([b"reject", b"stop"], partition=0)
        printed = python({}, broker, share_worker.__file__, broker.address, name)
        assert [line for line in printed.splitlines() if line[0] != "%"] == ["0 2", "reject 1", "stop 1"]
        queue = broker.queue(name, name)
        (failed,) = until(lambda: queue.list_jobs("failed"))
        assert failed.message.value == b"reject"
        assert queue.settings().backoff.total_seconds() == 0, "it still has the other defaults of Kafka"


EXPORTED = """
import logmq
with logmq.Client() as mq:
    mq.topic("keyed").send_many([b"text", b"\\xff", None], key="k")
"""


def test_its_exports_are_imported(old, tmp_path):
    """They have a tombstone, a binary value without the field `value`, and the messages of a plain topic."""
    with BrokerProcess(tmp_path / "old", variables=old) as broker:
        broker.ask(b"PRODUCE bare one")
        python(old, broker, "-c", EXPORTED)
        for name in ("keyed", "bare"):
            (tmp_path / name).write_text(python(old, broker, "-m", "logmq", "consume", name, "--format", "json"))

    with BrokerProcess(tmp_path / "new") as broker, logmq.Client(f"127.0.0.1:{broker.port}") as mq:
        broker.ask(b"CREATE bare 1 format=plain")
        for name in ("keyed", "bare"):
            python({}, broker, "-m", "logmq", "produce", name, "--format", "json", "--file", str(tmp_path / name))
        assert [message.value for message in mq.topic("keyed").read()] == [b"text", b"\xff", None]
        assert [message.value for message in mq.topic("bare").read()] == [b"one"]


SKIPPING = """
import logmq
with logmq.Client() as mq:
    moves = mq.topic("moves", str)

    @moves.handler("addresses", name="write", backoff=0)
    def write(address: str) -> None:
        assert address != "old"

    moves.send_many(["old", "new"], key="ada")
    mq.work(timeout=1)
"""


@pytest.mark.parametrize("command", ["group retry addresses moves --all failed", "task retry write --group addresses"])
def test_an_event_that_it_has_skipped_is_retried_only_with_a_confirmation(old, tmp_path, command):
    with BrokerProcess(tmp_path / "data", variables=old) as broker:
        python(old, broker, "-c", SKIPPING)

    with BrokerProcess(tmp_path / "data") as broker:
        retry = ["-m", "logmq", *command.split()]
        code, printed = run([sys.executable, *retry], variables={"LOGMQ_SERVER": f"127.0.0.1:{broker.port}"})
        assert (code, "overtaken by job 0-1" in printed, "--out-of-order" in printed) == (1, True, True), printed
        assert "1 job" in python({}, broker, *retry, "--out-of-order")
