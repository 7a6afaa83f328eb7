"""The results of jobs are deleted with their topic, their queue or their group."""

from collections.abc import Iterator

import pytest
from tests.support.waiting import until

import logmq
from logmq.broker.queue_topics import results_topic
from logmq.testing import Broker

RESULTS = results_topic("g", "t")


@pytest.fixture
def log() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


def finish_a_job(log: Broker, result: str | None, group: str = "g") -> None:
    log.topic("t").send(b"job")
    for job in log.topic("t").jobs(group, timeout=0):
        with job:
            if result is not None:
                job.set_result(result)


@pytest.mark.parametrize("deleted", ["topic", "queue", "group"])
def test_results_are_deleted_and_a_new_job_with_the_same_id_has_none(log: Broker, deleted: str) -> None:
    """One result is in the results topic, and another is still on its way there."""
    finish_a_job(log, "moved", "other")
    finish_a_job(log, "moved")
    until(lambda: {RESULTS, results_topic("other", "t")} <= set(log.topics()))
    finish_a_job(log, "not moved yet")

    if deleted == "topic":
        log.delete_topic("t")
    elif deleted == "queue":
        log.queue("g", "t").delete()
    else:
        log.delete_group("g")
    assert RESULTS not in log.topics()
    log.move_time(5)
    assert RESULTS not in log.topics()
    assert (results_topic("other", "t") in log.topics()) == (deleted != "topic")

    finish_a_job(log, None)
    assert log.queue("g", "t").job("0-0").outcome is None


def test_a_queue_that_cannot_be_deleted_keeps_its_results(log: Broker) -> None:
    finish_a_job(log, "kept")
    until(lambda: RESULTS in log.topics())
    log.topic("t").send(b"running")
    with log.worker("g", ["t"]) as worker:
        worker.take()
        with pytest.raises(logmq.GroupHasMembers):
            log.queue("g", "t").delete()
    assert log.queue("g", "t").job("0-0").result == "kept"


def test_the_job_of_a_task_has_a_status_after_its_topic_was_recreated(log: Broker) -> None:
    """No worker has run since then, and the client believes that it has created the queue."""

    @log.task
    def double(number: int) -> int:
        return 2 * number

    old = double.enqueue(1)
    log.work(timeout=0)
    assert old.status().result == 2
    log.delete_topic("tasks.queue.default")

    new = double.enqueue(2)
    assert (new.id, new.status().state, new.status().result) == (old.id, "ready", None)
    log.delete_topic("tasks.queue.default")
    assert double.enqueue(3).cancel()


async def test_the_same_holds_for_an_asynchronous_client(log: Broker) -> None:
    async with logmq.AsyncClient(log.address) as client:

        @client.task
        async def nothing() -> None: ...

        old = await nothing.enqueue()
        await client.delete_topic("tasks.queue.default")
        with pytest.raises(logmq.UnknownJob):
            await old.status()
        assert "tasks.queue.default" not in await client.topics()
        assert (await (await nothing.enqueue()).status()).state == "ready"
