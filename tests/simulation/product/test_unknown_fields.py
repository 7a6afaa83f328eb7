"""A job with a field that a worker's class lacks waits for other code, whoever has sent it."""

import asyncio
from dataclasses import make_dataclass

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker

TOPIC = "tasks.queue.default"
OLD = make_dataclass("Refund", [("order", int)])
NEW = make_dataclass("Refund", [("order", int), ("amount", int)])
CALL = b'{"task": "refund", "args": [{"order": %d, "amount": 5}]}'


def application(simulation: Simulation, kind: type, runs: list):
    def refund(what) -> None:
        runs.append(vars(what))

    refund.__annotations__["what"] = kind
    mq = simulation.client()
    return mq, mq.task(name="refund")(refund)


@pytest.mark.parametrize("slots", [{"concurrency": 1}, {"processes": 1}], ids=["threads", "processes"])
@on_one_broker
async def test_an_old_worker_runs_only_the_calls_that_release_0_14_has_stored(simulation, slots):
    runs = []
    mq, refund = application(simulation, NEW, runs)
    await refund.enqueue(NEW(1, 5))
    await mq.topic(TOPIC).send(CALL % 2)
    await mq.schedule("new", refund.bind(NEW(3, 5)), every=3600)
    await mq.topic(TOPIC).schedule("old", CALL % 4, every=3600)  # as that release has stored its schedules
    for name in ("new", "old"):
        await mq.topic(TOPIC).run_schedule(name)

    simulation.party("old").start(simulation.work(application(simulation, OLD, runs)[0], **slots))
    await asyncio.sleep(10)
    assert runs == [{"order": 4}]

    simulation.party("new").start(simulation.work(mq, **slots))
    await asyncio.sleep(10)
    assert sorted([(one["order"], one["amount"]) for one in runs[1:]]) == [(1, 5), (2, 5), (3, 5)]
