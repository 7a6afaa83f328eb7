"""A socket with TLS that behaves like one without: what cannot go on at once raises BlockingIOError.

TLS comes in records of 16 KiB, and what was received but not taken is not seen by epoll. So each call goes on until
the socket beneath has no more, or no more room.
"""

from __future__ import annotations

import socket
import ssl
from typing import TYPE_CHECKING

from logmq.client.address import Address, Login
from logmq.client.tls import ClientTls
from logmq.client.transport import socket_by_proxy, socket_to_broker

if TYPE_CHECKING:
    from logmq.client.tunnel import TunnelSocket

_ANSWER_SIZE = 4096


def connect(address: Address, timeout_s: float) -> socket.socket | TlsSocket | TunnelSocket:
    """A connected socket, blocking for up to `timeout_s` at a time, logged in if the address names a user.

    Raises: OSError, ValueError: the password cannot be one.
    """
    host, port = address.endpoint
    plain = socket_by_proxy(address, timeout_s) or socket.create_connection((host, port), timeout=timeout_s)
    try:
        outer = plain if address.tls is None else _with_tls(plain, address.tls, host)
        connected = socket_to_broker(address, outer)
        if address.login is not None:
            _log_in(connected, address.login)
    except BaseException:
        plain.close()
        raise
    return connected


def _with_tls(plain: socket.socket, tls: ClientTls, host: str) -> TlsSocket:
    return TlsSocket(tls.context().wrap_socket(plain, server_hostname=host))


def _log_in(connected: socket.socket | TlsSocket | TunnelSocket, login: Login) -> None:
    connected.sendall(login.request())
    answer = b""
    while not answer.endswith(b"\n"):
        piece = connected.recv(_ANSWER_SIZE)
        if not piece:
            break
        answer += piece
    if answer != b"OK\n":
        raise PermissionError(
            answer.decode(errors="replace").strip().removeprefix("ERR ") or "it closed the connection"
        )


class TlsSocket:
    """The few calls of a socket that a load needs."""

    def __init__(self, beneath: ssl.SSLSocket) -> None:
        self._socket = beneath
        self.fileno = beneath.fileno
        self.close = beneath.close
        self.setsockopt = beneath.setsockopt
        self.setblocking = beneath.setblocking
        self.sendall = beneath.sendall

    def recv(self, size: int) -> bytes:
        """What is there; at most `size` bytes and what one record holds beyond. Raises: BlockingIOError, OSError."""
        try:
            data = self._socket.recv(size)
        except ssl.SSLWantReadError:
            raise BlockingIOError from None
        if not data or self._socket.gettimeout() != 0:
            return data
        pieces, received = [data], len(data)
        while received < size or self._socket.pending():
            try:
                piece = self._socket.recv(size)
            except ssl.SSLWantReadError:
                break
            if not piece:
                break  # the end is seen again by the next call
            pieces.append(piece)
            received += len(piece)
        return b"".join(pieces)

    def send(self, data: bytes | memoryview) -> int:
        """Send as much as there is room for; returns how many bytes. Raises: BlockingIOError, OSError."""
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[self._socket.send(rest) :]
        except ssl.SSLWantWriteError:
            if len(rest) == len(data):
                raise BlockingIOError from None
        return len(data) - len(rest)
