"""The losses of a group that has had no member and no commit for a day are not reported."""

import asyncio

from tests.unit.broker.queues.moved_time import with_movable_clock
from tests.unit.broker.queues.rig import TOPIC, SingleRig, on_one_broker

from logmq.broker.reporting.loss_watch import CHECK_INTERVAL_S
from logmq.config import Config
from logmq.limits import OFFSETS_EXPIRY_INTERVAL_S
from logmq.model import Format, TopicPartition

PARTITION = TopicPartition(TOPIC, 0)


async def pass_hours(rig: SingleRig, hours: int) -> None:
    rig.clock.moved_s += hours * 3600
    await rig.maintain()
    await asyncio.sleep(max(CHECK_INTERVAL_S, OFFSETS_EXPIRY_INTERVAL_S) + 1)


def reported(rig: SingleRig) -> list[str]:
    messages = rig.store.metrics.problems.messages()
    return [group for group in ("billing", "mail") if any(f"group {group!r}" in one for one in messages)]


@on_one_broker
async def test_an_abandoned_group_is_not_reported_even_after_a_restart_until_it_returns(rig: SingleRig) -> None:
    rig.config = Config(retention_check_interval_ms=1000, offsets_retention_ms=None)
    await with_movable_clock(rig)
    await rig.broker.topics.create(TOPIC, format=Format.BATCH, partition_count=1, overrides={"retention.ms": "1h"})
    for _ in range(3):
        await rig.send(b"order")
    for group in ("billing", "mail"):
        await rig.broker.commit_offsets(group, {PARTITION: 1})
    await pass_hours(rig, 0)
    await pass_hours(rig, 23)
    assert reported(rig) == ["billing", "mail"]

    await rig.broker.commit_offsets("mail", {PARTITION: 2})
    await pass_hours(rig, 2)
    assert reported(rig) == ["mail"]
    await rig.restart()
    await pass_hours(rig, 0)
    assert reported(rig) == ["mail"]

    await rig.broker.commit_offsets("billing", {PARTITION: 3})
    assert reported(rig) == ["billing", "mail"]
