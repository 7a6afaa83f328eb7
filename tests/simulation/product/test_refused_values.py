"""A bookmark, an argument or a header that LogMQ refuses fails a job at once, since no retry can cure the error."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from decimal import Decimal

import pytest
from tests.simulation.product.simulation import Simulation, on_one_broker
from tests.simulation.product.test_progress import work_for

import logmq


def lost_rows():
    yield 1
    raise ConnectionError


def lost_model():
    pydantic = pytest.importorskip("pydantic")

    class Customer(pydantic.BaseModel):
        name: str

        @pydantic.field_serializer("name")
        def look_up(self, _: str) -> str:
            raise ConnectionError

    return Customer(name="ada")


async def fail_on_its_own(_):
    raise TypeError("cannot store the argument")


async def catch_a_refusal(child):
    with suppress(TypeError):
        await child.enqueue(object())
    raise OSError("503")


async def enqueue_in_a_group(child):
    async with asyncio.TaskGroup() as steps:
        steps.create_task(child.enqueue(object()))


REFUSED = {
    "large bookmark": lambda _: logmq.current_job().save_bookmark("word " * 900),
    "bookmark without JSON": lambda _: logmq.current_job().save_bookmark(object()),
    "argument without JSON": lambda child: child.enqueue(object()),
    "argument that would change": lambda child: child.enqueue({"price": Decimal(19)}),
    "argument of the wrong type": lambda child: child.enqueue(rows=["one"]),
    "unknown argument": lambda child: child.enqueue(other=1),
    "reserved header": lambda child: child.using(headers={"logmq-job-due": "1"}).enqueue(),
    "header of the wrong type": lambda child: child.using(headers={"tenant": 1}).enqueue(),
    "undecided header": lambda child: child.using(unique=True, headers={"tenant": "acme"}).enqueue(),
    "large argument": lambda child: child.enqueue("x" * 2_000_000),
    "large argument among many": lambda child: child._definition.client.public.enqueue_many(
        [child.bind(), child.bind("x" * 2_000_000)]
    ),
    "id of the wrong type": lambda child: child.using(dedup_id=7).enqueue(),
    "empty id": lambda child: child.using(dedup_id="").enqueue(),
    "group": enqueue_in_a_group,
}
CURABLE = {
    "own error": fail_on_its_own,
    "caught refusal": catch_a_refusal,
    "failing generator": lambda child: child.enqueue(rows=lost_rows()),
    "failing serializer": lambda child: child.enqueue(lost_model()),
}


@pytest.mark.parametrize("case", [*REFUSED, *CURABLE])
@on_one_broker
async def test_only_a_refusal_that_is_not_caught_ends_the_attempts(simulation: Simulation, case) -> None:
    if case == "failing serializer":
        pytest.importorskip("pydantic")
    mq = simulation.client()

    @mq.task(name="child")
    async def child(payload=None, rows: Iterable[int] = ()) -> None:
        pass

    @mq.task(name="parent", max_attempts=3, backoff=0)
    async def parent() -> None:
        await (REFUSED | CURABLE)[case](child)

    job = await parent.enqueue()
    await work_for(simulation, mq, 3)
    status = await job.status()
    assert (status.state, status.attempts) == ("failed", 1 if case in REFUSED else 3)


@on_one_broker
async def test_an_event_that_is_never_skipped_is_retried_after_a_refusal(simulation: Simulation) -> None:
    mq = simulation.client()
    orders = mq.topic("orders", int)
    attempts = []

    @orders.handler(group="billing", backoff=0)
    async def bill(_: int) -> None:
        job = logmq.current_job()
        attempts.append(job.attempt)
        await job.save_bookmark(object() if job.attempt == 1 else 1)

    await orders.send(1, key="ada")
    await work_for(simulation, mq, 3)
    assert attempts == [1, 2]
