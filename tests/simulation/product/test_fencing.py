"""Once a topic's fencing tokens are revoked, what was sent with them is either readable or never stored."""

import asyncio
from operator import call

import pytest
from tests.simulation.parties import current_party
from tests.simulation.product.simulation import on_a_cluster, on_both_engines

import logmq
from logmq.api.kafka.cluster import CoordinatorClient
from logmq.api.kafka.requests import END_TXN
from logmq.wire.fencing import TokenRevoked, TokensRequest

PARTITIONS = range(6)


async def new_client(simulation):
    mq = simulation.client(timeout=120)
    await mq.create_topic("prices", len(PARTITIONS))
    await asyncio.sleep(10)  # a new cluster moves its leaders
    return mq


async def open_sender(mq, **options):
    return await mq._session().fenced_senders.open(TokensRequest("prices", **options))


async def send(mq, sender, partition: int) -> bool:
    """Returns whether the broker has taken the message."""
    buffer = mq._session().buffer_of(sender, mq.topic("prices")._codec, call)
    buffer.add(b"1", b"tea", None, None, partition)
    try:
        await buffer.flush()
    except logmq.SendError as error:
        if not isinstance(error.__cause__, TokenRevoked):
            raise
        return False
    return True


async def send_to_all(mq, sender) -> list[bool]:
    return await asyncio.gather(*[send(mq, sender, partition) for partition in PARTITIONS])


async def readable_count(mq) -> int:
    return len([message async for message in mq.topic("prices").read()])


@on_both_engines
async def test_only_a_revocation_ends_a_token(simulation):
    mq = await new_client(simulation)
    first = await open_sender(mq)
    await open_sender(mq)
    assert all(await send_to_all(mq, first))

    second = await open_sender(mq, revoke=True)
    assert not any(await send_to_all(mq, first))
    assert all(await send_to_all(mq, second))


@on_both_engines
async def test_a_revocation_waits_for_commits_in_progress(simulation):
    mq = await new_client(simulation)
    sender = await open_sender(mq)
    await send_to_all(mq, sender)
    simulation.slow_down_storage(3)
    sending = asyncio.create_task(send_to_all(mq, sender))
    await asyncio.sleep(0.5)

    other = simulation.client()
    await open_sender(other, revoke=True)
    assert await readable_count(other) == 2 * len(PARTITIONS)
    assert all(await sending)


@on_both_engines
async def test_a_revocation_does_not_wait_for_an_open_transaction(simulation, monkeypatch):
    ask = CoordinatorClient.ask

    async def end_late(self, api, *arguments):
        await asyncio.sleep(8 if api is END_TXN else 0)
        return await ask(self, api, *arguments)

    async def transact():
        async with mq.transaction() as transaction:
            transaction.send(mq.topic("prices"), b"0", partition=0)

    monkeypatch.setattr(CoordinatorClient, "ask", end_late)
    mq = await new_client(simulation)
    transacting = asyncio.create_task(transact())
    await asyncio.sleep(3)
    assert await send(mq, await open_sender(mq), 0)
    assert await readable_count(mq) == 0

    await open_sender(mq, revoke=True)
    assert await readable_count(mq) == 0
    await transacting


@on_both_engines
async def test_a_batch_whose_answer_was_lost_is_acknowledged_despite_its_token(simulation):
    mq = await new_client(simulation)
    sender = await open_sender(mq)
    await send(mq, sender, 0)
    simulation.slow_down_storage(1)
    sending = asyncio.create_task(send(mq, sender, 0))
    await asyncio.sleep(0.5)
    simulation.network.drop_connections(current_party(), noticed_s=20)

    await open_sender(simulation.client(), revoke=True)
    assert not sending.done()
    assert await sending
    assert await readable_count(mq) == 2


@on_a_cluster
async def test_a_token_does_not_return_with_its_leader(simulation):
    """Partitions move to the others while a broker is away, then back to it, and then to the others again."""
    mq = await new_client(simulation)
    host = simulation.hosts[0]
    away = asyncio.create_task(host.restart(down_s=10))
    await asyncio.sleep(5)
    sender = await open_sender(mq)

    await away
    await asyncio.sleep(20)
    await open_sender(mq, revoke=True)
    away = asyncio.create_task(host.restart(down_s=10))
    await asyncio.sleep(5)
    assert not any(await send_to_all(mq, sender))
    await away


@pytest.mark.parametrize("fault", ["restart", "cut_power"])
@on_both_engines
async def test_a_token_ends_with_its_broker(simulation, fault):
    mq = await new_client(simulation)
    sender = await open_sender(mq)
    for host in simulation.hosts:
        await getattr(host, fault)()
    assert not any(await send_to_all(mq, sender))
