"""A task whose pydantic argument takes its number from a default factory."""

import itertools
import os

from pydantic import BaseModel, Field

import logmq

mq = logmq.Client(os.environ["LOGMQ_SERVER"])
numbers = itertools.count(1)


class Invoice(BaseModel):
    number: int = Field(default_factory=lambda: next(numbers))


@mq.task
def book(invoice: Invoice) -> int:
    return invoice.number


with mq:
    jobs = [book.enqueue(Invoice()) for _ in range(5)]
    mq.work(timeout=0)
    print("booked:", [job.result(timeout=60) for job in jobs])
    print("next number:", next(numbers))
