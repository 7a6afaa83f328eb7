"""Runs jobs in children of a program that has connected with a plain driver."""

import asyncio
import gc
import os
import selectors
import sys
from contextlib import contextmanager

import asyncpg
import psycopg
import psycopg2
import psycopg_pool
import pymysql
import sqlalchemy as sa

import logmq

URL = sa.make_url(os.environ["URL"])
DRIVER = sys.argv[1]
DSN = URL.set(drivername="postgresql").render_as_string(hide_password=False)
SESSION_ID = "SELECT connection_id()" if DRIVER == "pymysql" else "SELECT pg_backend_pid()"


def with_cursor(connection):
    cursor = connection.cursor()
    cursor.execute(SESSION_ID)
    return cursor.fetchone()[0]


def with_pool(pool):
    with pool.connection() as connection:
        return with_cursor(connection)


def connect():
    """Returns a function that asks for the id of the new session, and a function that closes the session."""
    if DRIVER == "asyncpg":
        run = asyncio.SelectorEventLoop(selectors.PollSelector()).run_until_complete  # a fork would share an epoll
        connection = run(asyncpg.connect(DSN))
        return lambda: run(connection.fetchval(SESSION_ID)), connection.terminate
    if DRIVER == "psycopg_pool":
        pool = psycopg_pool.ConnectionPool(DSN, min_size=1, timeout=1, open=True)
        pool.wait()
        return lambda: with_pool(pool), pool.close

    if DRIVER == "pymysql":
        connection = pymysql.connect(**URL.translate_connect_args(username="user"), **URL.query)
    else:
        connection = {"psycopg": psycopg, "psycopg2": psycopg2}[DRIVER].connect(DSN)
    return lambda: with_cursor(connection), connection.close


inherited_id, close_inherited = connect()
FIRST_ID = inherited_id()
gc.freeze()
mq = logmq.Client(application=os.environ["NAME"], task_defaults={"max_attempts": 1, "time_limit": 20})
own = {}


@contextmanager
def lifespan():
    own["id"], close_own = connect()
    yield
    close_own()


@mq.task(name="use_own")
def use_own() -> int:
    return own["id"]()


@mq.task(name="fail")
def fail() -> None:
    raise KeyError


@mq.task(name="use_inherited")
def use_inherited() -> int:
    return inherited_id()


@mq.task(name="clean_up")
def clean_up() -> None:
    close_inherited()
    gc.collect()


def states_after(*tasks):
    jobs = [task.enqueue() for task in tasks]
    mq.work(processes=1, max_jobs_per_process=1, lifespan=lifespan, timeout=0)
    return [job.status().state for job in jobs]


assert states_after(use_own, fail) == ["done", "failed"]
print("now the inherited connection", file=sys.stderr, flush=True)
assert states_after(use_inherited, use_inherited, clean_up, use_own) == ["failed", "failed", "done", "done"]
assert inherited_id() == FIRST_ID
close_inherited()
