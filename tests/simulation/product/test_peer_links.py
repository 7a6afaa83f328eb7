"""The connection between two brokers on a network that forgets it, or is slow."""

import asyncio

import pytest
from tests.simulation.product.simulation import on_a_cluster, on_one_broker

from logmq.errors import Unavailable
from logmq.limits import PEER_CALL_TIME_MAX_S
from logmq.peers.handshake import PeerIdentity
from logmq.peers.link import Procedure
from logmq.peers.peers import Peers
from logmq.peers.service import PeerService, Reply
from logmq.storage.engine import Node

ECHO_AFTER = Procedure("echo", float, float)
NODE = Node(2, "answerer", 1)


class Pair:
    def __init__(self, simulation):
        self.connection_count = 0
        self.answerer = simulation.party(NODE.host)
        self._service = PeerService(lambda: asyncio.sleep(0, PeerIdentity(2, bytes(32))))
        self._service.serve(ECHO_AFTER, lambda delay_s, body: asyncio.sleep(delay_s, Reply(delay_s, [body])))
        self._peers = Peers(lambda: asyncio.sleep(0, PeerIdentity(1, bytes(32))))
        simulation.network.listen(self.answerer, self._accept)

    def _accept(self, _address):
        self.connection_count += 1
        return self._service.new()

    async def echo(self, body=b"a", delay_s=0.0):
        assert (await self._peers.ask(NODE, ECHO_AFTER, delay_s, [body])).body == body


@pytest.mark.parametrize("by_proxy", [False, True])
@on_one_broker
async def test_a_dropped_connection_is_replaced_within_five_seconds(simulation, by_proxy):
    pair = Pair(simulation)
    await pair.echo()
    simulation.network.drop_connections(pair.answerer, by_proxy=by_proxy)
    async with asyncio.timeout(5):
        with pytest.raises(Unavailable, match="outcome of the request is unknown"):
            await pair.echo()
        await pair.echo()


@on_one_broker
async def test_an_idle_connection_is_replaced_before_a_call_needs_it(simulation):
    pair = Pair(simulation)
    await pair.echo()
    simulation.network.drop_connections(pair.answerer, by_proxy=True)
    await asyncio.sleep(5)
    await pair.echo()


@on_one_broker
async def test_a_slow_call_keeps_its_connection_and_its_timeout(simulation):
    pair = Pair(simulation)
    await pair.echo(delay_s=PEER_CALL_TIME_MAX_S - 1)
    with pytest.raises(Unavailable, match="did not answer within"):
        await pair.echo(delay_s=PEER_CALL_TIME_MAX_S + 1)
    assert pair.connection_count == 1


@on_one_broker
async def test_a_call_outlasts_a_frozen_broker(simulation):
    pair = Pair(simulation)
    await pair.echo()
    pair.answerer.freeze()
    asyncio.get_running_loop().call_later(10, pair.answerer.thaw)
    await pair.echo()


@on_one_broker
async def test_a_call_on_a_slow_link_may_take_longer_than_its_timeout(simulation):
    pair = Pair(simulation)
    simulation.network.limit_rate(pair.answerer, 64_000)
    await pair.echo(bytes(3_000_000))
    assert simulation.now_s > 3 * PEER_CALL_TIME_MAX_S


@on_a_cluster
async def test_workers_that_leave_during_a_silent_drop_delay_no_job(simulation):
    """Their takes were forwarded, and the coordinator notices neither the drop nor the cancellations."""
    take = "/groups/g/queues/t/take?timeout_ms=20000"
    await simulation.http("POST", "/topics/t/records", {"value": "first"})
    await simulation.http("POST", f"{take}&lock_ms=3600000")
    leaving = [asyncio.create_task(simulation.http("POST", take)) for _ in range(6)]
    await asyncio.sleep(0.5)

    simulation.network.drop_connections_among({host.party for host in simulation.hosts})
    for worker in leaving:
        worker.cancel()
    await asyncio.sleep(6)

    await simulation.http("POST", "/topics/t/records", {"value": "second"})
    jobs = (await simulation.http("POST", take)).json["jobs"]
    assert [job["attempt"] for job in jobs] == [1]
