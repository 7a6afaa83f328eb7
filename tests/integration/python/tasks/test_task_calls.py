"""Tasks are told apart, can be enqueued from sync and async code, and lose no call that was not awaited."""

import asyncio
import functools
import importlib
import inspect
import sys
import warnings
from decimal import Decimal
from unittest import mock

import pydantic
import pytest
from tests.support.ports import refusing_address
from tests.support.type_checkers import check_types, with_each_checker

import logmq
import logmq.testing


@pytest.fixture
def own(logmq_own_broker):
    with logmq.Client(refusing_address()) as client, logmq_own_broker.attach(client):
        yield client


# -- names -------------------------------------------------------------------------------------------------------------


def passing_on(function):
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def with_parameters(function):
    def wrapper(user_id: int):
        return function(user_id)

    return wrapper


def send_welcome(user_id): ...
def delete_account(user_id): ...


@pytest.mark.parametrize("decorator", [passing_on, with_parameters, lambda one: passing_on(passing_on(one))])
def test_a_decorator_without_wraps_cannot_give_two_functions_one_name(decorator):
    log = logmq.Client()
    log.task(decorator(send_welcome))
    log.task(decorator(send_welcome))
    with pytest.raises(ValueError, match=r"send_welcome; use functools.wraps"):
        log.task(decorator(delete_account))
    log.task(name="delete")(decorator(delete_account))


def test_a_decorator_that_makes_the_task_itself_is_refused_too():
    log = logmq.Client()

    def logged_task(function):
        @log.task
        def wrapper(*args, **kwargs):
            return function(*args, **kwargs)

    logged_task(send_welcome)
    with pytest.raises(ValueError, match=r"functools.wraps"):
        logged_task(delete_account)


class Retrying:
    def __init__(self, function):
        self.function = function

    def __call__(self, *args):
        return self.function(*args)


@pytest.mark.parametrize("holder", [Retrying, functools.cache])
def test_a_decorator_without_wraps_is_refused_even_if_an_object_holds_the_function(holder):
    log = logmq.Client()
    for _ in range(2):

        @log.task
        @passing_on
        @holder
        def greet(): ...

    with pytest.raises(ValueError, match=r"greet; use functools.wraps"):

        @log.task
        @passing_on
        @holder
        def delete(): ...


def test_two_lambdas_need_names():
    log = logmq.Client()
    log.task(lambda: 1)
    with pytest.raises(ValueError, match="another lambda"):
        log.task(lambda: 2)


def test_a_factory_can_be_called_again_with_other_functions(own):
    def create_app(answer):
        @own.task
        def ask() -> int:
            return answer()

        return ask

    def one():
        return 1

    first = create_app(one)
    second = create_app(lambda: 2)
    job = second.enqueue()
    with pytest.raises(ValueError, match="ask was defined again"):
        first.enqueue()
    own.work(timeout=0)
    assert job.result() == 2


def with_wraps(function):
    return functools.wraps(function)(passing_on(function))


def test_a_factory_can_be_called_again_if_its_task_has_a_decorator_with_wraps():
    log = logmq.Client()

    def create_app(action):
        @log.task
        @with_wraps
        def run(user_id):
            action(user_id)

    create_app(send_welcome)
    create_app(delete_account)
    assert len(log._tasks.by_name) == 1


def test_a_decorator_with_wraps_does_not_hide_one_without():
    log = logmq.Client()
    log.task(with_wraps(passing_on(send_welcome)))
    with pytest.raises(ValueError, match=r"send_welcome; use functools.wraps"):
        log.task(with_wraps(passing_on(delete_account)))


def test_tasks_that_a_loop_makes_under_one_name_are_refused(own):
    tasks = []
    for table in ["users", "orders"]:

        @own.task
        def sync(table: str = table) -> None: ...

        tasks.append(sync)

    with pytest.raises(ValueError, match="sync was defined again"):
        tasks[0].enqueue()


def test_a_module_can_be_reloaded_and_a_cell_run_again(tmp_path, monkeypatch):
    source = f"from {__name__} import passing_on\n@log.task\n@passing_on\ndef f(): ...\nlog.task(lambda: 0)\n"
    log = logmq.Client()
    for cell in range(2):
        exec(compile("\n" * cell + source, f"<cell {cell}>", "exec"), {"__name__": "notebook", "log": log})

    (tmp_path / "reloaded.py").write_text("import logmq\nlog = globals().get('log') or logmq.Client()\n" + source)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.reload(importlib.import_module("reloaded"))
    del sys.modules["reloaded"]
    assert len(log._tasks.by_name) == len(module.log._tasks.by_name) == 2


# -- sync and async ----------------------------------------------------------------------------------------------------


def double(number: int) -> int:
    return 2 * number


@pytest.mark.parametrize("embedded", [False, True])
def test_the_task_of_a_blocking_client_is_enqueued_from_async_code(own, logmq_own_broker, embedded):
    log = logmq_own_broker if embedded else own
    task = log.task(double)

    async def main():
        job = await task.aenqueue(4)
        await asyncio.to_thread(log.work, timeout=0)
        return await job.result()

    assert (asyncio.run(main()), asyncio.run(main())) == (8, 8)


def test_a_blocking_client_that_is_closed_as_its_loop_ends_leaves_no_connection_open(logmq_own_broker):
    """uvloop warns of each one, and never finishes closing if warnings are errors."""
    uvloop = pytest.importorskip("uvloop")

    async def main():
        with logmq.Client(logmq_own_broker.address) as log:
            job = await log.task(double).aenqueue(4)
            await job.status()

    with warnings.catch_warnings(record=True) as caught, asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        warnings.simplefilter("always", ResourceWarning)
        runner.run(main())
    assert [str(warning.message) for warning in caught] == []


def test_the_sync_task_of_an_async_client_enqueues_another(logmq_own_broker):
    log = logmq.AsyncClient(logmq_own_broker.address)
    child = log.task(double)

    @log.task
    def parent() -> str:
        return child.enqueue_sync(4).id

    async def main():
        async with log:
            job = await parent.aenqueue()
            await log.work(timeout=0)
            return await child.job(await job.result()).result()

    assert asyncio.run(main()) == 8
    with pytest.raises(logmq.ClientClosed):
        child.enqueue_sync(1)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_fails_if_it_does_not_await_enqueue(logmq_own_broker, is_async):
    log = logmq.AsyncClient(logmq_own_broker.address)
    child = log.task(double)

    def plain():
        child.enqueue(4)

    async def coroutine():
        child.enqueue(4)

    async def main():
        async with log:
            job = await log.task(coroutine if is_async else plain).enqueue()
            await log.work(timeout=0)
            return await job.status()

    status = asyncio.run(main())
    assert (status.state, status.attempts) == ("failed", 1)
    assert "double was not enqueued" in status.error
    assert "enqueue_sync" in status.error


def test_a_call_that_is_cancelled_or_left_to_the_background_is_not_forgotten(own):
    child = own.task(double)
    background = []

    @own.task
    async def parent():
        cancelled = asyncio.create_task(child.aenqueue(1))
        cancelled.cancel()
        await asyncio.wait([cancelled])
        background.append(asyncio.create_task(child.aenqueue(2)))

    job = parent.enqueue()
    own.work(timeout=0, raise_errors=True)
    assert job.status().state == "done"


def test_frameworks_see_that_enqueue_has_to_be_awaited():
    task = logmq.AsyncClient().task(double)
    assert all(map(inspect.iscoroutinefunction, [task.enqueue, task.aenqueue, task.job("0-0").cancel]))


def test_users_can_mock_the_async_methods_with_autospec():
    asyncio.run(mock.create_autospec(logmq.AsyncTaskJob, instance=True).cancel())

    task = logmq.AsyncClient().task(double)
    with mock.patch.object(logmq.AsyncTask, "enqueue", autospec=True) as enqueue:
        asyncio.run(task.enqueue(4))
    assert enqueue.call_args == mock.call(task, 4)


@pytest.mark.parametrize("processes", [None, pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.parametrize("is_awaited", [False, True])
def test_an_async_task_rejects_its_job_with_or_without_await(own, is_awaited, processes):
    @own.task
    async def check():
        assert isinstance(logmq.current_job(), logmq.AsyncJob)
        confirmation = logmq.current_job().reject("no such user")
        if is_awaited:
            await asyncio.create_task(confirmation)

    job = check.enqueue()
    own.work(timeout=0, processes=processes, raise_errors=True)
    assert (job.status().state, job.status().error) == ("failed", "no such user")


TYPED = """
import logmq
log = logmq.Client()
other = logmq.AsyncClient()

@log.task
def plain(number: int) -> int:
    logmq.current_job().reject()
    return remote.enqueue_sync("a").result() + 1

@other.task
async def remote(text: str) -> int:
    logmq.current_job().retry()
    await logmq.current_job().reject()
    await remote.enqueue(text)
    return await (await remote.aenqueue(text)).result() + await (await plain.aenqueue(1)).result()

async def wrong() -> None:
    await plain.aenqueue("1")  # wrong
    await remote.enqueue(1)  # wrong
    remote.enqueue_sync(1)  # wrong
"""


@with_each_checker
def test_type_checkers_accept_both_forms_and_check_their_arguments(checker, tmp_path):
    check_types(checker, TYPED, tmp_path)


# -- versions of the user's code ---------------------------------------------------------------------------------------


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None


def test_a_model_keeps_its_set_fields_through_the_broker(own):
    @own.task
    def echo(patch: Patch) -> Patch:
        return patch

    job = echo.enqueue(Patch(name="Ada"))
    own.work(timeout=0)
    assert job.result().model_fields_set == job.status().result.model_fields_set == {"name"}
    assert own.queue("tasks", "tasks.queue.default").job(job.id).result == {"name": "Ada", "email": None}


@pytest.mark.usefixtures("stopped_date")
def test_the_status_says_why_workers_put_a_job_off(own, logmq_own_broker):
    old_patch = pydantic.create_model("Patch", name=(str, ...))

    def old(patch: old_patch): ...
    def new(patch: Patch): ...

    own.task(name="update")(old)
    jobs = [
        logmq_own_broker.task(name="update")(new).enqueue(Patch(name="Ada", email="ada@example.com")),
        logmq_own_broker.task(double).enqueue(1),
    ]
    own.work(timeout=0)
    first, second = (job.status() for job in jobs)
    assert (first.state, first.attempts, first.error) == ("delayed", 0, None)
    assert "has the field email" in first.problem
    assert "this worker has no task" in second.problem

    logmq_own_broker.move_time(10)
    logmq_own_broker.work(timeout=0)
    assert [(job.status().state, job.status().problem) for job in jobs] == [("done", None)] * 2


def test_a_job_whose_result_would_change_is_done_but_its_result_raises(own, caplog):
    total = own.task(name="total")(lambda: Decimal("19.90"))
    jobs = [total.enqueue(), total.enqueue()]
    own.work(timeout=0)
    for job in jobs:
        status = job.status()
        assert (status.state, status.result) == ("done", logmq.UnreadableResult(status.problem))
        assert "from Decimal to str" in status.problem
        for handle in (job, own.job(job.uuid), total.job(job.uuid)):
            with pytest.raises(TypeError, match="is done, but the return value of task total changes from Decimal"):
                handle.result()
    assert caplog.text.count("result() raises") == 1
    assert own.queue("tasks", "tasks.queue.default").job(jobs[0].id).result == "19.90"  # as other readers get it


@pytest.mark.slow
def test_a_child_process_passes_the_problem_of_a_result_on(own):
    @own.task
    def total():
        return Decimal("19.90")

    job = total.enqueue()
    own.work(timeout=0, processes=1, raise_errors=True)
    with pytest.raises(TypeError, match="from Decimal to str"):
        job.result()


def test_a_result_that_no_longer_fits_leaves_the_status_readable(own, logmq_own_broker):
    report = pydantic.create_model("Report", total=(int, ...))

    def old() -> dict:
        return {"sum": 3}

    def new() -> report: ...

    id = logmq_own_broker.task(name="report")(old).enqueue().id
    logmq_own_broker.work(timeout=0)
    job = own.task(name="report")(new).job(id)
    status = job.status()
    assert (status.state, status.result) == ("done", logmq.UnreadableResult(status.problem))
    assert "does not fit Report: total: Field required" in status.problem
    with pytest.raises(TypeError, match="total: Field required"):
        job.result()


# -- the user's tests --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "error"), [("seven", TypeError), ([7] * 600_000, logmq.MessageTooLarge)], ids=["type", "size"]
)
def test_raise_errors_raises_for_a_result_that_cannot_be_stored(own, value, error):
    @own.task
    def count() -> list[int]:
        return value

    job = count.enqueue()
    with pytest.raises(error):
        own.work(timeout=0, raise_errors=True)
    assert job.status().state == "failed"


def test_a_test_calls_tasks_within_a_fake_job():
    log = logmq.Client(refusing_address())

    @log.task
    def import_rows(count: int) -> int:
        job = logmq.current_job()
        for row in range(count):
            job.set_progress({"row": row})
        if job.is_cancelled:
            job.snooze(5)
        return job.attempt

    @log.task
    async def check():
        await logmq.current_job().reject()

    with logmq.testing.FakeJob(attempt=3, is_cancelled=True) as job:
        assert import_rows(2) == 3
    assert (job.progress, job.decision) == ([{"row": 0}, {"row": 1}], "snooze")

    with logmq.testing.FakeJob() as job:
        asyncio.run(check())
    assert job.decision == "reject"
    with pytest.raises(RuntimeError, match="FakeJob"):
        import_rows(1)
