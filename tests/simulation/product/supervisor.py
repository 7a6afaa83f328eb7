"""A hosting platform that replaces the brokers whose health checks fail, with the times of our image's check."""

import asyncio
from contextlib import closing

from tests.simulation.product.brokers import PORT, Host

_INTERVAL_S = 10
_TIMEOUT_S = 3
_FAILURES_MAX = 3


async def passes(host: Host, path: str) -> bool:
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host.name, PORT)
            with closing(writer):
                writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
                return (await reader.readline()).startswith(b"HTTP/1.1 200")
    except OSError:
        return False


class Supervisor:
    """It runs from its creation until the simulation ends."""

    def __init__(self, hosts: list[Host], path: str = "/healthz") -> None:
        self.replaced_count = 0
        self._tasks = [asyncio.create_task(self._watch(host, path)) for host in hosts]

    async def _watch(self, host: Host, path: str) -> None:
        while True:
            failure_count = 0
            while failure_count < _FAILURES_MAX:
                await asyncio.sleep(_INTERVAL_S)
                failure_count = 0 if await passes(host, path) else failure_count + 1
            self.replaced_count += 1
            host.replace_process()
