"""With a sync interval, a look at many busy queues costs only one early sync."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.unit.protocols.kafka.kafka_session import batch, produce_fields, stage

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
