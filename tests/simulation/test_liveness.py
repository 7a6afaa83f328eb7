"""The rule for dead connections, in virtual time, on sockets whose counters the test sets."""

import asyncio
from math import inf

import pytest
from tests.simulation.network import Socket
from tests.simulation.product.simulation import Simulation, on_one_broker

from logmq.runtime.clock import monotonic
from logmq.runtime.liveness import DEAD, Wait, Watchdog


class Peer:
    """Answers probes, and notes why waits are given up."""

    def __init__(self) -> None:
        self.probe_count = 0
        self.is_reachable = True
        self.reasons: list[str] = []
        self.watchdog = Watchdog(self._probe)

    async def _probe(self, _address: str) -> None:
        self.probe_count += 1
        if not self.is_reachable:
            raise ConnectionRefusedError

    def wait(self, timeout_s: float = inf, **fields: object) -> None:
        self.watchdog.watch(Wait("peer", monotonic(), timeout_s, self.reasons.append, **fields))


@on_one_broker
async def test_siblings_share_a_probe_and_a_long_poll_gets_its_time(simulation: Simulation) -> None:
    peer = Peer()
    peer.wait(hold_s=10)
    for _ in range(20):
        peer.wait()
        await asyncio.sleep(0.1)
    await asyncio.sleep(8)
    assert peer.reasons == 20 * [DEAD]
    await asyncio.sleep(2)
    assert (len(peer.reasons), peer.probe_count) == (21, 1)


@on_one_broker
async def test_only_the_timeout_ends_a_wait_for_an_unreachable_peer(simulation: Simulation) -> None:
    """The acknowledged bytes of later requests do not extend it."""
    peer, socket = Peer(), Socket()
    peer.is_reachable = False
    peer.wait(10, socket=socket)
    for size in range(105):
        socket.written_size = socket.acknowledged_size = size
        await asyncio.sleep(0.1)
    assert peer.reasons == ["no answer within 10 s"]
    assert peer.probe_count <= 5


@on_one_broker
async def test_a_request_that_is_always_slow_finishes(simulation: Simulation) -> None:
    watchdog = Peer().watchdog
    for _ in range(2):
        with pytest.raises(ConnectionError):
            async with watchdog.watching("peer", inf, ConnectionError):
                await asyncio.sleep(40)
    async with watchdog.watching("peer", inf, ConnectionError):
        await asyncio.sleep(40)


@on_one_broker
async def test_a_proxy_gets_time_to_pass_a_large_request_on(simulation: Simulation) -> None:
    async with Peer().watchdog.watching("peer", inf, ConnectionError, socket=Socket(), size=1_000_000):
        await asyncio.sleep(1_000_000 / 64_000)


@pytest.mark.parametrize(("silent_s", "reasons"), [(3.1, []), (inf, [DEAD])])
@on_one_broker
async def test_a_last_chance_lasts_for_another_retransmission(simulation: Simulation, silent_s, reasons) -> None:
    def silence_s() -> float:
        passed_s = simulation.now_s - began_s
        return passed_s if passed_s < silent_s else 0

    peer, began_s = Peer(), simulation.now_s
    peer.wait(socket=Socket(silence_s), hold_s=inf, is_last_chance=True)
    await asyncio.sleep(5)
    assert (peer.probe_count, peer.reasons) == (1, reasons)
