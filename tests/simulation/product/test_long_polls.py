"""A long poll over HTTP ends as soon as there is something to say, and otherwise when its time is up."""

import asyncio

import pytest
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Response, Simulation, on_both_engines, on_either_engine, on_one_broker

ANSWER_S = 0.25
"""Enough for the simulated latencies of a request that is forwarded and committed."""


async def send_as_text(simulation: Simulation, value: str) -> None:
    reader, writer = await asyncio.open_connection(simulation.hosts[0].name, PORT)
    writer.write(f"PRODUCE t {value}\n".encode())
    assert (await reader.readline()).startswith(b"OK ")
    writer.close()


async def send_as_kafka(simulation: Simulation, value: str) -> None:
    await simulation.client().topic("t").send(value.encode())


async def send_over_http(simulation: Simulation, value: str) -> None:
    assert (await simulation.http("POST", "/topics/t/records", {"value": value})).status == 200


@pytest.mark.parametrize("send", [send_as_text, send_as_kafka, send_over_http])
@on_both_engines
async def test_a_long_poll_is_woken_by_any_protocol(simulation: Simulation, send) -> None:
    """In a cluster, the polls wait at several brokers."""
    await send(simulation, "first")
    target = "/topics/t/records?offset=latest&timeout_ms=20000"
    polls = [asyncio.create_task(simulation.http("GET", target)) for _ in range(10)]
    await asyncio.sleep(1.3)
    assert not any(poll.done() for poll in polls)

    await send(simulation, "second")
    _, waiting = await asyncio.wait(polls, timeout=ANSWER_S)
    assert not waiting
    for poll in polls:
        assert [record["value"] for record in poll.result().json["records"]] == ["second"]


@on_either_engine
async def test_a_long_poll_without_a_record_lasts_for_its_timeout(simulation: Simulation) -> None:
    await send_over_http(simulation, "first")
    began_s = simulation.now_s
    response = await simulation.http("GET", "/topics/t/records?offset=latest&timeout_ms=2000")
    assert (response.status, response.json["records"]) == (200, [])
    assert 2 <= simulation.now_s - began_s < 2 + ANSWER_S


async def waiting_poll(simulation: Simulation) -> asyncio.Task[Response]:
    await send_over_http(simulation, "first")
    poll = asyncio.create_task(simulation.http("GET", "/topics/t/records?offset=latest&timeout_ms=20000"))
    await asyncio.sleep(1.3)
    assert not poll.done()
    return poll


@on_both_engines
async def test_a_long_poll_fails_as_soon_as_its_topic_is_deleted(simulation: Simulation) -> None:
    poll = await waiting_poll(simulation)
    await simulation.client().delete_topic("t")
    assert (await asyncio.wait_for(poll, ANSWER_S)).status == 404


@on_one_broker
async def test_a_long_poll_ends_as_soon_as_the_broker_stops(simulation: Simulation) -> None:
    poll = await waiting_poll(simulation)
    async with asyncio.timeout(ANSWER_S):
        await simulation.hosts[0].restart()
        response = await poll
    assert (response.status, response.json["records"]) == (200, [])
