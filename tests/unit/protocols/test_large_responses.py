"""On uvloop and a real socket, a response that its client has not read takes only the memory that is counted for it."""

import asyncio
import socket
import tracemalloc
from random import Random

import pytest
import uvloop

from logmq.config import Config
from logmq.limits import KIB, MIB, TRANSIT_SMALL_SIZE
from logmq.protocols.connection import ClientConnection
from logmq.runtime.transit import Transit


class Connection(ClientConnection, asyncio.Protocol):
    pass


async def connected(transit: Transit) -> tuple[Connection, socket.socket]:
    loop = asyncio.get_running_loop()
    accepted, client = socket.socketpair()
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200 * KIB)  # Linux takes about twice as much
    client.setblocking(False)
    connection = Connection(Config(), loop, loop.time, lambda _: None, transit)
    await loop.connect_accepted_socket(lambda: connection, accepted)
    return connection, client


@pytest.mark.parametrize("sizes", [[2 * MIB], [20, 300 * KIB] * 6])
def test_the_account_sees_the_memory_of_an_unread_response(sizes: list[int]) -> None:
    async def main() -> None:
        transit = Transit(8 * MIB, 8 * MIB, asyncio.get_running_loop())
        connection, client = await connected(transit)
        with client:
            tracemalloc.start()
            try:
                connection.write_pieces([bytes(size) for size in sizes])
                held_size, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert 0 < transit.size <= held_size <= transit.size + TRANSIT_SMALL_SIZE + 32 * KIB
            connection.abort()

    uvloop.run(main())


@pytest.mark.parametrize("sizes", [[0, 5], [TRANSIT_SMALL_SIZE] * 2, [7, 0, MIB, 1, TRANSIT_SMALL_SIZE - 8, 900_001]])
def test_a_response_arrives_whole_and_releases_its_memory(sizes: list[int]) -> None:
    pieces = list(map(Random(1).randbytes, sizes))

    async def main() -> None:
        loop = asyncio.get_running_loop()
        transit = Transit(8 * MIB, 8 * MIB, loop)
        connection, client = await connected(transit)
        with client:
            connection.write_pieces(pieces)
            connection.transport.close()
            received = b""
            while chunk := await loop.sock_recv(client, MIB):
                received += chunk
        assert (received, transit.size) == (b"".join(pieces), 0)

    uvloop.run(main())
