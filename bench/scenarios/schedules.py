"""How late the ticks of 10,000 schedules are, and what they cost between ticks.

A tick's delay is the time from its scheduled time until a subscriber has its message. In the first load the ticks are
spread over 20 seconds; in the second all schedules are due at the same moment. The idle broker's processor time is
compared with that of the same broker before it had schedules.
"""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from statistics import median
from typing import Any

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run
from logmq.limits import MIB

CONNECTION_COUNT = 4


def set_all(port: int, topic: str, count: int, timing: dict[str, Any]) -> None:
    def set_some(first: int) -> None:
        with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as link:
            for number in range(first, count, CONNECTION_COUNT):
                body = json.dumps({"value": f"{number:100}", **timing}).encode()
                link.request("PUT", f"/topics/{topic}/schedules/s{number}", body, {"Content-Type": "application/json"})
                answer = link.getresponse()
                assert answer.read() and answer.status == 200, answer.status

    with ThreadPoolExecutor(CONNECTION_COUNT) as pool:
        list(pool.map(set_some, range(CONNECTION_COUNT)))


def measure(broker: LogMQServer, count: int, timing: dict[str, Any]) -> dict[str, float]:
    """The delays of one tick of each schedule."""
    set_all(broker.address.port, "ticks", count, timing)
    delays_ms: list[float] = []
    with logmq.Client(f"127.0.0.1:{broker.address.port}") as log:
        with log.topic("ticks").subscribe(start="latest", timeout=120) as messages:
            start_ms, before_s = time.time() * 1000, broker.cpu_s()
            for batch in messages.batches(count):
                now_ms = time.time() * 1000
                times_ms = [int(message.raw_headers[-1][1]) for message in batch]
                delays_ms += [now_ms - time_ms for time_ms in times_ms if time_ms > start_ms]
                if len(delays_ms) >= count:
                    break
        cpu_us = (broker.cpu_s() - before_s) / count * 1e6
    return {"median delay, ms": median(delays_ms), "longest delay, ms": max(delays_ms), "CPU per tick, µs": cpu_us}


def idle(broker: LogMQServer, seconds: float) -> dict[str, float]:
    before_s = broker.cpu_s()
    time.sleep(seconds)
    return {"CPU, %": 100 * (broker.cpu_s() - before_s) / seconds, "memory, MiB": broker.memory_bytes() / MIB}


def schedules(run: Run) -> Rows:
    count = run.count(10_000, 10)
    with run.temporary() as directory, LogMQServer(directory) as broker:
        with logmq.Client(broker.address) as log:
            log.create_topic("ticks")
        yield "idle without schedules", idle(broker, run.seconds(10))
        yield "spread over 20 seconds", measure(broker, count, {"every_ms": run.count(20_000, 1000)})
        yield "all due at the same moment", measure(broker, count, {"cron": "* * * * *", "timezone": "Europe/Berlin"})
        set_all(broker.address.port, "ticks", count, {"every_ms": 86_400_000})
        yield "idle between ticks", idle(broker, run.seconds(10))


def schedules_at_once(run: Run) -> Rows:
    """50,000 schedules of a task have the same tick, while another client sends a message every 10 ms."""
    count = run.count(50_000, 10)
    with run.temporary() as directory, LogMQServer(directory) as broker, logmq.Client(broker.address) as mq:
        mq.task(name="mail")(lambda user: None).enqueue(0)
        queue = mq.queue("tasks", "tasks.queue.default")
        tick_s = (time.time() + count / 600) // 60 * 60 + 60
        call = {"value": {"task": "mail", "args": [1]}, "is_task": True}
        set_all(broker.address.port, queue.topic, count, call | {"cron": f"{time.gmtime(tick_s).tm_min} * * * *"})
        time.sleep(tick_s - time.time())

        slowest_s = 0.0
        while queue.info().ready <= count:
            began_s = time.monotonic()
            mq.topic("other").send(b"x")
            slowest_s = max(slowest_s, time.monotonic() - began_s)
            time.sleep(0.01)
        yield "LogMQ", {"until all are jobs, s": time.time() - tick_s, "slowest other send, ms": 1000 * slowest_s}
