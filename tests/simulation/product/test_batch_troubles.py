"""A handler keeps its batches through trouble for which no event is to blame, and with every other option."""

import asyncio
import logging
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import chain, pairwise
from random import Random

import pytest
from tests.simulation.product.simulation import Simulation, on_either_engine, on_one_broker

import logmq
from logmq.api.worker.options import WorkArguments
from logmq.broker.queues.core.batch_filling import BatchFilling
from logmq.config.groups import QUEUE_SETTINGS

KEYS = {"no keys": 0, "one key": 1, "100 keys": 100}
with_any_keys = pytest.mark.parametrize("key_count", KEYS.values(), ids=KEYS)
with_any_size = pytest.mark.parametrize(
    ("size", "key_count"),
    [
        *(pytest.param(50, count, marks=pytest.mark.slow) for count in (0, 100)),
        *(pytest.param(500, count, marks=pytest.mark.long) for count in (0, 1, 1000)),
    ],
)


class Sink:
    """A topic of numbers, and the calls of its handler that have succeeded."""

    def __init__(self, simulation: Simulation, key_count: int = 0) -> None:
        self.mq = simulation.client()
        self.topic = self.mq.topic("numbers", int)
        self.queue = self.mq.queue("sum", "numbers")
        self.batches: list[list[int]] = []
        self.times_s: list[float] = []
        self.sent_count = 0
        self._simulation = simulation
        self._key_count = key_count
        self._random = Random(1)

    async def create(self, count: int = 0, partition_count: int = 1) -> Sink:
        await self.mq.create_topic("numbers", partition_count)
        await self.mq.convert_topic("numbers")
        await self.send(count)
        return self

    async def send(self, count: int, **options) -> None:
        numbers = range(self.sent_count, self.sent_count + count)
        self.sent_count += count
        if self._key_count:
            options.setdefault("key", lambda _: str(self._random.randrange(self._key_count)))
        await self.topic.send_many(numbers, **options)

    def add(self, numbers: list[int]) -> None:
        self.batches.append(numbers)
        self.times_s.append(self._simulation.now_s)

    @property
    def sizes(self) -> list[int]:
        return list(map(len, self.batches))

    async def work(self, **options) -> None:
        """Until every event is handled, which has to happen once for each."""
        worker = asyncio.create_task(self._simulation.work(self.mq, **options))
        async with asyncio.timeout(300):
            while sum(self.sizes) < self.sent_count and not worker.done():  # noqa: ASYNC110 - in virtual time
                await asyncio.sleep(0.2)
        await asyncio.sleep(0.5)
        worker.cancel()
        with suppress(asyncio.CancelledError):
            await worker
        assert sorted(chain(*self.batches)) == list(range(self.sent_count))


# -- trouble that is nobody's fault ------------------------------------------------------------------------------------
# The goal is at most twice as many successful calls as without the trouble. `pytest -s` prints the counts.


@with_any_size
@pytest.mark.parametrize("concurrency", [1, 4])
@on_one_broker
async def test_an_api_with_a_rate_limit_gets_full_batches(simulation: Simulation, size, key_count, concurrency) -> None:
    sink, accepted_s = await Sink(simulation, key_count).create(40 * size), deque([-1.0] * 5, 5)

    @sink.topic.handler("sum", batch_size=size)
    async def add(numbers: list[int]) -> None:
        await asyncio.sleep(0.02)
        if simulation.now_s < accepted_s[0] + 1:
            raise logmq.Snooze(1)
        accepted_s.append(simulation.now_s)
        sink.add(numbers)

    await sink.work(concurrency=concurrency)
    print(f"{len(sink.batches)} calls in {sink.times_s[-1] - sink.times_s[0]:.0f} s instead of 40")
    assert len(sink.batches) <= 80


@with_any_size
@pytest.mark.parametrize(("kill_count", "calls_max"), [(1, 40), (2, 40)])
@on_one_broker
async def test_batches_outlive_their_worker(simulation: Simulation, size, key_count, kill_count, calls_max) -> None:
    """The second loss is evidence, but batches are full again once the smaller ones succeed."""
    sink = await Sink(simulation, key_count).create(20 * size)

    async def hang(_: list[int]) -> None:
        await asyncio.sleep(1000)

    for number in range(kill_count):
        doomed, party = simulation.client(), simulation.party(f"worker-{number}")
        doomed.topic("numbers", int).handler("sum", batch_size=size)(hang)
        party.start(simulation.work(doomed, concurrency=4, lock_time=3))
        await asyncio.sleep(2)
        simulation.network.kill(party, 0)
        await asyncio.sleep(5)
        await simulation.hosts[0].kill()
        await simulation.hosts[0].wait_until_listening()

    @sink.topic.handler("sum", batch_size=size)
    async def add(numbers: list[int]) -> None:
        assert logmq.current_job().attempt == 1
        await asyncio.sleep(0.2)
        sink.add(numbers)

    await sink.work(concurrency=4, raise_errors=True)
    print(f"{len(sink.batches)} calls instead of 20")
    assert len(sink.batches) <= calls_max


@with_any_size
@pytest.mark.parametrize("concurrency", [1, 4])
@on_one_broker
async def test_an_outage_costs_few_calls(simulation: Simulation, size, key_count, concurrency, caplog) -> None:
    """Events for 16 batches arrive within 40 seconds, and the service is down for 30 of those seconds."""
    sink, failed_s = await Sink(simulation, key_count).create(), []
    down_s = simulation.now_s + 5
    recovery_s = 36 if key_count == 1 else 6  # a single key waits for the back-off of its first event

    @sink.topic.handler("sum", batch_size=size, batch_wait=5)
    async def add(numbers: list[int]) -> None:
        await asyncio.sleep(0.02)
        if down_s <= simulation.now_s < down_s + 30:
            failed_s.append(simulation.now_s)
            raise ConnectionError
        sink.add(numbers)

    worker = asyncio.create_task(simulation.work(sink.mq, concurrency=concurrency))
    for _ in range(80):
        await asyncio.gather(sink.send(size // 5), asyncio.sleep(0.5))
    await asyncio.sleep(recovery_s + 9)
    worker.cancel()

    print(f"{len(sink.batches)} calls instead of 16; {len(failed_s)} failed; {len(caplog.text)} bytes logged")
    assert sorted(chain(*sink.batches)) == list(range(16 * size))
    assert len(sink.batches) <= 32
    assert len(failed_s) <= 40
    assert len(caplog.text) < 30_000
    assert min(time_s for time_s in sink.times_s if time_s > down_s + 30) < down_s + 30 + recovery_s


@pytest.mark.parametrize("attempts_max", [1, 10])
@on_one_broker
async def test_calls_that_all_fail_slow_down_until_one_succeeds(simulation: Simulation, attempts_max) -> None:
    sink, calls = await Sink(simulation).create(64), []

    @sink.topic.handler("sum", batch_size=64, max_attempts=attempts_max, backoff=600)
    async def add(numbers: list[int]) -> None:
        calls.append((simulation.now_s, len(numbers)))
        raise ConnectionError

    worker = asyncio.create_task(simulation.work(sink.mq))
    await asyncio.sleep(30)
    worker.cancel()
    pauses_s = [later - earlier for (earlier, _), (later, _) in pairwise(calls)]
    assert [size for _, size in calls[:7]] == [64, 32, 16, 8, 4, 2, 1]
    assert pauses_s[:19] == pytest.approx([0] * 15 + [0.1, 0.2, 0.4, 0.8], abs=0.06)
    assert len(calls) < 30


@pytest.mark.parametrize(("fault", "options"), [("raise", {"timeout": 0}), ("reject", {"timeout": 1})])
@on_one_broker
async def test_rejections_and_a_worker_that_ends_are_not_slowed_down(simulation: Simulation, fault, options) -> None:
    sink = await Sink(simulation).create(32)

    @sink.topic.handler("sum", batch_size=32, max_attempts=1 if fault == "raise" else 10)
    async def add(_: list[int]) -> None:
        if fault == "raise":
            raise ConnectionError
        logmq.current_job().reject()

    await asyncio.wait_for(simulation.work(sink.mq, **options), 20)
    assert (await sink.queue.info()).failed == 32


@with_any_keys
@pytest.mark.parametrize("bad", [0, 37, 63])
@on_one_broker
async def test_batches_are_full_again_soon_after_a_bad_event(simulation: Simulation, key_count, bad) -> None:
    sink = await Sink(simulation, key_count).create(192)

    @sink.topic.handler("sum", batch_size=64, max_attempts=1)
    async def add(numbers: list[int]) -> None:
        if numbers == [bad] or bad not in numbers:
            sink.add(numbers)
        if bad in numbers:
            raise ValueError

    await sink.work()
    assert [job.id for job in await sink.queue.list_jobs("failed")] == [f"0-{bad}"]
    assert len(sink.batches) <= (6 if bad == 0 else 10), sink.sizes


# -- bad events are no outage ------------------------------------------------------------------------------------------


class Picky:
    """A handler whose calls take 20 ms, and fail if they have a negative number."""

    def __init__(self, simulation: Simulation, sink: Sink, **options) -> None:
        self.alone_s: dict[int, float] = {}
        """For each bad event, how long after the start it first had a call to itself."""
        self.began_s = simulation.now_s

        @sink.topic.handler("sum", **options)
        async def add(numbers: list[int]) -> None:
            await asyncio.sleep(0.02)
            if min(numbers) >= 0:
                sink.add(numbers)
                return
            if len(numbers) == 1:
                self.alone_s.setdefault(numbers[0], simulation.now_s - self.began_s)
            raise ValueError


@pytest.mark.slow
@pytest.mark.parametrize("key_count", [0, 40, 10**9])
@pytest.mark.parametrize("bad", [-1, "cannot be decoded"])
@on_one_broker
async def test_a_bad_event_in_every_partition_does_not_hold_up_the_rest(simulation: Simulation, key_count, bad) -> None:
    sink = await Sink(simulation, key_count).create(0, partition_count=8)
    for index in range(8):
        await sink.mq.topic("numbers", type(bad)).send(bad, key=f"bad {index}", partition=index)
    await sink.send(4000)
    handler = Picky(simulation, sink, batch_size=500)

    await sink.work()
    print(f"done after {sink.times_s[-1] - handler.began_s:.1f} s")
    assert sink.times_s[-1] - handler.began_s < 10


@pytest.mark.slow
@on_one_broker
async def test_a_run_of_bad_events_does_not_hold_up_the_backlog(simulation: Simulation) -> None:
    sink = await Sink(simulation, 10**9).create()
    await sink.topic.send_many(range(-20, 0), key=str)
    await sink.send(4980)
    handler = Picky(simulation, sink, batch_size=500)

    await sink.work()
    print(f"successes from {sink.times_s[0] - handler.began_s:.1f} to {sink.times_s[-1] - handler.began_s:.1f} s")
    assert sink.times_s[-1] - handler.began_s < 5
    assert len(handler.alone_s) == 20


@pytest.mark.slow
@on_one_broker
async def test_a_run_of_bad_events_does_not_hold_up_live_traffic(simulation: Simulation) -> None:
    sink, waiting_counts = await Sink(simulation, 10**9).create(), []
    handler = Picky(simulation, sink, batch_size=500)
    worker = asyncio.create_task(simulation.work(sink.mq, concurrency=4))
    await sink.topic.send_many(range(-100, 0), key=str)
    for _ in range(30):
        await asyncio.gather(sink.send(50), asyncio.sleep(1))
        waiting_counts.append(sink.sent_count - sum(sink.sizes))
    worker.cancel()

    print(f"waiting: {waiting_counts}; {len(handler.alone_s)} bad events found")
    assert max(waiting_counts) <= 150
    assert len(handler.alone_s) == 100


@pytest.mark.slow
@pytest.mark.parametrize("slots", [{}, pytest.param({"processes": 1}, marks=pytest.mark.release)])
@on_one_broker
async def test_batches_that_cannot_be_decoded_cause_no_pause(simulation: Simulation, slots) -> None:
    sink = await Sink(simulation).create(0, partition_count=8)
    for index in range(8):
        await sink.mq.topic("numbers", str).send_many(["no number"] * 32, partition=index)
    Picky(simulation, sink, batch_size=32)

    deadline_s = simulation.now_s + 10

    @contextmanager
    def starting() -> Iterator[None]:
        """Simulated children die at random. The time in which the next child starts is no pause of the queue."""
        nonlocal deadline_s
        began_s = simulation.now_s
        yield
        deadline_s += simulation.now_s - began_s

    worker = asyncio.create_task(simulation.work(sink.mq, lifespan=starting, **slots))
    while simulation.now_s < deadline_s:  # noqa: ASYNC110 - in virtual time
        await asyncio.sleep(0.1)
    worker.cancel()
    assert (await sink.queue.info()).failed == 256


@pytest.mark.slow
@on_one_broker
async def test_an_event_that_kills_its_workers_is_found_in_a_large_batch(simulation: Simulation) -> None:
    """The search costs one more worker than in a small batch, since full batches return after the second loss."""
    sink, crashes, crash_count = await Sink(simulation).create(500), asyncio.Queue(), 0
    await sink.queue.configure(max_attempts=1, lock_time=2)

    async def add(numbers: list[int]) -> None:
        if 333 in numbers:
            crashes.put_nowait(None)
            await asyncio.Event().wait()
        sink.add(numbers)

    while True:
        mq, party = simulation.client(), simulation.party(f"worker-{crash_count}")
        mq.topic("numbers", int).handler("sum", batch_size=500, max_attempts=1)(add)
        working = party.start(simulation.work(mq))
        try:
            await asyncio.wait_for(crashes.get(), 60)
        except TimeoutError:
            break
        simulation.network.kill(party, 0)
        crash_count += 1
        await asyncio.sleep(5)

    working.cancel()
    assert [job.id for job in await sink.queue.list_jobs("failed")] == ["0-333"]
    assert (sum(sink.sizes), crash_count) == (499, 6)


@on_one_broker
async def test_one_bad_event_is_found_without_a_pause(simulation: Simulation) -> None:
    sink = await Sink(simulation).create()
    await sink.topic.send_many(range(-1, 500), key="stuck")
    handler = Picky(simulation, sink, batch_size=500, never_skip=True)

    worker = asyncio.create_task(simulation.work(sink.mq))
    await asyncio.sleep(15)
    worker.cancel()
    print(f"alone after {handler.alone_s[-1]:.1f} s")
    assert handler.alone_s[-1] < 1


@pytest.mark.slow
@on_one_broker
async def test_retries_wait_for_other_events_during_an_outage(simulation: Simulation) -> None:
    sink, up_s = await Sink(simulation, 1000).create(), simulation.now_s + 30

    @sink.topic.handler("sum", batch_size=500, max_attempts=3)
    async def add(numbers: list[int]) -> None:
        await asyncio.sleep(0.02)
        if simulation.now_s < up_s:
            raise ConnectionError
        sink.add(numbers)

    worker = asyncio.create_task(simulation.work(sink.mq, concurrency=4))
    for _ in range(150):
        await asyncio.gather(sink.send(40), asyncio.sleep(0.2))
    await asyncio.sleep(15)
    worker.cancel()
    assert ((await sink.queue.info()).failed, sum(sink.sizes)) == (0, 6000)


# -- waiting -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("key", [None, "one key"])
@pytest.mark.parametrize("partition_count", [1, 2])
@on_one_broker
async def test_a_batch_that_is_full_by_its_size_does_not_wait(simulation: Simulation, key, partition_count) -> None:
    sink = await Sink(simulation).create(0, partition_count)
    topic = sink.mq.topic("numbers", str)
    for number in range(41 * 4):
        await topic.send("x" * 200_000, key=key, partition=number % partition_count)

    @topic.handler("sum", batch_size=500, batch_wait=5)
    async def add(texts: list[str]) -> None:
        sink.add(texts)

    worker = asyncio.create_task(simulation.work(sink.mq, concurrency=2))
    await asyncio.sleep(4)
    worker.cancel()
    assert sink.sizes == [41] * 4


@pytest.mark.parametrize("stuck_count", [500, pytest.param(30_000, marks=pytest.mark.slow)])
@on_one_broker
async def test_the_events_of_a_stuck_key_do_not_fill_a_batch(simulation: Simulation, stuck_count) -> None:
    """The larger number is more than the queue reads ahead."""
    sink = await Sink(simulation).create()
    await sink.send(stuck_count, key="stuck")

    @sink.topic.handler("sum", batch_size=20, batch_wait=5, never_skip=True, backoff=60)
    async def add(numbers: list[int]) -> None:
        if 0 in numbers:
            raise ValueError
        sink.add(numbers)

    worker = asyncio.create_task(simulation.work(sink.mq))
    await asyncio.sleep(10)
    for number in range(45):
        await sink.send(1, key=str(number % 4))
        await asyncio.sleep(0.1)
    assert sink.sizes == [20, 20]
    await asyncio.sleep(5)
    assert sink.sizes == [20, 20, 5]
    worker.cancel()


@on_one_broker
async def test_a_backlog_behind_a_stuck_key_comes_in_full_batches(simulation: Simulation) -> None:
    mq, sizes = simulation.client(), []
    await mq.create_topic("texts", 1)
    topic = mq.topic("texts", str)
    await topic.send_many(["bad"] * 10, key="stuck")
    for _ in range(30):
        await topic.send("x" * 100_000, key="other")

    @topic.handler("sum", batch_size=10, never_skip=True, backoff=60)
    async def add(texts: list[str]) -> None:
        if "bad" in texts:
            raise ValueError
        sizes.append(len(texts))

    await simulation.work(mq, timeout=10)
    assert sizes == [10, 10, 10]


@on_one_broker
async def test_a_paused_queue_does_not_read_its_backlog_for_a_batch(simulation: Simulation, monkeypatch) -> None:
    def noting(filling: BatchFilling, index: int, count: int, size: int) -> None:
        read_counts.append(count)
        note_read(filling, index, count, size)

    read_counts, note_read = [], BatchFilling.note_read
    monkeypatch.setattr(BatchFilling, "note_read", noting)
    monkeypatch.setattr("logmq.broker.queues.intake.chunks._read_ahead_count", lambda _: 100)
    sink = await Sink(simulation, 1).create(1)

    @sink.topic.handler("sum", batch_size=20, batch_wait=60)
    async def add(numbers: list[int]) -> None:
        sink.add(numbers)

    worker = asyncio.create_task(simulation.work(sink.mq))
    await asyncio.sleep(1)
    await sink.queue.pause()
    for _ in range(10):
        await sink.send(100)
        await asyncio.sleep(1)
    assert sum(read_counts) < 300
    worker.cancel()


# -- failures are visible ----------------------------------------------------------------------------------------------


@on_either_engine
async def test_a_failure_that_no_single_event_has_is_counted_and_logged(simulation: Simulation, caplog) -> None:
    sink, failed_sizes = await Sink(simulation, 1).create(128), []

    @sink.topic.handler("sum", batch_size=32)
    async def upsert(numbers: list[int]) -> None:
        if len(numbers) > 4:
            failed_sizes.append(len(numbers))
            raise KeyError("a key is there twice")
        sink.add(numbers)

    await sink.work()
    (logged,) = [one for one in caplog.records if one.name == "logmq.jobs" and one.levelno >= logging.WARNING]
    assert isinstance(logged.exc_info[1], KeyError)

    await asyncio.sleep(5)
    (group,) = await sink.mq.list_failures(group="sum", attempts=True)
    assert (group.exception, group.batches) == ("KeyError", len(failed_sizes))
    assert (group.attempts, group.retrying, group.count, group.prefetched) == (0, 0, 0, 0)
    assert group.place.endswith("in upsert")

    await asyncio.sleep(60)
    caplog.clear()
    await sink.send(8)
    await sink.work()
    assert caplog.text.count("is split") == 1


# -- cancelling --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("slots", [{}, {"processes": 1}])
@pytest.mark.parametrize("style", ["hangs", "swallows", "polls"])
@on_one_broker
async def test_cancelling_a_running_event_interrupts_its_batch(simulation: Simulation, style, slots) -> None:
    sink, attempts = await Sink(simulation, 1).create(5), []

    @sink.topic.handler("sum", batch_size=16, never_skip=True)
    async def add(numbers: list[int]) -> None:
        attempts.append(logmq.current_job().attempt)
        if 2 not in numbers:
            sink.add(numbers)
            return
        with suppress(*[asyncio.CancelledError] * (style != "hangs")):
            while not (style == "polls" and logmq.current_job().is_cancelled):  # noqa: ASYNC110 - as a user would
                await asyncio.sleep(0.1)

    worker = asyncio.create_task(simulation.work(sink.mq, **slots))
    await asyncio.sleep(5)
    await sink.queue.cancel("0-2", running=True)
    await asyncio.sleep(10)
    assert (sink.batches, attempts, await sink.mq.lag("sum", "numbers")) == ([[0, 1, 3, 4]], [1, 1], 0)
    worker.cancel()


# -- Snooze in `topic.work` --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("batch_size", [None, 3])
@pytest.mark.parametrize("error", [logmq.Snooze(7), ExceptionGroup("", [logmq.Snooze(1), logmq.Snooze(7)])])
@on_one_broker
async def test_a_function_for_work_can_snooze(simulation: Simulation, batch_size, error, caplog) -> None:
    sink = await Sink(simulation).create(batch_size or 1)
    await sink.queue.configure(max_attempts=1)

    async def add(given) -> None:
        sink.add(given if batch_size else [given])
        if len(sink.batches) <= 3:
            raise error.with_traceback(None)

    await sink.topic.work(add, "sum", batch_size=batch_size, timeout=10, raise_errors=True)
    assert sink.sizes == [batch_size or 1] * 4
    assert [later - earlier for earlier, later in pairwise(sink.times_s)] == pytest.approx([7] * 3, abs=0.2)
    assert ((await sink.queue.info()).failed, caplog.text) == (0, "")


# -- every other option ------------------------------------------------------------------------------------------------

SETTINGS = {
    "share.auto.offset.reset": "by_duration:PT1H",
    "share.record.lock.duration.ms": 1000,
    "share.delivery.count.limit": 1,
    "queue.backoff.ms": 0,
    "queue.backoff.max.ms": 0,
    "queue.key.order": True,
    "queue.never.skip": True,
    "queue.max.in.progress": 20,
    "queue.rate.limit": 20,
    "share.partition.max.record.locks": 20,
    "queue.deduplication.window.ms": 60_000,
    "queue.result.retention.ms": 1000,
    "queue.job.records": "true",
    "queue.retention.hold": False,
    "queue.retention.hold.failed": True,
    "errors.deadletterqueue.topic.name": "none",
    "errors.deadletterqueue.copy.record.enable": False,
    "share.isolation.level": "read_uncommitted",
    "share.renew.acknowledge.enable": False,
    "share.heartbeat.interval.ms": 100,
    "share.session.timeout.ms": 1000,
}
OPTIONS = [
    {"concurrency": 50},
    {"prefetch": 5},
    {"prefetch": "auto", "concurrency": 4},
    {"time_limit": 1},
    {"grace_period": 0, "stop": asyncio.Event()},
    {"timeout": 0},
    {"lock_time": 1},
    {"name": "ada", "release": "7"},
    {"raise_errors": True},
    {"processes": 2, "max_jobs_per_process": 1},
    {"processes": 1, "max_memory_per_process": 10**9},
    {"lifespan": suppress, "keep_context": True},
    {"stuck_timeout": 1, "abandon_pools": True},
]


def test_the_tables_have_every_setting_and_option() -> None:
    assert SETTINGS.keys() == QUEUE_SETTINGS.keys()
    assert {"batch_size", "batch_wait"}.union(*OPTIONS) == WorkArguments.__annotations__.keys()


async def configure(simulation: Simulation, settings: dict[str, object]) -> None:
    response = await simulation.http("PATCH", "/groups/sum/settings", {"settings": settings})
    assert response.status < 300, response


@pytest.mark.parametrize("key_count", [0, 2])
@pytest.mark.parametrize("name", SETTINGS)
@on_one_broker
async def test_no_setting_of_a_queue_defeats_batching(simulation: Simulation, name, key_count, caplog) -> None:
    sink = await Sink(simulation, key_count).create(60)
    await configure(simulation, {name: SETTINGS[name]})

    async def add(messages: list[logmq.Record[int]]) -> None:
        await asyncio.sleep(0.1)
        sink.add([one.value for one in messages])

    await sink.topic.work(add, "sum", batch_size=20, concurrency=3, timeout=3)
    assert (sink.sizes, caplog.text) == ([20, 20, 20], "")


@pytest.mark.parametrize("key_count", [0, 2])
@pytest.mark.parametrize("options", OPTIONS, ids="-".join)
@on_one_broker
async def test_no_option_of_a_worker_defeats_batching(simulation: Simulation, options, key_count) -> None:
    """The worker has a second group, so that it also gives back what it has no slot for."""
    sink = await Sink(simulation, key_count).create(60)

    @sink.topic.handler("sum", batch_size=20)
    async def add(numbers: list[int]) -> None:
        await asyncio.sleep(0.4)
        sink.add(numbers)

    @sink.topic.handler("other", batch_size=30)
    async def other(_: list[int]) -> None:
        await asyncio.sleep(0.4)

    await sink.work(**options)
    assert sink.sizes == [20, 20, 20]


@pytest.mark.parametrize("name", ["queue.max.in.progress", "queue.rate.limit", "share.partition.max.record.locks"])
@on_one_broker
async def test_a_limit_below_the_batch_size_is_logged_and_ends_the_wait(simulation: Simulation, name, caplog) -> None:
    sink = await Sink(simulation, 1).create(24)
    await configure(simulation, {name: 8})

    @sink.topic.handler("sum", batch_size=100, batch_wait=60)
    async def add(numbers: list[int]) -> None:
        sink.add(numbers)

    await asyncio.wait_for(sink.work(), 10)
    assert sink.sizes == [8, 8, 8]
    assert caplog.text.count(f"{name} allows 8") == 1


@pytest.mark.parametrize(("rate", "batch_size"), [(100, 60), (100, 500), (2.5, 10), (0.5, 10), (100, 7)])
@on_one_broker
async def test_batches_keep_a_rate_limit_in_every_second(simulation: Simulation, rate, batch_size) -> None:
    sink = await Sink(simulation).create(round(rate * 10))
    await sink.queue.set_limits(rate_limit=rate)

    @sink.topic.handler("sum", batch_size=batch_size)
    async def add(numbers: list[int]) -> None:
        sink.add(numbers)

    await sink.work(concurrency=4)
    calls = list(zip(sink.times_s, sink.sizes, strict=True))
    busiest = max(sum(size for time_s, size in calls if 0 <= time_s - start_s < 0.95) for start_s, _ in calls)
    assert busiest < rate + 1
    assert 7.5 < sink.times_s[-1] - sink.times_s[0] < 10.5
    assert len(calls) <= 2 * sink.sent_count / min(batch_size, max(1, rate))


@on_one_broker
async def test_an_urgent_event_does_not_keep_a_key_from_filling_a_batch(simulation: Simulation) -> None:
    sink = await Sink(simulation, 1).create(40)
    await sink.send(1, headers={"logmq-job-priority": "5"})

    @sink.topic.handler("sum", batch_size=20)
    async def add(numbers: list[int]) -> None:
        sink.add(numbers)

    await sink.work()
    assert sink.sizes == [20, 20, 1]


@on_one_broker
async def test_a_pause_and_several_partitions_leave_batches_full(simulation: Simulation) -> None:
    sink = await Sink(simulation).create(0, partition_count=3)

    @sink.topic.handler("sum", batch_size=20)
    async def add(numbers: list[int]) -> None:
        sink.add(numbers)

    await sink.queue.create()
    await sink.queue.pause()
    worker = asyncio.create_task(simulation.work(sink.mq, concurrency=2))
    for number in range(12):
        await sink.send(10, partition=number % 3)
    await sink.queue.resume()
    await asyncio.sleep(3)
    assert sink.sizes == [20] * 6
    worker.cancel()
