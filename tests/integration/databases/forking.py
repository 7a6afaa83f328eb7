"""Runs jobs in children of a program with open connections. The arguments are a start method and what it preloads."""

import gc
import multiprocessing
import os
import sys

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


@mq.task(name="keep", max_attempts=1)
def keep() -> None:
    assert all(way() == inherited.FIRST_IDS[name] for name, way in inherited.WAYS.items())
    inherited.autocommit.execute(sa.insert(inherited.Row))


if __name__ == "__main__":
    method, *preloaded = sys.argv[1:]
    multiprocessing.set_start_method(method)
    multiprocessing.set_forkserver_preload(preloaded)
    task = look if method == "fork" or preloaded else keep
    jobs = [task.enqueue() for _ in range(2)]
    mq.work(processes=1, max_jobs_per_process=1 if task is look else None, timeout=0)
    for job in jobs:
        job.result(timeout=10)

    assert inherited.loop.run_until_complete(inherited.session_ids()) == inherited.FIRST_IDS
    inherited.scoped.commit()
    assert len(inherited.autocommit.execute(sa.select(inherited.Row)).all()) == 3
