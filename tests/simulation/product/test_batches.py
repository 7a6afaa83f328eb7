"""Handlers that take lists: how batches are formed, and how a bad event is found without harm to the others."""

import asyncio
from itertools import chain, count

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import Simulation, on_one_broker

import logmq
from logmq.broker.queues.serving import from_memory, taking

BAD = 5


def three_keys(number: int) -> str:
    return str(number % 3)


async def numbers_of(mq: logmq.AsyncClient, sent=range(16), key=three_keys):
    await mq.create_topic("numbers", 1)
    topic = mq.topic("numbers", int)
    await topic.send_many(sent, key=key)
    return topic


async def failed_in(mq: logmq.AsyncClient) -> list[tuple[int, int]]:
    return [
        (job.message.value, job.attempts) for job in await mq.queue("sum", mq.topic("numbers", int)).list_jobs("failed")
    ]


@pytest.mark.parametrize("prefetch", [0, 2, "auto"])
@pytest.mark.parametrize("key", [None, "one key", three_keys, str])
@on_one_broker
async def test_a_backlog_comes_in_full_batches_in_the_order_of_the_log(simulation: Simulation, key, prefetch) -> None:
    mq, batches = simulation.client(), []

    @(await numbers_of(mq, range(25), key)).handler("sum", batch_size=10, batch_wait=60)
    async def add(numbers: list[int]) -> None:
        batches.append(numbers)

    await asyncio.wait_for(simulation.work(mq, timeout=0, prefetch=prefetch, raise_errors=True), 10)
    assert batches == [list(range(10)), list(range(10, 20)), list(range(20, 25))]
    assert await mq.lag("sum", "numbers") == 0


@pytest.mark.parametrize("key", [None, "one key"])
@on_one_broker
async def test_a_batch_can_take_several_reads(simulation: Simulation, key) -> None:
    mq, counts = simulation.client(), []
    await mq.create_topic("texts", 1)
    topic = mq.topic("texts", str)
    for _ in range(20):
        await topic.send("x" * 100_000, key=key)

    @topic.handler("count", batch_size=10)
    async def count_them(texts: list[str]) -> None:
        counts.append(len(texts))

    await simulation.work(mq, timeout=0)
    assert counts == [10, 10]


@on_one_broker
async def test_a_batch_starts_when_it_is_full_or_has_waited(simulation: Simulation) -> None:
    mq, batches = simulation.client(), []
    topic = await numbers_of(mq, [0])

    @topic.handler("sum", batch_size=3, batch_wait=50)
    async def add(numbers: list[int]) -> None:
        batches.append(numbers)

    worker = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(49)
    await topic.send(1, key="0")
    assert (batches, (await mq.queue("sum", topic).info()).running) == ([], 0)
    await asyncio.sleep(2)
    assert batches == [[0, 1]]

    for number in (2, 3, 4):
        await topic.send(number, key="0")
        await asyncio.sleep(1)
    assert batches == [[0, 1], [2, 3, 4]]
    worker.cancel()


@pytest.mark.parametrize("slots", [{"concurrency": 1}, {"concurrency": 4}, {"processes": 2}])
@pytest.mark.parametrize("fault", ["raise", "hang", "reject"])
@on_one_broker
async def test_a_bad_event_fails_alone_and_holds_up_only_its_key(simulation: Simulation, fault, slots) -> None:
    mq, steps = simulation.client(), []

    @(await numbers_of(mq)).handler("sum", batch_size=16, max_attempts=2, backoff=20, time_limit=1)
    async def add(numbers: list[int]) -> None:
        if BAD not in numbers or numbers == [BAD]:
            steps.extend([(number, logmq.current_job().attempt) for number in numbers])
        if BAD in numbers and fault == "reject":
            logmq.current_job().reject()
        elif BAD in numbers:
            await asyncio.sleep(100 if fault == "hang" else 0)
            raise ValueError

    await simulation.work(mq, timeout=40, **slots)
    attempt_count = 1 if fault == "reject" else 2
    assert await failed_in(mq) == [(BAD, attempt_count)]
    assert sorted(steps[:16] if fault == "reject" else set(steps) - {(BAD, 2)}) == [(one, 1) for one in range(16)]
    if fault != "reject":
        assert steps[-4:] == [(BAD, 2), (8, 1), (11, 1), (14, 1)]


@pytest.mark.parametrize("key", [None, three_keys])
@on_one_broker
async def test_an_event_that_kills_its_workers_costs_the_others_no_attempt(simulation: Simulation, key) -> None:
    """The broker restarts after each crash, so what it has found out must be stored."""
    mq, handled, crashes = simulation.client(), {}, asyncio.Queue()
    await numbers_of(mq, key=key)
    await mq.queue("sum", "numbers").configure(max_attempts=1, lock_time=2)

    async def add(numbers: list[int]) -> None:
        if BAD in numbers:
            crashes.put_nowait(current_party())
        await asyncio.sleep(0.5)
        handled.update(dict.fromkeys(numbers, logmq.current_job().attempt))

    for number in count():
        worker = simulation.client()
        worker.topic("numbers", int).handler("sum", batch_size=16, max_attempts=1)(add)
        working = simulation.party(f"worker-{number}").start(simulation.work(worker, concurrency=4))
        try:
            simulation.network.kill(await asyncio.wait_for(crashes.get(), 60), silence_s=0)
        except TimeoutError:
            break
        await asyncio.sleep(5)
        await simulation.hosts[0].kill()
        await simulation.hosts[0].wait_until_listening()

    assert handled == dict.fromkeys(set(range(16)) - {BAD}, 1)
    assert (number, await failed_in(mq)) == (4, [(BAD, 1)])
    working.cancel()


@on_one_broker
async def test_a_key_waits_for_an_event_that_is_never_skipped(simulation: Simulation) -> None:
    mq, handled, bad = simulation.client(), [], {BAD}

    @(await numbers_of(mq)).handler("sum", batch_size=16, never_skip=True)
    async def add(numbers: list[int]) -> None:
        if bad.intersection(numbers):
            raise ValueError
        handled.extend(numbers)

    worker = asyncio.create_task(simulation.work(mq))
    await asyncio.sleep(20)
    assert len(handled) == 12
    bad.clear()
    await asyncio.sleep(60)
    assert handled[12:] == [BAD, 8, 11, 14]
    worker.cancel()


@on_one_broker
async def test_a_long_batch_keeps_its_lock_and_goes_back_whole_when_its_worker_stops(simulation: Simulation) -> None:
    mq, calls, stop = simulation.client(), [], asyncio.Event()

    @(await numbers_of(mq)).handler("sum", batch_size=16)
    async def add(numbers: list[int]) -> None:
        calls.append((len(numbers), logmq.current_job().attempt))
        await asyncio.sleep(0 if stop.is_set() else 1000)

    asyncio.get_running_loop().call_later(20, stop.set)
    await simulation.work(mq, stop=stop, lock_time=2, grace_period=1, concurrency=2)
    await simulation.work(mq, timeout=0)
    assert calls == [(16, 1), (16, 1)]


@on_one_broker
async def test_a_batch_that_freezes_its_worker_loses_all_its_locks_at_its_time_limit(simulation: Simulation) -> None:
    """The worker's other handler has no limit, so the broker has to be told that of the batch."""
    mq, worker = simulation.client(), simulation.client()
    await numbers_of(mq, key=None)

    async def freeze(_) -> None:
        await asyncio.sleep(0.1)
        current_party().freeze()
        await asyncio.sleep(1000)

    worker.topic("numbers").handler("sum", batch_size=16, time_limit=20)(freeze)
    worker.topic("others").handler("sum")(freeze)
    party = simulation.party("worker")
    party.start(simulation.work(worker, lock_time=3))
    for running_count in (16, 0):
        await asyncio.sleep(15)
        assert (await mq.queue("sum", "numbers").info()).running == running_count
    simulation.network.kill(party)


@on_one_broker
async def test_batches_respect_the_limit_of_running_jobs(simulation: Simulation) -> None:
    mq, batches = simulation.client(), []
    await mq.queue("sum", "numbers").set_limits(max_in_progress=4)

    @(await numbers_of(mq)).handler("sum", batch_size=16)
    async def add(numbers: list[int]) -> None:
        batches.append(numbers)

    await simulation.work(mq, timeout=0)
    assert (list(chain(*batches)), max(map(len, batches))) == (list(range(16)), 4)


@on_one_broker
async def test_a_broker_that_forms_no_batches_gives_lists_of_one(simulation: Simulation) -> None:
    mq, batches = simulation.client(), []

    @(await numbers_of(mq, range(3))).handler("sum", batch_size=16)
    async def add(numbers: list[int]) -> None:
        batches.append(numbers)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(from_memory, "batching_of", lambda *_: None)
        patch.setattr(taking, "batching_of", lambda *_: None)
        await simulation.work(mq, timeout=0)
    assert batches == [[0], [1], [2]]
