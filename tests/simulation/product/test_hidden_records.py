"""A copy, an export or an emptying covers the records that an open transaction hides, or fails and changes nothing."""

import asyncio

import pytest
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import on_both_engines, on_one_broker
from tests.simulation.product.test_boundaries import OLD_HOME, open_transaction

from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.remote.reading import MessageSource

COPY = ("POST", "/topics/t/copies", {"to": "copy"})
EMPTY = ("DELETE", "/topics/t/records")


async def held_back(simulation):
    """Ten messages, an open transaction and 100 more, beside one message in the other partition.

    Returns a client, and a function that aborts the transaction.
    """
    mq = simulation.client()
    await mq.create_topic("t", 2)
    await mq.topic("t", int).send(-1, partition=1 - OLD_HOME)
    await mq.topic("t", int).send_many(range(10), partition=OLD_HOME)
    await asyncio.sleep(1)
    abort = await open_transaction(simulation)
    await asyncio.sleep(1)
    await mq.topic("t", int).send_many(range(10, 110), partition=OLD_HOME)
    return mq, abort


async def values(mq, name):
    return sorted([one.value async for one in mq.topic(name, int).read()])


async def exported(simulation, until=None, partition=None):
    server = Address(simulation.hosts[0].name, PORT)
    source = await MessageSource.open(server, "t", partition, None, 10, follows=False)
    source = await source.with_detail(whole=True, can_omit=False, decodes=False)
    source = await source.past_transactions(until)
    source = await source.between("earliest", until)
    return sorted([int(one.value) async for _, messages in source.batches() for one in messages])


@on_both_engines
async def test_a_transaction_that_stays_open_is_named_and_nothing_is_changed(simulation):
    mq, abort = await held_back(simulation)
    until_now = ("POST", "/topics/t/copies", {"to": "copy", "until": "2100-01-01"})
    requests = [COPY, until_now, EMPTY, ("DELETE", f"/topics/t/records?before={OLD_HOME}:11")]
    for status, problem in await asyncio.gather(*[simulation.http(*request) for request in requests]):
        assert (status, problem["code"]) == (409, "TRANSACTION_OPEN")
        assert "transaction of 'dead'" in problem["detail"]
        assert f"t/{OLD_HOME} from offset 10" in problem["detail"]

    await abort()
    await asyncio.sleep(1)
    assert "copy" not in await mq.topics()
    assert await values(mq, "t") == list(range(-1, 110))


@on_both_engines
async def test_a_copy_and_an_emptying_wait_for_a_transaction(simulation):
    """The emptying spares the messages that arrive during its wait."""
    mq, abort = await held_back(simulation)
    copying = asyncio.create_task(simulation.http(*COPY))
    await asyncio.sleep(8)
    await abort()
    assert (await copying).status == 200
    assert await values(mq, "copy") == list(range(-1, 110))

    abort = await open_transaction(simulation)
    emptying = asyncio.create_task(simulation.http(*EMPTY))
    await asyncio.sleep(8)
    await mq.topic("t", int).send(110, partition=OLD_HOME)
    await abort()
    assert (await emptying).status == 204
    assert await values(mq, "t") == [110]


@on_one_broker
async def test_an_emptying_whose_client_has_gone_deletes_nothing(simulation):
    mq, abort = await held_back(simulation)
    emptying = asyncio.create_task(simulation.http(*EMPTY))
    await asyncio.sleep(1)
    emptying.cancel()
    await asyncio.sleep(5)
    await abort()
    await asyncio.sleep(1)
    assert await values(mq, "t") == list(range(-1, 110))


@on_one_broker
async def test_a_range_that_ends_before_the_transaction_is_not_refused(simulation):
    mq, _ = await held_back(simulation)
    last = [one async for one in mq.topic("t").read(partition=OLD_HOME)][-1]
    until = f"@{last.timestamp_ms + 1}"

    assert (await simulation.http("POST", "/topics/t/copies", {"to": "copy", "until": until})).status == 200
    assert await values(mq, "copy") == await exported(simulation, until) == list(range(-1, 10))
    assert await exported(simulation, "10", OLD_HOME) == list(range(10))
    assert await exported(simulation, partition=1 - OLD_HOME) == [-1]
    assert (await simulation.http("DELETE", f"/topics/t/records?before={OLD_HOME}:10")).status == 204
    assert await values(mq, "t") == [-1]


@on_one_broker
async def test_an_export_waits_for_a_transaction_or_names_it(simulation):
    _, abort = await held_back(simulation)
    for until in (None, "@4000000000000"):
        with pytest.raises(ServerError, match="transaction of 'dead'"):
            await exported(simulation, until)

    exporting = asyncio.create_task(exported(simulation))
    await asyncio.sleep(8)
    await abort()
    assert await exporting == list(range(-1, 110))
