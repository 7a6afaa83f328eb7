"""The broker lets a relay move the rows of another application for as long as that has no relay."""

import asyncio

from tests.simulation.product.simulation import Simulation, on_both_engines

GROUPS = ["blog", "mail", "wiki", "news"]
"""In a cluster, they have different coordinators."""


@on_both_engines
async def test_rows_are_adopted_while_their_relays_are_silent(simulation: Simulation) -> None:
    async def report(group: str, *others: str) -> list[str]:
        foreign = [{"group": other, "topic": f"{other}.queue.default"} for other in others]
        orders = await simulation.http("PUT", f"/groups/{group}/outboxes/main", {"foreign": foreign})
        return [rows["group"] for rows in orders.json["adopt"]]

    await asyncio.sleep(10)  # the leaders settle
    for group in GROUPS:
        await report(group)
    await asyncio.sleep(25)
    assert await report("shop", *GROUPS) == []
    await asyncio.sleep(6)
    assert await report("shop", *GROUPS) == GROUPS
    await report(GROUPS[0])
    assert await report("shop", *GROUPS) == GROUPS[1:]
