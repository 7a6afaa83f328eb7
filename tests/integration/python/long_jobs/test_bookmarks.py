"""Bookmarks in each kind of worker, and in the fixtures."""

import asyncio
import threading
import time
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import date
from itertools import count
from typing import Annotated

import pydantic
import pytest
from tests.support.ports import refusing_address
from tests.support.waiting import until

import logmq
from logmq.testing import FakeJob

mq = logmq.Client(refusing_address())


@dataclass
class Place:
    page: int
    day: date


@mq.task(max_attempts=1)
def read() -> int:
    """The first run goes on until its worker stops it."""
    job = logmq.current_job()
    if (page := job.bookmark(int)) is not None:
        return page
    for page in count(1):
        try:
            job.save_bookmark(page)
        except Exception:
            break
    return -1


@mq.task(max_attempts=1)
async def read_async() -> int:
    job = logmq.current_job()
    if (page := job.bookmark(int)) is not None:
        return page
    for page in count(1):
        async with asyncio.TaskGroup() as group:
            group.create_task(job.save_bookmark(page))
    return -1


@mq.task
async def forget() -> None:
    logmq.current_job().save_bookmark(1)


@mq.task
def hang() -> None:
    logmq.current_job().set_progress("started")
    time.sleep(60)


@pytest.fixture
def attached(logmq_own_broker):
    with logmq_own_broker.attach(mq):
        yield


@pytest.fixture
def job(logmq_own_broker):
    topic = logmq_own_broker.topic("pages")
    topic.send(b"")
    with next(topic.jobs("readers", raise_errors=True)) as job:
        yield job


@pytest.mark.parametrize("slots", ["concurrency", "processes"])
@pytest.mark.usefixtures("attached")
def test_a_loop_stops_at_its_bookmark_and_resumes_there(slots, caplog, monkeypatch):
    monkeypatch.setattr(mq, "middleware", [logmq.Middleware()])  # which decides about a last attempt early
    jobs, stop = [read.enqueue(), read_async.enqueue()], threading.Event()

    def deploy():
        try:
            until(lambda: all((job.status().bookmark or 0) > 3 for job in jobs))
        finally:
            stop.set()

    deploying = threading.Thread(target=deploy)
    deploying.start()
    mq.work(stop=stop, **{slots: 2})
    deploying.join()
    stopped = [job.status() for job in jobs]
    assert [(one.state, one.attempts, one.runs) for one in stopped] == [("ready", 0, 1)] * 2

    mq.work(timeout=0, **{slots: 1})
    assert [job.result() for job in jobs] == [one.bookmark for one in stopped]
    assert [(job.status().runs, job.status().bookmark) for job in jobs] == [(2, None)] * 2
    assert not [record for record in caplog.records if record.levelname in {"WARNING", "ERROR"}]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.usefixtures("attached")
def test_a_save_that_is_not_awaited_fails_the_job():
    job = forget.enqueue()
    mq.work(timeout=0)
    assert "await job.save_bookmark" in job.status().error


@pytest.mark.usefixtures("attached")
def test_a_job_that_is_interrupted_in_its_process_takes_no_duplicates():
    unique, stop = hang.using(unique=True), threading.Event()
    job = unique.enqueue()
    threading.Thread(target=lambda: (until(lambda: job.status().progress), stop.set())).start()
    mq.work(stop=stop, processes=1, grace_period=0)
    assert (job.status().attempts, job.status().runs) == (0, 1)
    assert unique.enqueue().status().uuid != job.uuid


def test_a_stop_passes_through_the_block_of_a_job(logmq_own_broker):
    topic, stop = logmq_own_broker.topic("pages"), threading.Event()

    def handle(job):
        with job:
            stop.set()
            until(lambda: job.is_stopping)
            job.save_bookmark(1)

    topic.send(b"")
    topic.work(handle, "readers", stop=stop, raise_errors=True)
    found = logmq_own_broker.queue("readers", topic).job("0-0")
    assert (found.state, found.attempts, found.bookmark) == ("ready", 0, 1)


@pytest.mark.parametrize("has_block", [False, True])
def test_a_job_that_swallows_its_stop_is_not_done(logmq_own_broker, has_block):
    topic, stop = logmq_own_broker.topic("pages"), threading.Event()

    def handle(job):
        stop.set()
        until(lambda: job.is_stopping)
        with job if has_block else nullcontext(), suppress(BaseException):
            job.save_bookmark(1)

    topic.send(b"")
    topic.work(handle, "readers", stop=stop, raise_errors=True)
    found = logmq_own_broker.queue("readers", topic).job("0-0")
    assert (found.state, found.attempts, found.bookmark) == ("ready", 0, 1)


def test_middleware_does_not_commit_when_gather_swallows_a_stop(logmq_own_broker):
    stop, commits = threading.Event(), []

    class Transaction(logmq.Middleware):
        @contextmanager
        def running(self, call):
            yield
            commits.append(call)

    async def read_pages():
        stop.set()
        for page in count():
            await logmq.current_job().save_bookmark(page)

    with logmq.Client(logmq_own_broker.address) as client:
        client.middleware = [Transaction()]

        @client.task(name="gather", max_attempts=1)
        async def gather() -> None:
            await asyncio.gather(read_pages(), return_exceptions=True)

        job = gather.enqueue()
        client.work(stop=stop, raise_errors=True)
        assert (job.status().state, job.status().attempts, commits) == ("ready", 0, [])


def test_a_fake_job_that_swallows_its_stop_is_released():
    with FakeJob(is_stopping=True) as fake, suppress(BaseException):
        logmq.current_job().save_bookmark(1)
    assert fake.decision == "release"


def test_a_bookmark_has_its_type(job):
    assert (job.bookmark(Place), job.bookmark(int, 7)) == (None, 7)
    job.save_bookmark(Place(3, date(2027, 1, 1)))
    assert job.bookmark(Place) == Place(3, date(2027, 1, 1))
    with pytest.raises(TypeError, match=r"bookmark of job 0-0 .* not a valid int: .*fresh start"):
        job.bookmark(int)


def test_a_refused_value_leaves_the_bookmark_as_it_was(job):
    job.save_bookmark("x" * 4094)
    with pytest.raises(logmq.MessageTooLarge, match="a bookmark can have at most"):
        job.save_bookmark("x" * 4095)
    with pytest.raises(TypeError) as refusal:
        job.save_bookmark({"token": pydantic.SecretStr("hunter2")})
    assert "hunter2" not in str(refusal.value)
    assert job.bookmark(str) == "x" * 4094


class Login(pydantic.BaseModel):
    token: Annotated[pydantic.SecretStr, pydantic.PlainSerializer(lambda one: one.get_secret_value())]


class Renamed(pydantic.BaseModel):
    page: int = pydantic.Field(0, serialization_alias="p")


class Aliased(pydantic.BaseModel):
    page: int = pydantic.Field(0, alias="p")


def test_a_secret_is_refused_even_if_its_model_would_reveal_it(job):
    for value in (Login(token="hunter2"), {"logins": [Login(token="hunter2")]}):
        with pytest.raises(TypeError, match="cannot contain a secret"):
            job.save_bookmark(value)


def test_a_model_that_would_be_read_back_with_its_defaults_is_refused(job):
    job.save_bookmark(Aliased(p=5))
    for value in (Renamed(page=6), [Renamed(page=6)]):
        with pytest.raises(TypeError, match="page is 6, but would be read back as 0"):
            job.save_bookmark(value)
    assert job.bookmark(Aliased).page == 5


def test_a_fake_job_has_a_bookmark_and_stops_at_it():
    with FakeJob(bookmark=4):
        assert read() == 4
    with FakeJob(is_stopping=True) as fake:
        logmq.current_job().save_bookmark(None, may_stop=False)
        asyncio.run(logmq.current_job().save_bookmark(1, may_stop=False))
        logmq.current_job().save_bookmark(2)
        pytest.fail("it has not stopped")
    assert (fake.bookmarks, fake.decision) == ([None, 1, 2], "release")
