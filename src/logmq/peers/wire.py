"""The bytes between two brokers.

    connection   MAGIC | handshake (handshake.py) | frames in both directions
    frame        header size u32 | body size u32 | header: MessagePack | body: raw bytes
    header       [id, kind, fields]     id: of the call, chosen by the caller
                                        kind: the call's name in a request, "ok" or "error" in an answer,
                                        "cancel" from a caller that no longer wants an answer,
                                        "ping", to which any answer will do,
                                        "goodbye" (id 0) from a broker that is closing the connection, and has begun
                                        none of the calls that are still unanswered,
                                        "tunnel", the only call of its connection: after "ok", that carries the
                                        WebSocket frames of a client (server/tunnels.py)

Integers are big-endian.
"""

import asyncio
import struct
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from logmq.limits import PEER_BODY_SIZE_MAX, PEER_HEADER_SIZE_MAX
from logmq.model import Octets

OK = "ok"
ERROR = "error"
CANCEL = "cancel"
PING = "ping"
GOODBYE = "goodbye"
TUNNEL = "tunnel"

_SIZES = struct.Struct(">II")
_HEADER = msgspec.msgpack.Decoder(tuple[int, str, msgspec.Raw])
_encode = msgspec.msgpack.Encoder().encode


class BadPeer(Exception):
    """The other side violates the protocol, and the connection must be closed."""


class PeerFrame(NamedTuple):
    """One message. `fields` are still encoded, since their type depends on the call."""

    id: int
    kind: str
    fields: msgspec.Raw
    body: bytes


class TunnelClient(msgspec.Struct, frozen=True):
    """What the connection of a tunnel's client shows of it."""

    host: str
    port: int
    subject: Any
    """The subject of the client's verified certificate, as `getpeercert` has it; None without one."""
    forwarded_for: str = ""
    """Its own address, if `host` is a trusted proxy."""

    @property
    def address(self) -> str:
        """The address that counts for limits and the audit log."""
        return self.forwarded_for or self.host


def frame_of(id: int, kind: str, fields: Any, body: Iterable[Octets] = ()) -> list[Octets]:
    """The bytes of a frame, in pieces."""
    header = _encode((id, kind, fields))
    pieces = list(body)
    return [_SIZES.pack(len(header), sum(map(len, pieces))) + header, *pieces]


async def read_frame(reader: asyncio.StreamReader) -> PeerFrame:
    """The next frame. Raises: BadPeer; EOFError, OSError: the connection has ended."""
    header_size, body_size = _SIZES.unpack(await reader.readexactly(_SIZES.size))
    if header_size > PEER_HEADER_SIZE_MAX or body_size > PEER_BODY_SIZE_MAX:
        raise BadPeer(
            f"a frame with a {header_size}-byte header and a {body_size}-byte body exceeds the limit"
            f" ({PEER_HEADER_SIZE_MAX} and {PEER_BODY_SIZE_MAX} bytes)"
        )
    header = await reader.readexactly(header_size)
    try:
        id, kind, fields = _HEADER.decode(header)
    except msgspec.MsgspecError as error:
        raise BadPeer(f"a header cannot be read: {error}") from error
    return PeerFrame(id, kind, fields, await reader.readexactly(body_size) if body_size else b"")
