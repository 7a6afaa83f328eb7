"""A client whose accepting task is cancelled."""

import asyncio
import socket

import pytest
import uvloop

from logmq.protocols.http.connection.turns import Turn


def test_an_answer_to_it_is_discarded() -> None:
    class Dropped(asyncio.Protocol):
        def connection_made(self, transport):
            self.turn = Turn(transport, transport.writelines, transport.close)
            self.accepting.cancel()

    async def answer(accepted: socket.socket) -> None:
        protocol = Dropped()
        loop = asyncio.get_running_loop()
        protocol.accepting = loop.create_task(loop.connect_accepted_socket(lambda: protocol, accepted))
        with pytest.raises(asyncio.CancelledError):
            await protocol.accepting
        protocol.turn.write(b"answer")

    accepted, client = socket.socketpair()
    with client:
        uvloop.run(answer(accepted))
        accepted.detach()  # uvloop has closed it
        assert client.recv(10) == b""
