"""A child keeps the connections to databases in memory, and opens files again."""

import os
import sqlite3

import sqlalchemy as sa

import logmq

own = sqlite3.connect("own.db")
attaching = sa.create_engine("sqlite:///attaching.db", poolclass=sa.StaticPool)
attaching.raw_connection().execute("ATTACH ':memory:' AS cache")
held = sa.create_engine("sqlite:///held.db").raw_connection()

KEPT = [
    attaching.raw_connection,
    sa.create_engine("sqlite:///own.db", creator=lambda: own).raw_connection,
    sa.create_engine("sqlite://").raw_connection,
    sa.create_engine("sqlite:///:memory:", poolclass=sa.StaticPool).raw_connection,
    sa.create_engine("sqlite:///file:a?mode=memory&uri=true", poolclass=sa.QueuePool).raw_connection,
    sa.create_engine("sqlite:///file::memory:?uri=true", poolclass=sa.QueuePool).raw_connection,
    sa.QueuePool(lambda: sqlite3.connect(":memory:")).connect,
]
IN_FILES = [sa.create_engine("sqlite:///a.db", poolclass=pool).raw_connection for pool in (sa.QueuePool, sa.StaticPool)]
IN_FILES.append(lambda: held.driver_connection)

mq = logmq.Client(application=os.environ["NAME"])


@mq.task(name="marks", max_attempts=1)
def marks() -> list[int]:
    return [connect().execute("PRAGMA temp.user_version").fetchone()[0] for connect in KEPT + IN_FILES]


for connect in KEPT + IN_FILES:
    connect().execute("PRAGMA temp.user_version = 1")

job = marks.enqueue()
mq.work(processes=1, timeout=0)
assert job.result(timeout=10) == [1] * len(KEPT) + [0] * len(IN_FILES)
assert all(marks())
