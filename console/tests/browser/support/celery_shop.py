"""For browser tests: a Celery application with a worker, on the broker at the given address. Ends with its input.

The first charge of each customer is rejected, and each reminder is due in a week.
"""

# ruff: noqa: D103

import os
import sys
import threading

from celery import Celery
from celery.exceptions import Reject

app = Celery(broker=f"logmq://{sys.argv[1]}")
declined = set()


@app.task(name="shop.charge", acks_late=True)
def charge(customer: str) -> None:
    if customer not in declined:
        declined.add(customer)
        raise Reject("declined", requeue=False)


@app.task(name="shop.remind")
def remind(customer: str) -> None:
    pass


def exit_with_input() -> None:
    sys.stdin.read()
    os._exit(0)


threading.Thread(target=exit_with_input, daemon=True).start()
for name in "acme", "globex":
    charge.delay(customer=name)
    remind.apply_async(kwargs={"customer": name}, countdown=7 * 86_400)
app.worker_main(["--quiet", "worker", "--pool=solo", "--loglevel=critical", "--without-mingle", "--without-gossip"])
