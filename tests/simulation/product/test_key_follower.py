"""The broker's streams of a key miss no record, whenever it arrives."""

from contextlib import closing

from tests.simulation.product.simulation import on_one_broker

from logmq.protocols.http.records.key_follower import KeyFollower


@on_one_broker()
async def test_a_record_between_the_first_read_and_the_first_wait_ends_that_wait(simulation):
    host = simulation.hosts[0]
    async with simulation.client() as mq:
        await mq.topic("t").send(b"", key="other")
        with closing(KeyFollower(host.broker, "t", b"ada")) as follower:
            assert not (await host.party.start(follower.read(10, 1_000))).runs
            await mq.topic("t").send(b"news", key="ada")

            assert await host.party.start(follower.wait(60))
            assert (await host.party.start(follower.read(10, 1_000))).runs
