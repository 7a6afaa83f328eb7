"""With `queue.never.skip`, only success or an operator takes a key past a job."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, SingleRig, on_one_broker
from tests.unit.broker.queues.test_lost_files import PARTITION, fill_segments, only, problems, without, work

from logmq.broker.queues.core import outcomes
from logmq.storage.local.names import log_name
from logmq.wire.jobs import Outcome, WorkerProfile


@on_one_broker
async def test_rejections_and_crashes_never_end_a_job(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outcomes, "JOB_ATTEMPTS_MAX", 5)
    await rig.create()
    await rig.configure(
        queue_never_skip="true", queue_key_order="true", share_delivery_count_limit="1", queue_backoff_ms="1h"
    )
    await rig.send(b"first", b"second", key=b"a")
    for outcome in 2 * [Outcome.REJECT, Outcome.RETRY, None]:
        (job,) = await rig.take(2, lock_ms=2000)
        assert job.value == b"first"
        if outcome is not None:
            await rig.ack(job, outcome=outcome)
        await asyncio.sleep(63)

    await rig.restart(crash=True)
    assert "job 0-0 keeps failing" in await problems(rig)
    await rig.broker.queues.cancel(GROUP, TOPIC, [job.id])
    assert (await work(rig), await problems(rig)) == ([b"second"], "")


@pytest.mark.parametrize("was_read", [False, True], ids=["unread", "read"])
@on_one_broker
async def test_no_job_overtakes_a_missing_segment(rig: SingleRig, was_read: bool) -> None:
    bases = await fill_segments(rig)
    await rig.configure(queue_never_skip="true", queue_key_order="true")
    if was_read:
        await rig.broker.queues.open(GROUP, TOPIC)
        await rig.counts()
    files = await rig.files()
    await rig.restart_on(without(files, segment := log_name(PARTITION, bases[1])))
    assert await work(rig) == []
    assert "missing or damaged" in await problems(rig)

    await rig.restart_on(await rig.files() | only(files, segment))
    assert await work(rig) == [b"a", b"b", b"c", b"d", b"e", b"f"]


@on_one_broker
async def test_no_job_overtakes_a_missing_segment_for_a_handler_with_the_default(rig: SingleRig) -> None:
    bases = await fill_segments(rig)
    await rig.configure(queue_key_order="true")
    await rig.restart_on(without(await rig.files(), log_name(PARTITION, bases[1])))
    assert await rig.values(profile=WorkerProfile(unskipping=(TOPIC,))) == []
    assert await rig.values() != [], "a worker whose handler may skip goes on"
