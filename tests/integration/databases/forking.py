"""Runs jobs in children of a program with open connections."""

import gc
import os

import inherited
import sqlalchemy as sa

import logmq

mq = logmq.Client(application=os.environ["NAME"])


@mq.task(name="look", max_attempts=1, time_limit=20)
async def look() -> None:
    ids = await inherited.session_ids()
    kept = {name for name in ids if ids[name] == inherited.FIRST_IDS[name]}
    assert not kept, kept
    inherited.autocommit.execute(sa.insert(inherited.Row))
    inherited.scoped.remove()
    assert inherited.uncommitted.id
    gc.collect()


if __name__ == "__main__":
    jobs = [look.enqueue() for _ in range(2)]
    mq.work(processes=1, max_jobs_per_process=1, timeout=0)
    for job in jobs:
        job.result(timeout=10)

    assert inherited.loop.run_until_complete(inherited.session_ids()) == inherited.FIRST_IDS
    inherited.scoped.commit()
    assert len(inherited.autocommit.execute(sa.select(inherited.Row)).all()) == 3
