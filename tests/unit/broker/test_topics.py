"""The topics of a broker: changes that are refused, and lookups."""

import asyncio
from pathlib import Path

import pytest
from tests.unit.protocols.kafka.admin_session import admin_session

from logmq.config import Config
from logmq.errors import InvalidPartitionCount, UnknownTopic
from logmq.model import Format
from logmq.storage.local.meta import SqliteMeta


@pytest.mark.parametrize("partition_count", [0, 3, 1_000_000])
async def test_a_refused_change_changes_nothing(tmp_path: Path, partition_count: int) -> None:
    """If the number of partitions is refused, the settings of the same request do not take effect either."""
    async with admin_session(tmp_path, Config(data_dir=tmp_path)) as session:
        broker = session.broker
        before = await broker.topics.create("orders", format=Format.PLAIN, partition_count=6)
        with pytest.raises(InvalidPartitionCount):
            await broker.topics.alter("orders", partition_count=partition_count, overrides={"retention.ms": "1s"})
        assert broker.topics.get("orders") == before


async def test_a_single_broker_looks_for_a_missing_topic_without_reading_all_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It still finds a topic that is being created."""
    async with admin_session(tmp_path, Config(data_dir=tmp_path)) as session:
        topics = session.broker.topics
        monkeypatch.delattr(SqliteMeta, "topics")
        with pytest.raises(UnknownTopic):
            await topics.find("orders")
        created, found = await asyncio.gather(topics.create("orders", format=None), topics.find("orders"))
        assert found == created
