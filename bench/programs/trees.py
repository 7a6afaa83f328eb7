"""A root job, its branches and their leaves, on LogMQ or as Celery's chord. As a program, it measures one.

BENCH_KIND=tree|plain|chord python -m bench.programs.trees BRANCH_COUNT LEAF_COUNT
"""

import os
import subprocess
import sys
import time

from bench.tasks import work

KIND = os.environ["BENCH_KIND"]
MODULE = "bench.programs.trees"
PATIENCE_S = 900


def leaf(number: int) -> None:
    """An empty task."""


if KIND == "chord":
    from celery import Celery, chord

    app = Celery("bench", broker=f"redis://{work.address()}", backend=f"redis://{work.address()}")
    leaf_task = app.task(name="leaf")(leaf)
    WORKER = ["celery", "-q", "-A", MODULE, "worker", "-c", "2", "--prefetch-multiplier", "64", "-l", "error"]

    def run(branch_count: int, leaf_count: int) -> None:
        """A chord must know all its jobs in advance, so it has only one level."""
        jobs = (leaf_task.s(number) for number in range(branch_count * (leaf_count + 1)))
        chord(jobs)(leaf_task.si(0)).get(PATIENCE_S, follow_parents=False)

else:
    import logmq

    mq = logmq.Client(work.address(), timeout=work.PATIENCE_S)
    leaf_task = mq.task(name="leaf")(leaf)
    WORKER = ["logmq", "worker", f"{MODULE}:mq", "--concurrency=8", "--prefetch=auto", "--log-level=warning"]

    @mq.task(name="branch")
    def branch(leaf_count: int) -> str:
        return mq.enqueue_many(leaf_task.bind(number) for number in range(leaf_count))[-1].uuid

    @mq.task(name="root")
    def root(branch_count: int, leaf_count: int) -> str:
        return mq.enqueue_many(branch.bind(leaf_count) for _ in range(branch_count))[-1].uuid

    def run(branch_count: int, leaf_count: int) -> None:
        """Without a tree, the last leaf of the last branch stands for the end, although a few others may follow."""
        job = root.using(tree=KIND == "tree").enqueue(branch_count, leaf_count)
        if KIND == "tree":
            assert mq.tree(job).wait(PATIENCE_S).done == 1 + branch_count * (leaf_count + 1)
        else:
            leaf_task.job(branch.job(job.result(PATIENCE_S)).result(PATIENCE_S)).result(PATIENCE_S)


def rate(branch_count: int, leaf_count: int) -> float:
    """Jobs a second, from the first enqueue until the caller knows that all have run."""
    with subprocess.Popen([sys.executable, "-m", *WORKER], env={**os.environ, "C_FORCE_ROOT": "1"}) as worker:
        try:
            run(3, 3)
            began_s = time.perf_counter()
            run(branch_count, leaf_count)
            return branch_count * (leaf_count + 1) / (time.perf_counter() - began_s)
        finally:
            worker.terminate()


if __name__ == "__main__":
    print(rate(int(sys.argv[1]), int(sys.argv[2])))
