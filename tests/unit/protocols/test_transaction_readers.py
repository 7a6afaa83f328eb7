"""Transactions of Kafka clients, as readers of the other protocols see them: whole and decided, or not at all."""

import asyncio
from typing import Any, cast

import pytest
from tests.contract.transactions import T0, data, marker, part
from tests.support.waiting import eventually
from tests.unit.protocols.http.conftest import http
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.live_session import subscribed
from tests.unit.protocols.http.search_events import search_in
from tests.unit.protocols.kafka.kafka_session import Stage
from tests.unit.protocols.kafka.text_client import Nc
from tests.unit.protocols.transaction_records import put

from logmq.limits import LIVE_PAUSE_S
from logmq.model import Format
from logmq.protocols.http.live.hub import Hub
from logmq.storage.engine import Role

__all__ = ["http"]


@pytest.fixture
async def nc(http: HttpStage) -> Nc:
    await http.broker.topics.create("t", format=Format.BATCH)
    return Nc(cast(Stage, http))


def values(page: Any) -> list[str]:
    return [record["value"] for record in page["records"]]


async def is_quiet(http: HttpStage) -> bool:
    """Whether nobody reads any more. Whoever does not wait for more asks again and again."""
    metrics = http.broker.broker.store.metrics
    for _ in range(100):
        reads = metrics.reads
        await asyncio.sleep(2 * LIVE_PAUSE_S)
        if metrics.reads == reads:
            return True
    return False


async def test_text_clients(http: HttpStage, nc: Nc) -> None:
    """CONSUME ends before what is undecided and passes over the rest; FOLLOW waits for the marker."""
    await put(http, data("a"), part(7, 0, "b"), data("c"))
    assert await nc.say("CONSUME t 0 9\n", 2) == ["MESSAGE 0 1 a", "END 1"]
    assert await nc.say("CONSUME t 1\nCONSUME t latest\n", 2) == ["EOF", "EOF"]
    nc.connection.data_received(b"FOLLOW t latest\n")
    assert await is_quiet(http)
    assert not nc.transport.written
    await put(http, marker(7, Role.COMMIT))
    assert await nc.say("", 2) == ["MESSAGE 1 1 b", "MESSAGE 2 1 c"]
    await put(http, part(7, 1, "d"), marker(7, Role.ABORT))
    assert await is_quiet(http)
    assert await nc.say("\n") == ["END 6"]
    assert await nc.say("CONSUME t 2\nCONSUME t 3\nCONSUME t 0 9\n", 6) == [
        "MESSAGE 2 1 c", "EOF", "MESSAGE 0 1 a", "MESSAGE 1 1 b", "MESSAGE 2 1 c", "END 6",
    ]  # fmt: skip


async def test_pages_of_records(http: HttpStage, nc: Nc) -> None:
    """They end where readers have to wait, and say so: a client that reads up to the end comes to one."""
    await put(http, data("a"), part(7, 0, "b"), part(8, 0, "c"), marker(7, Role.ABORT))
    page = await http.read("t")
    assert (values(page), page["next_offset"], page["last_stable_offset"]) == (["a"], 2, 2)
    reading = asyncio.ensure_future(http.read("t", offset="latest", timeout_ms=60_000))
    assert await is_quiet(http)
    await put(http, marker(8, Role.COMMIT))
    page = await reading
    assert (values(page), page["next_offset"], page["last_stable_offset"]) == (["c"], 5, 5)
    assert values(await http.read("t", offset="-1")) == ["c"]
    await put(http, part(7, 1, *"d" * 3000), marker(7, Role.ABORT))
    page = await http.read("t", offset=3)
    assert (values(page), page["next_offset"], page["last_stable_offset"]) == ([], 3006, 3006)
    assert values(await http.read("t", offset="-1")) == ["c"]


async def test_live_streams(http: HttpStage, nc: Nc) -> None:
    """A subscriber who wants what is new gets a transaction that had begun before, once it is committed."""
    await put(http, data("a"), part(7, 0, "b"))
    hub = Hub(http.context)
    async with subscribed(http, hub, "t") as (old, _), subscribed(http, hub, "t", offset="latest") as (new, _):
        await old.holds(1)
        await put(http, part(8, 0, "c"), data("d"))
        assert await is_quiet(http)
        assert (old.values, new.values) == (["a"], [])
        await put(http, marker(8, Role.ABORT), marker(7, Role.COMMIT))
        await new.holds(2)
        await old.holds(3)
        assert await is_quiet(http)
        assert (old.values, new.values) == (["a", "b", "d"], ["b", "d"])


async def test_searches(http: HttpStage, nc: Nc) -> None:
    """Nothing of an aborted transaction is found, and a search ends at the first undecided one."""
    await put(http, data("x1"), part(7, 0, *["x2"] * 3000), marker(7, Role.ABORT), data("x3"), part(8, 0, "x4"))
    found = await search_in(http, "t", query="x")
    assert [one["value"] for name, one in found if name == "match"] == ["x1", "x3"]
    assert found[-1][1]["reason"] == "end"
    assert len(found) < 10


async def test_the_lag_of_groups(http: HttpStage, nc: Nc) -> None:
    """It is 0 for a group that has read everything that can be read."""
    await put(http, data("a"), part(7, 0, "b"), marker(7, Role.COMMIT), part(7, 1, "c"), marker(7, Role.ABORT))
    assert await nc.say("COMMIT g t 2\n") == ["OK"]
    assert (await nc.say("GROUP g\n", 3))[-2] == "OFFSET t/0 2 5 0"
    answer = (await http.client.get("/groups/g")).json()
    assert [one["lag"] for one in answer["offsets"]] == [0]


async def test_durable_streams(http: HttpStage) -> None:
    """A stream is up to date where its readers have to wait."""
    await http.client.put("/streams/t", headers={"Content-Type": "text/plain"}, content=b"a")
    await put(http, part(7, 0, "b"))
    answer = await http.client.get("/streams/t", params={"offset": "-1"})
    assert (answer.content, answer.headers["Stream-Up-To-Date"]) == (b"a", "true")
    await put(http, marker(7, Role.COMMIT))
    answer = await http.client.get("/streams/t", params={"offset": answer.headers["Stream-Next-Offset"]})
    assert (answer.content, answer.headers["Stream-Up-To-Date"]) == (b"b", "true")
    assert http.broker.bounds(T0).last_stable_offset == 3
    await eventually(lambda: not http.broker.waits)
