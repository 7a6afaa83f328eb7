"""The stored scenarios for the planted bugs of queues. Each gets a broker with an empty topic."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from tempfile import mkdtemp
from unittest.mock import patch

import pytest
from tests.simulation.interleaving import scheduler
from tests.simulation.stored_scenarios import NoChance
from tests.unit.broker.queues.rig import DEAD, GROUP, TOPIC, ClusterRig, Job, Rig, SingleRig

from logmq.broker.queues.intake import chunks
from logmq.broker.queues.messages import stretches
from logmq.broker.queues.storing import state_log
from logmq.errors import LogMQError
from logmq.model import QUEUES_TOPIC
from logmq.wire.job_state import (
    COUNTED_STATES,
)
from logmq.wire.jobs import Outcome

Scenario = Callable[..., Awaitable[None]]


def play(scenario: Scenario, scratch: Path) -> None:
    async def main() -> None:
        kind = ClusterRig if scenario is failover_after_a_take else SingleRig
        rig = kind(NoChance(), Path(mkdtemp(dir=scratch)))
        await rig.start()
        try:
            await rig.create()
            await rig.broker.queues.open(GROUP, TOPIC)
            await scenario(rig)
        finally:
            await rig.close()

    scheduler.run(main(), NoChance())


async def _running_job(rig: Rig, **headers: object) -> Job:
    await rig.send(b"first", **headers)
    (job,) = await rig.take()
    return job


def _log_of(rig: Rig) -> state_log.StateLog:
    return rig.broker.queues.coordinators.of(GROUP).log


async def _restart_from_a_snapshot(rig: Rig) -> None:
    await rig.report()
    _log_of(rig).rewrite()
    await rig.restart()


async def crash_after_a_result(rig: Rig) -> None:
    job = await _running_job(rig)
    await rig.ack(job, json=b"1")
    await rig.restart(crash=True)
    assert (await rig.broker.queues.job(GROUP, TOPIC, job.id)).result == b"1"


async def crash_after_a_dead_letter(rig: Rig) -> None:
    await rig.ack(await _running_job(rig), outcome=Outcome.REJECT)
    while DEAD not in rig.broker.topics.names() or not await rig.read():  # noqa: ASYNC110 - nothing announces it
        await asyncio.sleep(0.001)
    await rig.restart(crash=True)
    await asyncio.sleep(10)
    assert len(await rig.read()) == 1


async def crash_in_a_snapshot(rig: Rig) -> None:
    await rig.ack(await _running_job(rig))
    await _log_of(rig)._append([state_log._encode(state_log.SnapshotStart())])
    await rig.restart(crash=True)
    assert await rig.values() == []


async def snapshot_with_waiting_jobs(rig: Rig) -> None:
    await rig.send(b"delayed", delay="5s")
    await rig.send(b"child", after="00000000-0000-0000-0000-000000000001")
    await _restart_from_a_snapshot(rig)
    await asyncio.sleep(6)
    assert await rig.values() == [b"delayed"]


async def snapshot_after_an_urgent_job(rig: Rig) -> None:
    short_read_ahead = patch.multiple(chunks, QUEUE_READ_AHEAD_COUNT=1, _READ_AHEAD_MIN=1, READ_SIZE=1)
    with short_read_ahead, patch.multiple(stretches, READ_SIZE=1):
        for _ in range(10):
            await rig.send(bytes(20_000))  # a read returns at least an interval of the index
        await _running_job(rig, priority=1)
        await _restart_from_a_snapshot(rig)
        assert len(await rig.values()) == 10


async def snapshot_with_a_cancelled_job(rig: Rig) -> None:
    job = await _running_job(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id], COUNTED_STATES)
    await _restart_from_a_snapshot(rig)
    await rig.ack(job, outcome=Outcome.RETRY, duration_ms=0)
    assert await rig.values() == []


async def job_older_than_the_retention(rig: SingleRig) -> None:
    await rig.broker.topics.alter(TOPIC, overrides={"retention.ms": "1s"})
    await rig.send(b"old")
    await rig.maintain(5)
    assert await rig.values() == [b"old"]


async def two_jobs_with_one_key(rig: Rig) -> None:
    await rig.configure(queue_key_order="true")
    await rig.take()
    await rig.send(b"first", b"second", key=b"key")
    assert await rig.values() == [b"first"]


async def loss_of_the_state(rig: SingleRig) -> None:
    await rig.send(b"waiting")
    files = await rig.files()
    await rig.restart_on({name: data for name, data in files.items() if not name.startswith(QUEUES_TOPIC)})
    assert await rig.values() == [b"waiting"]


async def failover_after_a_take(rig: Rig) -> None:
    await _running_job(rig)
    await rig.restart(crash=True)
    assert await rig.values() == []


async def crash_while_a_key_is_held(rig: Rig) -> None:
    await _running_job(rig, exclusive="key")
    await rig.restart(crash=True)
    await rig.send(b"second", exclusive="key")
    assert await rig.values() == []


async def unique_job_beside_a_running_one(rig: Rig) -> None:
    await _running_job(rig, unique="key")
    await rig.send(b"second", unique="key")
    assert await rig.values() == [b"second"]


async def result_of_an_attempt_without_its_lock(rig: Rig) -> None:
    await rig.send(b"job")
    (late,) = await rig.take(lock_ms=100)
    (second,) = await rig.take(wait_ms=60_000)
    await rig.ack(second, json=b"2")
    with pytest.raises(LogMQError):
        await rig.ack(late, json=b"1")
    assert (await rig.broker.queues.job(GROUP, TOPIC, late.id)).result == b"2"
