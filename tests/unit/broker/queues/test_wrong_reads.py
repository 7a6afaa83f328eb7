"""A queue loses nothing to a store that skips records, or that cannot read them for a while (G10)."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import pytest
from tests.contract.transactions import marker, part
from tests.support.wrong_reads import Mistake, damaged, misreading, shows_nothing, skips_one, skips_to_the_end
from tests.unit.broker.queues.rig import (
    DEAD,
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.errors import Damaged, Unavailable
from logmq.limits import JOB_PARENT_WAIT_MS, QUEUE_RECHECK_S
from logmq.model import Format, TopicPartition
from logmq.storage.calls import all_stored
from logmq.storage.engine import Role
from logmq.wire.jobs import JobId, Outcome

VALUES = [b"a", b"b", b"c"]
UUID = "00000000-0000-4000-8000-000000000001"
CALL = b'{"task": "step", "id": "%b"}' % UUID.encode()

any_mistake = pytest.mark.parametrize("mistake", [skips_one, skips_to_the_end, shows_nothing])
both_formats = pytest.mark.parametrize("format", [Format.BATCH, Format.PLAIN], ids=["batch", "plain"])


@contextmanager
def wrong_reads(rig: Rig, mistake: Mistake, topic: str = TOPIC) -> Iterator[None]:
    stores = [rig.store] if isinstance(rig, SingleRig) else [server.broker.led for server in rig.cluster.servers]
    with ExitStack() as stack:
        for store in stores:
            stack.enter_context(misreading(store, topic, mistake))
        yield


async def work(rig: Rig) -> list[bytes]:
    """Finish the jobs that can be had, and return their values."""
    values = []
    with suppress(Unavailable):
        while jobs := await rig.take(9, wait_ms=100):
            await rig.ack(*jobs)
            values += [job.value for job in jobs]
    return values


async def finish_a_call(rig: Rig) -> str:
    """Returns the topic that has its record."""
    await rig.configure(queue_job_records=True)
    await rig.create()
    await rig.send(CALL)
    await work(rig)
    await asyncio.sleep(5)
    await rig.restart()
    (results,) = [name for name in rig.broker.topics.names() if "results" in name]
    return results


@any_mistake
@both_formats
@on_both_engines_slowly
async def test_unread_jobs_are_not_skipped(
    rig: Rig, format: Format, mistake: Mistake, caplog: pytest.LogCaptureFixture
) -> None:
    await rig.create(format=format)
    for value in VALUES:
        await rig.send(value)
    with wrong_reads(rig, mistake):
        assert await work(rig) == []
    assert "would have skipped records" in caplog.text
    assert await work(rig) == VALUES


@any_mistake
@both_formats
@on_both_engines_slowly
async def test_ready_jobs_are_not_dropped(rig: Rig, format: Format, mistake: Mistake) -> None:
    await rig.create(format=format)
    for value in [b"first", *VALUES]:
        await rig.send(value)
    await rig.ack(*await rig.take())
    await rig.restart()

    with wrong_reads(rig, mistake):
        values = await work(rig)
    assert b"a" not in values
    await asyncio.sleep(QUEUE_RECHECK_S + 2)
    assert sorted(values + await work(rig)) == VALUES
    assert not (await rig.report()).problems


@on_one_broker
async def test_a_committed_transaction_is_not_taken_for_an_aborted_one(rig: Rig) -> None:
    await rig.create()
    partition = TopicPartition(TOPIC, 0)
    all_stored(await rig.broker.records.append([part(7, 0, "a", partition=partition)]))
    all_stored(await rig.broker.records.append([marker(7, Role.COMMIT, partition=partition)]))
    await rig.send(b"b")
    with misreading(rig.store, TOPIC, skips_one, committed_only=True):
        assert await work(rig) == []
    assert await work(rig) == [b"a", b"b"]


@any_mistake
@on_one_broker
async def test_a_dead_letter_waits_for_its_message(rig: Rig, mistake: Mistake) -> None:
    await rig.create()
    await rig.send(b"a")
    jobs = await rig.take()
    await rig.restart()
    with wrong_reads(rig, mistake), suppress(Unavailable):
        await rig.ack(*jobs, outcome=Outcome.REJECT)
        await asyncio.sleep(3)
    await asyncio.sleep(60)
    assert [letter.value for letter in await rig.read(DEAD)] == [b"a"]


@any_mistake
@on_one_broker
async def test_a_record_that_was_not_shown_is_found_later(rig: Rig, mistake: Mistake) -> None:
    with wrong_reads(rig, mistake, await finish_a_call(rig)), pytest.raises(Unavailable):
        await rig.broker.queues.locate(GROUP, [TOPIC], UUID)
    assert await rig.broker.queues.locate(GROUP, [TOPIC], UUID) == (TOPIC, JobId(0, 0))


@pytest.mark.parametrize("mistake", [skips_one, damaged])
@on_one_broker
async def test_a_job_waits_for_as_long_as_the_record_of_its_parent_cannot_be_read(rig: Rig, mistake: Mistake) -> None:
    with wrong_reads(rig, mistake, await finish_a_call(rig)):
        child = JobId(0, await rig.send(b"child", after=UUID))
        assert await work(rig) == []
        await asyncio.sleep(JOB_PARENT_WAIT_MS / 1000 + 10)
        if mistake is damaged:
            assert "is damaged" in (await rig.broker.queues.job(GROUP, TOPIC, child)).waits_for
        with pytest.raises((Damaged, Unavailable)):
            await rig.broker.queues.parents(GROUP, TOPIC, child, 0, with_results=True)
    await asyncio.sleep(10)
    assert await work(rig) == [b"child"]
