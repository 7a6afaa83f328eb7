"""An outbox in a PostgreSQL schema that a listener of the engine selects. DATABASE_URL names the database."""

import os
import threading

import sqlalchemy as sa

import logmq
from logmq.sqlalchemy import Outbox


def set_for_session(driver_connection, *_):
    with driver_connection.cursor() as cursor:
        cursor.execute("SET search_path TO shop")


def set_for_transaction(connection):
    connection.exec_driver_sql("SET LOCAL search_path TO shop")


def run_shop(mq, event, listener):
    engine = sa.create_engine(os.environ["DATABASE_URL"])
    sa.event.listen(engine, event, listener)
    metadata = sa.MetaData()
    outbox = Outbox(mq, engine, metadata)
    welcomed = threading.Event()

    @mq.task(queue=event)
    def send_welcome(email: str) -> None:
        print("welcome,", email)
        welcomed.set()

    with engine.begin() as connection:
        connection.exec_driver_sql("DROP SCHEMA IF EXISTS shop CASCADE")
        connection.exec_driver_sql("CREATE SCHEMA shop")
        metadata.create_all(connection)
        outbox.enqueue(connection, send_welcome, "ada@example.com")

    mq.work(stop=welcomed, timeout=40)
    print(f"relayed with a {event} listener:", welcomed.is_set())
    engine.dispose()


for event, listener in [("connect", set_for_session), ("checkout", set_for_session), ("begin", set_for_transaction)]:
    with logmq.Client(os.environ["LOGMQ_SERVER"]) as mq:
        run_shop(mq, event, listener)
