"""After a leader has refused an append, it also refuses the ones that follow it."""

from pathlib import Path
from typing import cast

from tests.contract.stores import Bench, append, make_backend
from tests.unit.peers.network import Network

from logmq.errors import NotLeader
from logmq.model import TopicPartition
from logmq.peers.led_appends import LedAppends
from logmq.storage.engine import Appended, LogStore

A = TopicPartition("t", 0)


async def test_nothing_passes_what_was_refused(tmp_path: Path) -> None:
    """After a temporary refusal, the leader accepts appends only when the caller has started again."""
    bench = Bench()
    bench.spec("t")
    async with make_backend("simulated", tmp_path).open(bench) as store:
        network = Network(store)
        broker = network.broker(1)
        led = LedAppends(cast(LogStore, broker.store))

        async def send(caller: int, payload: bytes, *, follows: bool) -> type:
            (result,) = await led.append(caller, [append(A, payload)], atomic=False, follows=follows)
            return type(result)

        assert await send(1, b"first", follows=False) is NotLeader
        network.move(A, broker.node)
        assert await send(1, b"second", follows=True) is NotLeader
        assert await send(2, b"of another", follows=True) is Appended
        assert await send(1, b"first", follows=False) is Appended
        assert await send(1, b"second", follows=True) is Appended
