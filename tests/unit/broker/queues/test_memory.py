"""The memory of a queue is freed when the queue is deleted."""

import asyncio
import gc
import sys

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker

from logmq.wire.jobs import Outcome


@pytest.mark.parametrize("deleted", ["group", "topic"])
@on_one_broker
async def test_the_jobs_of_a_deleted_queue_are_freed_without_the_garbage_collector(rig: Rig, deleted: str) -> None:
    """The broker keeps the collector away from old objects, so one reference cycle would keep all the jobs."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(b"dead", b"retried")
    gc.disable()
    try:
        dead, retried = await rig.take(2)
        await rig.ack(dead, outcome=Outcome.REJECT)
        await rig.ack(retried, outcome=Outcome.RETRY, duration_ms=60_000)
        jobs = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).queue.state.partitions[0].delayed
        await (rig.broker.queues.delete(GROUP) if deleted == "group" else rig.broker.drop_topic(TOPIC))
        await asyncio.sleep(3)
        unshared = object()
        other_references = sys.getrefcount(jobs) - sys.getrefcount(unshared)
        assert other_references == 0
    finally:
        gc.enable()
