"""Tasks can be enqueued in bulk, by name and in any queue, by a client that a factory has configured."""

import asyncio
import sys
import threading
from dataclasses import dataclass

import pytest
from tests.integration.broker import run
from tests.support.ports import refusing_address
from tests.support.type_checkers import check_types, with_each_checker

import logmq


@pytest.fixture
def log(logmq_own_broker):
    return logmq_own_broker


@dataclass
class Page:
    number: int


def double(number: int) -> int:
    return 2 * number


def turn(page: Page) -> Page:
    return Page(page.number + 1)


# -- in bulk -----------------------------------------------------------------------------------------------------------


def test_jobs_come_back_in_the_order_of_their_calls(log):
    log.create_topic("tasks.queue.default", 3)
    task = log.task(other_queues=["odd"])(double)
    calls = [task.using(key=str(n), queue="odd" if n % 2 else None).bind(n) for n in range(20)]
    jobs = log.enqueue_many(iter([*calls, calls[1]]))

    log.work(timeout=0)
    assert [job.result(0) for job in jobs] == [*range(0, 40, 2), 2]
    assert len({job.uuid for job in jobs}) == 21
    assert {job.id[0] for job in jobs} == {"0", "1", "2"}
    assert log.enqueue_many([]) == []


def test_jobs_in_several_batches_know_their_positions(log):
    task = log.task(double)
    jobs = log.enqueue_many(task.bind(n) for n in range(10_000))
    assert [job.id for job in jobs] == [f"0-{n}" for n in range(10_000)]


def test_every_client_can_enqueue_many_with_and_without_await(log):
    task = log.task(double)

    async def main():
        async with logmq.AsyncClient(log.address) as client:
            same = client.task(double)
            jobs = [*await log.aenqueue_many([task.bind(1)]), *await client.enqueue_many([same.bind(2)])]
            (blocking,) = await asyncio.to_thread(client.enqueue_many_sync, [same.bind(3)])
            await client.work(timeout=0)
            return [await job.result() for job in jobs] + [await asyncio.to_thread(blocking.result)]

    assert asyncio.run(main()) == [2, 4, 6]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_task_that_forgets_to_await_the_call_fails(log):
    task = log.task(double)

    @log.task
    def fan_out():
        log.aenqueue_many([task.bind(1)])

    job = fan_out.enqueue()
    log.work(timeout=0)
    assert "never awaited" in job.status().error


def test_one_wrong_call_keeps_all_from_being_sent(log):
    task = log.task(double)
    with pytest.raises(TypeError, match="argument number"):
        log.enqueue_many(task.bind(n) for n in [*range(10_000), True])
    with pytest.raises(TypeError, match=r"task\.bind"):
        log.enqueue_many([task.bind(1), (2,)])
    with pytest.raises(ValueError, match="another client"):
        log.enqueue_many([task.bind(1), log.aio.task(double).bind(2)])
    assert log.enqueued(task) == []


def test_a_partial_failure_says_which_calls_were_enqueued(log):
    log.create_topic("tasks.queue.small", 1, {"max.message.bytes": 2000})
    task = log.remote_task("echo")
    small = task.using(queue="small")
    never = task.using(queue="never")
    calls = [task.bind("0"), small.bind("1"), small.bind("x" * 5000), never.bind("3"), task.bind("4"), small.bind("5")]

    with pytest.raises(logmq.SendError, match="message 2 failed") as raised:
        log.enqueue_many(calls)
    assert isinstance(raised.value.__cause__, logmq.MessageTooLarge)
    assert (raised.value.stored, raised.value.unknown) == ({0, 1, 4}, set())
    assert sorted(call["args"][0] for call in log.enqueued(task)) == ["0", "1", "4"]


# -- by name, and in other queues --------------------------------------------------------------------------------------


def test_a_task_is_enqueued_by_its_name_alone(log, caplog):
    log.task(name="book.turn", queue="books")(turn)
    with logmq.Client(log.address) as client:
        remote = client.remote_task("book.turn", Page).using(queue="books")
        typed = remote.enqueue(Page(1))
        plain = client.remote_task("book.turn").using(queue="books", priority=5).enqueue(page={"number": 5})
        log.work(timeout=0)

        assert (typed.result(), plain.result(), remote.job(typed.uuid).result()) == (Page(2), {"number": 6}, Page(2))
        assert "stored as JSON" not in caplog.text
        with pytest.raises(TypeError, match="only by its name"):
            remote(Page(1))
        with pytest.raises(ValueError, match="there are no tasks"):
            client.work(timeout=0)


def test_a_declared_queue_is_served_by_default_and_before_its_first_job(log, caplog):
    task = log.task(other_queues=["bulk"])(double)
    log.work(queues=["bulk"], timeout=0)
    job = task.using(queue="bulk").enqueue(1)
    assert (log.enqueued(task), log.enqueued(task.using(queue="default"))) == ([{"number": 1}], [])

    log.work(timeout=0)
    assert job.result() == task.job(job.uuid).result() == task.using(queue="bulk").job(job.id).result() == 2
    assert "no worker serves" not in caplog.text


def test_a_queue_that_nobody_serves_is_reported_once(log, caplog):
    task = log.task(max_attempts=20)(double)
    jobs = [task.using(queue="acme").enqueue(n) for n in (1, 2)]
    assert caplog.text.count("--queue acme") == 1

    log.work(queues=["acme"], timeout=0)
    assert [job.result(0) for job in jobs] == [2, 4]
    assert log.queue("tasks", "tasks.queue.acme").settings().max_attempts == 20


def test_a_task_that_waits_for_a_subtask_is_told_the_way_out(log, caplog):
    child = log.task(name="test_deadlock.child")(double)
    warned = threading.Event()
    caplog.handler.addFilter(notice := lambda record: "using(after=job)" in record.getMessage() and not warned.set())

    @log.task
    def parent() -> int:
        return child.enqueue(1).result()

    def rescue():
        warned.wait(60)
        log.work(timeout=0)

    job = parent.enqueue()
    second_worker = threading.Thread(target=rescue)
    second_worker.start()
    log.work(timeout=0)
    second_worker.join()
    caplog.handler.removeFilter(notice)
    assert (job.result(), len(caplog.records)) == (2, 1)


# -- factories ---------------------------------------------------------------------------------------------------------


def test_a_client_gets_its_address_until_it_is_used(log):
    nowhere = refusing_address()
    with logmq.Client(nowhere) as client:
        task = client.task(double)
        client.configure(log.address)
        task.enqueue(1)
        client.configure(log.address)
        with pytest.raises(RuntimeError, match=f"too late.*{log.address}"):
            client.configure(nowhere)

        client.close()
        client.configure(nowhere, connect_timeout=0)
        with pytest.raises(logmq.CannotConnect):
            task.enqueue(2)
        with log.attach(client):
            client.configure(user="ada", password="secret")
            task.enqueue(3)
        assert log.enqueued(task) == [{"number": 1}, {"number": 3}]


def test_an_async_client_gets_its_address_until_it_is_used(log):
    async def main():
        async with logmq.AsyncClient(refusing_address()) as client:
            client.configure(log.address)
            await client.task(double).enqueue(1)
            with pytest.raises(RuntimeError, match="too late"):
                client.configure(timeout=1)

    asyncio.run(main())


APPLICATION = {
    "shared.py": "import logmq\nlog = logmq.Client({nowhere!r})",
    "pages.py": """
import logmq
from app.shared import log
@log.task
def read(*, session: str = logmq.PROVIDED) -> str:
    return session
""",
    "documents.py": """
from app import pages
from app.shared import log
@log.task
def split() -> str:
    return pages.read.enqueue().uuid
""",
    "__init__.py": """
import contextlib, multiprocessing, logmq
from app.shared import log
multiprocessing.set_start_method({method!r}, force=True)
class Sessions(logmq.Middleware):
    def running(self, call):
        call.provide(session="provided")
        return contextlib.nullcontext()
def create():
    from app import documents
    print("created", flush=True)
    log.configure({address!r})
    log.middleware = [Sessions()]
    return log
""",
}


@pytest.mark.slow
@pytest.mark.parametrize(("method", "call_count"), [(None, 1), ("spawn", 2)])
def test_the_worker_command_calls_a_factory_in_each_process_that_needs_it(log, tmp_path, method, call_count):
    (tmp_path / "app").mkdir()
    for name, text in APPLICATION.items():
        (tmp_path / "app" / name).write_text(
            text.format(nowhere=refusing_address(), address=log.address, method=method)
        )
    job = log.remote_task("app.documents.split").enqueue()

    command = [sys.executable, "-m", "logmq", "worker", "app:create", "--processes", "1", "--timeout", "0"]
    code, output = run(command, cwd=tmp_path)
    assert (code, output.count("created")) == (0, call_count), output
    assert log.remote_task("app.pages.read").job(job.result(0)).result(0) == "provided"


TYPED = """
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import assert_type
import logmq
log = logmq.Client()
other = logmq.AsyncClient()

class Sessions(logmq.Middleware):
    @contextmanager
    def enqueueing(self, calls: Sequence[logmq.TaskCall]) -> Iterator[None]:
        yield
    @contextmanager
    def running(self, call: logmq.TaskCall) -> Iterator[None]:
        yield
log.middleware = [Sessions()]

@log.task(retry_on=(OSError, KeyError), other_queues=["bulk"])
def plain(number: int, *, session: Sessions = logmq.PROVIDED) -> int:
    return number

@other.task
async def remote(text: str) -> str:
    assert_type(log.enqueue_many(plain.bind(n) for n in range(3)), list[logmq.TaskJob[int]])
    assert_type(await log.aenqueue_many([plain.using(queue="bulk").bind(1)]), list[logmq.AsyncTaskJob[int]])
    assert_type(await other.enqueue_many([remote.bind("a")]), list[logmq.AsyncTaskJob[str]])
    assert_type(other.enqueue_many_sync([remote.bind("a")]), list[logmq.TaskJob[str]])
    assert_type(log.remote_task("name", int).enqueue("any", thing=1).result(), int)
    assert_type(plain.parents(), list[logmq.TaskJob[int]])
    assert_type(remote.parents(), list[logmq.TaskJob[str]])
    assert_type(await remote.aparents(), list[logmq.AsyncTaskJob[str]])
    plain.using(after=[plain.enqueue(1), await remote.enqueue("a")], unique=lambda call: call.arguments).enqueue(2)
    return text

plain.using(after=7)  # wrong
plain.bind("1")  # wrong
plain.enqueue(1, Sessions())  # wrong
log.enqueue_many([remote.bind("a")])  # wrong
"""


@with_each_checker
def test_type_checkers_check_bound_calls_and_know_their_results(checker, tmp_path):
    check_types(checker, TYPED, tmp_path)
