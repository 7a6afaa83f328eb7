"""Enqueues the healthy job twenty times a second, until it is killed.

    python -m bench.neighbours.probe job|root

It has a process of its own, and does not wait for answers, so that neither the producer of the trouble nor a slow
broker thins out the samples. Each job has a new customer, so none of them waits for the place of another.
"""

import asyncio
import sys
from itertools import count
from pathlib import Path

from bench.neighbours.app import App
from bench.tasks import work

_INTERVAL_S = 0.05
_WARM_UP_CUSTOMER = -1


async def enqueue_steadily(app: App, *, as_roots: bool) -> None:
    task = app.healthy.using(tree=as_roots)
    await task.aenqueue(_WARM_UP_CUSTOMER)

    async with asyncio.TaskGroup() as enqueueing:
        for customer in count():
            app.notes.add("sent", customer)
            enqueueing.create_task(task.aenqueue(customer))
            await asyncio.sleep(_INTERVAL_S)


if __name__ == "__main__":
    asyncio.run(enqueue_steadily(App(work.address(), Path.cwd()), as_roots=sys.argv[1] == "root"))
