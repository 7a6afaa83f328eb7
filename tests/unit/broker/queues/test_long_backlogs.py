"""The keys and priorities of a long backlog are handled in bulk. These tests count calls rather than time."""

import asyncio
from collections import Counter
from random import Random
from typing import Any

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_one_broker
from tests.unit.broker.queues.test_priorities import jobs_of, ranked

from logmq.broker.producing.contents import Content
from logmq.broker.queues.core.key_lines import KeyLines
from logmq.broker.queues.messages import split
from logmq.broker.queues.messages.split import Split
from logmq.broker.queues.state.job_list import JobList
from logmq.records import records
from logmq.records.batches import HEADER_SIZE, header_at
from logmq.records.records import BatchRecord
from logmq.wire.jobs import Outcome

COUNT = 10_000
KEY_COUNT = 10


def count_single_steps(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """From now on, count the calls that decode, find or place one job."""
    counts = Counter[str]()

    def watch(owner: Any, name: str) -> None:
        original = getattr(owner, name)

        def counting(*arguments: Any) -> Any:
            counts[name] += 1
            return original(*arguments)

        monkeypatch.setattr(owner, name, counting)

    for module in (records, split):
        watch(module, "decode_record")
    for name in ("_find", "_place"):
        watch(JobList, name)
    for name in ("first_from", "add"):
        watch(KeyLines, name)
    return counts


def keyed(count: int) -> list[Content]:
    return [Content(b"%d" % number, b"%d" % (number % KEY_COUNT), ()) for number in range(count)]


@pytest.mark.parametrize("restarts", [False, True])
@on_one_broker
async def test_a_take_passes_over_busy_keys_in_bulk(rig: Rig, monkeypatch: pytest.MonkeyPatch, restarts: bool) -> None:
    """Both when it reads the backlog for the first time, and when it reads the keys again after a restart."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(*keyed(KEY_COUNT))
    held = await rig.take(KEY_COUNT, lock_ms=600_000)
    counts = count_single_steps(monkeypatch)
    await rig.send(*keyed(COUNT), Content(b"free", b"another key", ()))
    if restarts:
        await rig.counts()
        await rig.restart()
        counts.clear()

    assert await rig.values() == [b"free"]
    assert counts.total() < COUNT // 10, counts
    await rig.ack(*held)
    assert await rig.values() == [b"%d" % number for number in range(KEY_COUNT)]


@pytest.mark.parametrize("is_named", [False, True])
@on_one_broker
async def test_retrying_a_dead_job_does_not_wait_for_the_backlog(rig: Rig, is_named: bool) -> None:
    """Reading ahead is left to the background task."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(*keyed(1))
    (job,) = await rig.take()
    await rig.ack(job, outcome=Outcome.REJECT)
    await asyncio.sleep(5)
    intake = rig.broker.queues.coordinators.of(GROUP).find(GROUP, TOPIC).intake
    intake._following.cancel()  # so only the request could read
    await rig.send(*keyed(100))

    ids, states = ([job.id], ["delayed", "waiting", "failed"]) if is_named else (None, ["failed"])
    assert await rig.broker.queues.retry(GROUP, TOPIC, ids, states) == 1
    assert jobs_of(rig).cursor == 1
    assert [one.id for one in await rig.take()] == [job.id]


@on_one_broker
async def test_random_priorities_are_filed_in_bulk(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """The most urgent jobs are scattered, so a take has to read all the others too."""
    random = Random(1)
    priorities = [random.randint(-20, 20) for _ in range(COUNT)]
    await rig.create()
    await rig.send(*[ranked(b"%d" % priority, priority) for priority in priorities])
    counts = count_single_steps(monkeypatch)

    assert await rig.values(5) == [b"20"] * 5
    assert jobs_of(rig).ready.counts() == Counter(priorities) - Counter({20: 5})
    assert counts.total() < COUNT // 10, counts


def test_keys_are_picked_out_as_decoding_finds_them() -> None:
    """Whatever the lengths of the numbers before them. A very long key is left to the decoder."""
    random = Random(1)
    sizes = [None, 0, 1, 63, 64, 8191]
    keys = [None if size is None else random.randbytes(size) for size in random.choices(sizes, k=200)]
    keys.append(bytes(8192))
    batch = records.encode(
        [
            BatchRecord(offset, random.choice([0, 100, 1 << 40]), key, bytes(random.choice([0, 100, 10_000])))
            for offset, key in enumerate(keys)
        ]
    )
    whole = Split(header_at(batch, 0), batch[HEADER_SIZE:])
    assert whole.keys(range(200)) == keys[:200]
    assert whole.keys([3, 150]) == [keys[3], keys[150]]
    assert whole.keys(range(201)) is None
    assert Split(header_at(batch, 0), batch[HEADER_SIZE:-1]).keys([0]) is None
