"""A year of history costs no more than a day, and cold partitions are read together. Times are virtual."""

import asyncio

import pytest
from tests.simulation.cluster.old_cluster import FIRST_MS, STORE_DELAY_S, aged, cold_fetch, costs, measured, serving
from tests.simulation.cluster.virtual_time import run
from tests.support.waiting import eventually
from tests.unit.protocols.http.http_session import HttpStage
from tests.unit.protocols.http.live_session import subscribed
from tests.unit.protocols.kafka.kafka_session import Stage

from logmq.limits import PREFETCH_SIZE_MAX
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.live.hub import Hub
from logmq.wire.jobs import TakeRequest

PARTITIONS = 40


def test_a_year_costs_at_most_twice_as_much_as_a_day() -> None:
    """In requests, bytes and index entries in memory. Start and failover are within a second of an empty cluster's."""
    new, day, year = [run(costs(days, 8)) for days in (0, 1, 365)]
    for step in ("start", "check after the start", "one message", "memory", "failover"):
        for name in year[step].keys() - {"cpu_s"}:
            assert year[step][name] <= 2 * day[step][name], (step, name)
    for name in ("puts", "gets", "lists"):
        assert year["writing pages"][name] <= 2 * day["writing pages"][name]
    for step in ("start", "failover"):
        assert year[step]["seconds"] < new[step]["seconds"] + 1


def test_a_fetch_reads_cold_partitions_together() -> None:
    """It waits for three pages and a segment twice: for the first partition, and for all others."""
    cost = run(cold_fetch(365, PARTITIONS))
    assert cost["partitions"] == PARTITIONS
    assert cost["seconds"] < 10 * STORE_DELAY_S


def test_a_fetch_does_not_prefetch_far_beyond_its_response() -> None:
    """The response is full after 16 MiB."""
    cost = run(cold_fetch(1, 100, segment_kb=1000))
    assert cost["get_bytes"] < PREFETCH_SIZE_MAX
    assert cost["seconds"] < 1


async def list_offsets(stage: Stage) -> None:
    asked = [{"partition_index": index, "timestamp": FIRST_MS + 60_000} for index in range(PARTITIONS)]
    response = await stage.session().ask("list_offsets", 1, replica_id=-1, topics=[{"name": "t", "partitions": asked}])
    assert [one.offset for one in response.topics[0].partitions] == [100_000] * PARTITIONS


async def take_a_job(stage: Stage) -> None:
    assert await stage.broker.queues.workers.take("workers", TakeRequest({"t": None}, "worker"))


async def follow_over_http(stage: Stage) -> None:
    context = HttpContext(stage.broker, stage.security, stage.config, stage.clock)
    async with subscribed(HttpStage(stage.broker, stage.clock, context, None), Hub(context), "t") as (output, _):
        await eventually(lambda: len(output.pieces) > PARTITIONS)
    assert {event.data["partition"] for event in output.events} == set(range(PARTITIONS))


@pytest.mark.parametrize("ask", [list_offsets, take_a_job, follow_over_http])
def test_other_requests_read_cold_partitions_together(ask, monkeypatch: pytest.MonkeyPatch) -> None:
    """One after another, they would wait three times for each partition."""
    monkeypatch.setattr(asyncio, "to_thread", lambda work, *arguments: asyncio.sleep(0, work(*arguments)))

    async def scenario() -> None:
        world = await aged(1, PARTITIONS, segment_kb=100)
        async with serving(world) as stage, measured(world) as cost:
            await ask(stage)
        assert cost["seconds"] < PARTITIONS * STORE_DELAY_S

    run(scenario())
