"""Django tasks of either kind, which lose their database session, or are too slow."""

import os
import sys

import clients
from asgiref.sync import async_to_sync
from django.core.management import call_command

import logmq

kind, scenario = sys.argv[1:]
NAME = os.environ["NAME"]
session_ids = []

if kind == "mq":
    clients.set_up_django()
    mq = logmq.Client(application=NAME)
    task = mq.task(max_attempts=1)
else:
    backend = {"BACKEND": "logmq.django.TaskBackend", "QUEUES": [NAME]}
    clients.set_up_django(INSTALLED_APPS=["logmq.django"], TASKS={"default": backend})
    from django import tasks

    task = tasks.task(queue_name=NAME)


@task
def lose_session() -> None:
    session_ids.append(clients.with_asyncio_run("SELECT pg_backend_pid()"))
    clients.with_django(f"SELECT pg_terminate_backend({session_ids[-1]}, 60000)")


@task
def blocking() -> None:
    clients.with_django(os.environ["SLOW"])


@task
async def awaiting() -> None:
    await clients.with_sync_to_async(os.environ["SLOW"])


@task
def bridging() -> None:
    async_to_sync(clients.with_sync_to_async)(os.environ["SLOW"])


if scenario == "lost":
    for _ in range(3):
        lose_session.enqueue()
    if kind == "mq":
        mq.work(timeout=0)
    else:
        call_command("logmq_worker", timeout=0)
    assert len(set(session_ids)) == 3, session_ids
else:
    results = [blocking.enqueue(), awaiting.enqueue(), bridging.enqueue()]
    call_command("logmq_worker", "--time-limit=2", f"--{scenario}=2", timeout=0)
    for result in results:
        result.refresh()
        assert [error.exception_class for error in result.errors] == [TimeoutError], result.errors
