"""Measures `enqueue_many` against a loop of `enqueue`, with a broker in the same process.

    python -m bench.programs.bulk_enqueue

The processor time includes the broker's, and depends little on what else the machine is doing.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from statistics import median

import logmq

BULK_COUNT = 100_000
LOOP_COUNT = 1000
ROUND_COUNT = 3


class Tenants(logmq.Middleware):
    """Adds one header to each job."""

    @contextmanager
    def enqueueing(self, calls: Sequence[logmq.TaskCall]) -> Iterator[None]:
        """Set the header."""
        for call in calls:
            call.headers["tenant"] = "acme"
        yield


def read_page(document: str, page: int) -> None:
    """The task, which is never run."""


def in_a_loop(log: logmq.Log, task: logmq.Task[[str, int], None]) -> int:
    """Enqueue jobs one at a time, and return their number."""
    return len([task.enqueue("report.pdf", page) for page in range(LOOP_COUNT)])


def in_bulk(log: logmq.Log, task: logmq.Task[[str, int], None]) -> int:
    """Enqueue jobs in one call, and return their number."""
    return len(log.enqueue_many(task.bind("report.pdf", page) for page in range(BULK_COUNT)))


def measure(title: str, enqueue: Callable[..., int], middleware: Sequence[logmq.Middleware] = ()) -> None:
    """Print the median rates of some rounds, each with a new broker."""
    by_processor = []
    by_clock = []
    for _ in range(ROUND_COUNT):
        with logmq.Broker() as log:
            log.middleware = middleware
            task = log.task(read_page)
            task.enqueue("warm-up.pdf", 0)

            processor_s = time.process_time()
            clock_s = time.perf_counter()
            count = enqueue(log, task)
            by_processor.append(count / (time.process_time() - processor_s))
            by_clock.append(count / (time.perf_counter() - clock_s))
    print(f"{title}: {median(by_processor):,.0f} jobs per second of processor time, {median(by_clock):,.0f} per second")


if __name__ == "__main__":
    measure("enqueue", in_a_loop)
    measure("enqueue_many", in_bulk)
    measure("enqueue_many with middleware", in_bulk, [Tenants()])
