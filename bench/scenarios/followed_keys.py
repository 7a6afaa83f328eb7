"""What 2,000 followers of different keys cost a producer of their topic.

The producer sends one message at a time, in short turns to a topic with followers and to one without. It sends other
keys, or gives some of its messages to the followers. They are subscriptions of one client in another process.
The goal is less than a tenth of its rate, or a quarter if every message has a follower.
"""

import asyncio
import multiprocessing
import time
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.synchronize import Event

import logmq
from bench.peers.logmq import LogMQServer
from bench.rounds import Rows, Run

_TURN_COUNT = 5
_VALUE = bytes(100)


def follow(address: str, count: int, is_ready: Event) -> None:
    async def drain(subscription: logmq.AsyncSubscription[bytes]) -> None:
        async for _ in subscription:
            pass

    async def main() -> None:
        async with logmq.AsyncClient(address) as mq:
            topic = mq.topic("followed")
            subscriptions = [topic.subscribe(key=f"job-{number}") for number in range(count)]
            await asyncio.gather(*map(anext, subscriptions))
            is_ready.set()
            await asyncio.gather(*map(drain, subscriptions))

    asyncio.run(main())


@contextmanager
def followers(address: str, count: int) -> Iterator[None]:
    context = multiprocessing.get_context("spawn")
    is_ready = context.Event()
    process = context.Process(target=follow, args=(address, count, is_ready))
    process.start()
    try:
        assert is_ready.wait(120)
        yield
        assert process.is_alive()
    finally:
        process.kill()
        process.join()


def wait_until_idle(broker: LogMQServer) -> None:
    while True:
        began_s = broker.cpu_s()
        time.sleep(0.2)
        if broker.cpu_s() - began_s < 0.015:
            return


def measure(broker: LogMQServer, mq: logmq.Client, keys: list[str]) -> dict[str, float]:
    wall_s = {"alone": 0.0, "followed": 0.0}
    cpu_s = dict(wall_s)
    for name in list(wall_s) * _TURN_COUNT:
        topic = mq.topic(name)
        began_cpu_s = broker.cpu_s()
        began_s = time.perf_counter()
        for key in keys:
            topic.send(_VALUE, key=key)
        wall_s[name] += time.perf_counter() - began_s
        wait_until_idle(broker)
        cpu_s[name] += broker.cpu_s() - began_cpu_s

    count = _TURN_COUNT * len(keys)
    return {
        "alone, msg/s": count / wall_s["alone"],
        "followed, msg/s": count / wall_s["followed"],
        "rate kept, %": 100 * wall_s["alone"] / wall_s["followed"],
        "broker alone, µs": 1e6 * cpu_s["alone"] / count,
        "broker followed, µs": 1e6 * cpu_s["followed"] / count,
    }


def followed_keys(run: Run) -> Rows:
    followed = [f"job-{number}" for number in range(run.count(2000, 10))]
    others = [f"other-{number}" for number in range(run.count(1000, 10))]
    mixed = [key if number % 100 else followed[number] for number, key in enumerate(others)]

    with run.temporary() as directory, LogMQServer(directory) as broker:
        address = f"127.0.0.1:{broker.address.port}"
        with logmq.Client(address) as mq:
            for name in ("alone", "followed"):
                with mq.topic(name).buffered() as buffer:
                    for key in followed:
                        buffer.send(_VALUE, key=key)
            with followers(address, len(followed)):
                wait_until_idle(broker)
                measure(broker, mq, others[:100])  # to warm up
                yield "other keys", measure(broker, mq, others)
                yield "1 in 100 is followed", measure(broker, mq, mixed)
                yield "all are followed", measure(broker, mq, followed[: len(others)])
