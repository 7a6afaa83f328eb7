"""What the kernel knows about a TCP connection. It counts the bytes on the wire, so TLS makes no difference."""

import socket
import struct
import sys
from contextlib import suppress
from typing import Any, NamedTuple

TCP_INFO = struct.Struct("=2xBB20xI28xI60xQQ8xI")
"""Of Linux's `tcp_info`: retransmits, probes, unacked, last_ack_recv, bytes_acked, bytes_received, notsent_bytes."""
_SO_NWRITE = 0x1024
"""On macOS, the size of the send queue (man 2 getsockopt)."""
_KEEPALIVE = {"TCP_KEEPIDLE": 1, "TCP_KEEPALIVE": 1, "TCP_KEEPINTVL": 1, "TCP_KEEPCNT": 120}
"""Ask every second, and leave the verdict to us for two minutes. macOS has the second name for the first."""


class Traffic(NamedTuple):
    """The state of a connection at one moment. The defaults stand for what the kernel does not tell."""

    is_sending: bool = False
    """Whether the send queue holds bytes that have not been acknowledged."""
    sent_mark: int = 0
    """Changes when bytes leave the send queue."""
    received_size: int = 0
    unanswered_s: float = 0.0
    """For how long the other kernel has been silent, if it owes an answer to a retransmission or a keepalive."""
    retry_count: int = 0
    """How many of those are unanswered."""


def traffic_of(connection: Any) -> Traffic:
    """The state of a socket, which may be closed, or not use TCP."""
    with suppress(OSError, ValueError, struct.error):
        if hasattr(socket, "TCP_INFO") and sys.platform.startswith("linux"):
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
            retransmits, probes, unacked, silence_ms, sent_size, received_size, unsent_size = TCP_INFO.unpack(info)
            retry_count = retransmits + probes
            unanswered_s = silence_ms / 1000 if retry_count else 0.0
            return Traffic(bool(unacked or unsent_size), sent_size, received_size, unanswered_s, retry_count)
        if sys.platform == "darwin":
            queued_size = connection.getsockopt(socket.SOL_SOCKET, _SO_NWRITE)
            return Traffic(queued_size > 0, queued_size)
    return Traffic()


def send_keepalives(connection: Any) -> None:
    """Have the kernel ask the other kernel whenever a socket is quiet, so that `unanswered_s` shows a drop."""
    with suppress(OSError, ValueError):  # it is closed, or does not use TCP
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in _KEEPALIVE.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
