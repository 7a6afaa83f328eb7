"""By default, no event with a key is skipped. Where one is, a retry does not undo the later events unasked."""

import asyncio
from contextlib import suppress

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_either_engine, on_one_broker

import logmq


class Addresses:
    """A projection whose database refuses the addresses in `refused`."""

    def __init__(self, simulation: Simulation, refused: set[str]) -> None:
        self.refused = refused
        self.written: list[str] = []
        self._simulation = simulation

    def deployed(self, **options) -> logmq.AsyncClient:
        mq = self._simulation.client()

        @mq.topic("moves", str).handler("addresses", name="write", **options)
        async def write(given) -> None:
            addresses = given if "batch_size" in options else [given]
            if self.refused.intersection(addresses):
                raise ConnectionError("the database is down")
            self.written += addresses

        return mq

    async def run(self, seconds: float, **options) -> None:
        worker = asyncio.create_task(self._simulation.work(self.deployed(**options)))
        await asyncio.sleep(seconds)
        worker.cancel()
        await asyncio.wait([worker])


async def send(simulation: Simulation, **keys: str | None) -> logmq.AsyncQueue:
    mq = simulation.client()
    await mq.create_topic("moves", 1, exist_ok=True)
    for address, key in keys.items():
        await mq.topic("moves", str).send(address, key=key)
    return mq.queue("addresses", "moves")


async def failed(queue) -> list[str]:
    return [job.id for job in await queue.list_jobs("failed")]


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"batch_size": 10}])
@on_one_broker
async def test_an_event_with_a_key_outlasts_an_outage_and_one_without_fails(simulation: Simulation, options) -> None:
    queue = await send(simulation, old="ada", new="ada", keyless=None)
    addresses = Addresses(simulation, {"old", "keyless"})
    await addresses.run(15 * 60, **options)
    assert (addresses.written, await failed(queue)) == ([], ["0-2"])

    addresses.refused.clear()
    await addresses.run(61, **options)
    assert addresses.written == ["old", "new"]


@on_one_broker
async def test_an_exception_in_retry_on_never_fails_an_event_with_a_key(simulation: Simulation) -> None:
    queue = await send(simulation, old="ada", new="ada", keyless=None)
    addresses = Addresses(simulation, {"old", "keyless"})
    await addresses.run(5, retry_on=ConnectionError, backoff=0.001)
    assert (addresses.written, await failed(queue)) == ([], ["0-2"])

    addresses.refused.clear()
    await addresses.run(10, retry_on=ConnectionError)
    assert addresses.written == ["old", "new"]


@pytest.mark.parametrize("options", [{"retry_on": ConnectionError}, {"backoff": 61}])
@on_one_broker
async def test_an_event_with_a_key_that_cannot_be_decoded_keeps_waiting(simulation: Simulation, options) -> None:
    queue = await send(simulation)
    await simulation.client().topic("moves").send(b"\xff", key="ada")
    await send(simulation, new="ada")
    addresses = Addresses(simulation, set())
    await addresses.run(5, **options)
    assert (addresses.written, await failed(queue)) == ([], [])


@pytest.mark.parametrize(
    ("options", "shortest_s", "longest_s"),
    [({"backoff": 50}, 60, 60), ({"backoff": 600}, 900, 1200), ({"backoff": 600, "never_skip": True}, 900, 1200)],
)
@on_one_broker
async def test_only_a_backoff_above_a_minute_makes_an_event_wait_longer(simulation, options, shortest_s, longest_s):
    """The wait after the second attempt, which would be the last for an event without a key."""
    queue = await send(simulation, old="ada", new="ada")
    await queue.create()
    await queue.configure(max_attempts=2)
    addresses = Addresses(simulation, {"old"})
    await addresses.run(1, **options)
    await queue.retry("0-0")
    await addresses.run(1, **options)

    addresses.refused.clear()
    simulation.skip(shortest_s - 5)
    await addresses.run(1, **options)
    assert addresses.written == []
    simulation.skip(longest_s - shortest_s + 5)
    await addresses.run(1, **options)
    assert addresses.written == ["old", "new"]


@pytest.mark.parametrize("options", [{"never_skip": False}, {"max_attempts": 3}, {"retry_on": TimeoutError}])
@on_one_broker
async def test_an_option_that_is_deployed_later_lets_the_event_fail(simulation: Simulation, options) -> None:
    queue = await send(simulation, old="ada", new="ada")
    addresses = Addresses(simulation, {"old"})
    await addresses.run(5, backoff=0.001)
    await addresses.run(10, **{"backoff": 0.001} | options)
    assert (addresses.written, await failed(queue)) == (["new"], ["0-0"])


@on_either_engine
async def test_an_event_that_kills_its_workers_is_not_skipped(simulation: Simulation) -> None:
    """One of the locks expires after a restart of the brokers."""
    queue = await send(simulation, old="ada", new="ada")
    await queue.create()
    await queue.configure(max_attempts=1, lock_time=5)
    started = asyncio.Queue()
    for number in range(3):
        party = simulation.party(f"worker-{number}")
        mq = simulation.client()

        @mq.topic("moves", str).handler("addresses")
        async def hang(address: str) -> None:
            started.put_nowait(address)
            await asyncio.Event().wait()

        party.start(simulation.work(mq))
        assert await asyncio.wait_for(started.get(), 120) == "old"
        await asyncio.sleep(1)
        simulation.network.kill(party, silence_s=0)
        if number == 1:
            await simulation.stop_all_brokers(1)
            await asyncio.sleep(60)


class Supervised:
    """A supervisor replaces each worker that the event "old" has killed. The release "fixed" survives that event."""

    def __init__(self, simulation: Simulation) -> None:
        self.release = "first"
        self.kill_count = 0
        self.written: list[str] = []
        self._simulation = simulation
        self.start_worker()

    def start_worker(self) -> None:
        party = self.party = self._simulation.party(f"worker-{self.release}-{self.kill_count}")
        mq, release = self._simulation.client(), self.release

        @mq.topic("moves", str).handler("addresses")
        async def write(address: str) -> None:
            if address == "old" and release != "fixed":
                self._kills.set()
                await asyncio.Event().wait()
            self.written.append(address)

        self._kills = asyncio.Event()
        party.start(self._simulation.work(mq, release=release))

    async def run(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while await self._kills.wait():
                    self.kill_count += 1
                    self.replace_worker()

    def replace_worker(self) -> None:
        self._simulation.network.kill(self.party, silence_s=0)
        self.start_worker()


@on_one_broker
async def test_an_event_that_has_killed_ten_workers_is_tried_hourly_or_on_demand(simulation: Simulation) -> None:
    queue = await send(simulation, old="ada", new="ada")
    await queue.create()
    await queue.configure(lock_time=3, max_backoff=1)
    workers = Supervised(simulation)
    await workers.run(120)
    await send(simulation, other="bob")
    await workers.run(5)
    assert (workers.kill_count, workers.written) == (10, ["other"])
    (problem,) = (await queue.info()).problems
    assert "job 0-0 has lost 10 workers in a row, so it keeps its key and is tried only once an hour" in problem

    simulation.skip(3600)
    await workers.run(30)
    assert workers.kill_count == 11

    await queue.retry("0-0")
    await workers.run(30)
    assert workers.kill_count == 12

    workers.release = "second"
    workers.replace_worker()
    await workers.run(30)
    assert workers.kill_count == 13

    workers.release = "fixed"
    await simulation.stop_all_brokers(1)
    workers.replace_worker()
    await workers.run(10)
    assert workers.written == ["other", "old", "new"]
    assert not (await queue.info()).problems


@on_one_broker
async def test_a_busy_new_release_costs_one_more_worker_and_gets_the_event_once_it_is_alone(simulation) -> None:
    queue = await send(simulation, slow="bob")
    await queue.create()
    await queue.configure(lock_time=3, max_backoff=1)
    mq, is_free, written = simulation.client(), asyncio.Event(), []

    @mq.topic("moves", str).handler("addresses")
    async def write(address: str) -> None:
        await is_free.wait()
        written.append(address)

    working = asyncio.create_task(simulation.work(mq, release="fixed", concurrency=1))
    await asyncio.sleep(3)
    await send(simulation, old="ada")
    old_workers = Supervised(simulation)
    await old_workers.run(120)
    assert old_workers.kill_count == 11

    simulation.network.kill(old_workers.party, silence_s=0)
    is_free.set()
    await asyncio.sleep(10)
    assert written == ["slow", "old"]
    working.cancel()


@pytest.mark.parametrize("way", ["id", "all", "search"])
@on_either_engine
async def test_retrying_an_overtaken_event_needs_a_confirmation(simulation: Simulation, way: str) -> None:
    queue = await send(simulation, old="ada", new="ada")
    addresses = Addresses(simulation, {"old"})
    await addresses.run(10, max_attempts=1)
    retry = {
        "id": lambda **options: queue.retry("0-0", **options),
        "all": queue.retry_all,
        "search": lambda **options: simulation.client().retry_jobs("write", group="addresses", **options),
    }[way]

    with pytest.raises(logmq.JobOvertaken, match=r"job 0-0 .* overtaken by job 0-1 .*--out-of-order"):
        await retry()
    assert await failed(queue) == ["0-0"]
    assert await retry(out_of_order=True) == 1


@on_both_engines
async def test_a_retry_that_stops_at_an_overtaken_event_says_what_it_has_done(simulation, monkeypatch) -> None:
    monkeypatch.setattr("logmq.broker.queues.operations.bulk_changes.JOBS_PER_STEP", 1)
    queue = await send(simulation, alone="bob", old="ada", new="ada")
    await Addresses(simulation, {"alone", "old"}).run(10, max_attempts=1)
    with pytest.raises(logmq.JobOvertaken, match=r"after 1 of 2 jobs had been retried: job 0-1 .* was not retried"):
        await simulation.client().retry_jobs("write", group="addresses")
    assert await failed(queue) == ["0-1"]


@on_one_broker
async def test_an_event_is_not_overtaken_by_those_that_have_not_run(simulation: Simulation) -> None:
    queue = await send(simulation, first="ada", second="ada", other="bob", keyless=None, later=None)
    addresses = Addresses(simulation, {"first", "second", "keyless"})
    await addresses.run(5, max_attempts=1)
    await send(simulation, cancelled="ada", third="ada")
    await queue.cancel("0-5")

    assert await queue.retry_all() == 3
    addresses.refused.clear()
    await addresses.run(5, max_attempts=1)
    assert [one for one in addresses.written if one not in {"other", "keyless", "later"}] == [
        "first",
        "second",
        "third",
    ]


@on_one_broker
async def test_an_event_is_overtaken_in_the_partition_to_which_its_key_has_moved(simulation: Simulation) -> None:
    queue = await send(simulation, old="ada")
    mq = simulation.client()
    await mq.alter_topic("moves", 2)
    await mq.topic("moves", str).send("new", key="ada", partition=1)
    await Addresses(simulation, {"old"}).run(5, max_attempts=1)
    with pytest.raises(logmq.JobOvertaken, match="by job 1-0"):
        await queue.retry("0-0")


@on_one_broker
async def test_a_search_that_cannot_finish_asks_for_the_confirmation(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr("logmq.broker.queues.tools.overtaking._SEARCHED_SIZE_MAX", 0)
    queue = await send(simulation, old="ada", other="bob")
    await Addresses(simulation, {"old"}).run(5, max_attempts=1)
    with pytest.raises(logmq.JobOvertaken, match="cannot tell"):
        await queue.retry("0-0")
