"""Applications that share a broker, the defaults of their tasks, and `mq.job`."""

import asyncio
import pickle
from collections.abc import Iterator
from datetime import date
from uuid import UUID, uuid4

import pytest
from tests.integration import broker as processes

import logmq.testing

named = logmq.Client(application="shop")


@named.task
def total() -> int:
    return 7


@pytest.fixture
def clients(logmq_own_broker: logmq.testing.Broker) -> Iterator[list[logmq.Client]]:
    address = logmq_own_broker.address
    with logmq.Client(address) as unnamed, logmq.Client(address, application="shop") as shop:
        yield [unnamed, shop]


def test_applications_with_the_same_task_share_nothing(clients: list[logmq.Client]) -> None:
    def cleanup_of(number: int, mq: logmq.Client) -> logmq.Task:
        return mq.task(name="tasks.cleanup", unique=True, every=3600 + number)(lambda: number)

    jobs = [cleanup_of(number, mq).enqueue() for number, mq in enumerate(clients)]
    for mq in clients:
        mq.work(timeout=0, raise_errors=True)

    assert [job.result(timeout=30) for job in jobs] == [0, 1]
    unnamed, shop = clients
    queues = [(queue.group, queue.topic) for queue in shop.queues()]
    assert queues == [("shop", "shop.queue.default"), ("tasks", "tasks.queue.default")]
    assert [len(shop.topic(topic).schedules()) for _, topic in queues] == [1, 1]
    assert "shop.declared" in shop.topics()
    assert [found.uuid for found in shop.search_jobs()] == [jobs[1].uuid]
    assert [found.uuid for found in shop.search_jobs(group="tasks")] == [jobs[0].uuid]
    with pytest.raises(logmq.UnknownJob):
        unnamed.job(jobs[1].uuid).status()


def test_a_named_application_has_parents_middleware_and_handlers(clients: list[logmq.Client]) -> None:
    mq = clients[1]
    seen = []

    class Queues(logmq.Middleware):
        def running(self, call: logmq.TaskCall) -> None:
            seen.append((call.queue, call.uuid))

    mq.middleware = [Queues()]
    parent = mq.task(name="parent", queue="first")(lambda: 3)
    child = mq.task(name="child")(lambda: parent.parents()[0].result() + 1)
    events = mq.topic("a.queue.b")
    events.handler("readers")(lambda _: None)
    events.send(b"")
    first = parent.enqueue()
    second = child.using(after=first).enqueue()

    mq.work(timeout=0, raise_errors=True)
    assert second.result(timeout=30) == 4
    assert set(seen) == {("first", first.uuid), ("default", second.uuid), ("a.queue.b", None)}
    with pytest.raises(ValueError, match="the group 'shop' runs the tasks"):
        events.handler("shop")(lambda _: None)


def test_the_tools_know_a_named_application(logmq_own_broker: logmq.testing.Broker) -> None:
    server = ("--server", logmq_own_broker.address)
    with logmq_own_broker.attach(named):
        job = pickle.loads(pickle.dumps(total.using(queue="other").enqueue()))
        assert logmq_own_broker.enqueued(total) == [{}]
        assert job.status().state == "ready"

    assert "pass --application with its name: shop" in processes.logmq("task", "list", *server)[1]
    assert job.uuid in processes.logmq("task", "jobs", "--application", "shop", *server)[1]


@pytest.mark.parametrize("name", ["", "a.b", "a b", "x" * 65, "django", "celery", 7])
def test_a_wrong_name_is_refused(name: str) -> None:
    with pytest.raises((TypeError, ValueError), match="application"):
        logmq.AsyncClient(application=name)


def test_defaults_apply_unless_a_task_has_the_option(logmq_own_broker: logmq.testing.Broker) -> None:
    with logmq.Client(logmq_own_broker.address, task_defaults={"max_attempts": 1, "queue": "main"}) as mq:
        usual = mq.task(name="usual")(lambda: 1 / 0)
        patient = mq.task(name="patient", max_attempts=2, backoff=3600)(lambda: 1 / 0)
        jobs = [usual.enqueue(), patient.enqueue(), mq.remote_task("usual").enqueue()]
        mq.work(timeout=0)
        assert [job.status().state for job in jobs] == ["failed", "delayed", "failed"]
        assert [queue.topic for queue in mq.queues()] == ["tasks.queue.main"]


@pytest.mark.parametrize("defaults", [{"name": "x"}, {"every": 5}, {"max_attempts": 0}, {"retries": 1}, [1]])
def test_wrong_defaults_are_refused_at_once(defaults: dict) -> None:
    with pytest.raises((TypeError, ValueError), match=r"task_defaults|max_attempts"):
        logmq.Client(task_defaults=defaults)


def test_a_job_is_found_without_its_task(logmq_own_broker: logmq.testing.Broker, clients: list[logmq.Client]) -> None:
    mq = clients[1]

    @mq.task(queue="dates", unique=True)
    def new_year() -> date:
        return date(2030, 1, 1)

    job, merged = new_year.enqueue(), new_year.enqueue()
    assert mq.job(job.uuid).status().state == "ready"
    mq.work(timeout=0, raise_errors=True)
    assert mq.job(UUID(job.uuid)).result(timeout=30) == mq.job(merged.uuid).status().result == date(2030, 1, 1)

    async def from_other_client() -> object:
        async with logmq.AsyncClient(logmq_own_broker.address, application="shop") as other:
            return await other.job(job.uuid).result(timeout=30)

    assert asyncio.run(from_other_client()) == "2030-01-01"
    for unknown in (job.id, "nonsense", str(uuid4())):
        with pytest.raises(logmq.UnknownJob):
            mq.job(unknown).status()
