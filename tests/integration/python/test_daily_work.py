"""The mistakes of a user's second day get an answer that names what to do instead."""

from __future__ import annotations

import asyncio
import pickle

import pytest

import logmq
from logmq.cli import app
from logmq.cli.options.sections import OTHER_SUBJECT, subject_of
from logmq.config import SETTINGS


def make_invoice(number: int) -> int:
    return number


@pytest.fixture
def mq(logmq_own_broker):
    client = logmq.Client(application="shop")
    with logmq_own_broker.attach(client):
        yield client
    client.close()


@pytest.fixture
def run(logmq_own_broker, capsys, monkeypatch):
    """Run a command for the application `shop`, and return its exit code and all that it has printed."""
    monkeypatch.setenv("LOGMQ_SERVER", logmq_own_broker.address)
    monkeypatch.setenv("LOGMQ_APPLICATION", "shop")

    def run(*arguments):
        with pytest.raises(SystemExit) as exit:
            app.run(list(arguments))
        return exit.value.code, "".join(capsys.readouterr())

    return run


def test_celerys_names_are_answered_with_ours(mq):
    task = mq.task(make_invoice)
    job = task.enqueue(1)
    with pytest.raises(AttributeError, match=r"no attribute 'delay'.*use task\.enqueue"):
        task.delay(1)
    with pytest.raises(AttributeError, match=r"no attribute 'get'.*use job\.result"):
        job.get()
    with pytest.raises(TypeError, match=r"`countdown`, use task\.using\(delay="):
        task.using(countdown=5)
    with pytest.raises(TypeError, match=r"`countdown`, use task\.using\(delay="):
        task.enqueue(1, countdown=5)
    assert not hasattr(task, "delay") and pickle.loads(pickle.dumps(job.status())).state == "ready"


def test_celerys_flag_for_queues_is_answered_with_ours(run):
    code, printed = run("worker", "app:mq", "-Q", "images,mail")
    assert code == 2 and "use --queue NAME" in printed


async def test_an_async_test_is_told_how_to_work(mq):
    @mq.task
    async def double(number: int) -> int:
        return 2 * number

    job = await double.aenqueue(4)
    with pytest.raises(RuntimeError, match=r"await asyncio\.to_thread\(mq\.work, timeout=0\)"):
        mq.work(timeout=0)
    await asyncio.to_thread(mq.work, timeout=0, raise_errors=True)
    assert await job.result() == 8


@pytest.mark.parametrize("command", [("retry",), ("cancel", "--yes"), ("retry", "--dry-run"), ("jobs", "--task")])
def test_a_command_names_the_task_that_was_probably_meant(mq, run, command):
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    mq.work(timeout=0)
    for typed in ("make_invoice", "make_invoce", "shop.make_invoce"):
        code, printed = run("task", *command, typed)
        assert code == 0 and "did you mean shop.make_invoice?" in printed
    for typed in ("shop.make_invoice", "send_mail"):
        assert "did you mean" not in run("task", *command, typed)[1]


async def test_a_task_is_listed_once_a_worker_has_announced_it(logmq_own_broker):
    async with logmq.AsyncClient(logmq_own_broker.address) as mq:
        mq.task(name="nightly")(make_invoice)
        working = asyncio.create_task(mq.work())
        while not await mq.list_workers():  # noqa: ASYNC110 - only the broker knows
            await asyncio.sleep(0.01)
        assert [(task.name, task.done) for task in await mq.list_tasks()] == [("nightly", 0)]
        working.cancel()
        await asyncio.wait([working])


def test_the_variable_for_the_application_is_only_for_commands(mq, run, logmq_own_broker):
    mq.task(name="shop.make_invoice")(make_invoice).enqueue(1)
    assert "shop.make_invoice" in run("task", "jobs")[1]
    with logmq.Client(logmq_own_broker.address) as unnamed:
        assert not list(unnamed.search_jobs())


def test_the_help_is_grouped_by_subject(run):
    assert [name for name in SETTINGS if subject_of(name) == OTHER_SUBJECT] == []
    _, serve_help = run("serve", "--help")
    assert serve_help.index("Basics:") < serve_help.index("--data-dir") < serve_help.index("Users and TLS:")
    _, top_help = run("--help")
    assert top_help.index(" worker ") < top_help.index("Events:") < top_help.index(" work ")
