"""This broker's connections with the others of its cluster, and how they authenticate each other."""

import ssl
from contextlib import AsyncExitStack
from functools import partial

from logmq.broker.tables.routing import Peering
from logmq.diagnostics.problems import Problems
from logmq.peers.handshake import PeerIdentity, certificate_hash
from logmq.peers.liveness import Liveness
from logmq.peers.peers import Peers
from logmq.peers.service import PeerService
from logmq.server.tls import TlsContext
from logmq.storage.engine import Membership


def peer_context(tls: TlsContext | None) -> ssl.SSLContext | None:
    """The context for connections to other brokers, which use TLS if clients have to."""
    if tls is not None and tls.required:
        return tls.client_context()
    return None


def make_peering(membership: Membership, tls: TlsContext | None, problems: Problems, stack: AsyncExitStack) -> Peering:
    """Create the client and the service for RPCs between brokers. `stack` closes the client."""

    async def identity() -> PeerIdentity:
        return PeerIdentity(membership.node.node_id, await membership.secret())

    def shown() -> bytes:
        return certificate_hash(None if tls is None else tls.certificate)

    peers = Peers(identity, partial(peer_context, tls), problems)
    stack.push_async_callback(peers.close)
    stack.callback(Liveness(peers, membership).close)
    return Peering(peers, PeerService(identity, shown))
