"""The object store of the scenario `failover` passes the checks with which a broker tells a store from a proxy."""

import asyncio

import pytest
from bench.failover.store import BUCKET, running_store

from logmq.storage.objects.remote import open_remote

pytestmark = pytest.mark.slow


def test_a_broker_reads_what_it_has_written(monkeypatch: pytest.MonkeyPatch) -> None:
    async def write_and_read() -> tuple[bytes, bytes, list[str]]:
        objects = open_remote(f"s3://{BUCKET}/failover")
        await objects.put("wal/first", b"some bytes")
        return (
            await objects.get("wal/first", 5, 100),
            await objects.get("wal/first", 10, 1),
            await objects.names("wal/"),
        )

    with running_store(1) as (endpoint,):
        monkeypatch.setenv("AWS_ENDPOINT", endpoint.url)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "bench")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "bench")
        assert asyncio.run(write_and_read()) == (b"bytes", b"", ["wal/first"])
