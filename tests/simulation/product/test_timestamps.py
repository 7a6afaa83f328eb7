"""The timestamp that a sender gives a record over HTTP does not move its delay."""

from __future__ import annotations

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import Simulation, on_both_engines

QUEUE = "/groups/g/queues/t"
DELAY_S = 12
ANSWER_S = 0.25
"""Enough for the simulated latencies of a request that is forwarded and committed."""


@pytest.mark.parametrize("skew_ms", [-600_000, 600_000])
@pytest.mark.parametrize(
    "delay", [{"delay_ms": 1000 * DELAY_S}, {"headers": {"logmq-job-delay": f"{DELAY_S}s"}}], ids=["field", "header"]
)
@on_both_engines
async def test_a_delay_counts_from_the_arrival(simulation: Simulation, delay, skew_ms: int) -> None:
    """Even if the queue first sees the job after a crash. An expiry counts from the end of the delay."""
    await simulation.client().create_topic("t")
    record = {"value": "delayed", "timestamp_ms": current_party().now_ms() + skew_ms, **delay}
    record["headers"] = record.get("headers", {}) | {"logmq-job-expires": "1s"}
    sent_s = simulation.now_s
    assert (await simulation.http("POST", "/topics/t/records", record)).status == 200

    for host in simulation.hosts:
        await host.kill()
    assert (await simulation.http("PUT", QUEUE)).status < 300
    response = await simulation.http("POST", f"{QUEUE}/take?timeout_ms={2000 * DELAY_S}")
    assert [job["record"]["value"] for job in response.json["jobs"]] == ["delayed"]
    assert DELAY_S <= simulation.now_s - sent_s < DELAY_S + 2 * ANSWER_S
