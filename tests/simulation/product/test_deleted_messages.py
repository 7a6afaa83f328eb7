"""No cache serves a message that has been deleted, however it was deleted and whichever broker is asked."""

import asyncio

import pytest
from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation, on_a_cluster, on_both_engines

import logmq
from logmq.protocols.text.reading import ChunkCursor

SETTINGS = {"cluster_lease_ms": 600_000, "idle_timeout_ms": 86_400_000}
QUEUE = "/groups/g/queues/t"
SECRET = "secret-address"


async def compact(simulation: Simulation, mq: logmq.AsyncClient) -> None:
    await mq.topic("t").send(None, key="ada")
    await mq.alter_topic("t", settings={"cleanup.policy": "compact", "max.compaction.lag.ms": 1000})


async def empty(simulation: Simulation, mq: logmq.AsyncClient) -> None:
    await simulation.http("DELETE", "/topics/t/records")


async def expire(simulation: Simulation, mq: logmq.AsyncClient) -> None:
    await mq.alter_topic("t", settings={"retention.ms": 1000})


async def recreate(simulation: Simulation, mq: logmq.AsyncClient) -> None:
    await mq.delete_topic("t")
    await mq.create_topic("t", partitions=1)
    await mq.topic("t").send(b"another", key="bob")


each_deletion = pytest.mark.parametrize("delete", [compact, empty, expire, recreate])


async def store_secret(mq: logmq.AsyncClient) -> None:
    await mq.create_topic("t", partitions=1)
    await mq.topic("t").send(SECRET.encode(), key="ada")
    await mq.topic("t").send(b"kept", key="bob")


async def is_stored(mq: logmq.AsyncClient) -> bool:
    """Whether a read from the log, which passes no cache of messages, still finds the secret."""
    return any([message.value == SECRET.encode() async for message in mq.topic("t").read()])


async def pass_some_seconds(simulation: Simulation) -> None:
    simulation.skip(3)
    await asyncio.sleep(1.1)


@each_deletion
@on_both_engines(**SETTINGS)
async def test_a_deleted_message_is_neither_shown_as_a_job_nor_handed_out(simulation, delete):
    mq = simulation.client()
    await store_secret(mq)
    await mq.queue("g", "t").configure(hold_retention=False)
    await simulation.http("PUT", QUEUE)
    assert SECRET in repr(await simulation.http("GET", f"{QUEUE}/jobs/0-0"))

    await delete(simulation, mq)
    while await is_stored(mq):
        await pass_some_seconds(simulation)

    assert SECRET not in repr(await simulation.http("GET", f"{QUEUE}/jobs/0-0"))
    assert SECRET not in repr(await simulation.http("POST", f"{QUEUE}/take"))


@each_deletion
@on_both_engines(**SETTINGS)
async def test_a_text_connection_that_has_read_a_message_does_not_get_it_after_its_deletion(simulation, delete):
    """The connections keep reading, since a silent connection drops its messages anyway."""
    mq = simulation.client()
    await store_secret(mq)
    connections = [await asyncio.open_connection(host.name, PORT) for host in simulation.hosts]

    async def consume_at_each_broker() -> list[bool]:
        for _, writer in connections:
            writer.write(b"CONSUME t 0\n")
        return [SECRET.encode() in await reader.readline() for reader, _ in connections]

    assert all(await consume_at_each_broker())
    await delete(simulation, mq)
    while await is_stored(mq):
        await pass_some_seconds(simulation)
        await consume_at_each_broker()
    await asyncio.sleep(1)  # until all brokers know of a new topic

    is_served = await consume_at_each_broker()
    for _, writer in connections:
        writer.close()
    assert not any(is_served)


@on_a_cluster
async def test_a_text_connection_reads_a_batch_from_its_leader_only_once(simulation, monkeypatch):
    """Asking whether the messages still exist must not cost a read for each of them."""
    mq = simulation.client()
    await mq.create_topic("t", partitions=1)
    await mq.topic("t").send_many([b"%d" % number for number in range(50)])
    await asyncio.sleep(1)
    reads = []
    hold = ChunkCursor.hold
    monkeypatch.setattr(ChunkCursor, "hold", lambda *arguments: reads.append(1) or hold(*arguments))

    for host in simulation.hosts:
        reads.clear()
        reader, writer = await asyncio.open_connection(host.name, PORT)
        for offset in range(50):
            writer.write(b"CONSUME t %d\n" % offset)
            assert (await reader.readline()).split()[3] == b"%d" % offset
            await asyncio.sleep(0.03)
        writer.close()
        assert len(reads) <= 2  # the first read may be the one that tells the broker the partition's bounds
