"""The processor time that a broker spends on clients that wait: idle workers, and consumers of many partitions."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import logmq
from bench.peers.logmq import LogMQServer
from bench.postgresql.servers import addresses, new_database
from bench.rounds import Rows, Run, column

SINGLE, ON_POSTGRESQL = "single broker", "on PostgreSQL"


def waiting(run: Run) -> Rows:
    for engine in (SINGLE, ON_POSTGRESQL):
        with new_broker(run, engine) as broker:
            yield from column(engine, idle_fleet(run, broker, 20))
        for partition_count in (10, 5000):
            with new_broker(run, engine) as broker:
                yield from column(engine, one_message(run, broker, run.count(partition_count)))


@contextmanager
def new_broker(run: Run, engine: str) -> Iterator[LogMQServer]:
    with ExitStack() as stack:
        flags = ["--cluster", stack.enter_context(new_database(run)).url] if engine == ON_POSTGRESQL else []
        yield stack.enter_context(LogMQServer(stack.enter_context(run.temporary()), flags))


def idle_fleet(run: Run, broker: LogMQServer, queue_count: int) -> dict[str, float]:
    """Each worker has a client of its own."""
    count = run.count(100)
    stop = threading.Event()

    def work() -> None:
        with logmq.Client(addresses([broker]), timeout=120) as mq:
            for number in range(queue_count):
                mq.task(name=f"task{number}", queue=f"q{number}")(lambda: None)
            mq.work(name=threading.current_thread().name, stop=stop)

    with ThreadPoolExecutor(count) as pool, logmq.Client(addresses([broker])) as operator, ExitStack() as stack:
        stack.callback(stop.set)
        for number in range(count):
            worker = pool.submit(work)
            while not any(len(queue.workers) > number for queue in operator.queues()):
                assert not worker.done(), worker.exception()
                time.sleep(0.1)
        time.sleep(run.seconds(12))  # the first check of each worker reads everything

        title = f"100 idle workers on {queue_count} queues"
        return {
            f"{title}, % of a core": _percent_of_core(run, broker),
            f"{title}, descriptors": len(list(Path(f"/proc/{broker.pid}/fd").iterdir())),
        }


def one_message(run: Run, broker: LogMQServer, partition_count: int) -> dict[str, float]:
    """A member of a group gets one message at a time. The times include those of sending it."""
    count = run.count(500)
    with logmq.Client(addresses([broker]), timeout=120) as mq:
        mq.create_topic("t", partition_count)
        topic = mq.topic("t")
        with topic.subscribe("g") as records:

            def pass_on(count: int) -> None:
                for number in range(count):
                    topic.send(b"message", partition=number % min(10, partition_count))
                    next(records)

            for _ in range(2):
                pass_on(10)
                time.sleep(run.seconds(5))
            broker_s, client_s = broker.cpu_s(), time.process_time()
            pass_on(count)

            title = f"{partition_count:,} partitions"
            return {
                f"one message among {title}, broker's ms": 1000 * (broker.cpu_s() - broker_s) / count,
                f"one message among {title}, client's ms": 1000 * (time.process_time() - client_s) / count,
                f"an idle consumer of {title}, % of a core": _percent_of_core(run, broker),
            }


def _percent_of_core(run: Run, broker: LogMQServer) -> float:
    began_s, cpu_s = time.monotonic(), broker.cpu_s()
    time.sleep(run.seconds(10))
    return 100 * (broker.cpu_s() - cpu_s) / (time.monotonic() - began_s)
