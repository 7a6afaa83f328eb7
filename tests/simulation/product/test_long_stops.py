"""After a stop that outlasts a retention, nothing is deleted before its owner has said that it may be."""

import asyncio
from typing import Any

import pytest
from tests.simulation.product.simulation import (
    Simulation,
    on_a_cluster,
    on_both_engines,
    on_either_engine,
    on_one_broker,
)

from logmq.broker.queue_topics import automatic_letter_topic, results_topic
from logmq.broker.queues.coordination import outbox_wait
from logmq.broker.queues.coordination.loading import Loading
from logmq.broker.queues.records.results import Results
from logmq.errors import Unavailable
from logmq.model import TopicPartition
from logmq.wire.job_records import new_uuid

pytestmark = pytest.mark.slow

SETTINGS = {"retention_check_interval_ms": 1000, "checkpoint_interval_ms": 1000}
DAY_S = 86_400
SETTLE_S = 25
"""Enough for all periodic work, and for retention to follow."""
GROUP = "shop"
TOPIC = "jobs"
QUEUE = f"/groups/{GROUP}/queues/{TOPIC}"
RESULTS = results_topic(GROUP, TOPIC)


@pytest.fixture(autouse=True)
def late_owners(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let retention always come before the periodic work of the queues."""
    monkeypatch.setattr("logmq.broker.queues.operations.queues._TIDY_INTERVAL_S", 5)


class Shop:
    """An application with one queue, whose jobs a test takes and ends by hand."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.mq = simulation.client()
        self.queue = self.mq.queue(GROUP, TOPIC)

    async def set_up(self, **settings: Any) -> None:
        await self.mq.create_topic(TOPIC, settings={"retention.ms": "1h"})
        await self.mq.convert_topic(TOPIC)
        await self.queue.create()
        await self.configure({"queue.job.records": "true", **settings})

    async def configure(self, settings: dict[str, str]) -> None:
        await self.call("PATCH", f"/groups/{GROUP}/settings", {"settings": settings})

    async def call(self, method: str, target: str, body: object = None) -> Any:
        response = await self.simulation.http(method, target, body)
        assert response.status < 300, response
        return response.json

    async def enqueue(self, **options: str) -> str:
        uuid = new_uuid(self.simulation.hosts[0].party.now_ms())
        headers = {f"logmq-job-{name}": text for name, text in options.items()}
        await self.mq.topic(TOPIC).send(b'{"task": "step", "id": "%s"}' % uuid.encode(), headers=headers)
        return uuid

    async def end_next(self, outcome: str, **fields: object) -> str:
        """Take the next job and end it. Returns its id."""
        (job,) = (await self.call("POST", f"{QUEUE}/take?timeout_ms=20000"))["jobs"]
        await self.call("POST", f"{QUEUE}/{outcome}", {"receipt": job["receipt"], **fields})
        return job["id"]

    async def run_parent(self) -> str:
        """Run a job whose result is 7, and give all periodic work time to see that nothing needs that result."""
        uuid = await self.enqueue()
        await self.end_next("done", result=7)
        await asyncio.sleep(SETTLE_S)
        return uuid

    async def results_of_parents(self, id: str) -> list[object]:
        parents = (await self.call("GET", f"{QUEUE}/jobs/{id}/parents?results=true"))["parents"]
        return [parent["job"] and parent["job"]["result"] for parent in parents]

    async def report_outbox(self, **report: int) -> None:
        await self.call("PUT", f"/groups/{GROUP}/outboxes/default", report)

    async def first_offset(self, topic: str = RESULTS) -> int:
        broker = self.simulation.hosts[0].broker
        await broker.refresh_bounds([TopicPartition(topic, 0)])
        return broker.records.bounds(TopicPartition(topic, 0)).log_start_offset

    def problems(self) -> str:
        return "\n".join(one for host in self.simulation.hosts for one in host.broker.store.metrics.problems.messages())


async def shop_on(simulation: Simulation, **settings: Any) -> Shop:
    shop = Shop(simulation)
    await shop.set_up(**settings)
    return shop


@pytest.mark.parametrize("how", ["restart", "kill"])
@on_either_engine(**SETTINGS)
async def test_a_child_that_was_enqueued_just_before_the_stop_gets_its_parents_result(simulation, how: str) -> None:
    shop = await shop_on(simulation)
    await shop.enqueue(after=await shop.run_parent(), delay="2d")
    await simulation.stop_all_brokers(3 * DAY_S, how)
    await asyncio.sleep(SETTLE_S)

    assert await shop.results_of_parents("0-1") == [7]
    assert await shop.end_next("done") == "0-1"
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset() > 0


@on_both_engines(**SETTINGS)
async def test_a_child_outlasts_a_suspension_of_all_machines(simulation) -> None:
    shop = await shop_on(simulation)
    await shop.enqueue(after=await shop.run_parent(), delay="2d")
    simulation.skip(3 * DAY_S)
    await asyncio.sleep(30)
    assert await shop.results_of_parents("0-1") == [7]


@on_both_engines(**SETTINGS)
async def test_a_retention_that_was_raised_just_before_the_stop_counts(simulation) -> None:
    shop = await shop_on(simulation)
    await shop.run_parent()
    await shop.configure({"queue.result.retention.ms": "7d"})
    await simulation.stop_all_brokers(3 * DAY_S, "kill")
    await asyncio.sleep(SETTLE_S)
    assert (await shop.call("GET", f"{QUEUE}/jobs/0-0"))["result"] == 7

    await simulation.stop_all_brokers(5 * DAY_S)
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset() > 0


@on_one_broker
async def test_a_broker_that_runs_for_only_two_seconds_deletes_expired_results(simulation, monkeypatch) -> None:
    monkeypatch.undo()  # the owners are as quick as usual
    shop = await shop_on(simulation)
    await shop.run_parent()
    await simulation.stop_all_brokers(3 * DAY_S)
    await asyncio.sleep(2)
    assert await shop.first_offset() > 0


@on_one_broker(**SETTINGS)
async def test_the_results_that_follow_a_duplicate_expire_in_an_idle_queue(simulation) -> None:
    shop = await shop_on(simulation)
    for _ in range(2):
        await shop.enqueue(**{"dedup-id": "same"})
    await shop.end_next("done", result=1)
    await asyncio.sleep(1)
    await shop.run_parent()
    simulation.skip(3 * DAY_S)
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset() == 3


@pytest.mark.parametrize("has_child", [False, True])
@on_either_engine(**SETTINGS)
async def test_a_size_limit_deletes_unexpired_results_unless_a_child_may_need_them(simulation, has_child: bool) -> None:
    shop = await shop_on(simulation)
    parent = await shop.run_parent()
    await shop.call("PATCH", f"/topics/{RESULTS}", {"settings": {"retention.bytes": "1000", "segment.bytes": "1024"}})
    if has_child:
        await shop.enqueue(after=parent, delay="1h")
        await asyncio.sleep(SETTLE_S)
    for _ in range(5):
        await shop.enqueue()
        await shop.end_next("done", result="x" * 1000)
        await asyncio.sleep(2)
    await asyncio.sleep(SETTLE_S)
    assert (await shop.first_offset() == 0) == has_child


@on_either_engine(**SETTINGS)
async def test_a_failed_child_that_is_retried_after_16_days_gets_its_parents_result(simulation) -> None:
    shop = await shop_on(simulation)
    await shop.enqueue(after=await shop.run_parent())
    child = await shop.end_next("reject")
    await asyncio.sleep(SETTLE_S)
    await simulation.stop_all_brokers(16 * DAY_S)
    await asyncio.sleep(SETTLE_S)

    assert await shop.queue.retry(child) == 1
    assert await shop.results_of_parents(child) == [7]


@on_one_broker(**SETTINGS)
async def test_a_failed_child_keeps_all_results_for_14_days_after_a_copy_has_failed(simulation, monkeypatch) -> None:
    async def refuse(*_: object) -> int:
        raise Unavailable("the results topic refuses writes")

    monkeypatch.setattr(Results, "_copy_batch", refuse)
    shop = await shop_on(simulation)
    await shop.enqueue(after=await shop.run_parent())
    await shop.end_next("reject")
    await simulation.stop_all_brokers(16 * DAY_S)
    await asyncio.sleep(60 + SETTLE_S)
    assert await shop.first_offset() == 0
    assert "those of parents cannot be copied" in shop.problems()

    simulation.skip(14 * DAY_S)
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset() > 0


@on_either_engine(**SETTINGS)
async def test_a_child_that_waited_in_an_outbox_gets_its_parents_result(simulation) -> None:
    shop = await shop_on(simulation)
    await shop.report_outbox()
    parent = await shop.run_parent()
    await simulation.stop_all_brokers(3 * DAY_S)
    await asyncio.sleep(SETTLE_S)
    await shop.report_outbox(backlog=1, oldest_age_ms=2 * DAY_S * 1000)
    await asyncio.sleep(SETTLE_S)

    await shop.enqueue(after=parent, delay="1h")
    await shop.report_outbox(backlog=5, oldest_age_ms=200)  # a busy outbox is never empty
    await asyncio.sleep(SETTLE_S)
    await simulation.stop_all_brokers(10, "kill")
    await asyncio.sleep(SETTLE_S)
    await shop.report_outbox()
    await asyncio.sleep(60 + SETTLE_S)
    assert await shop.first_offset() > 0
    assert await shop.results_of_parents("0-1") == [7]


@on_either_engine(**SETTINGS)
async def test_a_child_in_an_outbox_whose_workers_are_down_gets_its_parents_result(simulation) -> None:
    shop = await shop_on(simulation, **{"queue.result.retention.ms": "100s"})
    parent = await shop.run_parent()
    await shop.report_outbox()
    await asyncio.sleep(200)

    await shop.enqueue(after=parent, delay="1h")
    for _ in range(10):
        await shop.report_outbox()
        await asyncio.sleep(5)
    assert await shop.first_offset() > 0
    assert await shop.results_of_parents("0-1") == [7]


@on_one_broker(**SETTINGS)
async def test_an_outbox_without_a_relay_is_reported_and_keeps_results_for_a_limited_time(simulation, monkeypatch):
    monkeypatch.setattr(outbox_wait, "UNRELEASED_TIME_MAX_MS", 20_000)
    monkeypatch.setattr(outbox_wait, "OUTBOX_WAIT_MAX_MS", 60_000)
    shop = await shop_on(simulation)
    await shop.report_outbox()
    await shop.run_parent()
    await simulation.stop_all_brokers(3 * DAY_S)
    simulation.skip(DAY_S)  # that is no running time
    await asyncio.sleep(50)
    assert await shop.first_offset() == 0
    assert "may be waiting in an outbox" in shop.problems()

    await asyncio.sleep(15 + SETTLE_S)
    assert await shop.first_offset() > 0
    assert not shop.problems()


@pytest.mark.parametrize("letters", ["*", "failures"])
@on_either_engine(**SETTINGS)
async def test_the_letter_of_a_job_that_failed_just_before_the_stop_is_held(simulation, letters: str) -> None:
    name = automatic_letter_topic(GROUP, TOPIC) if letters == "*" else letters
    shop = await shop_on(simulation)
    await shop.mq.create_topic(name, settings={"retention.ms": "1h"})
    await asyncio.sleep(SETTLE_S)
    await shop.enqueue()
    await shop.configure({"queue.retention.hold.failed": "true", "errors.deadletterqueue.topic.name": letters})
    await asyncio.sleep(0.1)
    failed = await shop.end_next("reject")
    await simulation.stop_all_brokers(3 * DAY_S, "kill")
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset(name) == 0

    assert await shop.queue.retry(failed) == 1
    assert await shop.end_next("done") == failed
    await asyncio.sleep(SETTLE_S)
    assert await shop.first_offset(name) == 1


@on_either_engine(**SETTINGS)
async def test_a_retry_withdraws_the_release_of_its_letter_before_it_returns(simulation) -> None:
    shop = await shop_on(simulation, **{"errors.deadletterqueue.topic.name": "failures"})
    await shop.mq.create_topic("failures", settings={"retention.ms": "1h"})
    await shop.enqueue()
    failed = await shop.end_next("reject")
    await asyncio.sleep(SETTLE_S)

    def release_point() -> int:
        return max(host.broker.queue_registry.held_from(TopicPartition("failures", 0)) for host in simulation.hosts)

    assert release_point() == 1
    await shop.queue.retry(failed)
    assert release_point() == 0


@on_one_broker(**SETTINGS)
async def test_a_topic_stays_owned_until_no_failed_job_has_a_letter_there(simulation) -> None:
    shop = await shop_on(simulation, **{"errors.deadletterqueue.topic.name": "failures"})
    await shop.mq.create_topic("failures")
    await shop.enqueue()
    failed = await shop.end_next("reject")
    await shop.configure({"errors.deadletterqueue.topic.name": "*"})
    await asyncio.sleep(SETTLE_S)
    registry = simulation.hosts[0].broker.queue_registry
    assert registry.of_group(GROUP)[TOPIC].letters == {"failures": {}}

    await shop.queue.cancel(failed)
    await asyncio.sleep(SETTLE_S)
    assert registry.held_from(TopicPartition("failures", 0)) is None


@on_a_cluster(**SETTINGS, cluster_lease_ms=600_000)
async def test_a_group_whose_queues_do_not_load_keeps_its_results_and_is_reported(simulation, monkeypatch) -> None:
    async def never_load(*_: object) -> None:
        await asyncio.Event().wait()

    shop = await shop_on(simulation)
    await shop.run_parent()
    monkeypatch.setattr("logmq.broker.queues.core.holds.UNRELEASED_TIME_MAX_MS", 10_000)
    monkeypatch.setattr(Loading, "_load", never_load)
    await simulation.stop_all_brokers(3 * DAY_S)
    await asyncio.sleep(20)
    assert await shop.first_offset() == 0
    assert f"the topics of group {GROUP} grow" in shop.problems()
