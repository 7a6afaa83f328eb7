"""Programs that read, change and write messages in transactions do it exactly once under kill -9: see `copying`."""

from pathlib import Path

import pytest
from tests.faults.copying import Copying
from tests.integration.kafka.clients import CLIENTS, Client

BY_NAME = {client.name: client for client in CLIENTS}


def copy(data_dir: Path, client: Client, seed: int, kill_count: int) -> None:
    """Run a client under kills; its data directory is kept if it fails."""
    print(f"seed {seed}, data in {data_dir}")
    copying = Copying(data_dir, client, seed)
    copying.run(kill_count)
    print(f"{kill_count} kills, {copying.copied_count} messages copied")


def test_each_message_is_copied_once(tmp_path: Path) -> None:
    """Two kills of the client and two of the broker, each in the middle of the work."""
    copy(tmp_path / "data", BY_NAME["confluent-kafka"], 20262, 4)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "name", ["confluent-kafka", "aiokafka", pytest.param("kafkajs", marks=pytest.mark.needs("kafkajs"))]
)
def test_each_message_is_copied_once_by_every_client(tmp_path: Path, name: str) -> None:
    """Each client library goes through thirty kills."""
    copy(tmp_path / "data", BY_NAME[name], 1, 30)
