"""`Snooze(whole_key=True)` holds back all jobs with the same key in a limit, and no others."""

import asyncio
from typing import Any

import pytest
from tests.simulation.product.simulation import Simulation, on_both_engines, on_one_broker

import logmq
from logmq.broker.queues.core import pausing

LIMITS = {
    "places": {"max_in_progress": 3},
    "rate": {"rate": 50},
    "both": {"max_in_progress": 3, "rate": 50},
}


def tenant(call: logmq.TaskCall) -> str:
    return call.arguments["tenant"]


class Platform:
    """Two tasks in two queues share a limit. A job with a pause asks for that pause in its first run."""

    def __init__(self, simulation: Simulation, **numbers: Any) -> None:
        self.mq = simulation.client()
        self.starts: list[tuple[str, float, int]] = []
        self._simulation = simulation
        self._began_s = simulation.now_s
        self._snoozed = set[str]()
        limit = logmq.Limit("api", key=tenant, **(numbers or LIMITS["places"]))

        async def call(tenant: str, pause: float = 0, takes: float = 0) -> None:
            job = logmq.current_job()
            self.starts.append((tenant, simulation.now_s - self._began_s, job.attempt))
            if pause and job.uuid not in self._snoozed:
                self._snoozed.add(job.uuid)
                await asyncio.sleep(takes)
                raise logmq.Snooze(pause, whole_key=True)

        self.push = self.mq.task(name="push", limit=limit)(call)
        self.pull = self.mq.task(name="pull", limit=limit, queue="other")(call)

    def work(self, **options: Any) -> asyncio.Task:
        return asyncio.create_task(self._simulation.work(self.mq, concurrency=10, **options))

    def times_of(self, tenant: str) -> list[float]:
        return [time_s for one, time_s, _ in self.starts if one == tenant]


@pytest.mark.parametrize("limit", LIMITS)
@on_one_broker
async def test_no_job_of_the_key_starts_in_any_queue_and_other_keys_go_on(simulation: Simulation, limit) -> None:
    platform = Platform(simulation, **LIMITS[limit])
    working = platform.work()
    jobs = [await platform.push.enqueue("acme", pause=30)]
    await asyncio.sleep(2)
    for task in (platform.push, platform.pull):
        jobs += [await task.enqueue(name) for name in ["acme"] * 5 + ["globex"]]
    for job in jobs:
        await job.result(timeout=60)
    working.cancel()

    first_s, *later_s = platform.times_of("acme")
    assert len(later_s) == 11
    assert first_s + 30 <= min(later_s) <= max(later_s) < first_s + 31
    assert max(platform.times_of("globex")) < 4
    assert {attempt for _, _, attempt in platform.starts} == {1}


@on_one_broker
async def test_the_rate_holds_when_the_pause_is_over(simulation: Simulation) -> None:
    platform = Platform(simulation, rate=0.5)
    for pause in (30, 0, 0):
        await platform.push.enqueue("acme", pause)
    await platform.work(timeout=35)
    first_s, *later_s = platform.times_of("acme")
    assert [round(time_s - first_s) for time_s in later_s] == [30, 32, 34]


@pytest.mark.parametrize("pauses", [(60, 5), (5, 60)])
@on_one_broker
async def test_the_longest_pause_counts(simulation: Simulation, pauses) -> None:
    platform = Platform(simulation)
    await platform.push.enqueue("acme", pauses[0], takes=1)
    await platform.pull.enqueue("acme", pauses[1], takes=2)
    await platform.work(timeout=65)
    later_s = platform.times_of("acme")[2:]
    assert len(later_s) == 2
    assert 61 <= min(later_s) <= max(later_s) < 64


@on_one_broker
async def test_a_limit_without_keys_pauses_as_a_whole(simulation: Simulation) -> None:
    platform = Platform(simulation)
    push = platform.push.using(limit=logmq.Limit("all", max_in_progress=3))
    working = platform.work()
    await push.enqueue("acme", pause=30)
    await asyncio.sleep(2)
    await (await push.enqueue("globex")).result(timeout=60)
    working.cancel()
    assert 30 <= platform.times_of("globex")[0] < 32


@on_one_broker
async def test_no_job_of_the_key_is_prefetched(simulation: Simulation) -> None:
    platform = Platform(simulation, max_in_progress=200)
    working = platform.work(prefetch="auto")
    for _ in range(3):  # the worker learns that these jobs are quick
        await asyncio.gather(*[(await platform.push.enqueue("globex")).result() for _ in range(30)])
    await platform.push.enqueue("acme", pause=30)
    await asyncio.sleep(1)
    await platform.mq.enqueue_many(platform.push.bind(name) for name in ["globex", "acme"] * 100)
    await asyncio.sleep(20)
    working.cancel()
    assert (len(platform.times_of("acme")), len(platform.times_of("globex"))) == (1, 190)


@on_one_broker
async def test_no_event_of_the_key_is_prefetched_behind_others_with_its_message_key(simulation: Simulation) -> None:
    mq, handled = simulation.client(), []
    topic = mq.topic("calls", str)

    @topic.handler("platform")
    async def handle(tenant: str) -> None:
        handled.append(tenant)
        if tenant == "throttled":
            raise logmq.Snooze(30, whole_key=True)

    limit = {"logmq-job-limit": "api", "logmq-job-limit-places": "10"}
    working = asyncio.create_task(simulation.work(mq, concurrency=1, prefetch="auto"))
    await topic.send_many(["quick"] * 200, key="a")
    await topic.send("throttled", key="b", headers=limit)
    await asyncio.sleep(5)
    async with topic.buffered() as buffer:
        for _ in range(200):
            await buffer.send("quick", key="a")
        await buffer.send("paused", key="a", headers=limit)
    await asyncio.sleep(10)
    working.cancel()
    assert (handled.count("quick"), handled.count("paused")) == (400, 0)


@on_both_engines
async def test_the_pause_and_its_early_end_survive_the_loss_of_the_broker(simulation: Simulation) -> None:
    platform = Platform(simulation)
    working = platform.work()
    snoozed = await platform.push.enqueue("acme", pause=3600)
    await asyncio.sleep(3)
    await snoozed.cancel()  # the pause does not depend on its job
    await simulation.stop_all_brokers(1, "cut_power")
    held = await platform.pull.enqueue("acme")
    await asyncio.sleep(40)
    assert len(platform.starts) == 1

    (key,) = (await simulation.http("GET", "/groups/tasks/queues/tasks.queue.other/keys")).json["keys"]
    assert key["waits_for"] == "pause"
    assert f"a job has paused its key {key['hash']} until " in (await held.status()).wait_reason
    assert [await platform.mq.resume_key(key["hash"]) for _ in range(2)] == [True, False]
    await held.result(timeout=1)

    await simulation.stop_all_brokers(1, "cut_power")
    await (await platform.push.enqueue("acme")).result(timeout=40)
    working.cancel()


@on_one_broker
async def test_the_pause_outlives_the_queue_of_its_job(simulation: Simulation) -> None:
    platform = Platform(simulation)
    await platform.pull.enqueue("acme", pause=3600)
    await platform.work(timeout=2)
    await platform.mq.queue("tasks", "tasks.queue.other").delete()
    await simulation.stop_all_brokers(1)
    await platform.push.enqueue("acme")
    await platform.work(timeout=10)
    assert len(platform.starts) == 1


@on_one_broker
async def test_a_job_without_a_limit_only_snoozes_and_that_is_logged_once(simulation: Simulation, caplog) -> None:
    platform = Platform(simulation)
    plain = platform.mq.task(name="without a limit")(platform.push.__wrapped__)
    for pause in (30, 30, 0):
        await plain.enqueue("acme", pause)
    await platform.work(timeout=35)
    assert sorted(round(time_s, -1) for time_s in platform.times_of("acme")) == [0, 0, 0, 30, 30]
    assert sum("task without a limit has no limit" in message for message in caplog.messages) == 1


@on_one_broker
async def test_the_number_of_pauses_is_limited_and_ended_ones_do_not_count(simulation: Simulation, monkeypatch) -> None:
    monkeypatch.setattr(pausing, "PAUSED_KEYS_MAX", 1)
    platform = Platform(simulation)
    queue = platform.mq.queue("tasks", "tasks.queue.default")
    working = platform.work()
    await (await platform.push.enqueue("acme", pause=5)).result()
    await platform.push.enqueue("globex", pause=30)
    await asyncio.sleep(1)
    assert not (await queue.info()).problems

    await platform.push.enqueue("initech", pause=30)
    await asyncio.sleep(1)
    await (await platform.push.enqueue("initech")).result(timeout=1)
    (problem,) = (await queue.info()).problems
    assert "1 keys are paused already" in problem
    working.cancel()
