"""What a queue still knows when it is loaded from a snapshot alone."""

import asyncio

from tests.unit.broker.queues.rig import GROUP, Rig, on_one_broker


@on_one_broker
async def test_jobs_expire_after_a_snapshot(rig: Rig) -> None:
    await rig.create()
    now_ms = rig.clock.now_ms()
    await rig.send(b"first")
    await rig.send(b"ready", expires=now_ms + 20_000)
    await rig.send(b"delayed", delay="10s", expires=now_ms + 20_000)
    await rig.send(b"in time", expires=now_ms + 60_000)
    await rig.ack(*await rig.take(1))
    assert await rig.counts() == (2, 1, 0, 0)

    log = rig.broker.queues.workers.coordinators.of(GROUP).log
    log.rewrite()
    await log.flush()
    await rig.restart()
    await asyncio.sleep(30)
    assert await rig.values() == [b"in time"]
