"""Interrupts a child's job in a slow query. Its `finally` block uses the same connection, and then fails."""

import os
import sys
import threading

import clients
from django.db import transaction
from tests.support.waiting import until

import logmq

cause = sys.argv[1]
if clients.DRIVER == "psycopg2":
    sys.modules["psycopg"] = None  # which Django would prefer
clients.set_up_django()
clients.with_django("SELECT 1")
clients.with_sqlalchemy("SELECT 1")

mq = logmq.Client(application=os.environ["NAME"])
stop = threading.Event()


@mq.task(name="report", retry_on=())
def report() -> None:
    run = transaction.atomic(clients.with_django) if "atomic" in sys.argv else clients.with_django
    try:
        run(os.environ["SLOW"])
    except Exception:
        print("the interruption was an ordinary exception")
    finally:
        raise LookupError(f"the clean-up has got {clients.with_django('SELECT 42')}")


def interrupt():
    until(lambda: clients.with_sqlalchemy(os.environ["COUNT"]))
    job.cancel() if cause == "cancel" else stop.set()


job = report.enqueue()
if cause != "limit":
    threading.Thread(target=interrupt, daemon=True).start()
mq.work(processes=1, time_limit=2 if cause == "limit" else None, timeout=0, stop=stop, grace_period=0)
print("state:", job.status().state)
