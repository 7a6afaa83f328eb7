"""The tasks of the project."""

import asyncio
import os
import signal
import sys
import threading
from contextlib import suppress

from asgiref.sync import sync_to_async
from django.db import connections
from django.tasks import task
from django.utils import timezone, translation

import logmq

seen = []
gate = threading.Event()


@task
def echo(*args, **kwargs):
    seen.append(args)
    return [args, kwargs]


@task
async def double(number):
    return 2 * number


@task(takes_context=True)
def succeed_in(context, attempt):
    if context.attempt < attempt:
        raise ValueError(f"attempt {context.attempt}")
    return [context.task_result.id, context.task_result.status]


@task
def misbehave(how):
    if how == "exit":
        sys.exit("giving up")
    return {"object": object(), "large": "x" * 2_000_000}[how]


@task
def query():
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT 1")
    seen.append(connections["default"])


@task
async def query_async():
    await sync_to_async(query.func)()


@task
def wait_for_gate():
    seen.append("waiting")
    return gate.wait(int(os.environ.get("GATE_S", "60")))


@task
def fail_after_gate():
    wait_for_gate.func()
    raise ValueError("too late")


@task
async def hang():
    asyncio.get_running_loop().call_soon(seen.append, "waiting")
    try:
        await asyncio.sleep(40)
    except asyncio.CancelledError:
        seen.append("cancelled")
        raise


@task
async def block_loop():
    wait_for_gate.func()


@task
async def wait_on_thread():
    await sync_to_async(wait_for_gate.func)()


@task
def localize():
    seen.append((translation.get_language(), timezone.get_current_timezone_name()))
    translation.activate("de")
    timezone.activate("Europe/Berlin")


@task
def read_input():
    print("started", flush=True)
    return os.read(0, 1).decode()


@task(priority=7)
def urgent():
    seen.append("urgent")


@task
async def note_loop():
    seen.append(asyncio.get_running_loop())


@task
def set_sentry_user():
    sys.modules["sentry_sdk"].set_user({"id": 1})


@task
def process_id():
    return os.getpid()


@task(takes_context=True)
def crash_once(context):
    if context.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)


def not_a_task():
    seen.append("not a task")


renamed = task(not_a_task)


@task
def resume():
    """The first run stops its own worker."""
    job = logmq.current_job()
    if job.bookmark(int) is None:
        os.kill(os.getpid(), signal.SIGTERM)
        while True:
            job.save_bookmark(7)
    return job.bookmark(int)


@task
def resume_swallowing():
    with suppress(BaseException):
        return resume.call()


@task
async def resume_async():
    job = logmq.current_job()
    if job.bookmark(int) is None:
        os.kill(os.getpid(), signal.SIGTERM)
        while True:
            await job.save_bookmark(7)
    return job.bookmark(int)
