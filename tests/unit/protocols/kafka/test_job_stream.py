"""StreamJobs over a connection: credit, deliveries, acknowledgements, and the ends of a stream."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from tests.support.moved_time import standing_time
from tests.unit.protocols.kafka.kafka_session import Stage, batch, produce_fields, stage
from tests.unit.protocols.kafka.stream_worker import ALICES_RULES, FIRST_ID, Worker, counts, send, sessions_of_alice

from logmq.config import Config
from logmq.model import Format
from logmq.security.rule_filter import EVERY_RULE
from logmq.wire.acl import parse_rule
from logmq.wire.job_messages import END_OF_STREAM, JobsResponse
from logmq.wire.jobs import Outcome, Taken, TakeRequest


@pytest.fixture
async def staged(tmp_path: Path) -> AsyncIterator[Stage]:
    async with stage(tmp_path) as made:
        await made.broker.topics.create("t", format=Format.BATCH, partition_count=1)
        yield made
        await made.broker.stop()


@pytest.fixture
async def patient(staged: Stage) -> AsyncIterator[None]:
    """No timer stores the state of queues, so only a commit that somebody needs does."""
    with standing_time():
        yield


async def test_a_worker_gets_no_more_jobs_than_its_limit(staged: Stage) -> None:
    await send(staged, b"ready")
    worker = await Worker(staged.session()).start(2)
    await send(staged, b"new")
    await send(staged, b"later")
    assert await worker.values(2) == [b"ready", b"new"]
    assert await counts(staged) == (1, 2)

    assert (await worker.ask(worker.done(0), limit=3)).refusals == [None]
    assert await worker.values(3) == [b"ready", b"new", b"later"]


async def test_a_batch_that_is_larger_than_the_credit_is_divided(staged: Stage) -> None:
    first = await Worker(staged.session()).start(2)
    second = await Worker(staged.session()).start(2)
    await send(staged, b"a", b"b", b"c", b"d", b"e")
    assert (await first.values(2), await second.values(2)) == ([b"a", b"b"], [b"c", b"d"])


async def test_workers_with_credit_take_turns(staged: Stage) -> None:
    first = await Worker(staged.session()).start(10)
    second = await Worker(staged.session()).start(10)
    for value in (b"a", b"b", b"c", b"d"):
        await send(staged, value)
    assert (await first.values(2), await second.values(2)) == ([b"a", b"c"], [b"b", b"d"])


async def test_a_commit_is_read_once_for_all_groups(staged: Stage) -> None:
    workers = [await Worker(staged.session(), f"g{number}").start(1) for number in range(10)]
    metrics = staged.broker.store.metrics
    read_count = metrics.reads
    await send(staged, b"a")
    assert [await worker.values(1) for worker in workers] == [[b"a"]] * 10
    assert metrics.reads == read_count + 1


@pytest.mark.usefixtures("patient")
async def test_an_acknowledgement_shares_the_commit_of_the_next_message(staged: Stage) -> None:
    """It is confirmed only then, and so is the credit that it returns."""
    worker = await Worker(staged.session()).start(2)
    await send(staged, b"a")
    await worker.values(1)
    metrics = staged.broker.store.metrics
    commit_count = metrics.commits
    worker.send(worker.done(0), limit=3)
    await worker.values(1)
    assert len(worker.answers) == 1

    await send(staged, b"b", b"c")
    assert await worker.values(3) == [b"a", b"b", b"c"]
    assert (len(worker.answers), metrics.commits) == (2, commit_count + 1)


@pytest.mark.usefixtures("patient")
async def test_an_acknowledgement_does_not_wait_while_jobs_do(staged: Stage) -> None:
    await send(staged, b"a", b"b")
    worker = await Worker(staged.session()).start(1)
    worker.send(worker.done(0), limit=2)
    assert await worker.values(2) == [b"a", b"b"]


async def test_an_acknowledgement_is_stored_even_if_no_message_follows(staged: Stage) -> None:
    await send(staged, b"a")
    worker = await Worker(staged.session()).start(1)
    worker.send(worker.done(0), limit=2)
    await worker.until(lambda: len(worker.answers) == 2)
    assert worker.answers[1].refusals == [None]


@pytest.mark.usefixtures("patient")
async def test_a_lower_limit_overrides_a_higher_one_that_waits_for_the_disk(staged: Stage) -> None:
    await send(staged, b"a")
    worker = await Worker(staged.session()).start(1)
    worker.send(worker.done(0), limit=5)
    worker.send(limit=1)
    await send(staged, b"b")
    await worker.until(lambda: len(worker.answers) == 3)
    assert await worker.values(1) == [b"a"]


@pytest.mark.usefixtures("patient")
async def test_a_lower_limit_applies_before_its_acknowledgements_are_stored(staged: Stage) -> None:
    """Jobs in the same commit as the acknowledgement must not use the credit that the worker has taken back."""
    await send(staged, b"a")
    worker = await Worker(staged.session()).start(5)
    worker.send(worker.done(0), limit=1)
    (stream,) = staged.broker.shared.job_streams.values()
    assert stream.credit == 0
    await send(staged, b"b")
    await worker.until(lambda: len(worker.answers) == 2)
    assert await worker.values(1) == [b"a"]


async def test_a_higher_limit_does_not_apply_while_a_later_lower_one_is_unanswered(staged: Stage) -> None:
    """The second request is answered later, since it waits for its dead letter."""

    def note_credit(credit: int) -> None:
        granted.append(credit)
        set_credit(credit)

    granted: list[int] = []
    worker = await Worker(staged.session()).start(2)
    for value in (b"a", b"b"):
        await send(staged, value)
    await worker.values(2)
    (stream,) = staged.broker.shared.job_streams.values()
    set_credit, stream.set_credit = stream.set_credit, note_credit
    worker.send(worker.done(0), limit=5)
    worker.send(msgspec.structs.replace(worker.done(1), outcome=Outcome.REJECT), limit=2)
    await worker.until(lambda: len(worker.answers) == 3)
    assert set(granted) == {0}


async def test_a_limit_that_is_lowered_during_a_take_gives_its_jobs_back(staged: Stage) -> None:
    async def take_slowly(request: TakeRequest) -> list[Taken]:
        taken = await take(request)
        if taken:
            await worker.ask(limit=0)
            lowered.set()
        return taken

    lowered = asyncio.Event()
    await staged.broker.groups.settings.alter("g", {"queue.key.order": "true"})  # so that no job is handed over
    worker = await Worker(staged.session()).start(5)
    (stream,) = staged.broker.shared.job_streams.values()
    take, stream._take = stream._take, take_slowly
    await send(staged, b"a")
    await lowered.wait()
    assert (await worker.values(0), await counts(staged)) == ([], (1, 0))


async def test_a_refused_acknowledgement_does_not_end_the_stream(staged: Stage) -> None:
    await send(staged, b"a", b"b")
    worker = await Worker(staged.session()).start(1)
    await worker.ask(worker.done(0), limit=1)
    (refusal,) = (await worker.ask(worker.done(0), limit=2)).refusals
    assert refusal.kinds[0] == "JobFinished"
    assert await worker.values(2) == [b"a", b"b"]


async def test_a_stream_that_was_ended_lets_its_queue_be_deleted(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(1)
    await worker.ask(limit=END_OF_STREAM)
    await send(staged, b"a")
    assert await worker.values(0) == []
    await staged.broker.queues.delete("g")


async def test_a_silent_worker_loses_its_stream(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(1, wait_ms=20)
    await worker.until(lambda: worker.deliveries)
    await send(staged, b"a")
    assert await worker.values(0) == []
    assert worker.deliveries == [JobsResponse()]


async def test_a_worker_that_owes_a_follow_up_gets_no_jobs_until_it_sends_one(staged: Stage) -> None:
    """It may be frozen, so the jobs go to the other worker even when it is the first in line."""
    frozen = await Worker(staged.session()).start(100, follow_up_ms=1)
    await send(staged, b"a")
    await frozen.values(1)
    await asyncio.sleep(0.002)
    other = await Worker(staged.session()).start(2)
    for value in (b"b", b"c", b"d"):
        await send(staged, value)
    assert (await other.values(2), await frozen.values(1)) == ([b"b", b"c"], [b"a"])

    await frozen.ask(limit=100)
    assert await frozen.values(2) == [b"a", b"d"]


async def test_a_job_goes_to_the_next_worker_if_the_one_that_was_woken_loses_its_credit(staged: Stage) -> None:
    """Jobs in key order are never handed over at their commit, so a worker is woken for each."""
    await staged.broker.groups.settings.alter("g", {"queue.key.order": "true"})
    frozen = await Worker(staged.session()).start(100, follow_up_ms=1)
    await send(staged, b"a")
    await frozen.values(1)
    await asyncio.sleep(0.002)
    other = await Worker(staged.session()).start(1)
    await send(staged, b"b")
    assert await other.values(1) == [b"b"]


async def test_a_worker_that_does_not_read_is_sent_nothing_more_and_delays_nobody(staged: Stage) -> None:
    slow = await Worker(staged.session()).start(100)
    slow.session.transport.room = 0
    await send(staged, b"a")
    await slow.values(1)
    quick = await Worker(staged.session()).start(2)
    for value in (b"b", b"c", b"d"):
        await send(staged, value)
    assert (await quick.values(2), await slow.values(1)) == ([b"b", b"c"], [b"a"])

    slow.session.transport.read()
    assert await slow.values(2) == [b"a", b"d"]


async def test_deliveries_that_never_arrived_are_given_back_without_an_attempt(staged: Stage) -> None:
    """The first response has the first id, and this worker has seen one delivery after it."""
    worker = await Worker(staged.session()).start(3)
    for value in (b"seen", b"lost", b"lost too"):
        await send(staged, value)
    await worker.values(3)
    worker.session.connection.connection_lost(None)

    request = TakeRequest({"t": None}, "w", 10, unanswered_ranges=[(FIRST_ID + 2, FIRST_ID + 100)])
    (taken,) = await staged.broker.queues.workers.take("g", request)
    assert (taken.values(), taken.attempts) == ([b"lost", b"lost too"], [1, 1])


async def test_a_stream_that_starts_after_its_worker_has_given_it_up_gets_no_jobs(staged: Stage) -> None:
    """Its first request was delayed, and its connection still looks open. Neither ready nor new jobs go there."""
    replacement = TakeRequest({"t": None}, "w", 10, unanswered_ranges=[(FIRST_ID, FIRST_ID + 100)])
    assert await staged.broker.queues.workers.take("g", replacement) == []
    await send(staged, b"ready")
    await Worker(staged.session()).start(3)
    await send(staged, b"new")

    taken = await staged.broker.queues.workers.take("g", TakeRequest({"t": None}, "w", 10))
    assert [(one.values(), one.attempts) for one in taken] == [([b"ready", b"new"], [1, 1])]


async def test_the_credit_of_a_lost_connection_ends_with_it(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(3)
    worker.session.connection.connection_lost(None)
    await send(staged, b"a")
    assert await counts(staged) == (1, 0)
    assert not staged.broker.shared.job_streams


async def test_deleting_the_topic_ends_the_stream_with_the_reason(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(1)
    await staged.broker.drop_topic("t")
    await worker.until(lambda: worker.deliveries)
    assert worker.deliveries[0].error.kinds[0] == "UnknownTopic"


async def test_a_paused_queue_delivers_when_it_is_resumed(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(2)
    await staged.broker.queues.set_paused("g", "t", True)
    await send(staged, b"a")
    assert await worker.values(0) == []
    await staged.broker.queues.set_paused("g", "t", False)
    assert await worker.values(1) == [b"a"]


async def test_a_request_without_a_stream_is_refused(staged: Stage) -> None:
    assert (await Worker(staged.session()).ask(limit=1)).error.kinds[0] == "InvalidJobRequest"


async def test_a_revoked_right_ends_the_stream_before_the_next_job(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, authentication="required")) as staged:
        producer, session = await sessions_of_alice(staged)
        worker = await Worker(session).start(2)
        await producer.ask("produce", 9, **produce_fields("t", batch(b"allowed")))
        await worker.values(1)

        await staged.security.rules.remove([EVERY_RULE])
        await staged.security.rules.add(map(parse_rule, ALICES_RULES[1:]))
        await producer.ask("produce", 9, **produce_fields("t", batch(b"secret")))
        await worker.until(lambda: len(worker.deliveries) == 2)
        assert worker.deliveries[1].error.kinds[0] == "TopicNotAuthorized"
        assert (await worker.values(1), await counts(staged)) == ([b"allowed"], (1, 1))
        await staged.broker.stop()


async def test_a_revoked_right_ends_an_idle_stream_at_its_heartbeat(tmp_path: Path) -> None:
    async with stage(tmp_path, Config(data_dir=tmp_path, authentication="required")) as staged:
        _, session = await sessions_of_alice(staged)
        worker = await Worker(session).start(2)
        await worker.ask(limit=2)

        await staged.security.rules.remove([EVERY_RULE])
        await staged.security.rules.add(map(parse_rule, ALICES_RULES[1:]))
        worker.send(limit=2)
        await worker.until(lambda: worker.deliveries)
        assert worker.deliveries[0].error.kinds[0] == "TopicNotAuthorized"
        await staged.broker.stop()


async def test_a_busy_worker_hears_of_a_deleted_topic_at_its_heartbeat(staged: Stage) -> None:
    worker = await Worker(staged.session()).start(1)
    await worker.ask(limit=0)
    await staged.broker.drop_topic("t")
    worker.send(limit=0)
    await worker.until(lambda: worker.deliveries)
    assert worker.deliveries[0].error.kinds[0] == "UnknownTopic"
