"""The handshake in which two brokers prove to each other that they belong to the same cluster.

    caller   magic 4 bytes | version u16 | caller's id i32 | expected id i32 | nonce 32 bytes
    answer   status u8: 0 | answerer's id i32 | nonce 32 bytes | proof 32 bytes
    caller   proof 32 bytes
    answer   status u8: 0

A status of 1 is followed by a length u16 and the reason as text, and the connection ends. A proof is
HMAC-SHA256(secret, role | the caller's hello | answerer's id | its nonce | certificate), with the secret that only the
brokers of the cluster have (RFC 2104). It includes both nonces, so that it cannot be replayed, and the role, so that it
cannot be reflected. With TLS it also includes the hash of the certificate (as in RFC 5929, tls-server-end-point), so
that a man in the middle, who has to present another certificate, gets no valid proof from either side. Certificates
therefore need not be signed by an authority.

The version covers the whole protocol between brokers. A broker with another version is refused with a message.
"""

import asyncio
import hashlib
import hmac
import secrets
import struct
from dataclasses import dataclass

from logmq.limits import PEER_HANDSHAKE_TIME_MAX_S
from logmq.peers import MAGIC
from logmq.peers.wire import BadPeer

VERSION = 1

_HELLO = struct.Struct(">4sHii32s")
_ANSWER = struct.Struct(">i32s32s")
_ACCEPTED = b"\x00"
_REFUSED = b"\x01"
_NONCE_SIZE = 32
_PROOF_SIZE = 32
_CALLER, _ANSWERER = b"caller", b"answerer"


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    """This broker's id, and the secret that proves its membership."""

    node_id: int
    secret: bytes


def certificate_hash(certificate: bytes | None) -> bytes:
    """The hash of a TLS certificate (DER) for the proofs; empty without TLS."""
    return b"" if certificate is None else hashlib.sha256(certificate).digest()


def _proof(secret: bytes, role: bytes, hello: bytes, node_id: int, nonce: bytes, certificate: bytes) -> bytes:
    said = b"|".join((role, hello, node_id.to_bytes(4, "big", signed=True), nonce, certificate))
    return hmac.digest(secret, said, "sha256")


async def client_handshake(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    identity: PeerIdentity,
    expected_id: int,
    certificate: bytes,
) -> None:
    """Exchange proofs with the broker that this one has connected to.

    Raises: BadPeer: it is a different one, or refuses; EOFError, OSError, TimeoutError.
    """
    async with asyncio.timeout(PEER_HANDSHAKE_TIME_MAX_S):
        hello = _HELLO.pack(MAGIC, VERSION, identity.node_id, expected_id, secrets.token_bytes(_NONCE_SIZE))
        _send(writer, hello)
        await _check_status(reader)
        node_id, nonce, proof = _ANSWER.unpack(await reader.readexactly(_ANSWER.size))
        said = (hello, node_id, nonce, certificate)
        if not hmac.compare_digest(proof, _proof(identity.secret, _ANSWERER, *said)):
            raise BadPeer(
                "authentication failed: it does not belong to this cluster, or a proxy intercepts the connection"
            )
        if node_id != expected_id:
            raise BadPeer(f"expected broker {expected_id} at this address, but found broker {node_id}")
        _send(writer, _proof(identity.secret, _CALLER, *said))
        await _check_status(reader)


async def _check_status(reader: asyncio.StreamReader) -> None:
    status = await reader.readexactly(1)
    if status == _ACCEPTED:
        return
    if status != _REFUSED:
        raise BadPeer("the server at this address is not a LogMQ broker")
    size = int.from_bytes(await reader.readexactly(2), "big")
    raise BadPeer((await reader.readexactly(size)).decode("utf-8", "replace"))


async def server_handshake(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, identity: PeerIdentity, certificate: bytes
) -> int:
    """Exchange proofs with a broker that has connected to this one; returns its id.

    Raises: BadPeer: it does not belong to the cluster, and has been refused; EOFError, OSError, TimeoutError.
    """
    async with asyncio.timeout(PEER_HANDSHAKE_TIME_MAX_S):
        hello = await reader.readexactly(_HELLO.size)
        magic, version, caller_id, expected_id, _ = _HELLO.unpack(hello)
        if magic != MAGIC:
            _refuse(writer, "this is not a broker's handshake")
        if version != VERSION:
            _refuse(writer, f"this broker speaks version {VERSION} to others, not {version}: run one version of LogMQ")
        if expected_id != identity.node_id:
            _refuse(writer, f"broker {identity.node_id} is here, not {expected_id}")
        nonce = secrets.token_bytes(_NONCE_SIZE)
        said = (hello, identity.node_id, nonce, certificate)
        proof = _proof(identity.secret, _ANSWERER, *said)
        _send(writer, _ACCEPTED + _ANSWER.pack(identity.node_id, nonce, proof))
        shown = await reader.readexactly(_PROOF_SIZE)
        if not hmac.compare_digest(shown, _proof(identity.secret, _CALLER, *said)):
            _refuse(writer, "authentication failed: this broker belongs to another cluster")
        _send(writer, _ACCEPTED)
        return int(caller_id)


def _refuse(writer: asyncio.StreamWriter, reason: str) -> None:
    words = reason.encode()
    _send(writer, _REFUSED + len(words).to_bytes(2, "big") + words)
    raise BadPeer(reason)


def _send(writer: asyncio.StreamWriter, data: bytes) -> None:
    """Write a message of the handshake.

    Raises: ConnectionError if the connection has ended, for which uvloop would raise RuntimeError.
    """
    if writer.is_closing():
        raise ConnectionError("the connection has ended")
    writer.write(data)
