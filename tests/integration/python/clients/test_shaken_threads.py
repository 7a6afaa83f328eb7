"""Many threads share one client, and pause at random lines of it. Every send, read, job and result must be right."""

import asyncio
import logging
import os
import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from uuid import uuid4

import pytest
from tests.integration.broker import BrokerProcess
from tests.support.shaking import shaken
from tests.support.waiting import until

import logmq

THREAD_COUNT = 4
ITEM_COUNT = 12
"""The messages or jobs of each thread."""
ALL_NUMBERS = list(range(THREAD_COUNT * ITEM_COUNT))


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("data"), "--consumer-heartbeat-interval-ms=100") as broker:
        yield f"127.0.0.1:{broker.port}"


@contextmanager
def on_threads(function, count=THREAD_COUNT):
    """Call `function` on several threads, each with its index. The end of the block waits, and raises their errors."""
    with ThreadPoolExecutor(count) as pool:
        calls = [pool.submit(function, index) for index in range(count)]
        yield
    for call in calls:
        call.result()


def numbers_of(thread):
    return ALL_NUMBERS[thread::THREAD_COUNT]


def sends_and_reads(log, name):
    """Each thread sends in every way, and finds its messages at their receipts, by their key, and in order."""
    log.create_topic(name, partitions=2)
    topic = log.topic(name, int)

    def send(thread):
        key = str(thread)
        for turn, number in enumerate(numbers_of(thread), thread):
            if turn % 6 == 0:
                topic.send_many([number], key=key)
            elif turn % 6 == 1:
                buffer.send(number, key=key)
                buffer.flush()
            elif turn % 6 == 2:
                with log.transaction() as transaction:
                    transaction.send(topic, number, key=key)
            else:
                receipts[number] = topic.send(number, key=key)
            newest = topic.get(key)  # the open transaction of another thread may hide the last ones
            assert newest is None or newest.value in numbers_of(thread)

    receipts = {}
    with topic.buffered() as buffer, topic.subscribe(timeout=90) as subscription, on_threads(send):
        followed = [next(subscription) for _ in ALL_NUMBERS]

    def check(thread):
        for messages in (followed, topic.read()):
            own = [message for message in messages if message.key == str(thread)]
            assert [message.value for message in own] == numbers_of(thread)
        assert topic.get(str(thread)).value == numbers_of(thread)[-1]

    with on_threads(check):
        places = {message.value: logmq.Receipt(message.partition, message.offset) for message in followed}
        assert receipts.items() <= places.items()


def closing(log, name):
    """While the client is closed, a send that returns is stored, and one that raises `ClientClosed` is not."""
    topic = log.topic(name, int)
    stored, unknown = [], []

    def send(thread):
        with suppress(logmq.ClientClosed):
            for number in count(thread, THREAD_COUNT):
                try:
                    topic.send(number)
                    stored.append(number)
                except logmq.OutcomeUnknown:
                    unknown.append(number)

    with on_threads(send), log:
        until(lambda: len(stored) >= len(ALL_NUMBERS))
    with log:
        assert sorted(message.value for message in topic.read() if message.value not in unknown) == sorted(stored)


def group_members(log, name):
    """Members join, and another thread closes them. Each message is delivered once, and committed."""
    log.create_topic(name, partitions=THREAD_COUNT)
    topic = log.topic(name, int)
    subscriptions = [topic.subscribe(name) for _ in range(THREAD_COUNT)]
    seen = []

    def consume(thread):
        for message in subscriptions[thread]:
            seen.append(message.value)

    with on_threads(consume):
        try:
            for number in ALL_NUMBERS:
                topic.send(number)
                if number == ITEM_COUNT:
                    subscriptions[0].close()
            until(lambda: len(seen) >= len(ALL_NUMBERS))
        finally:
            for subscription in subscriptions:
                subscription.close()
    assert sorted(seen) == ALL_NUMBERS
    assert log.lag(name, name) == 0


def taken_jobs(log, name):
    """Threads share a worker or have a loop of their own, and other threads acknowledge their jobs."""
    topic = log.topic(name, int)
    topic.send_many(ALL_NUMBERS)
    finished = {}

    def finish(job):
        job.set_result(-job.value)
        job.done(wait=job.value % 3 > 0)
        assert finished.setdefault(job.id, job) is job

    def take(thread):
        if thread % 2:
            for job in topic.jobs(name, timeout=0, prefetch=thread - 1):
                finish(job)
        while jobs := worker.take(2, timeout=0):
            list(pool.map(finish, jobs))

    with log.worker(name, [topic]) as worker, ThreadPoolExecutor(2) as pool, on_threads(take):
        pass
    assert sorted(job.value for job in finished.values()) == ALL_NUMBERS
    for job in finished.values():
        assert (job.attempt, log.queue(name, topic).wait(job.id, 90).result) == (1, -job.value)


def time_limits(log, name):
    """Jobs acknowledge themselves at about their time limit. One whose `done` has returned never runs again."""
    topic = log.topic(name, int)
    topic.send_many(ALL_NUMBERS)
    log.queue(name, topic).configure(backoff=0, max_attempts=1000)
    started, confirmed = set(), set()

    def handle(job):
        started.add((job.value, job.attempt))
        time.sleep(random.uniform(0.04, 0.05) if job.attempt == 1 else 0)
        with suppress(logmq.JobFinished):
            job.done()
            confirmed.add((job.value, job.attempt))

    topic.work(handle, name, concurrency=THREAD_COUNT, time_limit=0.05, timeout=0)
    assert started.isdisjoint((number, attempt + 1) for number, attempt in list(confirmed))
    assert log.lag(name, name) == 0


def tasks(log, name):
    """Two workers run blocking and async tasks, some of them twice, while threads and event loops await the results."""
    runs = []
    stop = threading.Event()

    @log.task(name="negate", queue=name)
    def negate(number: int) -> int:
        runs.append(number)
        job = logmq.current_job()
        job.set_progress(number)
        if number % 5 == 0 and job.attempt == 1:
            job.retry(0)
        return -number

    @log.task(name="negate_async", queue=name)
    async def negate_async(number: int) -> int:
        await asyncio.sleep(0)
        return negate(number)

    async def await_result(number):
        return await (await negate.aenqueue(number)).result(90)

    def call(thread):
        task = negate_async if thread % 2 else negate
        first, *numbers = numbers_of(thread)
        jobs = [*map(task.enqueue, numbers[:5]), *log.enqueue_many(map(task.bind, numbers[5:]))]
        assert asyncio.run(await_result(first)) == -first
        for number, job in zip(numbers, jobs, strict=True):
            assert task.job(job.uuid).status().result in (None, -number)
            assert job.result(90) == -number

    with on_threads(lambda index: log.work(concurrency=3, prefetch=4 * index, stop=stop), count=2):
        try:
            with on_threads(call):
                pass
        finally:
            stop.set()
    assert Counter(runs) == {number: 1 if number % 5 else 2 for number in ALL_NUMBERS}


@pytest.mark.parametrize("round_count", [1, pytest.param(40, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "workload",
    [sends_and_reads, closing, group_members, taken_jobs, time_limits, pytest.param(tasks, marks=pytest.mark.slow)],
)
def test_threads_share_a_client(address, caplog, workload, round_count):
    """Each round has a new client, whose threads also race to set it up. Only time limits may be logged as errors."""
    for _ in range(round_count):
        seed = int(os.environ.get("LOGMQ_SEED", random.randrange(2**32)))
        print("seed", seed)
        with shaken("api", "client", "threads.py", "log_relay.py", seed=seed), logmq.Client(address, timeout=90) as log:
            workload(log, f"t-{uuid4().hex}")
        errors = [record for record in caplog.records if record.levelno >= logging.ERROR]
        assert [error for error in errors if not (error.exc_info and error.exc_info[0] is TimeoutError)] == []
