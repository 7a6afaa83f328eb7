"""Dead letters: what they keep, what happens if their topic refuses them, and sending them back."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import (
    DEAD,
    GROUP,
    TOPIC,
    Rig,
    SingleRig,
    on_both_engines,
    on_both_engines_slowly,
    on_one_broker,
)

from logmq.broker.producing.contents import Content
from logmq.broker.queue_topics import dead_letter_topic
from logmq.errors import InvalidSetting
from logmq.limits import JOB_REASONS_SIZE
from logmq.model import Format, TopicPartition, check_topic_name
from logmq.wire.jobs import Ack, JobId, Outcome


@on_both_engines_slowly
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
    await rig.restart(crash=True)
    assert await rig.counts() == (0, 0, 0, 1)
    assert len(await rig.read()) == 1
    assert await rig.broker.queues.retry(GROUP, TOPIC, None) == 1
    assert [(job.value, job.attempt) for job in await rig.take(9)] == [(b"a", 1)]
    assert await rig.values(group="other") == []


@on_one_broker
async def test_a_job_is_sent_back_after_its_message_was_deleted(rig: Rig) -> None:
    """The dead letter stands in for it, as often as it fails."""
    await rig.create()
    await rig.send(b"a", b"b", key=b"k", dedup_id="x")
    await rig.send(b"c")
    first = await rig.take(9)
    await rig.ack(*first, outcome=Outcome.REJECT)
    await rig.broker.trim(TopicPartition(TOPIC, 0), 3)
    for _ in range(2):
        await rig.broker.queues.retry(GROUP, TOPIC, [first[0].id])
        await rig.restart()
        await asyncio.sleep(2)
        (job,) = await rig.take(9)
        assert job.record == first[0].record
        await rig.ack(job, outcome=Outcome.REJECT)
    assert [letter.value for letter in await rig.read()] == [b"a", b"c", b"a", b"a"]
    assert await rig.counts() == (0, 0, 0, 2)


@on_both_engines_slowly
async def test_retention_can_delete_only_the_letters_of_jobs_that_are_no_longer_failed(rig: Rig) -> None:
    """A job that fails while no other one holds the topic back is safe too, even after a crash."""
    await rig.create()
    await rig.create(DEAD, retention_ms="1s", segment_ms="1s")
    await rig.configure(queue_retention_hold_failed=True)

    async def fail(value: bytes) -> JobId:
        await rig.send(value)
        (job,) = await rig.take()
        await rig.ack(job, outcome=Outcome.REJECT)
        return job.id

    async def letters_after_retention() -> list[bytes | None]:
        await rig.maintain(15)
        return [letter.value for letter in await rig.read()]

    await rig.broker.queues.open(GROUP, TOPIC)
    cancelled = await fail(b"cancelled")
    assert await letters_after_retention() == [b"cancelled"]
    await rig.broker.queues.cancel(GROUP, TOPIC, [cancelled])
    assert await letters_after_retention() == []

    retried = await fail(b"retried")
    await rig.restart(crash=True)
    assert await letters_after_retention() == [b"retried"]
    assert await rig.counts() == (0, 0, 0, 1)
    await rig.broker.queues.retry(GROUP, TOPIC, [retried])
    await rig.ack(*await rig.take())
    assert await letters_after_retention() == []


@on_one_broker
async def test_the_last_attempt_ends_without_another_poll(rig: Rig) -> None:
    """The job becomes a dead letter when its lock expires, although no worker is left."""
    await rig.create()
    await rig.configure(share_delivery_count_limit=1)
    await rig.send(b"a")
    await rig.take()
    await asyncio.sleep(31)
    assert dict((await rig.read())[0].headers)["__dlq.errors.message"] == b"the lock of worker w expired after 30000 ms"


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("missing", "there is no topic 'graves'"),
        ("small", "too large"),
        ("compacted", "needs a key"),
        ("plain", "logmq topic convert graves"),
        ("itself", "its own dead-letter topic"),
    ],
)
@on_one_broker
async def test_dead_letters_wait_for_a_topic_that_takes_them(rig: SingleRig, fault: str, message: str) -> None:
    """The problem is reported, and the job stays, with its message, until the problem is solved."""
    await rig.create(retention_ms="1s")
    await rig.configure(errors_deadletterqueue_topic_name=TOPIC if fault == "itself" else "graves")
    if fault == "plain":
        await rig.create("graves", Format.PLAIN)
    elif fault in {"small", "compacted"}:
        await rig.create(
            "graves", **({"max_message_bytes": "50"} if fault == "small" else {"cleanup_policy": "compact"})
        )
    await rig.send(b"a")
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT, reason="bad")
    await rig.restart(crash=True)
    await rig.maintain()
    assert message in (await rig.report()).problems[0]
    (problem,) = rig.broker.metrics.storage.problems.current()
    assert problem.kind == "queue" and f"group {GROUP} on topic {TOPIC}" in problem.message
    (dead,) = await rig.broker.queues.jobs(GROUP, TOPIC, "failed")
    assert (dead.record.value, dead.error, await rig.values()) == (b"a", "bad", [])
    await rig.configure(errors_deadletterqueue_topic_name="*")
    await asyncio.sleep(6)
    assert ([letter.value for letter in await rig.read()], (await rig.report()).problems) == ([b"a"], [])
    assert rig.broker.metrics.storage.problems.current() == []


@on_one_broker
async def test_a_queue_s_own_topic_is_refused_as_its_dead_letter_topic(rig: Rig) -> None:
    """So is an internal topic."""
    await rig.create()
    await rig.take()
    for name in (TOPIC, "__consumer_offsets", "no topic"):
        with pytest.raises(InvalidSetting):
            await rig.configure(errors_deadletterqueue_topic_name=name)


@on_one_broker
async def test_a_refused_append_of_dead_letters_is_repeated(rig: SingleRig) -> None:
    """They arrive once, even if the broker crashes in between."""
    await rig.create()
    await rig.send(b"a", b"b")
    rig.faults.refusals = 1
    await rig.ack(*await rig.take(9), outcome=Outcome.REJECT)
    assert await rig.read() == []
    await rig.restart(crash=True)
    await asyncio.sleep(1)
    assert [letter.value for letter in await rig.read()] == [b"a", b"b"]


@on_one_broker
async def test_dead_jobs_go_with_their_letters_or_when_cancelled(rig: Rig) -> None:
    """Cancelling leaves the letter in its topic."""
    await rig.create()
    await rig.send(b"a", b"b", b"c")
    await rig.ack(*(jobs := await rig.take(9)), outcome=Outcome.REJECT)
    await rig.broker.trim(TopicPartition(DEAD, 0), 1)
    await rig.broker.queues.cancel(GROUP, TOPIC, [jobs[1].id])
    assert [job.id for job in await rig.broker.queues.jobs(GROUP, TOPIC, "failed")] == [jobs[2].id]
    assert len(await rig.read()) == 2
    await rig.broker.drop_topic(DEAD)
    await asyncio.sleep(12)
    assert (await rig.broker.queues.reports_here())[0].failed == 0  # as the metrics see it


@on_one_broker
async def test_a_dead_letter_stands_in_with_its_key(rig: Rig) -> None:
    """So the order of the key is kept. A message that has nothing but headers comes back, too."""
    await rig.create()
    await rig.configure(queue_key_order=True)
    await rig.send(Content(None, None, (("task", b"x"),)), Content(b"1", b"k"), Content(b"2", b"k"))
    await rig.ack(*(dead := await rig.take(9)), outcome=Outcome.REJECT)
    await rig.broker.trim(TopicPartition(TOPIC, 0), 2)
    await rig.broker.queues.retry(GROUP, TOPIC, None)
    assert [job.record for _ in range(3) for job in await rig.take(9)] == [job.record for job in dead]


def test_every_queue_has_a_dead_letter_topic_of_its_own() -> None:
    """Even if the names are long, or the group's has characters that a topic's cannot have."""
    pairs = [("a/b", "t"), ("a:b", "t"), ("a_b", "t"), ("g" * 249, "t" * 249), ("g" * 248, "t" * 249)]
    assert len({check_topic_name(dead_letter_topic(group, topic, "*")) for group, topic in pairs}) == len(pairs)


@pytest.mark.parametrize("jobs_per_ack", [1, 3000])
@on_one_broker
async def test_a_long_reason_is_not_multiplied_by_many_jobs(rig: SingleRig, jobs_per_ack: int) -> None:
    """It is shortened to their share of the limit. A single job keeps all of it."""
    await rig.create()
    await rig.send(*[b"a"] * 3001)
    *many, last = await rig.take(3001)
    reason, offsets = "\N{FIRE}" * 2000, [job.id.offset for job in many]
    parts = [offsets[start : start + jobs_per_ack] for start in range(0, 3000, jobs_per_ack)]
    acks = [Ack(TOPIC, 0, part, Outcome.REJECT, last.token, None, reason) for part in parts]
    assert not any(await rig.broker.queues.workers.acknowledge(GROUP, "w", acks))
    await rig.ack(last, outcome=Outcome.REJECT, reason=reason)
    *shortened, whole = [dict(letter.headers)["__dlq.errors.message"] for letter in await rig.read()]
    assert JOB_REASONS_SIZE / 2 < sum(map(len, shortened)) <= JOB_REASONS_SIZE
    assert (shortened[0].decode()[-4:], whole.decode()) == ("\N{FIRE}...", reason)


@on_one_broker
async def test_no_job_is_handed_out_while_too_many_wait_to_become_dead_letters(
    rig: SingleRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logmq.broker.queues.core.capacity.JOBS_FAILED_MAX", 2)
    await rig.create()
    await rig.configure(errors_deadletterqueue_topic_name="graves")
    await rig.send(b"a", b"b", b"c")
    await rig.ack(*await rig.take(2), outcome=Outcome.REJECT)
    assert await rig.values() == []
    waiting = asyncio.ensure_future(rig.values(wait_ms=9000))
    await rig.create("graves")
    assert await waiting == [b"c"]


@on_one_broker
async def test_a_worker_of_a_shared_dead_letter_topic_gets_every_letter(rig: Rig) -> None:
    """Two groups fail the same job, whose deduplication id both letters have."""
    await rig.create()
    await rig.create("graves")
    await rig.send(b"a", dedup_id="x")
    for group in ("one", "two"):
        await rig.configure(group, errors_deadletterqueue_topic_name="graves")
        await rig.ack(*await rig.take(group=group), outcome=Outcome.REJECT)
    assert await rig.values(topic="graves") == [b"a", b"a"]


_NAMESAKES = (("eu.billing", "orders"), ("billing", "orders.eu"))


async def _reject(rig: Rig, group: str, topic: str) -> str:
    """Let a new job fail, and return the name of its dead-letter topic."""
    await rig.send(topic.encode(), topic=topic)
    (job,) = await rig.take(group=group, topic=topic)
    await rig.broker.queues.workers.acknowledge(group, "w", [Ack(topic, 0, [job.id.offset], Outcome.REJECT, job.token)])
    return (await rig.report(group)).dead_letter_topic


@on_both_engines
async def test_two_queues_never_share_an_automatic_topic(rig: Rig) -> None:
    """Not even after the first one was deleted. Each topic is deleted with the topic that its letters came from."""
    for _, topic in _NAMESAKES:
        await rig.create(topic)
    first = await _reject(rig, *_NAMESAKES[0])
    await rig.broker.queues.delete("eu.billing")
    second = await _reject(rig, *_NAMESAKES[1])
    await rig.restart()
    assert (first, await _reject(rig, *_NAMESAKES[1])) == ("dlq.orders.eu.billing", second)
    assert [one.value for name in (first, second) for one in await rig.read(name)] == [b"orders"] + [b"orders.eu"] * 2
    for (_, topic), left in zip(_NAMESAKES, ([second], []), strict=True):
        await rig.broker.drop_topic(topic)
        assert [name for name in rig.broker.topics.names() if name.startswith("dlq.")] == left


@on_one_broker
async def test_queues_that_shared_a_topic_keep_their_letters(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases let that happen. The shared topic also outlives the topic of its first letter."""
    with monkeypatch.context() as patch:
        patch.setattr("logmq.broker.queues.letters.letter_topics._namesakes", lambda *_: ())
        for group, topic in _NAMESAKES:
            await rig.create(topic)
            assert await _reject(rig, group, topic) == "dlq.orders.eu.billing"
    await rig.restart()
    assert len({await _reject(rig, *queue) for queue in _NAMESAKES}) == 2
    await rig.broker.drop_topic("orders")
    await rig.broker.trim(TopicPartition("orders.eu", 0), 2)
    assert await rig.broker.queues.retry("billing", "orders.eu", None) == 2
    assert [await rig.values(group="billing", topic="orders.eu") for _ in range(2)] == [[b"orders.eu"]] * 2


@on_both_engines_slowly
async def test_a_repeated_request_to_retry_or_cancel_gets_the_first_result(rig: Rig) -> None:
    """Also from the next coordinator. It does not touch the jobs that have died since."""
    await rig.create()
    await rig.send(b"a", b"b")
    await rig.ack(*await rig.take(2), outcome=Outcome.REJECT)
    assert await rig.broker.queues.retry(GROUP, TOPIC, None, request_id="r") == 2
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)], request_id="c") == 1
    await rig.ack(*await rig.take(), outcome=Outcome.REJECT)
    await rig.restart(crash=True)
    assert await rig.broker.queues.retry(GROUP, TOPIC, None, request_id="r") == 2
    assert await rig.broker.queues.cancel(GROUP, TOPIC, [JobId(0, 1)], request_id="c") == 1
    assert await rig.counts() == (0, 0, 0, 1)
