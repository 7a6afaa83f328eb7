"""The services that can hold a cluster's keys, behind one interface for the tests of their contract."""

from contextlib import asynccontextmanager, contextmanager
from random import Random
from urllib.parse import quote
from uuid import uuid4

from tests.integration.cluster.tcp_proxy import Direction, TcpProxy
from tests.simulation.cluster.world import Faults, Link, World

from logmq.storage.cluster.services.connecting import connect_kv


class RealService:
    def __init__(self, url, host, target):
        """`url` has a place for the `host`. A proxy connects to `target`."""
        self._url = url
        self._host = host
        self._target = target

    @asynccontextmanager
    async def connected(self, host=None):
        kv = await connect_kv(self._url.format(host or self._host))
        try:
            yield kv
        finally:
            await kv.close()

    @asynccontextmanager
    async def disturbed(self):
        """Keys, and their network."""
        with _RealNetwork(self._target) as network:
            async with self.connected(network.address) as kv:
                yield kv, network


class _RealNetwork(TcpProxy):
    @contextmanager
    def losing_answers(self):
        self.forget([Direction.ANSWERS])
        yield
        self.cut()
        self.mend()

    @contextmanager
    def holding(self):
        self.freeze()
        yield
        self.mend()


class SimulatedService:
    def __init__(self):
        self._world = World()

    @asynccontextmanager
    async def connected(self):
        yield _SimulatedNetwork(self._world, Random(1), Faults(delay_max_s=0))

    @asynccontextmanager
    async def disturbed(self):
        async with self.connected() as link:
            yield link, link


class _SimulatedNetwork(Link):
    @contextmanager
    def losing_answers(self):
        self.faults.lost_reply = 1
        yield
        self.faults.lost_reply = 0

    @contextmanager
    def holding(self):
        self.freeze()
        yield
        self.thaw()


Service = RealService | SimulatedService


def service_named(request) -> Service:
    """The service that a fixture's parameter names, without any keys yet."""
    if request.param == "simulated":
        return SimulatedService()
    if request.param == "etcd":
        address = request.getfixturevalue("etcd").address
        return RealService(f"etcd://{{}}/{uuid4().hex}", address, address)
    directory = request.getfixturevalue(f"{request.param}_directory")
    url = f"postgresql://app@{{}}/app?schema=s{uuid4().hex}"
    return RealService(url, quote(directory, safe=""), f"{directory}/.s.PGSQL.5432")
