"""Failed jobs are found by their uuids when only their dead letters are left."""

from uuid import UUID

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker

from logmq.broker.queues.letters.letter_lookup import LetterLookup
from logmq.broker.queues.records import buried_uuids
from logmq.errors import UnknownJob
from logmq.wire.jobs import JobId, Outcome


async def prepare(rig: Rig) -> None:
    await rig.configure(queue_job_records=True, queue_result_retention_ms="1s")
    await rig.create(retention_ms="1s", segment_ms="1s")
    await rig.broker.queues.open(GROUP, TOPIC)


async def fail(rig: Rig, numbers: range) -> None:
    for start in numbers[::100]:
        await rig.send(*[f'{{"task": "t", "id": "{UUID(int=start + step)}"}}'.encode() for step in range(100)])
        await rig.ack(*await rig.take(100), outcome=Outcome.REJECT)
    await rig.maintain(15)


async def offset_of(rig: Rig, number: int) -> int:
    _, id = await rig.broker.queues.locate(GROUP, [TOPIC], str(UUID(int=number)))
    return id.offset


@pytest.mark.parametrize(
    "count", [300, pytest.param(10_200, marks=pytest.mark.slow), pytest.param(102_000, marks=pytest.mark.long)]
)
@on_one_broker
async def test_any_number_of_failed_jobs_is_found(rig: Rig, count: int) -> None:
    """So are those that fail after the first lookup, but not those that were cancelled since."""
    await prepare(rig)
    await fail(rig, range(count))
    await rig.restart()
    numbers = [count - 1, count // 2, 0]
    assert [await offset_of(rig, number) for number in numbers] == numbers

    await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 0)])
    await fail(rig, range(count, count + 100))
    assert await offset_of(rig, count) == count
    with pytest.raises(UnknownJob):
        await offset_of(rig, 0)


@on_one_broker
async def test_many_letters_are_read_before_anybody_asks(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(buried_uuids, "_UNREAD_COUNT_MAX", 0)
    await prepare(rig)
    await fail(rig, range(100))
    monkeypatch.delattr(LetterLookup, "read")
    assert await offset_of(rig, 99) == 99
