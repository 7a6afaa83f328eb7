"""No copied job is lost to a crash, a full disk, or files that are missing or from different moments."""

import asyncio
from collections.abc import Mapping

import pytest
from msgspec.structs import replace
from tests.unit.broker.queues.old_jobs import (
    BUNDLES,
    PARTITION,
    RETENTION_S,
    age,
    both_formats,
    bounds,
    copies,
    create,
    expire_bundles,
    hurry,
    is_empty,
    leave,
    make_pass,
    problems,
    served,
    skip,
    use_small_bundles,
    work,
)
from tests.unit.broker.queues.rig import GROUP, TOPIC, SingleRig, on_one_broker
from tests.unit.broker.queues.test_bundles import compact_with_old_jobs
from tests.unit.broker.queues.test_lost_files import logs_alone, only, without

from logmq.broker.queues.bundles.topic import BundlesTopic
from logmq.broker.queues.messages.bundle import Bundle
from logmq.broker.queues.state.values import BundlePlace
from logmq.config import SyncMode
from logmq.model import QUEUES_TOPIC, Format
from logmq.storage.local.names import META
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import JobId

Files = Mapping[str, bytes]


@pytest.fixture(autouse=True)
def small_bundles(monkeypatch: pytest.MonkeyPatch) -> None:
    use_small_bundles(monkeypatch)


def with_others(files: Files, start: str, others: Files) -> dict[str, bytes]:
    """The logs and Meta, with `others` in place of the logs whose names have this start."""
    return logs_alone(without(files, start) | only(others, start)) | only(files, META)


def with_damaged_bundles(files: Files, value: bytes) -> dict[str, bytes]:
    damaged = {name: data.replace(value, value.upper()) for name, data in only(files, BUNDLES).items()}
    assert damaged != only(files, BUNDLES)
    return {**files, **damaged}


@pytest.mark.parametrize("is_renewal", [False, True])
@pytest.mark.parametrize("is_stored", [False, True], ids=["before the bundle", "before its place"])
@on_one_broker
async def test_nothing_is_released_if_the_disk_fills_during_a_copy(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch, is_stored: bool, is_renewal: bool
) -> None:
    async def append_and_fill(self: BundlesTopic, bundle: Bundle) -> BundlePlace:
        rig.faults.is_full = not is_stored
        place = await append(self, bundle)
        rig.faults.is_full = True
        return place

    await create(rig)
    await leave(rig, b"a", b"done")
    if is_renewal:
        await age(rig)
    append = BundlesTopic.append
    monkeypatch.setattr(BundlesTopic, "append", append_and_fill)
    await expire_bundles(rig)
    assert rig.faults.is_full
    await rig.maintain(6)
    assert (await bounds(rig, BUNDLES if is_renewal else TOPIC)).log_start_offset == 0

    monkeypatch.setattr(BundlesTopic, "append", append)
    await rig.restart(crash=True)
    await age(rig)
    assert await is_empty(rig)
    assert await work(rig) == [b"a"]


@on_one_broker
async def test_a_bundle_lacks_no_job_whose_end_a_crash_can_undo(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def append_and_stop(self: BundlesTopic, bundle: Bundle) -> BundlePlace:
        assert end_is_stored == [None]
        place = await append(self, bundle)
        rig.faults.is_full = True
        return place

    await create(rig)
    await leave(rig, b"a", b"b", b"c", b"done")
    await age(rig)
    skip(3601)
    append = BundlesTopic.append
    monkeypatch.setattr(BundlesTopic, "append", append_and_stop)
    rig.faults.delay_s = 2
    served(rig).queue.outcomes.finish(0, [1])  # only in memory
    end_is_stored = []
    served(rig).queue.log.when_stored(end_is_stored.append, may_wait=True)
    await make_pass(rig)
    assert rig.faults.is_full

    monkeypatch.setattr(BundlesTopic, "append", append)
    await rig.restart(crash=True)
    assert await work(rig) in ([b"a", b"c"], [b"a", b"b", b"c"])
    assert (await rig.report()).counters.lost == 0


@on_one_broker
async def test_a_bundle_is_synced_despite_a_sync_interval(rig: SingleRig) -> None:
    rig.config = replace(rig.config, sync=SyncMode.every(600_000))
    await rig.restart()
    await create(rig)
    await rig.send(b"a", b"done")
    await rig.broker.sync_acknowledged([PARTITION])
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)])
    await asyncio.sleep(RETENTION_S + 1)
    await make_pass(rig)
    assert await copies(rig) == [[b"a"]]  # readers see only what is synced
    await age(rig)
    assert await is_empty(rig)
    await rig.restart(crash=True)
    assert await work(rig) == [b"a"]


# -- the state is lost or older ----------------------------------------------------------------------------------------


@both_formats
@on_one_broker
async def test_a_queue_that_has_lost_its_state_finds_its_bundles(rig: SingleRig, format: Format) -> None:
    await create(rig, format, partitions=2)
    await leave(rig, b"done", b"a", b"done", b"b", b"c", b"d", b"done")
    await leave(rig, b"done", partition=1)
    await age(rig)
    await expire_bundles(rig)
    await rig.send(b"new")
    await rig.restart_on(with_others(await rig.files(), QUEUES_TOPIC, {}))
    await expire_bundles(rig)
    assert await work(rig) == [b"a", b"b", b"c", b"d", b"new"]
    assert (await rig.report()).counters.lost == 0


@on_one_broker
async def test_a_queue_that_has_lost_its_state_finds_the_copies_of_compacted_messages(rig: SingleRig) -> None:
    await compact_with_old_jobs(rig)
    await rig.restart_on(with_others(await rig.files(), QUEUES_TOPIC, {}))
    assert await work(rig) == [b"a", b"b", b"c", b"done 1", b"done 3"]


@on_one_broker
async def test_a_loss_of_the_state_brings_back_no_job_that_a_seek_has_skipped(rig: SingleRig) -> None:
    await create(rig, partitions=2)
    await leave(rig, b"skipped", b"a", b"done")
    await leave(rig, b"b", b"done", partition=1)
    await age(rig)
    await rig.broker.queues.seek(GROUP, TOPIC, {0: 1})
    await rig.restart_on(with_others(await rig.files(), QUEUES_TOPIC, {}))
    assert sorted(await work(rig)) == [b"a", b"b"]


@on_one_broker
async def test_an_older_state_finds_the_later_bundles(rig: SingleRig) -> None:
    """It has places of bundles that are gone, jobs that had no copies yet, and has not read the last job."""
    await create(rig)
    await leave(rig, b"cancelled", b"a", b"done")
    await age(rig)
    await leave(rig, b"b", b"done")
    older = await rig.files()
    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 0)])
    await leave(rig, b"c", b"done")
    await age(rig)
    await expire_bundles(rig)
    assert await is_empty(rig)

    await rig.restart_on(with_others(await rig.files(), QUEUES_TOPIC, older))
    await asyncio.sleep(3)
    assert await work(rig) == [b"a", b"b", b"c"]
    assert await rig.counts() == (0, 0, 0, 0)


@pytest.mark.parametrize("has_state", [True, False])
@on_one_broker
async def test_copied_jobs_outlast_the_loss_of_meta(rig: SingleRig, has_state: bool) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    files = logs_alone(await rig.files())
    await rig.restart_on(files if has_state else without(files, QUEUES_TOPIC))
    await rig.broker.queues.open(GROUP, TOPIC)
    await expire_bundles(rig)
    assert await work(rig) == [b"a"]


# -- the topic is older ------------------------------------------------------------------------------------------------


async def restart_on_an_older_topic(rig: SingleRig) -> Files:
    """Leave a copied job before the end of the older topic, and one after it. Returns the topic's latest files."""
    await create(rig)
    await leave(rig, b"a", b"done")
    older = await rig.files()
    await leave(rig, b"b", b"done")
    await age(rig)
    await rig.restart_on(with_others(latest := await rig.files(), TOPIC, older))
    assert "jobs are missing" in await problems(rig)
    await expire_bundles(rig)
    return latest


@on_one_broker
async def test_recovery_drops_no_copy(rig: SingleRig) -> None:
    latest = await restart_on_an_older_topic(rig)
    await rig.restart_on(with_others(await rig.files(), TOPIC, latest))
    assert await work(rig) == [b"a", b"b"]


@on_one_broker
async def test_a_new_message_at_the_offset_of_a_copy_is_not_taken_for_that(rig: SingleRig) -> None:
    await restart_on_an_older_topic(rig)
    assert await work(rig) == [b"a"]
    waiting = asyncio.ensure_future(rig.values(wait_ms=5000))
    await asyncio.sleep(1)
    assert await rig.send(b"new") == 2
    assert await waiting == [b"new"]
    assert (await rig.broker.queues.job(GROUP, TOPIC, JobId(0, 2))).record.value == b"new"


# -- bundles are unreadable --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("loss", ["damaged", "missing", "missing with Meta"])
@on_one_broker
async def test_an_unreadable_bundle_ends_no_job(rig: SingleRig, loss: str) -> None:
    await create(rig)
    await leave(rig, b"old job", b"done")
    await age(rig)
    files = await rig.files()
    if loss == "damaged":
        await rig.restart_on(with_damaged_bundles(files, b"old job"))
    else:
        await rig.restart_on(logs_alone(without(files, BUNDLES)) | only(files if loss == "missing" else {}, META))

    await rig.send(b"new")
    assert await work(rig) == [b"new"]
    for _ in range(2):
        await expire_bundles(rig)
        assert f"or its copy in topic {BUNDLES}, is missing or damaged from offset 0 to 1" in await problems(rig)
    assert await work(rig) == []
    assert await rig.counts() == (1, 0, 0, 0)

    await rig.restart_on(with_others(await rig.files(), BUNDLES, files))
    assert await work(rig) == [b"old job"]


@on_one_broker
async def test_the_jobs_of_an_unreadable_bundle_can_be_given_up(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"old job", b"done")
    await age(rig)
    await rig.restart_on(with_damaged_bundles(await rig.files(), b"old job"))
    await hurry(rig)
    assert await rig.take() == []

    await rig.broker.trim(PARTITION, 2)
    await asyncio.sleep(3)
    assert await rig.counts() == (0, 0, 0, 0)
    assert "damaged" not in await problems(rig)


@on_one_broker
async def test_the_report_suggests_repeating_a_deletion_that_has_stopped_halfway(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"a", b"done")
    await age(rig)
    await served(rig).bundles.topic.drop()
    await rig.restart(crash=True)
    assert await work(rig) == []
    assert "if an attempt to delete the queue or its topic has failed, repeat that deletion" in await problems(rig)

    await rig.broker.queues.delete(GROUP, TOPIC)
    assert not rig.broker.queue_registry.of_group(GROUP)


@on_one_broker
async def test_a_queue_without_its_state_waits_for_unreadable_bundles(rig: SingleRig) -> None:
    await create(rig)
    await leave(rig, b"old job", b"done")
    await age(rig)
    await rig.send(b"new")
    files = await rig.files()
    await rig.restart_on(without(with_damaged_bundles(files, b"old job"), QUEUES_TOPIC))
    assert await work(rig) == [b"new"]
    await age(rig)
    assert "is missing or damaged" in await problems(rig)

    await rig.restart_on(with_others(await rig.files(), BUNDLES, files))
    assert await work(rig) == [b"old job"]


@on_one_broker
async def test_an_ended_job_is_found_by_its_uuid_while_its_record_cannot_be_stored(rig: SingleRig) -> None:
    """Retention deletes its message then, and no older job keeps that any more."""
    await create(rig)
    await rig.configure(queue_job_records=True)
    uuid = new_uuid(rig.clock.now_ms())
    await rig.send(b'{"task": "mail", "id": "%s"}' % uuid.encode())
    (job,) = await rig.take()
    rig.faults.refusals = 1000
    await rig.ack(job, json=b"1")
    await age(rig)
    assert await is_empty(rig)
    assert await rig.broker.queues.locate(GROUP, [TOPIC], uuid) == (TOPIC, job.id)
