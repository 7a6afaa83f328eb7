"""With `backup_fence`, a broker that has been replaced acknowledges nothing more."""

import httpx
import pytest
from confluent_kafka import Producer
from tests.integration.backup.backup_state import QUICK, values, wait_until
from tests.integration.broker import BrokerProcess

from logmq import Broker
from logmq.errors import StartupError


@pytest.mark.slow
def test_a_replaced_broker_refuses_writes_in_every_protocol_and_is_not_ready(tmp_path):
    backup = str(tmp_path / "backup")
    with (
        BrokerProcess(tmp_path / "old", "--backup", backup, "--backup-fence", QUICK) as old,
        httpx.Client(base_url=f"http://127.0.0.1:{old.port}", verify=False, timeout=60) as http,
    ):
        old.ask(b"PRODUCE t both")
        wait_until(old)
        assert http.get("/readyz").status_code == 200
        with Broker(tmp_path / "new", backup=backup, backup_restore=True, backup_fence=True) as new:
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
    assert values(tmp_path / "old", "t") == ["both"]


def test_the_setting_needs_a_backup(tmp_path):
    with pytest.raises(StartupError, match="needs --backup"):
        Broker(tmp_path, backup_fence=True).start()
