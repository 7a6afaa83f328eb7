"""A broker that has been replaced acknowledges nothing more."""

import asyncio
import socket

import httpx2
import pytest
from confluent_kafka import Producer
from tests.integration.backup.backup_state import QUICK, values, wait_until
from tests.integration.broker import BrokerProcess

from logmq import Broker, Client
from logmq.api.codec.value_codec import ValueCodec
from logmq.api.kafka.batches import ClientProducer, encode_batch
from logmq.api.kafka.link import CLIENT_ID, framed
from logmq.api.kafka.produce import PRODUCE_KEY, PRODUCE_VERSION, produce_request, produce_results
from logmq.api.kafka.requests import refusal
from logmq.api.kafka.retry import is_in_doubt, is_transient
from logmq.errors import StartupError
from logmq.storage.local.backup import continuous


@pytest.mark.slow
def test_a_replaced_broker_refuses_writes_in_every_protocol_and_is_not_ready(tmp_path):
    backup = str(tmp_path / "backup")
    with (
        BrokerProcess(tmp_path / "old", "--backup", backup, QUICK) as old,
        httpx2.Client(
            base_url=f"http://127.0.0.1:{old.port}", verify=False, timeout=60, headers={"connection": "close"}
        ) as http,
    ):
        old.ask(b"PRODUCE t both")
        wait_until(old)
        assert http.get("/readyz").status_code == 200
        with Broker(tmp_path / "new", backup=backup, backup_restore=True) as new:
            new.append("t", "new")
            wait_until(new)
        old.ask(b"PRODUCE other noticed")  # an idle broker would take some seconds
        wait_until(old, "refused")

        assert [http.get(path).status_code for path in ("/readyz", "/healthz", "/topics/t")] == [503, 200, 200]
        for line in (b"PRODUCE t text", b"PRODUCE unknown text", b"DROP t", b"COMMIT g t 8"):
            assert b"backup_fence" in old.ask(line)[0], line
        answer = http.post("/topics/t/records", content=b"http", headers={"content-type": "application/octet-stream"})
        assert (answer.status_code, "backup_fence" in answer.text) == (503, True)

        errors = []
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{old.port}", "retries": 0})
        producer.produce("t", b"kafka", on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        assert [error.name() for error in errors] == ["KAFKA_STORAGE_ERROR"]
        old.stop(expected_code=1)
    assert values(tmp_path / "old", "t") == ["both"]


@pytest.mark.slow
def test_a_replaced_broker_says_that_nothing_was_stored_and_closes_connections(tmp_path):
    backup = str(tmp_path / "backup")
    with (
        BrokerProcess(tmp_path / "old", "--backup", backup, QUICK) as old,
        Client(f"127.0.0.1:{old.port}") as client,
    ):
        client.topic("t").send(b"both")
        wait_until(old)
        with Broker(tmp_path / "new", backup=backup, backup_restore=True):
            old.ask(b"PRODUCE other noticed")
        wait_until(old, "refused")

        message = ValueCodec("t", bytes, int).outgoing(None, 0, b"refused", None, None, None, None)
        batch = encode_batch([message.body], [0], ClientProducer(-1, -1), -1, transactional=False)
        body = produce_request({"t": [(0, batch, 0)]}, 60)
        with socket.create_connection(("127.0.0.1", old.port), timeout=60) as link, link.makefile("rb") as answers:
            link.sendall(framed(PRODUCE_KEY, PRODUCE_VERSION, 0, CLIENT_ID.encode(), body))
            (result,) = produce_results(answers.read()[8:])  # up to the end of the connection
        error = refusal(result.code, "t", result.reason, result.cause)
        assert "backup_fence" in str(error)
        assert (is_transient(error), is_in_doubt(error)) == (True, False)
        old.stop(expected_code=1)


@pytest.mark.slow
def test_a_replacement_that_is_outdated_after_its_restore_does_not_start(tmp_path, monkeypatch):
    backup = str(tmp_path / "backup")
    restore = continuous.restore

    async def restore_during_traffic(*arguments, **options):
        outcome = await restore(*arguments, **options)
        await asyncio.to_thread(old.ask, b"PRODUCE t during")
        await asyncio.to_thread(wait_until, old)
        return outcome

    monkeypatch.setattr(continuous, "restore", restore_during_traffic)
    with BrokerProcess(tmp_path / "old", "--backup", backup, QUICK) as old:
        wait_until(old)
        with pytest.raises(StartupError, match="this data directory is older"):
            Broker(tmp_path / "new", backup=backup, backup_restore=True).start()
        assert old.ask(b"PRODUCE t after")[0].startswith(b"OK")
        wait_until(old)
