"""What quotas do to HTTP."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from tests.unit.protocols.http.http_session import HttpStage, http_stage
from tests.unit.protocols.http.live_session import subscribed

from logmq.diagnostics.metrics import ThrottleMetrics
from logmq.protocols.http.live.hub import Hub
from logmq.security.buckets import Bucket
from logmq.security.quotas import RateLimits
from logmq.wire.principals import ANONYMOUS


@pytest.fixture
async def http(tmp_path: Path) -> AsyncIterator[HttpStage]:
    async with http_stage(tmp_path) as made:
        yield made


async def limit(http: HttpStage, **rates: int | None) -> None:
    await http.context.security.quotas.change({ANONYMOUS: rates})


async def test_client_over_its_quota_is_told_when_to_retry(http: HttpStage) -> None:
    """The request that exceeds the quota is stored. Later ones are refused until then."""
    await limit(http, produce=1000)
    assert (await http.post("t", b"x" * 3500)).status_code == 200
    refused = await http.post("t", b"x")
    assert (refused.status_code, refused.headers["retry-after"]) == (429, "3")
    problem = refused.json()
    assert (problem["code"], problem["detail"].startswith("This user has sent more")) == ("THROTTLED", True)
    http.clock.seconds += 2.5
    assert (await http.post("t", b"x")).status_code == 200
    assert len((await http.read("t"))["records"]) == 2


@pytest.mark.parametrize(
    ("method", "path", "headers"),
    [
        ("POST", "/topics/t/records", {}),
        ("POST", "/topics/t", {"content-type": "application/vnd.kafka.json.v2+json"}),
        ("POST", "/v3/clusters/x/topics/t/records", {}),
        ("PUT", "/streams/s", {}),
        ("POST", "/streams/s", {"content-type": "text/plain"}),
        ("POST", "/v1/stream/s", {"content-type": "text/plain"}),
    ],
)
async def test_quota_applies_to_every_way_of_producing(
    http: HttpStage, method: str, path: str, headers: dict[str, str]
) -> None:
    await limit(http, produce=1000)
    await http.post("t", b"x" * 3000)
    answer = await http.client.request(method, path, content=b"{}", headers=headers)
    assert answer.status_code == 429


@pytest.mark.parametrize("path", ["/topics/t/records", "/topics/t/records/0", "/streams/s"])
async def test_reading_counts_against_the_quota(http: HttpStage, path: str) -> None:
    """The size of the response counts, and the next read of any kind has to wait."""
    await http.client.put("/streams/s", content=b"x" * 500, headers={"content-type": "text/plain"})
    await http.post("t", b"x" * 500)
    await limit(http, fetch=100)
    first = await http.client.get(path)
    assert first.status_code == 200
    assert len(first.content) >= 500
    again = await http.client.get("/topics/t/records")
    assert again.status_code == 429
    assert 4 <= int(again.headers["retry-after"]) < 60


async def test_administration_is_not_throttled(http: HttpStage) -> None:
    """A user over the quota can still manage topics and groups."""
    await limit(http, produce=1, fetch=1)
    await http.post("t", b"x" * 5000)
    assert (await http.client.post("/topics", json={"name": "u"})).status_code == 201
    assert (await http.client.get("/topics/u")).status_code == 200
    assert (await http.client.get("/metrics")).status_code == 200


async def test_streaming_body_is_slowed_to_the_quota(http: HttpStage) -> None:
    """The broker pauses between slices, and stores all lines."""
    http.clock.seconds = 0
    await limit(http, produce=100_000)
    line = b'{"value": "%b"}\n' % (b"x" * 50_000)

    async def lines() -> AsyncIterator[bytes]:
        for _ in range(8):
            yield line

    posting = asyncio.ensure_future(http.post("t", lines(), headers={"content-type": "application/x-ndjson"}))
    for _ in range(5):
        await asyncio.sleep(0.01)
    assert not posting.done()
    http.clock.seconds += 10
    answer = await posting
    assert answer.json()["count"] == 8


async def test_a_live_stream_falls_behind_and_catches_up(http: HttpStage) -> None:
    """A subscriber over its quota leaves the shared feed, and misses nothing."""
    await http.post("t", b"0")
    hub, clock, rates = Hub(http.context), http.clock, RateLimits()
    rates.fetch = Bucket(2_000, clock, ThrottleMetrics())
    async with (
        subscribed(http, hub, "t", offset="latest") as (free, _),
        subscribed(http, hub, "t", offset="latest", rates=rates) as (slow, _),
    ):
        await asyncio.sleep(0.02)
        for number in range(1, 31):
            await http.post("t", b"%d" % number + b"x" * 500)
            await free.holds(number)
        assert len(slow.values) < 30
        while len(slow.values) < 30:
            clock.seconds += 1.0
            await asyncio.sleep(0.02)
        assert slow.values == free.values
    hub.stopping.cancel()
