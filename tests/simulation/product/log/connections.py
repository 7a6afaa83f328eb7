"""Connections for what the Python client cannot do: raw Kafka requests, and HTTP bodies as they arrive."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from typing import Any, NamedTuple

import h11
from tests.simulation.product.brokers import PORT, Host
from tests.simulation.product.simulation import Simulation
from tests.unit.protocols.kafka.kafka_session import decode_response, encode_request

from logmq.model import TopicPartition

TOPIC = "events"
SILENCE_S = 1.0
"""A reader that waits for new records has had all old ones after this time."""
_PATIENCE_S = 60


class Connection(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def ask(self, api: str, version: int, **fields: Any) -> Any:
        self.writer.write(encode_request(api, version, fields))
        size = await self.reader.readexactly(4)
        return decode_response(api, version, size + await self.reader.readexactly(int.from_bytes(size)))

    async def http(self, method: str, target: str) -> AsyncIterator[h11.Response | h11.Data]:
        http = h11.Connection(h11.CLIENT)
        self.writer.write(http.send(h11.Request(method=method, target=target, headers=[("Host", "localhost")])))
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                http.receive_data(await self.reader.read(1 << 20))
            else:
                yield event


@asynccontextmanager
async def connected(host: Host) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection(host.name, PORT)
    with closing(writer):
        yield Connection(reader, writer)


async def ask(simulation: Simulation, api: str, version: int, part: Callable = lambda all: all, **fields: Any) -> Any:
    """Ask one broker after another, until the `part` of a response that has the error code reports success."""
    for _ in range(10 * _PATIENCE_S):
        for host in simulation.hosts:
            async with connected(host) as connection:
                answer = part(await connection.ask(api, version, **fields))
            if not answer.error_code:
                return answer
        await asyncio.sleep(0.1)
    raise AssertionError(f"{api} is refused: {answer}")


def leader_of(simulation: Simulation, partition: int) -> Host | None:
    running = [host for host in simulation.hosts if host.broker is not None]
    return next((host for host in running if host.broker.led.leads(TopicPartition(TOPIC, partition))), None)


async def until(attempt: Callable[[], Awaitable[Any]]) -> Any:
    """The first result that is true."""
    async with asyncio.timeout(_PATIENCE_S):
        while not (result := await attempt()):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    return result
