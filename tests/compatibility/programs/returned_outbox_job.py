"""A task that ends with `return outbox.enqueue(...)`."""

import os
import threading

import sqlalchemy as sa

import logmq
from logmq.sqlalchemy import Outbox

mq = logmq.Client(os.environ["LOGMQ_SERVER"])
engine = sa.create_engine("sqlite:///shop.db", connect_args={"timeout": 60})
metadata = sa.MetaData()
users = sa.Table("users", metadata, sa.Column("email", sa.Text))
outbox = Outbox(mq, engine, metadata)
welcomed = threading.Event()


@mq.task
def send_welcome(email: str) -> None:
    print("welcome,", email)
    welcomed.set()


@mq.task
def sign_up(email: str):
    with engine.begin() as connection:
        connection.execute(users.insert().values(email=email))
        return outbox.enqueue(connection, send_welcome, email)


metadata.create_all(engine)
with mq:
    job = sign_up.enqueue("ada@example.com")
    mq.work(stop=welcomed, timeout=60)
    status = job.status()
    print(status.state, status.result, status.error)

with engine.connect() as connection:
    print("users:", connection.scalars(users.select()).all())
