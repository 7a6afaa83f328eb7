"""With a sync interval, a request syncs early only if it has to, and then only once."""

import asyncio
from pathlib import Path

from tests.unit.protocols.kafka.kafka_session import batch, fetch_fields, produce_fields, stage

from logmq.config import Config, SyncMode
from logmq.model import Format


async def test_the_report_of_a_group_syncs_once_for_all_its_queues(tmp_path: Path) -> None:
    config = Config(data_dir=tmp_path / "d", sync=SyncMode.every(3_600_000))
    names = [f"t{number}" for number in range(20)]
    fields = produce_fields("t0", batch(b"x"))
    fields["topic_data"] = [produce_fields(name, batch(b"x"))["topic_data"][0] for name in names]

    async with stage(tmp_path / "d", config) as staged:
        for name in names:
            await staged.broker.topics.create(name, format=Format.BATCH)
            await staged.broker.queues.open("g", name)
        producer = staged.session()
        await producer.ask("produce", 9, **fields)
        syncs = staged.broker.metrics.storage.sync_seconds
        count_before = syncs.count

        reporting = asyncio.create_task(staged.broker.queues.reports("g"))
        while not reporting.done():  # without waiting for the answers, so that new messages follow each sync
            producer.send("produce", 9, **fields)
            await asyncio.sleep(0)

        assert syncs.count - count_before == 1
        assert [report.ready > 0 for report in reporting.result()] == [True] * 20


async def test_only_a_fetch_that_does_not_wait_syncs_at_the_end(tmp_path: Path) -> None:
    config = Config(data_dir=tmp_path / "d", sync=SyncMode.every(3_600_000))
    async with stage(tmp_path / "d", config) as staged:
        await staged.broker.topics.create("t", format=Format.BATCH)
        client = staged.session()

        async def fetch(offset: int, wait_ms: int) -> bytes:
            response = await client.ask("fetch", 12, **fetch_fields("t", {0: offset}, wait_ms=wait_ms))
            return response.responses[0].partitions[0].records

        for offset in range(3):
            await client.ask("produce", 9, **produce_fields("t", batch(b"value")))
            assert not await fetch(offset, wait_ms=1)
            assert b"value" in await fetch(offset, wait_ms=0)
