"""In a cluster, an append whose records are stored without its producer's progress is not stored again."""

import asyncio

import pytest
from tests.unit.broker.queues.rig import on_a_cluster

from logmq.broker.streams import appending
from logmq.broker.streams.appending import StreamAppend, append
from logmq.broker.streams.creating import StreamSpec, create
from logmq.broker.streams.state import StreamProducer
from logmq.broker.streams.table import TABLE, StreamTable
from logmq.errors import Unavailable
from logmq.model import TopicPartition


def leader_of_table(rig):
    (server,) = [one for one in rig.cluster.servers if one.broker.led.leads(TopicPartition(TABLE, 0))]
    return server


async def stream_of_another_leader(rig) -> str:
    await rig.broker.streams.coordinators.create_topic()
    await asyncio.sleep(1)
    broker = leader_of_table(rig).broker
    for name in map(str, range(20)):
        await create(broker.streams, name, StreamSpec("text/plain", None, None, False, b"", None), lambda _: None)
        if not broker.led.leads(TopicPartition(name, 0)):
            return name
    raise AssertionError("one broker leads everything")


async def send(rig, name: str, seq: int) -> None:
    streams = leader_of_table(rig).broker.streams
    entry = StreamAppend(b"%d" % seq, "text/plain", False, StreamProducer("p", 0, seq), None)
    await append(streams, await streams.find(name), entry)


async def crash_before_the_row(rig, name: str, seq: int) -> None:
    async def crash(*_: object) -> None:
        raise Unavailable("crashed")

    with pytest.MonkeyPatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(StreamTable, "write", crash)
        await send(rig, name, seq)


@pytest.mark.parametrize("unnumbered", [(), (0,), (1,)], ids=["same version", "unknown producer", "gap"])
@on_a_cluster
async def test_the_repeated_append_is_stored_once(rig, unnumbered):
    """The appends in `unnumbered` are stored as by an earlier version."""
    name = await stream_of_another_leader(rig)
    for seq in range(1 + max(unnumbered, default=0)):
        with pytest.MonkeyPatch.context() as patch:
            if seq in unnumbered:
                patch.setattr(appending, "store_once", lambda records, _, store: store(records))
            await send(rig, name, seq)

    await crash_before_the_row(rig, name, seq + 1)
    await rig.cluster.replace(leader_of_table(rig), is_killed=True)
    await asyncio.sleep(10)
    await send(rig, name, seq + 1)
    await send(rig, name, seq + 2)
    assert [record.value for record in await rig.read(name)] == [b"%d" % one for one in range(seq + 3)]
