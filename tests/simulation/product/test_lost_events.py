"""What retention deletes before a group has read it is reported, also once the group has moved on."""

import asyncio

import pytest
from tests.simulation.product.simulation import on_both_engines, on_either_engine, on_one_broker

from logmq.broker.reporting.loss_watch import CHECK_INTERVAL_S, SHOWN_S
from logmq.limits import OFFSETS_EXPIRY_INTERVAL_S

DAY_S = 86_400
RETENTION = {"retention.ms": "1d"}
GROUPS = ["billing", "mail", "audit"]
"""In a cluster, some of them have another coordinator than the partition's leader."""


def problems(simulation) -> list[str]:
    return [one for host in simulation.hosts for one in host.broker.metrics.storage.problems.messages()]


def warnings(caplog) -> list[tuple[str, int]]:
    return sorted((one.group, one.lost_messages) for one in caplog.records if hasattr(one, "lost_messages"))


async def lost(simulation, group: str) -> list[int]:
    answer = await simulation.http("GET", f"/groups/{group}")
    return [one["lost"] for one in answer.json["offsets"]]


async def read_one(topic, group: str) -> None:
    async with topic.subscribe(group=group) as messages:
        await anext(messages)
        await messages.commit()


async def expire(simulation, mq) -> None:
    simulation.skip(2 * DAY_S)
    while (one := (await mq.describe_topic("orders")).partitions[0]).start_offset < one.end_offset:  # noqa: ASYNC110
        await asyncio.sleep(1)


async def orders_of(mq):
    await mq.create_topic("orders", settings=RETENTION)
    return mq.topic("orders")


@on_both_engines
async def test_a_group_that_stays_away_is_reported_until_it_is_deleted(simulation, caplog):
    orders = await orders_of(mq := simulation.client())
    await orders.send_many([b"order"] * 10)
    await read_one(orders, "billing")
    await mq.seek_group("healthy", "orders", "latest")
    await expire(simulation, mq)
    assert await mq.lag("billing", "orders") == 0
    assert (await lost(simulation, "billing"), await lost(simulation, "healthy")) == ([9], [0])

    await asyncio.sleep(2 * CHECK_INTERVAL_S + 1)
    [problem] = problems(simulation)
    assert "topic 'orders' that group 'billing' had not read (messages: 9)" in problem
    assert warnings(caplog) == [("billing", 9)]
    assert await lost(simulation, "billing") == [9]

    await mq.delete_group("billing")
    assert not problems(simulation)


@on_either_engine
async def test_a_group_that_skips_the_gap_at_once_is_reported_for_an_hour(simulation, caplog, monkeypatch):
    monkeypatch.setattr("logmq.broker.reporting.loss_watch.LossWatch._check_offsets", lambda _: asyncio.sleep(0))
    orders = await orders_of(mq := simulation.client())
    await orders.send_many([b"order"] * 10)
    for group in GROUPS:
        await read_one(orders, group)
    await expire(simulation, mq)

    await orders.send(b"new")
    for group in GROUPS:
        await read_one(orders, group)
    await asyncio.sleep(1)
    assert [await lost(simulation, group) for group in GROUPS] == [[9]] * 3
    assert warnings(caplog) == [(group, 9) for group in sorted(GROUPS)]
    assert len(problems(simulation)) == 3

    simulation.skip(SHOWN_S)
    await asyncio.sleep(CHECK_INTERVAL_S + 1)
    assert not problems(simulation) and await lost(simulation, "billing") == [0]


@on_one_broker
async def test_the_marker_of_a_transaction_is_no_loss(simulation):
    orders = await orders_of(mq := simulation.client())
    async with mq.transaction() as transaction:
        transaction.send(orders, b"order")
    await mq.seek_group("billing", "orders", 1, partition=0)
    assert (await mq.describe_topic("orders")).partitions[0].end_offset == 2
    await asyncio.sleep(CHECK_INTERVAL_S + 1)
    await expire(simulation, mq)

    await asyncio.sleep(CHECK_INTERVAL_S + 1)
    assert not problems(simulation) and await lost(simulation, "billing") == [0]

    await orders.send(b"new")
    await read_one(orders, "billing")
    assert not problems(simulation) and await lost(simulation, "billing") == [0]


@on_one_broker
async def test_a_restart_that_outlasts_the_retention_is_reported(simulation, caplog):
    orders = await orders_of(simulation.client())
    await orders.send_many([b"order"] * 10)
    await read_one(orders, "billing")

    restart = asyncio.create_task(simulation.hosts[0].restart(down_s=10))
    await asyncio.sleep(5)
    simulation.skip(2 * DAY_S)
    await restart
    await asyncio.sleep(3 * CHECK_INTERVAL_S)
    assert warnings(caplog) == [("billing", 9)] and len(problems(simulation)) == 1


@pytest.mark.slow
@on_either_engine
async def test_a_group_that_is_idle_for_weeks_keeps_its_offset_and_hears_of_its_loss(simulation):
    mq = simulation.client()
    await mq.create_topic("orders", settings={"retention.ms": "10d"})
    orders = mq.topic("orders")
    await orders.send_many([b"order"] * 10)
    await read_one(orders, "billing")
    simulation.skip(9 * DAY_S)
    await asyncio.sleep(3 * OFFSETS_EXPIRY_INTERVAL_S)
    assert await mq.lag("billing", "orders") == 9

    await expire(simulation, mq)
    await asyncio.sleep(2 * CHECK_INTERVAL_S + 1)
    [problem] = problems(simulation)
    assert "group 'billing' had not read (messages: 9)" in problem
