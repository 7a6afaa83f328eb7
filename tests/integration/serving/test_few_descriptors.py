"""More partitions than the process may have open files."""

from pathlib import Path

import pytest
from tests.integration.broker import BrokerProcess


@pytest.mark.needs("prlimit")
def test_every_partition_and_every_client_is_served(tmp_path: Path) -> None:
    """Logs with records that no checkpoint has synced yet do not keep descriptors from others."""
    count = 150
    with BrokerProcess(tmp_path / "data", under=["prlimit", "--nofile=128:128"]) as broker, broker.client() as client:
        assert client.ask(b"CREATE t %d" % count) == b"OK"
        answers = client.exchange([b"PRODUCE t/%d x\n" % index for index in range(count)], count)
        assert set(answers) == {b"OK 0"}
        for _ in range(10):
            assert broker.ask(b"PING") == [b"PONG"]
        answers = client.exchange([b"CONSUME t/%d 0\n" % index for index in range(count)], count)
        assert set(answers) == {b"MESSAGE 0 1 x"}
        broker.kill()
    with BrokerProcess(tmp_path / "data", under=["prlimit", "--nofile=128:128"]) as broker:
        lines = [b"CONSUME t/%d 0" % index for index in range(count)]
        assert set(broker.ask(*lines)) == {b"MESSAGE 0 1 x"}
