"""Tells from `GET /cluster` whether a cluster has finished moving its lanes."""

import httpx2

from logmq.storage.cluster.formats import LANE_COUNT
from logmq.storage.cluster.membership.moves import place


def has_settled(answer: httpx2.Response, broker_count: int) -> bool:
    """Whether so many brokers have joined, and each leads as many lanes as it should."""
    led = {one["incarnation"]: one["lane_count"] for one in answer.json()["brokers"]} if answer.is_success else {}
    if len(led) < broker_count:
        return False
    owners = [place(lane, tuple(led)) for lane in range(LANE_COUNT)]
    return all(count == owners.count(name) for name, count in led.items())
