"""Gives up a job in a slow query for each of some functions in clients.py, and exits."""

import inspect
import os
import sys
import threading

import clients
from tests.support.waiting import until

import logmq
from logmq.api.worker.machine import Machine

slots, cause, *ways = sys.argv[1:]
SLOW = os.environ["SLOW"]

if clients.DRIVER == "psycopg2":
    sys.modules["psycopg"] = None  # which Django would prefer
clients.set_up_django()
clients.with_django("SELECT 1")
clients.with_sqlalchemy("SELECT 1")

mq = logmq.Client(application=os.environ["NAME"])
stop = threading.Event()
all_have_started = threading.Event()


@mq.task(name="blocking", max_attempts=1)
def blocking(name: str) -> None:
    getattr(clients, name)(f"{SLOW} AS {name}")


@mq.task(name="awaiting", max_attempts=1)
async def awaiting(name: str) -> None:
    await getattr(clients, name)(f"{SLOW} AS {name}")


def stop_when_all_are_running():
    until(lambda: clients.with_django(os.environ["COUNT"]) == len(ways))
    stop.set()


def time_out_when_all_are_running(machine, attempt, now_s, time_out=Machine._time_out):
    """A query that begins after the time limit is not cancelled. On a busy machine, connecting can take that long."""
    if all_have_started.is_set() or clients.with_sqlalchemy(os.environ["COUNT"]) == len(ways):
        all_have_started.set()
        time_out(machine, attempt, now_s)
    else:
        machine.on_timed(attempt, now_s, is_timed=True)


Machine._time_out = time_out_when_all_are_running
names = [f"with_{way}" for way in ways]
jobs = [(awaiting if inspect.iscoroutinefunction(getattr(clients, one)) else blocking).enqueue(one) for one in names]
if cause == "stop":
    threading.Thread(target=stop_when_all_are_running, daemon=True).start()
    mq.work(**{slots: len(ways)}, stop=stop, grace_period=0)
else:
    mq.work(**{slots: len(ways)}, time_limit=2, timeout=0)
    for job in jobs:
        try:
            job.result(timeout=10)
        except logmq.TaskFailed as error:
            print("result:", str(error).replace("\n", " "))
