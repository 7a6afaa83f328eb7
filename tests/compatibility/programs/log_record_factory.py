"""An application whose log record factory sets `task` on every record. It prints errors, and threads that die."""

import logging
import os
import threading
from contextlib import suppress

import logmq

mq = logmq.Client(os.environ["LOGMQ_SERVER"])


def make_record(*args, **kwargs):
    record = logging.LogRecord(*args, **kwargs)
    record.task = "billing"
    return record


class ErrorReporter(logging.Handler):
    def emit(self, record):
        if record.exc_info:
            print(f"logged for {record.task}: {record.exc_info[1]!r}")


@mq.task(max_attempts=1)
def charge(amount: int) -> None:
    if amount < 0:
        raise ValueError("the amount is negative")


logging.setLogRecordFactory(make_record)
logging.basicConfig(level=logging.INFO)
logging.getLogger("logmq.jobs").addHandler(ErrorReporter(logging.ERROR))
threading.excepthook = lambda failure: print(f"a thread has died: {failure.exc_value!r}")

with mq:
    for amount in (5, -5):
        job = charge.enqueue(amount)
        mq.work(timeout=0)
        with suppress(logmq.TaskFailed):
            job.result(timeout=60)
        print(amount, job.status().state)
