"""Gives up a job in a slow query for each of some functions in clients.py, and exits."""

import inspect
import multiprocessing
import os
import sys
import threading

import clients
from tests.support.waiting import until

import logmq

slots, cause, *ways = sys.argv[1:]
SLOW = os.environ["SLOW"]

if clients.DRIVER == "psycopg2":
    sys.modules["psycopg"] = None  # which Django would prefer
clients.set_up_django()
clients.with_django("SELECT 1")
clients.with_sqlalchemy("SELECT 1")

mq = logmq.Client(application=os.environ["NAME"])
stop = threading.Event()


@mq.task(name="blocking", max_attempts=1)
def blocking(name: str) -> None:
    getattr(clients, name)(f"{SLOW} AS {name}")


@mq.task(name="awaiting", max_attempts=1)
async def awaiting(name: str) -> None:
    await getattr(clients, name)(f"{SLOW} AS {name}")


def stop_when_all_are_running():
    until(lambda: clients.with_django(os.environ["COUNT"]) == len(ways))
    stop.set()


names = [f"with_{way}" for way in ways]
jobs = [(awaiting if inspect.iscoroutinefunction(getattr(clients, one)) else blocking).enqueue(one) for one in names]
multiprocessing.set_start_method("fork")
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
