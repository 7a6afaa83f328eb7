"""An HTTP router on the simulated network. It gives each connection to any broker, and cuts it when it likes."""

import asyncio
from contextlib import closing, suppress

from tests.simulation.product.brokers import PORT
from tests.simulation.product.simulation import Simulation


class Router:
    """From now on, the new clients of the simulation connect only to this."""

    def __init__(self, simulation: Simulation, *, idle_s: float | None = None, age_s: float | None = None) -> None:
        self.hosts = simulation.hosts
        self.status = 502
        """Its answer while it has no broker."""
        self.connection_count = 0
        self._simulation = simulation
        self._idle_s = idle_s
        self._age_s = age_s
        self._clients: list[asyncio.StreamWriter] = []
        simulation.servers = ["ws://router"]
        simulation.network.listen(simulation.party("router"), self._new_protocol)

    def reload(self) -> None:
        """Cut all connections."""
        while self._clients:
            self._clients.pop().close()

    def _new_protocol(self, _address: str) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._serve)

    async def _serve(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.connection_count += 1
        self._clients.append(client)
        with closing(client), suppress(TimeoutError, asyncio.CancelledError):
            request = await reader.read(1 << 20)
            try:
                host = self._simulation.random.choice(self.hosts)
                answers, broker = await asyncio.open_connection(host.name, PORT)
            except IndexError, ConnectionRefusedError:
                client.write(b"HTTP/1.1 %d No Broker\r\nContent-Length: 6\r\n\r\n<html>" % self.status)
                return

            with closing(broker):
                broker.write(request)
                async with asyncio.timeout(self._age_s), asyncio.timeout(self._idle_s) as idle:
                    await asyncio.gather(self._copy(reader, broker, idle), self._copy(answers, client, idle))

    async def _copy(self, source: asyncio.StreamReader, target: asyncio.StreamWriter, idle: asyncio.Timeout) -> None:
        while data := await source.read(1 << 20):
            target.write(data)
            if self._idle_s is not None and not idle.expired():
                idle.reschedule(self._simulation.now_s + self._idle_s)
        target.close()
