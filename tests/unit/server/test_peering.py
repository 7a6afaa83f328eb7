"""Brokers that take nothing but TLS reach each other by it, and notice who stands in between."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import cast

import pytest
from tests.support.certificates import Authority, Pair

from logmq.diagnostics.problems import Problems
from logmq.errors import PeerUnreachable
from logmq.peers.calls import LOOK, BoundsRequest, BoundsResponse
from logmq.peers.service import Reply
from logmq.server.peering import make_peering
from logmq.server.tls import TlsContext, TlsFiles
from logmq.storage.engine import Membership, Node


class Known:
    """A membership that knows this broker and the secret."""

    def __init__(self, node_id: int) -> None:
        self.node = Node(node_id, "127.0.0.1", 0)

    def nodes(self) -> list[Node]:
        return [self.node]

    def on_change(self, callback: object) -> None:
        """Nothing changes."""

    async def secret(self) -> bytes:
        return bytes(32)


@asynccontextmanager
async def answering(tls: TlsContext) -> AsyncIterator[int]:
    """A broker's port with TLS."""

    async def look(_question: BoundsRequest, _: bytes) -> Reply:
        return Reply(BoundsResponse([]))

    async with AsyncExitStack() as stack:
        peering = make_peering(cast(Membership, Known(2)), tls, Problems(), stack)
        peering.service.serve(LOOK, look)
        loop = asyncio.get_running_loop()
        server = await loop.create_server(peering.service.new, "127.0.0.1", 0, ssl=tls.context)
        yield server.sockets[0].getsockname()[1]
        server.close()
        peering.service.abort()


async def _pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1000):
            writer.write(data)
    writer.close()


@asynccontextmanager
async def in_between(pair: Pair, port: int) -> AsyncIterator[int]:
    """The port of somebody with a certificate of their own who passes on to a broker what is said, decrypted."""
    accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    accepting.load_cert_chain(pair.certificate, pair.key)
    asking = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    asking.check_hostname, asking.verify_mode = False, ssl.CERT_NONE

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, back = await asyncio.open_connection("127.0.0.1", port, ssl=asking)
        await asyncio.gather(_pass_on(reader, back), _pass_on(there, writer))

    server = await asyncio.start_server(relay, "127.0.0.1", 0, ssl=accepting)
    yield server.sockets[0].getsockname()[1]
    server.close()


@pytest.mark.parametrize("asks_for_certificates", [False, True])
async def test_brokers_speak_tls_to_each_other(tmp_path: Path, asks_for_certificates: bool) -> None:
    """With the certificate that clients are shown, signed by whom they like; where clients must show one as well."""
    authority = Authority(tmp_path)
    pair = authority.sign("broker")
    tls = TlsContext(
        TlsFiles(pair.certificate, pair.key, authority.file if asks_for_certificates else None), required=True
    )
    async with answering(tls) as port, AsyncExitStack() as stack:
        asking = make_peering(cast(Membership, Known(1)), tls, Problems(), stack).peer_client
        answer = await asking.ask(Node(2, "127.0.0.1", port), LOOK, BoundsRequest([]))
        assert answer.fields == BoundsResponse([])


async def test_who_stands_in_between_is_noticed(tmp_path: Path) -> None:
    """Whoever passes on what two brokers say shows another certificate, and both proofs are wrong."""
    authority = Authority(tmp_path)
    pair = authority.sign("broker")
    tls = TlsContext(TlsFiles(pair.certificate, pair.key), required=True)
    async with (
        answering(tls) as port,
        in_between(authority.sign("other"), port) as other,
        AsyncExitStack() as stack,
    ):
        asking = make_peering(cast(Membership, Known(1)), tls, Problems(), stack).peer_client
        with pytest.raises(PeerUnreachable, match="intercepts the connection"):
            await asking.ask(Node(2, "127.0.0.1", other), LOOK, BoundsRequest([]))
        assert (await asking.ask(Node(2, "127.0.0.1", port), LOOK, BoundsRequest([]))).fields == BoundsResponse([])
