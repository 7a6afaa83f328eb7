"""Taking and acknowledging jobs."""

from __future__ import annotations

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines

from logmq.broker.queues.jobs import Outcome
from logmq.model import Format


@pytest.mark.parametrize("format", Format)
@on_both_engines
async def test_each_job_goes_to_one_worker_and_stays_done(rig: Rig, format: Format) -> None:
    """Workers share the messages of a partition, and a confirmed job does not come back after a crash."""
    await rig.create(format=format)
    await rig.send(b"a", b"bb", b"", b"dddd")
    first, second = await rig.take(2), await rig.take(1, worker="other")
    assert [(job.value, job.attempt) for job in first + second] == [(b"a", 1), (b"bb", 1), (b"", 1)]
    await rig.ack(first[1], *second)
    assert await rig.counts() == (1, 0, 1, 0)
    await rig.restart(crash=True)
    await asyncio.sleep(32)
    assert [(job.value, job.attempt) for job in await rig.take(9)] == [(b"a", 2), (b"dddd", 1)]


@on_both_engines
async def test_a_rejected_job_can_be_sent_back(rig: Rig) -> None:
    """A dead letter has the whole record, and only the group that failed it gets it again."""
    await rig.create()
    await rig.send(b"a", key=b"k", dedup_id="x")
    await rig.ack(*await rig.take(group="other"))
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT, reason="no such address")
    (letter,) = await rig.read()
    assert (letter.key, letter.value) == (b"k", b"a")
    assert dict(letter.headers) == {
        "logmq-job-dedup-id": b"x",
        "__dlq.errors.topic": b"emails",
        "__dlq.errors.partition": b"0",
        "__dlq.errors.offset": b"0",
        "__dlq.errors.group": b"mailers",
        "__dlq.errors.delivery.count": b"1",
        "__dlq.errors.message": b"no such address",
        "__dlq.errors.timestamp": b"%d" % (await rig.read(TOPIC))[0].timestamp_ms,
    }
    assert await rig.counts() == (0, 0, 0, 1)
    assert await rig.broker.queues.retry(GROUP, TOPIC, None) == 1
    assert [(job.value, job.attempt) for job in await rig.take(9)] == [(b"a", 1)]
    assert await rig.values(group="other") == []
