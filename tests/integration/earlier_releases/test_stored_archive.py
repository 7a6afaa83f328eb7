"""What release 0.11.0 stored: five committed transactional ids, a converted topic, and a compacted one."""

import pytest
from tests.integration.archives import unpack
from tests.integration.broker import logmq as command
from tests.unit.protocols.kafka.admin_session import admin_session
from tests.unit.protocols.kafka.kafka_session import fetch_fields
from tests.unit.protocols.kafka.transaction_requests import begin

from logmq.broker.consuming.newest import find_newest
from logmq.records.records import decode


@pytest.mark.parametrize("source", ["data", "restored"])
async def test_archived_ids_and_converted_offsets_are_kept(source, tmp_path):
    unpack("archive-killed.tar.xz", tmp_path)
    if source == "restored":
        assert command("restore", f"--from={tmp_path / 'backup'}", f"--data-dir={tmp_path / source}")[0] == 0

    async with admin_session(tmp_path / source) as client:  # its clock is fixed, and before any expiry
        broker = client.broker
        assert broker.transactions.of("any").table.archive.count == 4
        assert all(broker.transactions.of("any").describe(f"sink-0-{number}").commits for number in range(5))
        assert [(await begin(client, f"sink-0-{number}")).epoch for number in range(6)] == [1, 1, 1, 1, 1, 0]

        (fetched,) = (await client.ask("fetch", 12, **fetch_fields("p", {0: 0}, wait_ms=0))).responses[0].partitions
        assert next(decode(bytes(fetched.records), 1000)).offset == 6

        _, newest = await find_newest(broker, broker.key_indexes, broker.topics.get("prices"), b"tea")
        assert newest.value == b"3"
