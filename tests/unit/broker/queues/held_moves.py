"""Keeps the records of ended jobs in their queue, as a slow move to the results topic does."""

import asyncio

from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig


def lock_of_moves(rig: Rig) -> asyncio.Lock:
    """Nothing is moved while a test holds it."""
    brokers = [rig.broker] if isinstance(rig, SingleRig) else [server.broker for server in rig.cluster.servers]
    (broker,) = [one for one in brokers if one.led.leads(one.queues.coordinators.partition_of(GROUP))]
    return broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).results._mover.lock
