"""A job that runs after others waits in the broker, is released once, and can read their results."""

import asyncio
from dataclasses import dataclass
from uuid import uuid4

import pytest
from tests.support.waiting import until

import logmq
import logmq.testing
from logmq.limits import JOB_PARENT_WAIT_MS, JOB_PARENTS_MAX

TOPIC = "tasks.queue.default"
DAY_S = 24 * 3600


@dataclass
class Page:
    number: int


class Application:
    def __init__(self, client):
        self.ran = []
        self.broken = set()

        @client.task(queue="ocr", max_attempts=1)
        def read(number: int) -> Page:
            self.ran.append(number)
            if number in self.broken:
                raise OSError("unreadable")
            return Page(number)

        @client.task(max_attempts=1)
        def merge(name: str) -> list[int]:
            self.ran.append(name)
            return [job.result().number for job in read.parents()]

        @client.task
        def report() -> list[str]:
            return [job.status().state for job in read.parents()]

        self.read, self.merge, self.report = read, merge, report


@pytest.fixture
def broker(logmq_own_broker):
    return logmq_own_broker


@pytest.fixture
def app(broker):
    return Application(broker)


def test_a_fan_in_waits_for_all_parents_and_gets_their_results_in_the_given_order(broker, app):
    late = app.read.using(delay=60).enqueue(0)
    pages = broker.enqueue_many(app.read.bind(number) for number in range(1, 300))
    merged = app.merge.using(after=[*reversed(pages), late]).enqueue("all")
    broker.work(timeout=0)

    status = merged.status()
    assert (status.state, status.attempts) == ("waiting", 0)
    assert status.waits_for == f"1 of its 300 parents, such as {late.uuid}"
    queue = broker.queue("tasks", TOPIC).info()
    assert (queue.ready, queue.waiting, queue.next_due) == (0, 1, None)

    broker.move_time(60)
    broker.work(timeout=0)
    assert merged.result(0) == list(range(299, -1, -1))
    assert app.ran.count("all") == 1
    assert merged.status().ended.attempts == 1


def test_a_chain_runs_in_order_whatever_the_priorities(broker, app):
    job = app.read.enqueue(0)
    for number in range(1, 20):
        job = app.read.using(after=job, priority=number).enqueue(number)
    broker.work(timeout=0, concurrency=4)
    assert app.ran == list(range(20))


@pytest.mark.parametrize("is_restarted", [False, True])
def test_parents_may_have_ended_long_before(broker, app, is_restarted):
    page = app.read.enqueue(1)
    broker.work(timeout=0)
    if is_restarted:
        broker.restart()
    merged = app.merge.using(after=page.uuid).enqueue("late")
    broker.work(timeout=0)
    assert merged.result(0) == [1]


def test_a_job_without_parents_runs_at_once(broker, app):
    merged = app.merge.using(after=[]).enqueue("empty")
    broker.work(timeout=0)
    assert merged.result(0) == []


def test_a_failure_goes_down_the_chain_and_retrying_from_the_top_mends_it(broker, app):
    app.broken = {2}
    pages = [app.read.enqueue(number) for number in (1, 2)]
    merged = app.merge.using(after=pages).enqueue("all")
    last = app.merge.using(after=merged).enqueue("last")
    broker.work(timeout=0)
    assert merged.status().error == f"its parent {pages[1].uuid} of task {app.read.name} has failed"
    assert (last.status().state, last.status().attempts) == ("failed", 0)
    assert app.ran == [1, 2]

    assert broker.queue("tasks", TOPIC).retry(merged.uuid) == 1
    assert merged.status().state == "failed"  # its parent is still dead

    app.broken = set()
    broker.restart()
    broker.queue("tasks", "tasks.queue.ocr").retry(pages[1].uuid)
    assert broker.queue("tasks", TOPIC).retry_all() == 2
    assert [job.status().state for job in (merged, last)] == ["waiting", "waiting"]
    broker.work(timeout=0)
    assert merged.result(0) == [1, 2]
    assert app.ran == [1, 2, 2, "all", "last"]


def test_a_job_ends_as_its_parent_did_unless_it_runs_anyway(broker, app):
    app.broken = {1}
    failed = app.read.enqueue(1)
    cancelled = app.read.enqueue(2)
    expired = app.read.using(expires=10).enqueue(3)
    parents = [failed, cancelled, expired, app.read.enqueue(4)]
    children = [app.merge.using(after=parent).enqueue("child") for parent in parents]
    report = app.report.using(after=parents, even_if_failed=True).enqueue()
    cancelled.cancel()
    broker.move_time(11)
    broker.work(timeout=0)

    states = ["failed", "cancelled", "expired", "done"]
    assert [job.status().state for job in children] == report.result(0) == states
    with pytest.raises(logmq.TaskFailed, match=f"was cancelled: its parent {cancelled.uuid} of task .* was cancelled"):
        children[1].result()


def test_a_parent_that_fails_without_a_dead_letter_fails_its_child(broker, app):
    app.broken = {1}
    child = app.merge.using(after=app.read.enqueue(1)).enqueue("child")
    broker.queue("tasks", TOPIC).configure(dead_letter_topic="none")
    broker.work(timeout=0)
    assert child.status().state == "failed"
    assert app.ran == [1]


def test_running_delayed_jobs_now_does_not_run_a_job_before_its_parent(broker, app):
    page = app.read.using(delay=60).enqueue(1)
    merged = app.merge.using(after=page, delay=3600).enqueue("all")
    broker.queue("tasks", TOPIC).retry_all("delayed", "waiting")
    broker.work(timeout=0)
    assert app.ran == []

    broker.move_time(60)
    broker.work(timeout=0)
    assert merged.result(0) == [1]


def test_a_waiting_job_survives_restarts_and_can_be_cancelled(broker, app):
    page = app.read.using(delay=60).enqueue(1)
    kept, dropped = [app.merge.using(after=page).enqueue(name) for name in ("kept", "dropped")]
    assert dropped.cancel()
    broker.restart()
    assert kept.status().waits_for == f"its parent {page.uuid}"
    with pytest.raises(logmq.TimedOut, match=f"it waits for its parent {page.uuid}"):
        kept.result(0)

    broker.move_time(60)
    broker.work(timeout=0)
    broker.restart()
    broker.work(timeout=0)
    assert app.ran == [1, "kept"]


def test_the_child_of_a_duplicate_waits_for_the_job_that_does_the_work(broker, app):
    app.read.using(dedup_id="one", delay=60).enqueue(1)
    merged = app.merge.using(after=app.read.using(dedup_id="one").enqueue(2)).enqueue("all")
    broker.work(timeout=0)
    assert merged.status().state == "waiting"
    broker.move_time(60)
    broker.work(timeout=0)
    assert merged.result(0) == [1]


def test_a_parent_may_arrive_after_its_child_but_not_never(broker, app):
    late, never = str(uuid4()), str(uuid4())
    children = [app.merge.using(after=uuid).enqueue("child") for uuid in (late, never)]
    assert children[0].status().waits_for == f"its parent {late}, which is in no queue yet"

    broker.topic(TOPIC).send(b'{"task": "%s", "args": [7], "id": "%s"}' % (app.read.name.encode(), late.encode()))
    broker.move_time(10)
    broker.work(timeout=0)
    assert children[0].result(0) == [7]

    broker.move_time(JOB_PARENT_WAIT_MS / 1000)
    assert children[1].status().state == "failed"
    assert f"its parent {never} was not found" in children[1].status().error


@pytest.mark.slow
def test_a_job_keeps_the_results_of_its_parents_until_it_has_ended(broker, app):
    def results_start():
        (name,) = [name for name in broker.topics() if name.startswith("results.tasks.queue.ocr")]
        return broker.describe_topic(name).partitions[0].start_offset

    def pass_days(count):
        for _ in range(count):
            broker.move_time(DAY_S)

    early = app.read.enqueue(1)
    broker.work(timeout=0)
    merged = app.merge.using(after=[early, app.read.using(delay=5 * DAY_S).enqueue(2)]).enqueue("all")
    until(lambda: len([name for name in broker.topics() if name.startswith("results.")]) == 1)
    broker.move_time(60)
    pass_days(3)
    broker.restart()
    pass_days(3)
    broker.work(timeout=0)
    assert merged.result(0) == [1, 2]

    until(lambda: pass_days(2) or results_start() > 0)


def test_large_results_come_in_several_pages(broker):
    large = broker.task(name="large")(lambda number: [number, "x" * 900_000])
    numbers = broker.task(name="numbers")(lambda: [job.result()[0] for job in large.parents()])
    job = numbers.using(after=broker.enqueue_many(large.bind(number) for number in range(12))).enqueue()
    broker.work(timeout=0)
    assert job.result(0) == list(range(12))


def test_an_async_task_awaits_its_parents(broker):
    async def main():
        async with logmq.AsyncClient(broker.address) as client:

            @client.task
            async def square(number: int) -> int:
                return number**2

            @client.task
            async def total() -> int:
                return sum([await job.result() for job in await square.aparents()])

            job = await total.using(after=[await square.enqueue(number) for number in (2, 3)]).enqueue()
            await client.work(timeout=0)
            return await job.result()

    assert asyncio.run(main()) == 13


def test_a_fake_job_has_the_parents_that_a_test_gives_it(app):
    with logmq.testing.FakeJob(parents={app.read: [Page(4), Page(2)]}):
        assert app.merge("all") == [4, 2]
    with logmq.testing.FakeJob(parents={app.read: [Page(4), OSError("unreadable")]}):
        assert app.report() == ["done", "failed"]
    with pytest.raises(RuntimeError, match="no current job"):
        app.read.parents()


@pytest.mark.parametrize(
    ("after", "error", "message"),
    [
        ("0-17", ValueError, "not '0-17'"),
        (7, TypeError, "not int"),
        ([[uuid4()]], TypeError, "not list"),
        ([uuid4()] * (JOB_PARENTS_MAX + 1), ValueError, "at most 20000 others"),
    ],
    ids=["id", "number", "nested", "too many"],
)
def test_wrong_parents_are_refused_at_once(app, after, error, message):
    with pytest.raises(error, match=message):
        app.merge.using(after=after)


@pytest.mark.parametrize(
    ("name", "value"),
    [("after", "0-17"), ("after", f"{uuid4()},"), ("even-if-failed", "yes"), ("unique", ""), ("expires", "10")],
    ids=["id", "comma", "flag", "key", "seconds"],
)
def test_the_broker_refuses_malformed_conditions(broker, name, value):
    with pytest.raises(logmq.RequestError, match=f"header logmq-job-{name} cannot be"):
        broker.topic("jobs").send(b"x", headers={f"logmq-job-{name}": value})
