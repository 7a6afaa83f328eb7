"""A table that librdkafka writes, with keys looked up and placed by the broker, on both engines."""

from pathlib import Path

from tests.integration.broker import BrokerProcess
from tests.integration.kafka.key_table import (
    FLAGS,
    check_table,
)


def test_on_local_files(tmp_path: Path) -> None:
    """Lookups return the last committed value through mixed hashes, transactions and compaction."""
    with BrokerProcess(tmp_path, *FLAGS) as broker:
        check_table(broker.port)
