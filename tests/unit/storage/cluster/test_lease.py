"""A broker's lease: who is dead for the others, and who only had no time."""

import asyncio

from tests.simulation.cluster.virtual_time import VirtualLoop, run

from logmq.storage.cluster.services.lease import renew
from logmq.storage.cluster.services.services import ServiceTimeout

LEASE_S = 6.0


class Lease:
    """A lease in an etcd that may be away."""

    revision = 1

    def __init__(self) -> None:
        self.over = False
        self.away = False

    async def renew(self) -> bool:
        if self.away:
            await asyncio.sleep(1)
            raise ServiceTimeout("no answer in time")
        return not self.over

    async def withdraw(self) -> None:
        """See `Presence.withdraw`."""


def stand_still(seconds: float) -> None:
    """Let the whole process do nothing for a while, as on a machine that is too busy."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop)
    loop._virtual.now += seconds


async def lasts(lease: Lease, seconds: float) -> bool:
    """Whether the broker still renews its lease after this time."""
    renewing = asyncio.ensure_future(renew(lease, LEASE_S))
    await asyncio.wait([renewing], timeout=seconds)
    return not renewing.done()


def test_a_broker_without_etcd_ends_with_its_lease() -> None:
    """It must not answer readers any longer, as others may lead its lanes."""

    async def be_away() -> float:
        lease = Lease()
        lease.away = True
        await renew(lease, LEASE_S)
        return asyncio.get_running_loop().time()

    assert LEASE_S <= run(be_away()) < LEASE_S + 1


def test_a_busy_machine_does_not_end_a_healthy_broker() -> None:
    """If the process had no time, the lease may still be whole: etcd, which had none either, is asked first."""

    async def be_busy() -> None:
        lease = Lease()
        asyncio.get_running_loop().call_later(2, stand_still, 7.0)
        assert await lasts(lease, 60)

    run(be_busy())


def test_a_broker_that_stood_still_for_too_long_ends() -> None:
    """etcd says that its lease is over; and if it says nothing, the broker does not wait for ever."""

    async def stand() -> None:
        for state in ("over", "away"):
            lease = Lease()
            asyncio.get_running_loop().call_later(2, stand_still, 7.0)
            asyncio.get_running_loop().call_later(2, setattr, lease, state, True)
            assert not await lasts(lease, 16)

    run(stand())
