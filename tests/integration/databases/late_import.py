"""A worker process whose job is the first to import its driver."""

import os
import sys
from importlib import import_module

import logmq

mq = logmq.Client(application=os.environ["NAME"])


@mq.task(name="slow", max_attempts=1, time_limit=2)
def slow() -> None:
    assert sys.modules.keys().isdisjoint(["django", "psycopg", "psycopg2", "sqlalchemy"])
    with import_module("psycopg").connect(os.environ["URL"].replace("+psycopg", "")) as connection:
        connection.execute(os.environ["SLOW"])


slow.enqueue()
mq.work(processes=1, timeout=0)
