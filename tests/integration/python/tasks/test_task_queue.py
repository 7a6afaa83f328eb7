"""Tasks: the decorator, `enqueue`, `Log.work` and `logmq worker`."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import pydantic
import pytest
from tests.integration.broker import environment, run
from tests.support.ports import refusing_address
from tests.support.type_checkers import check_types, with_each_checker
from tests.support.waiting import until

import logmq


@dataclass
class Order:
    id: int


@pytest.fixture
def own(logmq_own_broker):
    with logmq.Client(refusing_address()) as client, logmq_own_broker.attach(client):
        yield client


def test_the_types_and_constraints_of_pydantic_are_checked(own):
    @own.task
    def fetch(urls: list[pydantic.HttpUrl], pages: Annotated[int, pydantic.Field(gt=0)]) -> pydantic.HttpUrl:
        return urls[pages - 1]

    url = pydantic.HttpUrl("https://example.com/a")
    for pages in (0, "1"):
        with pytest.raises(TypeError, match="argument pages"):
            fetch.enqueue([url], pages)
    job = fetch.enqueue([url], 1)
    own.work(timeout=0)
    assert job.result() == url


def test_both_kinds_of_function_get_typed_arguments_in_order_of_priority(own):
    seen = []

    @own.task
    def plain(order: Order):
        seen.append((order, logmq.current_job().attempt))

    @own.task(priority=5)
    async def urgent(*, orders: list[Order]):
        seen.append(orders)

    job = plain.enqueue(Order(1))
    urgent.enqueue(orders=[Order(2)])
    assert plain.using(delay=600).enqueue(Order(3)).cancel()
    with pytest.raises(TypeError, match="argument order"):
        plain.enqueue("1")
    with pytest.raises(logmq.UnknownJob):
        urgent.job(job.id).cancel()
    own.work(timeout=0)
    assert seen == [[Order(2)], (Order(1), 1)]
    assert plain.job(job.id).status().state == "done"
    assert not job.cancel()


def test_each_task_has_its_own_attempts_and_time_limit(own):
    @own.task(max_attempts=3, backoff=0)
    def broken():
        raise ValueError("no")

    @own.task(max_attempts=1, time_limit=0.05)
    async def hung():
        await asyncio.Event().wait()

    jobs = [broken.enqueue(), hung.enqueue()]
    own.work(timeout=0)
    first, second = (job.status() for job in jobs)
    assert (first.state, first.attempts, second.state, second.attempts) == ("failed", 3, "failed", 1)
    assert "time limit of 0.05 s" in second.error


@pytest.mark.usefixtures("stopped_date")
def test_an_old_worker_leaves_a_new_task_and_schedules_follow_the_code(own, logmq_own_broker):
    seen = []
    own.task(name="old", every=3600)(lambda: None)
    job = logmq_own_broker.task(name="new", max_attempts=1)(lambda: seen.append(1)).enqueue()
    topic = own.topic("tasks.queue.default")
    own.work(timeout=0)
    assert (job.status().state, job.status().attempts) == ("ready", 0)
    assert [one.name for one in topic.schedules()] == ["task:old"]

    logmq_own_broker.move_time(10)
    logmq_own_broker.work(timeout=0)
    assert (seen, topic.schedules()) == ([1], [])


def test_an_async_client_runs_tasks_and_plain_topics(logmq_own_broker):
    seen = []

    def note(text: str):
        seen.append(text)

    async def handle(job):
        await job.done()
        seen.append(job.value)

    async def main():
        async with logmq.AsyncClient(logmq_own_broker.address) as log:
            job = await log.task(note).enqueue("task")
            await log.work(timeout=0)
            assert (await job.status()).state == "done"
            first, second = log.topic("first", str), log.topic("second", str)
            await first.send("a")
            await second.send("b")
            await log.work({first: handle, second: lambda job: note(job.value)}, "both", timeout=0)

    asyncio.run(main())
    assert sorted(seen) == ["a", "b", "task"]


def test_a_result_has_its_type_and_snoozing_uses_no_attempt(own):
    delays = [0, 0]

    @own.task(max_attempts=1)
    def order(number: int) -> Order:
        if delays:
            raise logmq.Snooze(delays.pop())
        return Order(number) if number else "wrong"

    good, bad = order.enqueue(7), order.enqueue(0)
    own.work(timeout=0)
    assert (good.result(), good.status().result) == (Order(7), Order(7))
    with pytest.raises(logmq.TaskFailed, match="cannot store the return value"):
        bad.result()


@pytest.mark.parametrize(("other", "state"), [(logmq.Snooze(0), "delayed"), (KeyError(), "failed")])
def test_a_task_group_snoozes_its_job_for_the_longest_delay_unless_a_part_has_failed(own, other, state):
    async def fail(error):
        raise error

    @own.task(max_attempts=1)
    async def fetch_all():
        async with asyncio.TaskGroup() as group:
            group.create_task(fail(other))
            group.create_task(fail(ExceptionGroup("nested", [logmq.Snooze(timedelta(hours=1))])))

    job = fetch_all.enqueue()
    own.work(timeout=0)
    assert job.status().state == state


def test_calls_that_arrive_together_share_the_set_up_of_their_queue():
    async def main():
        async with logmq.AsyncClient(broker.address, timeout=5) as client:
            task = client.task(lambda: None)
            first, *others = [asyncio.create_task(task.enqueue()) for _ in range(300)]
            await asyncio.sleep(0)
            first.cancel()  # another call has to take over
            return await asyncio.gather(*others)

    with logmq.Broker(connections_max=5) as broker:
        assert len({job.id for job in asyncio.run(main())}) == 299


@pytest.mark.slow
def test_a_running_task_shows_its_progress_and_is_cancelled(own):
    stop = threading.Event()

    @own.task
    async def endless():
        logmq.current_job().set_progress(0.5)
        try:
            await asyncio.Event().wait()
        finally:
            stop.set()

    job = endless.enqueue()
    worker = threading.Thread(target=own.work, kwargs={"stop": stop}, daemon=True)
    worker.start()
    until(lambda: job.status().progress == 0.5)
    assert job.cancel()
    worker.join()
    with pytest.raises(logmq.TaskFailed, match="was cancelled"):
        job.result()


APP = """
import multiprocessing, logmq
log = logmq.Client()

@log.task
def plain(number: int) -> None:
    print("plain", number, flush=True)

@log.task(max_attempts=2)
async def other(text: str) -> None:
    print("other", text, flush=True)
"""
WORKER = [sys.executable, "-u", "-m", "logmq", "worker", "app:log", "--log-level=warning"]
PIPES = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}


@pytest.mark.slow
@pytest.mark.parametrize("method", [None, "spawn"])
def test_the_command_runs_tasks_in_processes(logmq_own_broker, tmp_path, method):
    (tmp_path / "app.py").write_text(f"{APP}multiprocessing.set_start_method({method!r}, force=True)")
    calls = [{"task": "app.plain", "args": [1]}, {"task": "app.other", "args": ["x"]}]
    logmq_own_broker.topic("tasks.queue.default", dict).send_many(calls)
    variables = {"LOGMQ_SERVER": logmq_own_broker.address}
    code, output = run([*WORKER, "--processes=1", "--timeout=0"], cwd=tmp_path, variables=variables)
    assert (code, output) == (0, "Working on app.other, app.plain\nplain 1\nother x\n")


@pytest.mark.slow
@pytest.mark.parametrize("client", ["Client()", "AsyncClient(task_defaults={'max_attempts': 3})"])
def test_the_command_refuses_an_application_that_only_the_environment_names(logmq_own_broker, tmp_path, client):
    (tmp_path / "app.py").write_text(APP.replace("Client()", client))
    job = logmq_own_broker.remote_task("app.plain").enqueue(1)
    variables = {"LOGMQ_SERVER": logmq_own_broker.address, "LOGMQ_APPLICATION": "staging"}
    code, output = run([*WORKER, "--timeout=0"], cwd=tmp_path, variables=variables)
    assert (code, job.status().state) == (2, "ready")
    assert "pass application='staging' to the client" in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("named", "variable"),
    [(None, ""), (None, "tasks"), (None, "celery"), (None, "django"), ("tasks", "staging"), ("shop", "staging")],
)
def test_the_command_follows_its_client_whatever_the_environment_names(logmq_own_broker, tmp_path, named, variable):
    (tmp_path / "app.py").write_text(APP.replace("Client()", f"Client(application={named!r})"))
    logmq_own_broker.topic(f"{named or 'tasks'}.queue.default", dict).send({"task": "app.plain", "args": [1]})
    variables = {"LOGMQ_SERVER": logmq_own_broker.address, "LOGMQ_APPLICATION": variable}
    code, output = run([*WORKER, "--timeout=0"], cwd=tmp_path, variables=variables)
    assert (code, output) == (0, "Working on app.other, app.plain\nplain 1\n")


UNIMPORTABLE = """
import atexit, logmq, math, multiprocessing

def create():
    atexit.register(print, "exit of", multiprocessing.current_process().name)
    mq = logmq.Client()
    mq.task(name="local")(lambda number: math.factorial(number))
    return mq
"""


@pytest.mark.slow
@pytest.mark.parametrize("method", [None, "spawn"])
def test_the_commands_processes_run_tasks_that_cannot_be_imported_by_their_names(logmq_own_broker, tmp_path, method):
    (tmp_path / "app.py").write_text(f"{UNIMPORTABLE}multiprocessing.set_start_method({method!r}, force=True)")
    job = logmq_own_broker.remote_task("local").enqueue(4)
    command = [sys.executable, "-m", "logmq", "worker", "app:create", "--processes=1", "--timeout=0"]
    code, output = run(command, cwd=tmp_path, variables={"LOGMQ_SERVER": logmq_own_broker.address})
    assert code == 0, output
    assert job.result(30) == 24
    assert ("exit of logmq-worker" in output) == (method == "spawn")  # only a spawned child calls the factory again


@pytest.mark.slow
def test_the_command_reloads_and_stops_on_sigterm(logmq_own_broker, tmp_path):
    (tmp_path / "app.py").write_text(APP)
    variables = environment({"LOGMQ_SERVER": logmq_own_broker.address})
    with subprocess.Popen([*WORKER, "--reload"], cwd=tmp_path, env=variables, **PIPES) as worker:
        try:
            assert "Working on" in worker.stdout.readline()
            (tmp_path / "app.py").write_text(APP.replace("plain", "renamed"))
            assert "app.renamed" in worker.stdout.readline()
            logmq_own_broker.topic("tasks.queue.default", dict).send({"task": "app.renamed", "args": [1]})
            assert worker.stdout.readline() == "renamed 1\n"
        finally:
            worker.terminate()
    assert worker.returncode == 0


STOPPED_APP = """
import os, logmq
log = logmq.{}()

@log.task
def read() -> str:
    print("started", flush=True)
    return os.read(0, 1).decode()
"""


@pytest.mark.slow
@pytest.mark.parametrize("client", ["Client", "AsyncClient"])
@pytest.mark.parametrize(("signal_count", "state"), [(1, "done"), (2, "ready")])
def test_the_command_waits_for_a_task_until_a_second_signal(logmq_own_broker, tmp_path, client, signal_count, state):
    (tmp_path / "app.py").write_text(STOPPED_APP.format(client))
    logmq_own_broker.topic("tasks.queue.default", dict).send({"task": "app.read"})
    variables = environment({"LOGMQ_SERVER": logmq_own_broker.address})
    with subprocess.Popen(WORKER, cwd=tmp_path, env=variables, stdin=subprocess.PIPE, **PIPES) as worker:
        try:
            assert [worker.stdout.readline() for _ in range(2)] == ["Working on app.read\n", "started\n"]
            worker.terminate()
            assert "waiting for running jobs" in worker.stdout.readline()
            if signal_count == 2:
                time.sleep(0.3)  # or it would be taken for an echo of the first
                worker.terminate()
            else:
                worker.stdin.close()
            assert worker.wait(30) == 0
        finally:
            worker.kill()
    assert logmq_own_broker.queue("tasks", "tasks.queue.default").job("0-0").state == state


@pytest.mark.slow
@pytest.mark.parametrize("client", ["Client", "AsyncClient"])
def test_a_signal_ends_a_command_that_cannot_reach_its_broker(tmp_path, client):
    (tmp_path / "app.py").write_text(STOPPED_APP.format(client))
    variables = environment({"LOGMQ_SERVER": refusing_address()})
    with subprocess.Popen(WORKER, cwd=tmp_path, env=variables, **PIPES) as worker:
        assert "cannot reach a broker" in worker.stdout.readline()
        worker.terminate()
    assert worker.returncode == -signal.SIGTERM


@pytest.mark.slow
def test_the_command_reloads_for_a_module_that_only_its_children_import(logmq_own_broker, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "__init__.py").write_text(APP)
    (tmp_path / "app" / "lazy.py").write_text("")
    variables = environment({"LOGMQ_SERVER": logmq_own_broker.address})
    with subprocess.Popen([*WORKER, "--reload", "--processes=1"], cwd=tmp_path, env=variables, **PIPES) as worker:
        try:
            assert "Working on" in worker.stdout.readline()
            (tmp_path / "app" / "lazy.py").write_text("changed = True")
            assert "Working on" in worker.stdout.readline()
        finally:
            worker.terminate()


@with_each_checker
def test_type_checkers_reject_wrong_arguments(checker, tmp_path):
    calls = "plain.enqueue(1)\nother.enqueue('x')\nplain.enqueue('1')  # wrong\nother.enqueue()  # wrong\n"
    check_types(checker, APP + calls, tmp_path)
